// Reads what the cluster remembers, only while a page draws it.

import { get, query } from './api.js';
import { connection, untilInterruption } from './connection.js';

const PATH = '/coracle/history';
// The finest record has one point a minute.
const REFRESH_MS = 60000;
const REDRAW_MS = 10000;

/** Gives each point the number of its `slot`. `since` and `stepMs` are in milliseconds. */
function parse({ since: start, until, stepSeconds, nodes, workloads, events, missing, withheld }) {
  const [since, stepMs] = [Date.parse(start), 1000 * stepSeconds];
  const slotOf = (time) => Math.floor((Date.parse(time) - since) / stepMs);
  const withSlots = (record) => ({ ...record, points: (record.points ?? []).map((point) => ({ ...point, slot: slotOf(point.time) })) });
  return {
    since, stepMs, slots: slotOf(until) + 1,
    nodes: (nodes ?? []).map(withSlots), workloads: (workloads ?? []).map(withSlots), events: events ?? [], missing: missing ?? [], withheld: withheld ?? [],
  };
}

/**
 * Returns a function for the page's drawing. It gives the last `history` and `error` for a query's parameters, and asks
 * the server if they are outdated.
 */
export function followHistory(page) {
  const closing = new AbortController();
  const answers = new Map();
  page.onClose(() => closing.abort());
  page.every(REDRAW_MS, page.update);

  const read = async (path, answer) => {
    const signal = untilInterruption(closing.signal);
    answer.due = Infinity;
    try {
      answer.history = parse(await get(path, { signal }));
      answer.error = undefined;
    } catch (error) {
      if (!signal.aborted) answer.error = error;
    }
    answer.due = signal.aborted ? 0 : performance.now() + REFRESH_MS;
    page.update();
  };

  return (parameters) => {
    const path = `${PATH}${query(parameters)}`;
    if (!answers.has(path)) answers.set(path, { due: 0 });
    const answer = answers.get(path);
    if (performance.now() >= answer.due && !document.hidden && !connection.isSilent) read(path, answer);
    return answer;
  };
}
