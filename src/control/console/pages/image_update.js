// Pulls an application's images again, and replaces the pods whose image has changed. No pod changes unless all pulls succeed.

import { get, patch } from './api.js';
import { deletionOf, patchOf, requireCurrentServer, writeAll } from './batch.js';
import { imagesOf, pullImage } from './images.js';
import { pathOf, resourceOf } from './kinds.js';
import { annotation, isOfCompose } from './origin.js';
import { texts as t } from './texts.js';
import { RUN, STOP_REQUEST, dependenciesFirst, isFinished, newRun, readAgain, restartPatch, selectPods } from './workloads.js';

const RECORD = 'coracle.dev/compose-record';
const CONFLICTS_MAX = 5;

/** A digest never moves, and a built-in image is the node's own binary. */
const canPull = ({ image, imagePullPolicy }) => imagePullPolicy !== 'Never' && !/@|^sha256:|^coracle\.local\//.test(image);
export const pullableContainers = ({ spec }) => [...(spec.template.spec.initContainers ?? []), ...spec.template.spec.containers].filter(canPull);

/** `id` is as in a container's status. An index gets a new digest when another architecture changes, so an image may have several. */
const isImage = (image, id) => id.endsWith(image.id) || image.digests.includes(id);

/** One entry for each container of a pod that has a node. */
function usesOf(workload, pods) {
  const own = selectPods(workload, pods).filter(({ metadata, spec }) => spec.nodeName && !metadata.deletionTimestamp);
  const active = own.filter((pod) => !isFinished(pod));
  // A stopped Compose service counts, because its next pod gets its files.
  return (active.length || !isOfCompose(workload) ? active : own).flatMap(({ spec, status }) => pullableContainers(workload).flatMap(({ name, image }) => {
    const named = (...lists) => lists.flat().find((one) => one?.name === name);
    // After a failover, the pod of a finished one-shot has its recorded image, and has not run.
    const id = named(status.initContainerStatuses, status.containerStatuses)?.imageID || named(spec.initContainers, spec.containers)?.image;
    return id?.includes('sha256:') ? [{ workload, reference: image, id, node: spec.nodeName }] : [];
  }));
}

/** Gives each use its `newest` image. Every node that has the old one pulls, because the next pod may start there. */
async function pullAll(uses, say) {
  const isReady = ({ status }) => status.conditions?.some((one) => one.type === 'Ready' && one.status === 'True');
  const nodes = (await get(pathOf(resourceOf('Node')))).items.filter(isReady).map(({ metadata }) => metadata.name);
  const stranded = uses.find(({ node }) => !nodes.includes(node));
  if (stranded) throw new Error(t.cannotPullOn(stranded.node));

  for (const node of nodes) {
    const before = await imagesOf(node);
    const due = uses.filter((use) => use.node === node || before.some((image) => isImage(image, use.id)));
    for (const reference of new Set(due.map((use) => use.reference))) {
      const pulled = await pullImage(node, { reference, update: true }, (text) => say(`${reference} · ${text}`));
      // The answer has only one of its names.
      const newest = (await imagesOf(node)).find(({ id }) => id === pulled.id) ?? pulled;
      for (const use of due) if (use.node === node && use.reference === reference) use.newest = newest;
    }
  }
}

/** The leader gives a Compose project's new pods the images of its record. */
async function recordImages(namespace, uses, tries = 1) {
  const path = pathOf(resourceOf('Namespace'), undefined, namespace);
  const live = await get(path);
  if (annotation(live, STOP_REQUEST)) throw new Error(t.isStopping);
  const record = JSON.parse(annotation(live, RECORD) ?? '{}');
  for (const entry of record.images ?? []) {
    const { newest } = uses.find(({ reference }) => reference === entry.reference) ?? {};
    const repository = `${entry.pinned.split('@')[0]}@`;
    if (newest) entry.pinned = newest.digests.find((digest) => digest.startsWith(repository)) ?? newest.digests[0] ?? `${repository}${newest.id}`;
  }

  const metadata = { resourceVersion: live.metadata.resourceVersion, annotations: { [RECORD]: JSON.stringify(record) } };
  await patch(path, { metadata }).catch((error) => {
    if (error.code !== 409 || tries === CONFLICTS_MAX) throw error;
    return recordImages(namespace, uses, tries + 1);
  });
}

/** As with `compose up --pull always`, the template stays, and a one-shot runs again with its new image. */
function replacementOf(workload, pods) {
  if (!isOfCompose(workload)) return [patchOf(workload, restartPatch())];
  const run = annotation(workload, RUN) ? [patchOf(workload, { metadata: { annotations: { [RUN]: newRun() } } })] : [];
  return [...run, ...selectPods(workload, pods).map((pod) => deletionOf({ ...pod, kind: 'Pod' }))];
}

/** Returns the names of the workloads that get new pods. `say` gets the progress. */
export async function updateImages(namespace, workloads, say) {
  const readPods = async () => (await get(pathOf(resourceOf('Pod'), namespace))).items;
  await requireCurrentServer(namespace);
  const before = await readPods();
  const uses = workloads.flatMap((workload) => usesOf(workload, before));
  if (!uses.length) throw new Error(t.nothingToPull);
  await pullAll(uses, say);

  const outdated = uses.filter(({ id, newest }) => !isImage(newest, id));
  const changed = await readAgain(dependenciesFirst(workloads).filter((workload) => outdated.some((use) => use.workload === workload)));
  if (changed.some(isOfCompose)) await recordImages(namespace, outdated);
  const pods = await readPods();
  await writeAll(namespace, changed.flatMap((workload) => replacementOf(workload, pods)));
  return changed.map(({ metadata }) => metadata.name);
}
