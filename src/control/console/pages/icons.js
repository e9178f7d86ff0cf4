// Icons: outlines on a grid of 24.

import { connection } from './connection.js';
import { h } from './dom.js';
import { texts as t } from './texts.js';

const PATHS = {
  overview: 'M4 11l8-7 8 7M6 10v9h12v-9M10 19v-5h4v5',
  applications: 'M4 5h16v14H4zM4 9h16M7 7h.01M10 7h.01',
  workloads: 'M12 3l8 4.5-8 4.5-8-4.5zM4 12l8 4.5 8-4.5M4 16.5L12 21l8-4.5',
  nodes: 'M4 5h16v6H4zM4 13h16v6H4zM8 8h.01M8 16h.01M12 8h4M12 16h4',
  network: 'M12 3a9 9 0 100 18 9 9 0 000-18zM3 12h18M12 3c3 3 3 15 0 18M12 3c-3 3-3 15 0 18',
  sites: 'M12 21c-4.5-4.5-7-7.5-7-11a7 7 0 0114 0c0 3.5-2.5 6.5-7 11zM12 7.5a2.5 2.5 0 100 5 2.5 2.5 0 000-5z',
  more: 'M5 5h5v5H5zM14 5h5v5h-5zM5 14h5v5H5zM14 14h5v5h-5z',
  good: 'M12 3a9 9 0 100 18 9 9 0 000-18zM8 12.5l3 3 5.5-6',
  bad: 'M12 4l9 16H3zM12 10v4.5M12 17.2v.1',
  wait: 'M12 3a9 9 0 100 18 9 9 0 000-18zM12 7.5V12l3 2',
  off: 'M12 3a9 9 0 100 18 9 9 0 000-18zM8 12h8',
  unknown: 'M12 3a9 9 0 100 18 9 9 0 000-18zM9.5 10a2.5 2.5 0 114 2c-1 .7-1.5 1-1.5 2M12 16.7v.1',
  exit: 'M5 5l14 14M19 5L5 19',
  start: 'M12 3v9M6.5 7a8 8 0 1011 0',
  powerCut: 'M14 2L5 14h6l-1 8 9-12h-6z',
  lowVoltage: 'M3 5h18l-9 15z',
  throttled: 'M8 4v16M16 4v16',
  back: 'M15 5l-7 7 7 7',
  next: 'M9 5l7 7-7 7',
  open: 'M14 4h6v6M20 4l-9 9M18 14v6H4V6h6',
  user: 'M12 12a4 4 0 100-8 4 4 0 000 8zM4 21c0-4 3.5-6 8-6s8 2 8 6',
  boat: 'M3 11c0 5.5 4 9 9 9s9-3.500 9-9zM3 11c2.500-1.600 15.500-1.600 18 0M15 11l4-7.500',
};

/** An icon. Without a `label`, screen readers skip it. */
export function icon(name, label) {
  const described = label ? { role: 'img', 'aria-label': label } : { 'aria-hidden': 'true' };
  return h('svg', { viewBox: '0 0 24 24', class: `icon ${name}`, ...described }, h('path', { d: PATHS[name] }));
}

/** The icon of a state of health. While the cluster is silent, no state is known. */
export function mark(state) {
  const shown = connection.isSilent ? 'unknown' : state;
  return icon(shown, t.rowStates[shown]);
}
