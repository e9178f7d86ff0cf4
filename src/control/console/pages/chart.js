// A graph with axes, marks and a legend. Its texts are HTML, so they keep their size when the graph stretches.

import { h } from './dom.js';
import { bytes, duration } from './format.js';
import { graph, seriesOf } from './graph.js';
import { icon } from './icons.js';
import { texts as t } from './texts.js';

// Leaves room for the limit's label above its line.
const HEADROOM = 1.25;
const VALUE_TICKS_MAX = 5;
// The ticks are counted from midnight, and a day has 96 quarters of an hour.
const TIME_TICKS_MAX = 110;
// As shares of the width: a later label would be cut off, and a closer icon would hide its neighbour.
const LAST_TICK = 0.93;
const ICON_DISTANCE = 0.04;

const binaryStep = (least) => 2 ** Math.ceil(Math.log2(least));
const decimalStep = (least) => [1, 2, 5, 10].map((factor) => factor * 10 ** Math.floor(Math.log10(least))).find((step) => step >= least);

/** How values are written, the round `step` between ticks, and the least value that an axis reaches. */
export const UNITS = {
  bytes: { format: bytes, step: binaryStep, least: 2 ** 20 },
  microcores: { format: t.microcores, step: decimalStep, least: 10000 },
  celsius: { format: (degrees) => `${Math.round(degrees)} °C`, step: decimalStep, least: 50 },
};

const percent = (share) => `${(100 * share).toFixed(2)}%`;
const shareOf = (time, { since, stepMs, slots }) => (time - since) / (stepMs * slots);

/** Without AM and PM, four times fit below a phone's graph. */
export const CLOCK = { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' };
export const { format: formatTime } = new Intl.DateTimeFormat(undefined, { weekday: 'short', month: 'short', day: 'numeric', ...CLOCK });

function valueAxis(top, unit) {
  const step = unit.step(top / VALUE_TICKS_MAX);
  const ticks = Array.from({ length: VALUE_TICKS_MAX }, (_, index) => index * step).filter((value) => value < top);
  return ticks.map((value) => h('div', { class: 'value-tick', style: { bottom: percent(value / top) } }, h('span', {}, value ? unit.format(value) : '0')));
}

/** Ticks at round local times. */
function timeAxis(history, { tickMinutes, tickFormat }) {
  const first = new Date(history.since);
  const ticks = Array.from({ length: TIME_TICKS_MAX }, (_, index) => new Date(first.getFullYear(), first.getMonth(), first.getDate(), 0, index * tickMinutes));
  return ticks.filter((time) => time >= first && shareOf(time, history) <= LAST_TICK).map((time) =>
    h('div', { class: 'time-tick', style: { left: percent(shareOf(time, history)) } }, h('span', {}, time.toLocaleString(undefined, tickFormat))));
}

/** Each type of mark has a row of its own above the graph. */
function markRow([type, times], row, history) {
  let lastIcon = -Infinity;
  return times.map((time) => shareOf(time, history)).filter((share) => share >= 0 && share <= 1).map((share) => {
    const hasRoom = share - lastIcon >= ICON_DISTANCE;
    if (hasRoom) lastIcon = share;
    return h('div', { class: `mark ${type}`, style: { left: percent(share), top: `${-1 - row}rem` } }, hasRoom && icon(type));
  });
}

/**
 * One quantity of a node's or a workload's `record`, or nothing if it is unknown. `measure` has the `title`, the `unit`,
 * the fields of the `lines`, and other `names` for those. `marks` has the times of each type, the oldest first.
 */
export function chart({ title, unit, lines: fields, names }, record, marks, { history, period }) {
  const lines = Object.fromEntries(Object.entries(fields).map(([line, field]) => [line, seriesOf(record.points, (point) => point[field])]));
  const samples = [...lines.mean ?? [], ...lines.peak ?? []];
  if (!samples.length) return undefined;

  const top = HEADROOM * Math.max(unit.least, ...Object.values(lines).flat().map(({ value }) => value));
  const limit = lines.limit?.at(-1);
  const rows = Object.entries(marks).filter(([, times]) => times.length > 0);
  const gapSlots = history.slots - new Set(samples.map(({ slot }) => slot)).size;
  const highest = samples.reduce((a, b) => (b.value > a.value ? b : a));
  const label = t.chartLabel(title, unit.format(highest.value), formatTime(history.since + highest.slot * history.stepMs), gapSlots > 0 && duration(gapSlots * history.stepMs / 1000));

  const describe = (line) => {
    const value = line === 'limit' ? limit.value : record.total?.[fields[line]];
    return [names?.[line] ?? t.lines[line], Number.isFinite(value) && unit.format(value)].filter(Boolean).join(' ');
  };
  return h('figure', { class: 'card chart', key: title },
    h('figcaption', {}, title),
    h('div', { class: 'plot', style: { marginTop: `${rows.length}rem` } },
      graph(lines, { slots: history.slots, top, label }),
      h('div', { 'aria-hidden': 'true' },
        valueAxis(top, unit), timeAxis(history, period), rows.map((row, index) => markRow(row, index, history)),
        limit && h('span', { class: 'limit-label', key: 'limit', style: { bottom: percent(limit.value / top) } }, describe('limit')))),
    h('ul', { class: 'legend' },
      Object.keys(lines).filter((line) => lines[line].length > 0).map((line) => h('li', {}, h('span', { class: `swatch ${line}` }), describe(line))),
      rows.map(([type, times]) => h('li', {}, icon(type), t.marks[type](times.length))),
      gapSlots > 0 && h('li', {}, h('span', { class: 'swatch gap' }), t.noRecord)));
}
