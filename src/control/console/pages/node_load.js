// What a node says about its role and its load.

import { h } from './dom.js';
import { bytes } from './format.js';
import { graph, seriesOf } from './graph.js';
import { followHistory } from './history_source.js';
import { gauge } from './parts.js';
import { column } from './table.js';
import { texts as t } from './texts.js';

const HOUR_SECONDS = 3600;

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

const percent = (used, all) => (all && used != null ? Math.round((100 * used) / all) : undefined);

/** The load as columns of a table. `loadOf` finds it for a node. Only a cell that is drawn asks for the last hour. */
export function nodeColumns(page, loadOf) {
  const read = followHistory(page);
  const lastHour = ({ metadata }, readPast) => {
    const { history } = read({ period: HOUR_SECONDS });
    const points = history?.nodes.find(({ name }) => name === metadata.name)?.points ?? [];
    return history && graph({ mean: seriesOf(points, readPast) }, { slots: history.slots, top: 100, label: t.lastHour });
  };
  const trend = (name, readNow, readPast) => column(name, (node) => readNow(loadOf(node) ?? {}), (node, value) =>
    value !== undefined && h('span', { class: 'trend' }, readPast && lastHour(node, readPast), `${value} %`));
  return [
    trend(t.processor, (load) => load.cpuPercent, (point) => percent(point.cpuMeanMicrocores, point.cpuLimitMicrocores)),
    trend(t.memory, (load) => percent(load.memoryUsedBytes, load.memoryBytes), (point) => percent(point.memoryMeanBytes, point.memoryLimitBytes)),
    trend(t.disk, (load) => percent(load.diskUsedBytes, load.diskBytes)),
  ];
}
