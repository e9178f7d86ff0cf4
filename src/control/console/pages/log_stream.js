// Reads the log of one container. A flood of lines neither fills the memory nor stops the page.

import { query, send } from './api.js';
import { printable } from './format.js';
import { pathOf, resourceOf } from './kinds.js';
import { texts as t } from './texts.js';

const LINE_CHARS_MAX = 4000;
const TAIL = 300;
const DOWNLOAD_LINES = 10000;
const BURST_MS = 200;
// More than this in that time is a flood. Reading no further makes the server wait.
const BURST_BYTES = 32 * 1024;
// After so many bursts without a pause the log is read from its end again.
const BURSTS_MAX = 15;
const RETRY_MS = 2000;

const pause = (milliseconds) => new Promise((next) => setTimeout(next, milliseconds));

function request({ namespace, name, container, previous }, values, signal) {
  const path = pathOf(resourceOf('Pod'), namespace, name, 'log');
  return send(`${path}${query({ container, previous: previous || undefined, timestamps: true, ...values })}`, { signal, accept: '*/*' });
}

/** A line's `time` in milliseconds, and its `text`. */
function parse(line) {
  const [, stamp, text] = /^(\d{4}-\S+) ?(.*)$/s.exec(line) ?? [];
  const time = Date.parse(stamp);
  return Number.isNaN(time) ? { time: 0, text: line } : { time, text };
}

export async function lastLines(source) {
  const text = await (await request(source, { tailLines: DOWNLOAD_LINES })).text();
  return text.split('\n').filter(Boolean).map(parse);
}

/** Until `signal`: calls `add` with each line, `say` with the state, and `reset` before it repeats lines. */
export async function followLog(source, { add, say, reset }, signal) {
  let newest = 0;
  let hasFlooded = false;
  const addLine = (line) => {
    const { time, text } = parse(line);
    // A board's clock may step back, and the lines of one container must keep their order.
    newest = Math.max(newest, time);
    add({ time, order: newest, text: printable(text.length > LINE_CHARS_MAX ? `${text.slice(0, LINE_CHARS_MAX)} …` : text) });
  };

  while (!signal.aborted) {
    try {
      const response = await request(source, { follow: source.previous ? undefined : true, tailLines: TAIL }, signal);
      reset();
      newest = 0;
      say(hasFlooded ? t.logFlood : '');
      if (await read(response, addLine)) return say(source.previous ? '' : t.logEnded);
      hasFlooded = true;
    } catch (error) {
      if (signal.aborted) return undefined;
      say(error.message);
      if (error.code && error.code < 500 && error.code !== 400) return undefined;
    }
    // The container may be starting.
    await pause(RETRY_MS);
  }
  return undefined;
}

/** Returns whether the log has ended, as opposed to flooded. */
async function read(response, add) {
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let [rest, burst, bursts, since] = ['', 0, 0, Date.now()];
  for (;;) {
    const { done, value } = await reader.read();
    if (done) break;
    const parts = (rest + decoder.decode(value, { stream: true })).split('\n');
    rest = parts.pop().slice(0, 2 * LINE_CHARS_MAX);
    parts.forEach(add);

    burst += value.length;
    if (Date.now() - since > BURST_MS) [burst, since, bursts] = [0, Date.now(), 0];
    if (burst < BURST_BYTES) continue;
    bursts += 1;
    if (bursts > BURSTS_MAX) {
      await reader.cancel();
      return false;
    }
    await pause(BURST_MS);
    [burst, since] = [0, Date.now()];
  }
  if (rest) add(rest);
  return true;
}
