// Reads the server's judgement, and finds each object in it. Every tick comes from here.

import { get } from './api.js';
import { age } from './format.js';
import { wasStopped } from './origin.js';
import { poll } from './poll.js';
import { namespaceOfSession } from './session.js';
import { texts as t } from './texts.js';

const PATH = '/coracle/status';
const REASON_CHARS_MAX = 160;
const STATUS_MS = 20000;

const pathIn = (...words) => `${PATH}/namespaces/${words.map(encodeURIComponent).join('/')}`;

async function readProblems(path, signal) {
  const answer = await get(path, { signal });
  for (const problem of answer.problems) {
    const reasons = problem.reasons ?? [];
    problem.reasons = reasons.filter((reason) => reason.length <= REASON_CHARS_MAX);
    // Original messages of nodes and registries.
    problem.said = reasons.find((reason) => reason.length > REASON_CHARS_MAX);
    problem.fix ??= [];
  }
  return answer;
}

/** The status of the cluster, or of `namespace` for a user who may not read that. */
export async function readStatus(namespace, signal) {
  if (namespaceOfSession()) return readProblems(pathIn(namespaceOfSession()), signal);
  try {
    return await readProblems(PATH, signal);
  } catch (error) {
    if (error.code === 403 && namespace) return readProblems(pathIn(namespace), signal);
    throw error;
  }
}

/** Keeps the `status` of the returned object current. It is `undefined` while it cannot be read. */
function follow(page, readOnce) {
  const followed = { status: undefined };
  const forget = () => (followed.status = undefined);
  const read = async (signal) => {
    try {
      followed.status = await readOnce(signal);
    } catch (error) {
      forget();
      if (![403, 404].includes(error.code)) throw error;
    }
  };

  poll(page, { everyMs: STATUS_MS, read, forget });
  return followed;
}

/** All parts of a page share one status. `namespace` is the one that the page shows, if any. */
export function followStatus(page, namespace) {
  page.followed ??= Object.assign(follow(page, (signal) => readStatus(namespace, signal)), {
    loadOf: (name) => page.followed.status?.nodes.find((one) => one.name === name),
  });
  return page.followed;
}

/** The status of one pod. That of the cluster explains only one pod of each workload, and none that was replaced. */
export function followPodStatus(page, { namespace, name }) {
  return follow(page, (signal) => readProblems(pathIn(namespace, 'pods', name), signal));
}

/** Whether the status names every problem in this namespace, or of the objects that have none. */
export const covers = (status, namespace) => Boolean(status?.complete) && (!status.namespace || status.namespace === namespace);

/** A claim's last backup, in words. */
export function lastBackupOf({ namespace, name }, status) {
  const volume = status?.volumes?.find((one) => one.namespace === namespace && one.claim === name);
  if (volume?.lastBackup) return t.happened(age(volume.lastBackup));
  if (volume?.hasBackups || volume?.noBackup === 'notYet') return t.noBackup;
  if (volume?.noBackup === 'unknown') return t.rowStates.unknown;
  return covers(status, namespace) ? t.noBackups : t.rowStates.unknown;
}

/** The `problems` of the objects that `isMeant` accepts, and the `state` and `reason` that the status gives them, if any. */
export function lookUp(status, isMeant) {
  const concerns = ({ object, affected = [], backupOf = [] }) => [object, ...affected, ...backupOf].some((one) => one && isMeant(one));
  const problems = status?.problems.filter(concerns) ?? [];
  const failure = problems.find(({ severity, silencedUntil }) => severity === 'act' || silencedUntil);
  if (failure) return { state: 'bad', problems, reason: failure.silencedUntil ? t.silenced(failure.title) : failure.title };

  const notable = problems[0] ?? status?.inProgress?.find(concerns);
  return notable ? { state: 'wait', problems, reason: notable.title } : { problems };
}

/**
 * An object's `state`, its `problems` and the `reason` in one sentence. `otherwise` is the state of an object that a
 * complete status does not name. `through` lists further objects whose problems count as its own.
 */
export function judge(status, kind, metadata, { otherwise = 'good', through = [] } = {}) {
  const names = [{ kind, namespace: metadata.namespace, name: metadata.name }, ...through];
  const found = lookUp(status, (object) => names.some((one) => one.kind === object.kind && one.name === object.name && one.namespace === object.namespace));

  const isChecked = covers(status, metadata.namespace) && Date.parse(metadata.creationTimestamp) <= Date.parse(status.time);
  return { state: otherwise === 'good' && !isChecked ? 'unknown' : otherwise, ...found };
}

// An object is newer than the status. So the functions below never tick one that itself says that it is not ready.

/** The server lists a pod's problem under its workload, or under its node if that is lost. */
export function judgePod(status, metadata, { isReady, hasSucceeded, node }) {
  if (wasStopped({ metadata })) return { reason: t.wasStopped, ...judge(status, 'Pod', metadata, { otherwise: 'off' }) };
  if (hasSucceeded) return judge(status, 'Pod', metadata, { otherwise: 'off' });

  const listed = status?.unhealthyPods?.find(({ name, workload }) => name === metadata.name && workload.namespace === metadata.namespace);
  const isNodeLost = status?.nodes.some(({ name, ready }) => name === node && !ready);
  const through = [listed?.workload, isNodeLost && { kind: 'Node', name: node }].filter(Boolean);
  const unlisted = metadata.deletionTimestamp ? 'off' : isReady && !isNodeLost ? 'good' : 'wait';
  return judge(status, 'Pod', metadata, { through, otherwise: listed?.hasFailed ? 'bad' : unlisted });
}

/** Without a quorum, the server reports a dead node only in its list of nodes. */
function judgeNode(status, metadata, isReady) {
  const isUnreachable = status?.nodes.some(({ name, unreachable }) => name === metadata.name && unreachable);
  if (isUnreachable) return { reason: t.nodeUnreachable(metadata.name), ...judge(status, 'Node', metadata, { otherwise: 'bad' }) };
  return judge(status, 'Node', metadata, { otherwise: isReady ? 'good' : 'wait' });
}

/** A workload that is scaled to zero is off, and one that lacks pods waits. */
export function judgeWorkload(status, kind, metadata, { ready, wanted }) {
  if (kind === 'CronJob') return judge(status, kind, metadata);
  return judge(status, kind, metadata, { otherwise: wanted === 0 ? 'off' : ready >= wanted ? 'good' : 'wait' });
}

/** The same for a whole object. Kinds that the console has no list for get no tick. */
export function judgeObject(cluster, kind, { metadata, spec = {}, status = {} }) {
  const isTrue = (type) => status.conditions?.some((one) => one.type === type && one.status === 'True');
  switch (kind) {
    case 'Pod':
      return judgePod(cluster, metadata, { isReady: isTrue('Ready'), hasSucceeded: status.phase === 'Succeeded', node: spec.nodeName });
    case 'Node':
      return judgeNode(cluster, metadata, isTrue('Ready'));
    case 'Deployment': case 'StatefulSet': case 'DaemonSet': case 'CronJob':
      return judgeWorkload(cluster, kind, metadata, { ready: status.readyReplicas ?? status.numberReady, wanted: spec.replicas ?? status.desiredNumberScheduled });
    case 'PersistentVolume': case 'PersistentVolumeClaim':
      return judge(cluster, kind, metadata, { otherwise: { Bound: 'good', Available: 'good', Released: 'off' }[status.phase] ?? 'wait' });
    case 'Service': case 'Ingress':
      return judge(cluster, kind, metadata);
    default:
      return judge(cluster, kind, metadata, { otherwise: null });
  }
}
