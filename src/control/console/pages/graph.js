// A small graph of the last hour.

import { h } from './dom.js';

const MINUTES = 60;
const HEIGHT = 20;

/** `values`: one a minute, the newest last. `top`: the value at the upper edge. */
export function graph(values = [], label, top = Math.max(...values)) {
  const points = values.slice(-MINUTES).map((value, index, all) =>
    `${MINUTES - all.length + index} ${(HEIGHT - 1 - ((HEIGHT - 2) * value) / (top || 1)).toFixed(1)}`);
  return h('svg', { class: 'graph', viewBox: `0 0 ${MINUTES} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    points.length > 0 && h('path', { d: `M${points.join('L')}h1` }));
}
