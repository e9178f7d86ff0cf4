// The live logs of some containers in the order of their times, with search and download.

import { h, render } from './dom.js';
import { followLog, lastLines } from './log_stream.js';
import { attempt, button } from './parts.js';
import { texts as t } from './texts.js';

const LINES_MAX = 1000;
const DRAW_MS = 200;

const byOrder = (a, b) => a.order - b.order || a.key - b.key;

/** A source has an `id`, the `namespace` and `name` of its pod, a `container`, and optionally `previous` and a `label`. */
export class LogView {
  #streams = new Map();
  #lines = [];
  #count = 0;
  #dropped = 0;
  #isAtEnd = true;
  #node;
  #timer;

  /** `keepsLines`: those of a source that has gone stay. */
  constructor(page, name, { keepsLines = false } = {}) {
    Object.assign(this, { page, name, keepsLines });
    page.onClose(() => this.clear());
  }

  /** Follows exactly these sources from now on. `choices` stand before the view's own controls. */
  draw(sources, choices) {
    const { state, update } = this.page;
    const toggle = (name) => () => ((state[name] = !state[name]), update());
    this.#follow(sources);
    this.#drawSoon();

    return [
      h('div', { class: 'filter', key: 'choices' },
        h('input', {
          type: 'search', key: 'search', placeholder: t.search, 'aria-label': t.searchFor(t.log), autocapitalize: 'off', spellcheck: 'false',
          value: state.search ?? '', oninput: (event) => ((state.search = event.target.value), update()),
        }),
        choices,
        button(t.times, toggle('hasTimes'), { 'aria-pressed': String(Boolean(state.hasTimes)), key: 'times' }),
        button(t.wrap, toggle('unwrapped'), { 'aria-pressed': String(!state.unwrapped), key: 'wrap' }),
        button(t.downloadLog, () => attempt(() => this.#download()), { key: 'download' })),
      h('div', { key: 'log', class: `log ${state.unwrapped ? '' : 'wrapped'}`, mount: (node) => void (this.#node = node) }),
    ];
  }

  clear() {
    this.#follow([]);
    [this.#lines, this.#dropped] = [[], 0];
  }

  #follow(sources) {
    for (const [id, stream] of this.#streams) {
      if (sources.some((source) => source.id === id)) continue;
      stream.leaving.abort();
      this.#streams.delete(id);
      if (!this.keepsLines) [this.#lines, this.#dropped] = [[], 0];
    }

    for (const source of sources.filter(({ id }) => !this.#streams.has(id))) {
      const stream = { source, note: t.loading, leaving: new AbortController() };
      this.#streams.set(source.id, stream);
      followLog(source, {
        add: (line) => this.#add({ ...line, source, key: (this.#count += 1) }),
        say: (note) => ((stream.note = note), this.#drawSoon()),
        reset: () => (this.#lines = this.#lines.filter((line) => line.source !== source)),
      }, stream.leaving.signal);
    }
  }

  #add(line) {
    this.#lines.push(line);
    if (this.#lines.length > 2 * LINES_MAX) this.#trim();
    this.#drawSoon();
  }

  #trim() {
    this.#lines.sort(byOrder);
    this.#dropped += this.#lines.splice(0, Math.max(0, this.#lines.length - LINES_MAX)).length;
  }

  #drawSoon() {
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      if (this.#node?.isConnected) this.#drawLines();
    }, DRAW_MS);
  }

  #notes() {
    const notes = [...this.#streams.values()].map(({ source, note }) => {
      if (note === t.logEnded && source.label) return '';
      if (note === t.logEnded && !this.#lines.length) return t.emptyLog;
      return note && source.label ? `${source.label}: ${note}` : note;
    });
    return [...notes, this.#dropped > 0 && t.logSkipped(this.#dropped)].filter(Boolean).join(' · ');
  }

  #drawLines() {
    const { search = '', hasTimes } = this.page.state;
    const wanted = search.trim().toLowerCase();
    const area = () => this.#node.querySelector('.lines');
    const toEnd = () => (area().scrollTop = area().scrollHeight);
    const onscroll = () => {
      const isAtEnd = area().scrollTop + area().clientHeight >= area().scrollHeight - 40;
      if (isAtEnd !== this.#isAtEnd) this.#drawSoon();
      this.#isAtEnd = isAtEnd;
    };

    this.#trim();
    const found = this.#lines.filter(({ source, text }) => `${source.label ?? ''} ${text}`.toLowerCase().includes(wanted));
    render(this.#node,
      h('p', { class: 'quiet' }, wanted && !found.length ? t.noMatch : this.#notes()),
      // A screen reader would never come to an end.
      h('div', { class: 'lines', tabindex: 0, role: 'log', 'aria-live': 'off', 'aria-label': t.log, onscroll }, found.map(({ key, time, source, text }) =>
        h('div', { key },
          hasTimes && time > 0 && h('span', { class: 'f8' }, `${new Date(time).toLocaleString()} `),
          source.label && h('span', { class: 'f6' }, `${source.label} | `),
          text || ' '))),
      button(t.toNewest, toEnd, { look: 'newest', hidden: this.#isAtEnd }));
    if (this.#isAtEnd) toEnd();
  }

  /** The file goes further back than the page, and names each log that could not be read. */
  async #download() {
    const all = [];
    for (const { source } of this.#streams.values()) {
      const lines = await lastLines(source).catch((error) => [{ time: 0, text: t.failed(error.message) }]);
      let order = 0;
      for (const { time, text } of lines) {
        order = Math.max(order, time);
        all.push({ order, key: all.length, text: `${[time && new Date(time).toISOString(), source.label && `${source.label} |`, text].filter(Boolean).join(' ')}\n` });
      }
    }

    const anchor = document.createElement('a');
    anchor.href = URL.createObjectURL(new Blob(all.sort(byOrder).map(({ text }) => text), { type: 'text/plain' }));
    anchor.download = `${this.name}.log`;
    anchor.click();
    URL.revokeObjectURL(anchor.href);
  }
}
