// The pods' load. Its history is in this tab's memory, from the time that a page showed it.

import { get } from './api.js';
import { onInterruption } from './connection.js';
import { h } from './dom.js';
import { bytes, quantity } from './format.js';
import { graph } from './graph.js';
import { pathOf } from './kinds.js';
import { isWide } from './parts.js';
import { column } from './table.js';
import { texts as t } from './texts.js';

const METRICS = { group: 'metrics.k8s.io', version: 'v1beta1', plural: 'pods' };
const REFRESH_MS = 15000;
const MINUTE_MS = 60000;
const SAMPLES_MAX = 60;

// Only has the pods of the last answer.
let loads = new Map();
const idOf = ({ metadata }) => `${metadata.namespace}/${metadata.name}`;

function record(pod) {
  const sum = (resource) => pod.containers.reduce((all, { usage }) => all + (quantity(usage[resource]) ?? 0), 0);
  const [cpu, minute, before] = [sum('cpu'), Math.floor(Date.now() / MINUTE_MS), loads.get(idOf(pod))];
  // After a pause the old values would stand at the wrong minutes.
  const earlier = { 0: before?.history.slice(0, -1), 1: before?.history }[minute - before?.minute] ?? [];
  return [idOf(pod), { cpu, memory: sum('memory'), minute, history: [...earlier, cpu].slice(-SAMPLES_MAX) }];
}

/** Keeps the loads of a namespace's pods current, while `isShown` holds. A failure is the `loadError` of the page's state. */
export function followLoads(page, namespace, isShown = () => true) {
  const look = async () => {
    if (!isShown()) return;
    const { items = [], message } = await get(pathOf(METRICS, namespace)).catch((error) => error);
    page.state.loadError = message;
    loads = new Map(items.map(record));
    page.update();
  };
  look();
  page.every(REFRESH_MS, look);
  page.onClose(onInterruption(look));
}

export const loadOf = (pod) => loads.get(idOf(pod));

function lastHour(values) {
  const mean = values.map((value, index) => ({ slot: SAMPLES_MAX - values.length + index, value }));
  return graph({ mean }, { slots: SAMPLES_MAX, top: Math.max(...values), label: t.lastHour });
}

export function loadColumns(page, namespace) {
  followLoads(page, namespace, isWide);
  return [
    column(t.processor, (pod) => loadOf(pod)?.cpu, (pod, cpu) =>
      cpu !== undefined && h('span', { class: 'trend' }, lastHour(loadOf(pod).history), `${Math.round(cpu * 1000)}m`)),
    column(t.memory, (pod) => loadOf(pod)?.memory, (pod, memory) => memory !== undefined && bytes(memory)),
  ];
}
