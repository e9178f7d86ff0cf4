// Draws values over time. A series is a list of `{ slot, value }`, the oldest first; a slot that it lacks is a gap.

import { h } from './dom.js';

const HEIGHT = 100;

/** The series that `read` finds in a record's points, without the values that are unknown. */
export function seriesOf(points, read) {
  return points.map((point) => ({ slot: point.slot, value: read(point) })).filter(({ value }) => Number.isFinite(value));
}

/** Splits a series at its gaps. */
function runsOf(series) {
  const runs = [];
  for (const [index, sample] of series.entries()) {
    if (series[index - 1]?.slot !== sample.slot - 1) runs.push([]);
    runs.at(-1).push(sample);
  }
  return runs;
}

/**
 * `lines` has a series for each of `mean`, `peak` and `limit` that is drawn. `top` is the value at the upper edge.
 * style.css hatches the background, and the slots that have a mean or a peak cover it. A value between two gaps
 * gets a dot.
 */
export function graph({ mean = [], peak = [], limit = [] }, { slots, top, label }) {
  const y = ({ value }) => (HEIGHT * (1 - value / (top || 1))).toFixed(1);
  const end = (run) => run.at(-1).slot + 1;

  const line = (run) => `M${run[0].slot} ${y(run[0])}${run.map((sample) => `L${sample.slot + 0.5} ${y(sample)}`).join('')}H${end(run)}`;
  const dot = ([first, second]) => (second ? '' : `M${first.slot + 0.5} ${y(first)}h0`);
  const area = (run) => `${line(run)}V${HEIGHT}H${run[0].slot}z`;
  const cover = (run) => `M${run[0].slot} 0H${end(run)}V${HEIGHT}H${run[0].slot}z`;
  const steps = (run) => `M${run[0].slot} ${y(run[0])}${run.map((sample) => `V${y(sample)}h1`).join('')}`;
  const path = (look, series, shape) => series.length > 0 && h('path', { class: look, d: runsOf(series).map(shape).join('') });

  return h('svg', { class: 'graph', viewBox: `0 0 ${slots} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    path('known', [...mean, ...peak], cover), path('area', mean, area), path('limit', limit, steps),
    path('peak', peak, line), path('peak dots', peak, dot), path('mean', mean, line), path('mean dots', mean, dot));
}
