// Where a workload comes from, and so where lasting changes belong.

import { texts as t } from './texts.js';

const RELEASE = 'coracle-release.json';
export const PROJECT = 'coracle.dev/compose-project';
export const STOP = 'coracle.dev/compose-stop';

export const annotation = ({ metadata }, name) => metadata?.annotations?.[name];
export const isOfCompose = ({ metadata }) => Boolean(metadata.labels?.[PROJECT]);
/** A person has stopped the pod of a Compose service, so its exit code is no failure. */
export const wasStopped = (pod) => Boolean(annotation(pod, STOP));
/** The entry of the manifests folder, or the release, that would undo a change. */
export const originOf = (workload) => annotation(workload, 'coracle.dev/manifest');

/** A sentence for people. */
export function sourceOf(workloads) {
  const origin = workloads.map(originOf).find(Boolean);
  if (origin) return origin === RELEASE ? t.fromRelease : t.fromFolder(origin);
  if (workloads.some(isOfCompose)) return t.fromCompose;
  const chart = workloads.map((one) => annotation(one, 'meta.helm.sh/release-name')).find(Boolean);
  return chart ? t.fromHelm(chart) : t.fromManifests;
}
