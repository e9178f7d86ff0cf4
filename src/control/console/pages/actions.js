// What people do with objects in one request: scale, cordon, delete.

import { may, patch, send } from './api.js';
import { verbButton, verbsOf } from './application_actions.js';
import { pathOf, resourceOf } from './kinds.js';
import { ask, attempt } from './parts.js';
import { texts as t } from './texts.js';
import { scalePatch } from './workloads.js';

const ROLLED_OUT = ['Deployment', 'StatefulSet', 'DaemonSet'];
const SCALED = ['Deployment', 'StatefulSet', 'ReplicaSet'];

const path = ({ kind, namespace, name }, part) => pathOf(resourceOf(kind), namespace, name, part);

/** `workload` has its `kind`. Without `mayPatch`, the user has only the right to its `scale`. */
export function scale(workload, replicas, mayPatch) {
  const object = { kind: workload.kind, ...workload.metadata };
  const write = () => (mayPatch ? patch(path(object), scalePatch(workload, replicas)) : patch(path(object, 'scale'), { spec: { replicas } }));
  return attempt(write, t.scaled(object.name, replicas));
}

export async function remove(resource, { namespace, name }, kind) {
  if (!(await ask(t.sureDelete(t.kinds[kind] ?? kind, name), t.sureDeleteKind[kind] ?? t.sureDeleteWhy, t.delete, 'danger'))) return false;
  const body = { propagationPolicy: 'Background' };
  return attempt(() => send(pathOf(resource, namespace, name), { method: 'DELETE', body }), t.deleted(name));
}

/** Deletes a pod whose owner creates another one. */
export async function replacePod(object) {
  if (!(await ask(t.sureReplace(object.name), t.sureReplaceWhy, t.replace))) return;
  await attempt(() => send(path(object), { method: 'DELETE' }), t.deleted(object.name));
}

export function cordon(name, unschedulable) {
  const success = unschedulable ? t.cordoned(name) : t.uncordoned(name);
  return attempt(() => patch(path({ kind: 'Node', name }), { spec: { unschedulable } }), success);
}

/** The buttons for a workload, as far as the user may press them. */
export async function workloadActions(workload) {
  if (!ROLLED_OUT.includes(workload.kind)) return [];
  return (await verbsOf(workload)).map((verb) => verbButton(verb, workload));
}

export async function maySet(kind, namespace) {
  return SCALED.includes(kind) && may('patch', 'apps', `${resourceOf(kind).plural}/scale`, namespace);
}
