// The log of a container, live. A flood of lines neither fills the memory nor stops the page.

import { query, send } from './api.js';
import { h } from './dom.js';
import { printable } from './format.js';
import { pathOf, resourceOf } from './kinds.js';
import { title } from './object.js';
import { button } from './parts.js';
import { texts as t } from './texts.js';

const LINES_MAX = 1000;
const LINE_CHARS_MAX = 4000;
const TAIL = 300;
const DRAW_MS = 200;
// More than this between two drawings is a flood. Reading no further makes the server wait.
const BURST_BYTES = 32 * 1024;
// After so many bursts without a pause the log is read from its end again.
const BURSTS_MAX = 15;
const RETRY_MS = 2000;

export function log(page, target) {
  const { namespace, name } = target;
  const pods = page.follow(pathOf(resourceOf('Pod'), namespace), { fields: `metadata.name=${name}` });
  const { state } = page;
  return () => {
    const pod = pods.all[0];
    const containers = pod ? [...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map((one) => one.name) : [];
    const container = state.container ?? containers[0];
    const status = [...(pod?.status.containerStatuses ?? []), ...(pod?.status.initContainerStatuses ?? [])].find((one) => one.name === container);
    const change = (name, value) => () => ((state[name] = value), page.update());
    return [
      title(target),
      h('div', { class: 'filter', key: 'choices' },
        containers.length > 1 && h('select', { 'aria-label': t.container, value: container, onchange: (event) => change('container', event.target.value)() },
          containers.map((one) => h('option', { key: one, value: one }, one))),
        (status?.restartCount > 0 || state.previous) && button(t.previous, change('previous', !state.previous), { 'aria-pressed': String(Boolean(state.previous)), key: 'previous' }),
        button(t.wrap, change('unwrapped', !state.unwrapped), { 'aria-pressed': String(!state.unwrapped), key: 'wrap' })),
      container && h('div', {
        // Another container, or its next start, is another log.
        key: `${container} ${Boolean(state.previous)} ${status?.restartCount}`, class: `log ${state.unwrapped ? '' : 'wrapped'}`,
        mount: (node) => followLog(node, pathOf(resourceOf('Pod'), namespace, name, 'log'), { container, previous: state.previous || undefined }),
      }),
      !pod && h('p', { class: 'quiet', key: 'empty' }, pods.error?.message ?? (pods.loaded ? t.notFound : t.loading)),
    ];
  };
}

/** Shows a log in `node` until the returned function is called. */
function followLog(node, path, choice) {
  const area = document.createElement('div');
  const note = document.createElement('p');
  const newest = document.createElement('button');
  area.className = 'lines';
  area.tabIndex = 0;
  area.setAttribute('role', 'log');
  // A screen reader would never come to an end.
  area.setAttribute('aria-live', 'off');
  area.setAttribute('aria-label', t.log);
  note.className = 'quiet';
  note.textContent = t.loading;
  newest.className = 'newest';
  newest.textContent = t.toNewest;
  newest.hidden = true;
  node.append(note, area, newest);

  const leaving = new AbortController();
  let waiting = [];
  let hidden = 0;
  let said;
  let atEnd = true;
  let frame;
  area.onscroll = () => {
    atEnd = area.scrollTop + area.clientHeight >= area.scrollHeight - 40;
    newest.hidden = atEnd;
  };
  newest.onclick = () => (area.scrollTop = area.scrollHeight);

  const draw = () => {
    frame = undefined;
    const lines = waiting.slice(-LINES_MAX);
    hidden += waiting.length - lines.length;
    waiting = [];
    const added = document.createDocumentFragment();
    for (const line of lines) {
      const row = document.createElement('div');
      row.textContent = line || ' ';
      added.append(row);
    }
    area.append(added);
    while (area.childElementCount > LINES_MAX) {
      area.firstElementChild.remove();
      hidden += 1;
    }
    if (atEnd) area.scrollTop = area.scrollHeight;
    if (hidden && !said) note.textContent = t.logSkipped(hidden);
  };
  const add = (line) => {
    const text = line.length > LINE_CHARS_MAX ? `${line.slice(0, LINE_CHARS_MAX)} …` : line;
    waiting.push(printable(text));
    if (waiting.length > 2 * LINES_MAX) {
      hidden += LINES_MAX;
      waiting.splice(0, LINES_MAX);
    }
    frame ??= setTimeout(draw, DRAW_MS);
  };
  const say = (text) => {
    said = text;
    note.textContent = text || (hidden ? t.logSkipped(hidden) : '');
  };

  const read = async () => {
    const values = { ...choice, follow: choice.previous ? undefined : true, tailLines: TAIL };
    const response = await send(`${path}${query(values)}`, { signal: leaving.signal, accept: '*/*' });
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    let rest = '';
    let burst = 0;
    let bursts = 0;
    let since = Date.now();
    say('');
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const parts = (rest + decoder.decode(value, { stream: true })).split('\n');
      rest = parts.pop().slice(-2 * LINE_CHARS_MAX);
      parts.forEach(add);
      burst += value.length;
      if (Date.now() - since > DRAW_MS) [burst, since, bursts] = [0, Date.now(), 0];
      if (burst < BURST_BYTES) continue;
      bursts += 1;
      if (bursts > BURSTS_MAX) {
        await reader.cancel();
        return 'flood';
      }
      await new Promise((next) => setTimeout(next, DRAW_MS));
      [burst, since] = [0, Date.now()];
    }
    if (rest) add(rest);
    return 'end';
  };
  (async () => {
    while (!leaving.signal.aborted) {
      try {
        if ((await read()) === 'end') {
          if (!area.childElementCount && !waiting.length) return say(t.emptyLog);
          return say(choice.previous ? '' : t.logEnded);
        }
        add(`… ${t.logFlood} …`);
      } catch (error) {
        if (leaving.signal.aborted) return;
        say(error.message);
        if (error.code && error.code < 500 && error.code !== 400) return;
        // The next answer begins with the same lines.
        area.replaceChildren();
        waiting = [];
      }
      // The container may be starting.
      await new Promise((next) => setTimeout(next, RETRY_MS));
    }
  })();
  return () => {
    leaving.abort();
    clearTimeout(frame);
  };
}
