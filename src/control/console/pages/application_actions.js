// Restarts, stops and starts all workloads of an application. `coracle compose` reads and writes the same annotations.

import { get, patch } from './api.js';
import { restartNow } from './actions.js';
import { pathOf, resourceOf } from './kinds.js';
import { annotation, originOf } from './origin.js';
import { ask, attempt, button } from './parts.js';
import { texts as t } from './texts.js';

const STOPPED_REPLICAS = 'coracle.dev/compose-replicas';
const NEVER_STARTED = 'coracle.dev/compose-created';
const STOPPED_FOR = 'coracle.dev/stopped-for';
const COMPOSE_OPTIONS = 'coracle.dev/compose';
const POLL_MS = 500;
// Beyond a pod's grace period. Its node may be off.
const STOP_MS = 15000;

const path = ({ kind, metadata }) => pathOf(resourceOf(kind), metadata.namespace, metadata.name);
const isStopped = (workload) => workload.spec.replicas === 0 && Number(annotation(workload, STOPPED_REPLICAS)) > 0 && !annotation(workload, NEVER_STARTED);

/** Fails if somebody else has changed the workload meanwhile. */
function setReplicas(workload, replicas) {
  const { name, resourceVersion } = workload.metadata;
  if (annotation(workload, STOPPED_FOR)) throw new Error(t.beingCopied(name));
  const annotations = { [STOPPED_REPLICAS]: replicas ? null : String(workload.spec.replicas) };
  return patch(path(workload), { metadata: { resourceVersion, annotations }, spec: { replicas } });
}

/** Calls `change` with the workload as it is now, and again after a conflict. */
async function withCurrent(workload, change) {
  for (let tries = 1; ; tries += 1) {
    try {
      return await change({ ...(await get(path(workload))), kind: workload.kind });
    } catch (error) {
      if (error.code !== 409 || tries === 5) throw error;
    }
  }
}

function dependenciesOf({ spec }) {
  return (JSON.parse(annotation(spec.template, COMPOSE_OPTIONS) ?? '{}').dependsOn ?? []).map(({ deployment }) => deployment);
}

/** Dependants stop before their dependencies, so that they can still save their work. */
async function stop(workloads, podsOf) {
  let rest = workloads;
  while (rest.length) {
    const needed = rest.flatMap(dependenciesOf);
    const free = rest.filter(({ metadata }) => !needed.includes(metadata.name));
    const wave = free.length ? free : rest;
    rest = rest.filter((one) => !wave.includes(one));

    for (const one of wave) await withCurrent(one, (current) => current.spec.replicas > 0 && setReplicas(current, 0));
    const grace = Math.max(...wave.map(({ spec }) => spec.template.spec.terminationGracePeriodSeconds ?? 0));
    const deadline = Date.now() + grace * 1000 + STOP_MS;
    while (rest.length && wave.flatMap(podsOf).some(isRunning) && Date.now() < deadline) await new Promise((next) => setTimeout(next, POLL_MS));
  }
}

async function start(workloads) {
  for (const one of workloads) {
    await withCurrent(one, (current) => isStopped(current) && setReplicas(current, Number(annotation(current, STOPPED_REPLICAS))));
  }
}

const isRunning = (pod) => Boolean(pod.status?.containerStatuses?.some(({ state }) => state?.running));
/** Its containers have ended, and wait for no restart. */
export const hasEnded = (pod) => pod.status?.containerStatuses?.length > 0 && pod.status.containerStatuses.every(({ state }) => state?.terminated);

/** `workloads` have their `kind`, and `podsOf` gives the present pods of one. */
export function applicationActions(name, workloads, podsOf) {
  // A restart would run a migration again.
  const isOneShot = (one) => annotation(one, 'coracle.dev/compose-role') === 'one-shot'
    || (!annotation(one, 'coracle.dev/compose-role') && annotation(one.spec.template, COMPOSE_OPTIONS) && podsOf(one).some(hasEnded));
  const restartable = workloads.filter((one) => one.spec.replicas !== 0 && !isOneShot(one));
  // Each new pod of a one-shot from 0.3.0 runs it again, so it keeps its pod.
  const own = workloads.some(originOf) ? [] : workloads.filter((one) => annotation(one, 'coracle.dev/compose-run') || !isOneShot(one) || isStopped(one));
  const [running, stopped] = [own.filter(({ spec }) => spec.replicas > 0), own.filter(isStopped)];

  const restartAll = async () => {
    for (const { kind, metadata } of restartable) await restartNow({ kind, ...metadata });
  };
  const confirmed = (question, why, label, action, success) => async () => (await ask(question, why, label)) && attempt(action, success);
  return [
    stopped.length > 0 && button(t.start, () => attempt(() => start(stopped), t.started(name)), { key: 'start' }),
    restartable.length > 0 && button(t.restart, confirmed(t.sureRestart(name), t.sureRestartAllWhy, t.restart, restartAll, t.restarted(name)), { key: 'restart' }),
    running.length > 0 && button(t.stop, confirmed(t.sureStop(name), t.sureStopWhy, t.stop, () => stop(running, podsOf), t.stopped(name)), { key: 'stop', look: 'danger' }),
  ];
}
