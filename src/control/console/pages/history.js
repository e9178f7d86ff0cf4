// The section about the past, on the pages of an application and of a node: charts, and what happened.

import { CLOCK, UNITS, chart, formatTime } from './chart.js';
import { h } from './dom.js';
import { printable } from './format.js';
import { followHistory } from './history_source.js';
import { icon } from './icons.js';
import { button, memo, prose, section } from './parts.js';
import { texts as t } from './texts.js';

const PERIODS = {
  hour: { seconds: 3600, tickMinutes: 15, tickFormat: CLOCK },
  day: { seconds: 86400, tickMinutes: 6 * 60, tickFormat: CLOCK },
  week: { seconds: 7 * 86400, tickMinutes: 24 * 60, tickFormat: { weekday: 'short' } },
  month: { seconds: 30 * 86400, tickMinutes: 7 * 24 * 60, tickFormat: { month: 'short', day: 'numeric' } },
};
// A phone has fewer than two pixels for each.
const POINTS_MAX = 180;
// Further events are in a fold, and so are smaller workloads without an exit.
const WORKLOADS_OPEN = 3;
const EVENTS_OPEN = 8;
const EVENTS_MAX = 100;

const MEMORY = { title: t.memory, unit: UNITS.bytes, lines: { mean: 'memoryMeanBytes', peak: 'memoryPeakBytes', limit: 'memoryLimitBytes' } };
const CPU = { title: t.processor, unit: UNITS.microcores, lines: { mean: 'cpuMeanMicrocores', peak: 'cpuPeakMicrocores', limit: 'cpuLimitMicrocores' } };
const DISK = { title: t.disk, unit: UNITS.bytes, lines: { mean: 'diskBytes', limit: 'diskCapacityBytes' }, names: { mean: t.lines.used, limit: t.lines.capacity } };
const TEMPERATURE = { title: t.temperature, unit: UNITS.celsius, lines: { peak: 'temperaturePeakCelsius' } };

/** Returns a function that draws the section. `scope` has a `namespace` or a `node`. */
export function historySection(page, scope) {
  const read = followHistory(page);
  const draw = memo((history, period) => content({ history, period }, scope));
  let chosen = 'day';
  const choice = (name) => button(t.periods[name], () => ((chosen = name), page.update()), { 'aria-pressed': String(name === chosen) });

  return () => {
    const { history, error } = read({ period: PERIODS[chosen].seconds, points: POINTS_MAX, ...scope });
    // An older release does not know the path, and answers with either code.
    if ([403, 404].includes(error?.code)) return section(t.history, note(t.noHistory));
    return section(t.history,
      h('div', { class: 'actions periods', key: 'periods', role: 'group', 'aria-label': t.period }, Object.keys(PERIODS).map(choice)),
      error && note(t.historyFailed(error.message)),
      history ? draw(history, PERIODS[chosen]) : !error && note(t.loading));
  };
}

const note = (text) => h('p', { class: 'quiet' }, printable(text));
const timesOf = (items, isWanted) => items.filter(isWanted).map(({ time }) => Date.parse(time));

function content(view, scope) {
  const { nodes, workloads, events, missing, withheld } = view.history;
  const records = (scope.node ? nodes : workloads).filter(({ points }) => points.length > 0);
  return [
    missing.length > 0 && h('div', { class: 'banner', key: 'missing' }, icon('unknown'),
      h('div', {}, missing.map(({ node, reason }) => h('p', {}, printable(t.historyMissing(node, reason)))))),
    records.map((record, index) => (scope.node ? nodeCharts(record, view) : workloadCharts(record, view, index < WORKLOADS_OPEN))),
    !records.length && !missing.length && note(t.noUsage),
    events.length > 0 && eventList(events),
    withheld.length > 0 && note(t.historyWithheld(withheld.map((part) => t.withheld[part] ?? String(part)))),
  ];
}

function markOf({ type, after }) {
  if (type === 'start') return after === 'powerCut' ? 'powerCut' : 'start';
  return type === 'exit' ? 'exit' : undefined;
}

function nodeCharts(node, view) {
  const marked = (type) => timesOf(view.history.events, (event) => markOf(event) === type);
  const flagged = (flag) => timesOf(node.points, (point) => point[flag]);
  const names = { limit: t.lines.capacity };
  return h('div', { class: 'charts', key: 'charts' },
    chart({ ...MEMORY, names }, node, { exit: marked('exit'), start: marked('start'), powerCut: marked('powerCut') }, view),
    chart({ ...CPU, names }, node, { throttled: flagged('throttled'), lowVoltage: flagged('lowVoltage') }, view),
    chart(DISK, node, {}, view), chart(TEMPERATURE, node, {}, view));
}

function workloadCharts(workload, view, isLarge) {
  const { kind, name, total } = workload;
  const exit = timesOf(view.history.events, (event) => event.type === 'exit' && event.workload?.kind === kind && event.workload.name === name);
  const details = [kind && (t.kinds[kind] ?? kind), t.perPod, total?.restarts > 0 && t.restarts(total.restarts)];
  return h('details', { class: 'workload', key: `${kind}/${name}`, open: isLarge || exit.length > 0 },
    h('summary', {}, h('strong', {}, kind ? printable(name) : t.otherWorkloads), ' ', printable(details.filter(Boolean).join(' · '))),
    h('div', { class: 'charts' }, chart(MEMORY, workload, { exit }, view), chart(CPU, workload, {}, view), chart({ ...DISK, title: t.claims }, workload, {}, view)));
}

function eventList(events) {
  const items = events.slice(-EVENTS_MAX).reverse().map(eventItem);
  return [
    h('h3', { key: 'heading' }, t.whatHappened),
    h('ul', { class: 'events timeline', key: 'events' }, items.slice(0, EVENTS_OPEN)),
    items.length > EVENTS_OPEN && h('details', { key: 'earlier' },
      h('summary', {}, t.earlierEvents(items.length - EVENTS_OPEN, events.length - EVENTS_OPEN)), h('ul', { class: 'events timeline' }, items.slice(EVENTS_OPEN))),
  ];
}

function eventItem(event) {
  const { time, node, pod, container, summary, state, until, lastLines } = event;
  const local = (text) => (Date.parse(text) ? formatTime(Date.parse(text)) : '');
  const mark = markOf(event);
  // The key keeps an open fold with its exit when newer events arrive.
  return h('li', { key: lastLines?.length ? [time, pod, container].join() : undefined },
    h('p', { class: 'quiet' }, mark && icon(mark), printable([local(time), t.problemStates[state]?.(local(until)), node, pod].filter(Boolean).join(' · '))),
    h('p', {}, prose(summary)),
    lastLines?.length > 0 && h('details', {}, h('summary', {}, t.exitLines), h('pre', {}, printable(lastLines.join('\n')))));
}
