// What the pages need to know about workloads.

import { annotation } from './origin.js';

export const COMPOSE_OPTIONS = 'coracle.dev/compose';
// Stands for a service's variables and files. A new value replaces the pods. So does the next `compose up`, which brings back the file's.
export const CHECKSUM = 'coracle.dev/compose-checksum';
export const RUN = 'coracle.dev/compose-run';
export const STOPPED_REPLICAS = 'coracle.dev/compose-replicas';

export const newRun = () => crypto.randomUUID().slice(-12);

/** Scaling to 0 records the number that Start returns to. */
export function scalePatch({ spec }, replicas) {
  return { metadata: { annotations: { [STOPPED_REPLICAS]: replicas ? null : String(spec.replicas) } }, spec: { replicas } };
}

/** The name in the Compose file, which `name` is derived from. `pod` may be a template. */
export function serviceName(pod, name) {
  return JSON.parse(annotation(pod ?? {}, COMPOSE_OPTIONS) ?? '{}').containers?.[name]?.service ?? name;
}

export function selectPods({ spec }, pods) {
  const wanted = Object.entries(spec.selector?.matchLabels ?? {});
  return wanted.length ? pods.filter(({ metadata }) => wanted.every(([key, value]) => metadata.labels?.[key] === value)) : [];
}

export const isFinished = ({ status }) => ['Failed', 'Succeeded'].includes(status?.phase);
