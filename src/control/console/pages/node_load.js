// What a node says about its role and its load.

import { h } from './dom.js';
import { bytes } from './format.js';
import { graph } from './graph.js';
import { gauge } from './parts.js';
import { column } from './table.js';
import { texts as t } from './texts.js';

export function roles(load) {
  if (load.witness) return t.roles.witness;
  return ['server', 'voter', 'leader'].filter((role) => load[role]).map((role) => t.roles[role]).join(' · ') || t.roles.agent;
}

/** How busy a node is, as far as it says. */
export function figures(load) {
  if (!load) return undefined;
  return h('div', { class: 'gauges' },
    gauge(t.processor, load.cpuPercent, 100, `${load.cpuPercent} %`, false),
    gauge(t.memory, load.memoryUsedBytes, load.memoryBytes, `${bytes(load.memoryUsedBytes)} / ${bytes(load.memoryBytes)}`),
    gauge(t.disk, load.diskUsedBytes, load.diskBytes, `${bytes(load.diskUsedBytes)} / ${bytes(load.diskBytes)}`),
    gauge(t.cardWear, load.cardWearPercent, 100, `${load.cardWearPercent} %`),
    load.temperatureCelsius !== undefined && h('p', { key: 'heat' }, `${t.temperature} ${Math.round(load.temperatureCelsius)} °C`));
}

/** The load as columns of a table. `loadOf` finds it for a node. */
export function nodeColumns(loadOf) {
  const percent = (used, all) => (all ? Math.round((100 * used) / all) : undefined);
  const trend = (name, series, read) => column(name, (node) => read(loadOf(node) ?? {}), (node, value) =>
    value !== undefined && h('span', { class: 'trend' }, series && graph([...(loadOf(node).history?.[series] ?? []), value], t.lastHour, 100), `${value} %`));
  return [
    trend(t.processor, 'cpuPercent', (load) => load.cpuPercent),
    trend(t.memory, 'memoryPercent', (load) => percent(load.memoryUsedBytes, load.memoryBytes)),
    trend(t.disk, undefined, (load) => percent(load.diskUsedBytes, load.diskBytes)),
  ];
}
