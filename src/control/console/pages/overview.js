// The first page: is everything well, and if not, what is wrong, why, and what helps.

import { getLocal, labelsOf, may, query } from './api.js';
import { cordon, ownerOf } from './actions.js';
import { verbButton, verbsOf } from './application_actions.js';
import { causeOf, failingContainer, nodeProblems, podProblems } from './causes.js';
import { connection } from './connection.js';
import { h } from './dom.js';
import { age } from './format.js';
import { icon, mark } from './icons.js';
import { linkToKind, pathOf, resourceOf } from './kinds.js';
import { byName, describeNode, emptyText, namespace } from './lists.js';
import { figures, nodeColumns, roles } from './node_load.js';
import { aboutObject, button, isWide, link, problemCard, prose, section } from './parts.js';
import { poll } from './poll.js';
import { clusterStatus, isComplete } from './status.js';
import { columnsOf, sorted, table } from './table.js';
import { texts as t } from './texts.js';

// Temperatures and disks change without any object.
const REFRESH_MS = 30000;
const PROBLEMS_SHOWN = 8;
// More nodes only fit on one screen without their graphs.
const NODE_ROWS_MAX = 15;
const PODS_SEARCHED = 50;
// The console has plainer titles for these causes. For the others, the server knows more.
const PLAIN_CAUSES = ['image', 'imageName', 'crash', 'memory'];

export function overview(page) {
  const nodes = page.follow(pathOf(resourceOf('Node')));
  const path = pathOf(resourceOf('Pod'), namespace());
  const mends = new Map();
  const view = { status: undefined, problems: undefined, failure: undefined };
  let pods;

  const read = async (signal) => {
    let failure;
    const status = await clusterStatus(signal).catch((error) => void (failure = error));
    let problems = status?.problems;
    if (!status && !signal.aborted) {
      view.status = undefined;
      pods ??= page.follow(path, { rows: true });
      if (pods.loaded) problems = [...nodeProblems(nodes.all), ...(await unlessAborted(podProblems(pods.all), signal))];
    }
    await unlessAborted(Promise.all(problems?.slice(0, 2 * PROBLEMS_SHOWN).map(findMends) ?? []), signal);

    Object.assign(view, { status, problems, failure });
    if (failure) throw failure;
  };
  // During a silence the last problems stay, in grey.
  const forget = () => Object.assign(view, { status: undefined, problems: connection.isSilent ? view.problems : undefined });
  poll(page, { everyMs: REFRESH_MS, read, forget });
  // Whatever changes may have mended something, or broken it.
  page.follow(path, { changes: true });

  /** Looks for the buttons that mend a problem, and for plainer words. After a failure, the next status tries again. */
  const findMends = async (problem) => {
    const id = keyOf(problem);
    if (!mends.get(id)) mends.set(id, await mendsFor(problem).catch(({ code }) => (code === 403 ? {} : undefined)));
  };

  const loadOf = ({ metadata }) => view.status?.nodes.find((one) => one.name === metadata.name);
  const describe = (node) => describeNode(node, view.status);

  const phone = (urgent, others) => {
    const cards = (problems) => problems.slice(0, PROBLEMS_SHOWN).map((problem) => card(problem, mends.get(keyOf(problem))));
    return [
      cards(urgent),
      urgent.length > PROBLEMS_SHOWN && h('p', { key: 'more' }, link(t.moreProblems(urgent.length - PROBLEMS_SHOWN), '#/pods')),
      others.length > 0 && section(t.toWatch, cards(others)),
      nodes.items.size > 0 && section(t.nodes, h('div', { class: 'cards' }, nodes.all.sort(byName).map((node) => nodeCard(describe(node), loadOf(node))))),
    ];
  };

  const desk = (problems) => {
    const columns = columnsOf(nodes, describe, nodeColumns(loadOf)).slice(0, -1);
    const { sort } = page.state;
    const all = sorted(nodes.all.sort(byName), columns, sort);
    return h('div', { class: 'desk', key: 'desk' },
      problems.length > 0 && h('div', { class: 'problems', key: 'problems' }, problems.map((problem) => line(problem, mends.get(keyOf(problem))))),
      all.length > NODE_ROWS_MAX
        ? h('div', { class: 'table tiles', key: 'tiles' }, all.map((node) => columns[0].show(node)))
        : table(all, columns, { id: 'nodes', sort, onSort: (chosen) => ((page.state.sort = chosen), page.update()) }));
  };

  return () => {
    const { status, problems } = view;
    // Somebody with rights in one namespace can choose it.
    if (!problems && pods?.error?.code === 403) return [h('h1', { key: 'title' }, t.overview), emptyText(pods, 0)];
    const urgent = problems?.filter((one) => one.severity !== 'watch');
    const others = problems?.filter((one) => one.severity === 'watch');
    const running = status?.pods?.running ?? pods?.all.filter((row) => row.cells[2] === 'Running').length;
    const { state, text } = verdict(status, urgent, others);
    const progress = status?.inProgress ?? [];
    return [
      h('div', { class: `verdict ${state}`, key: 'verdict', role: 'status' },
        icon(state),
        h('div', {},
          h('h1', {}, text),
          running !== undefined && nodes.loaded && h('p', {}, t.summary(nodes.items.size, running)),
          !status && problems && !connection.isSilent && h('p', {}, view.failure ? t.statusFailed(view.failure.message) : t.statusForbidden))),
      isWide() ? desk(problems ?? []) : phone(urgent ?? [], others ?? []),
      progress.length > 0 && section(t.inProgress,
        progress.slice(0, PROBLEMS_SHOWN).map(({ object, title }) => h('p', { class: 'quiet' }, aboutObject(object, title))),
        progress.length > PROBLEMS_SHOWN && h('p', { class: 'quiet' }, t.moreProblems(progress.length - PROBLEMS_SHOWN))),
      status && h('p', { class: 'quiet', key: 'dates' },
        [status.release && t.release(status.release), status.lastSnapshot && t.lastSnapshot(age(status.lastSnapshot)), status.certificatesExpire && t.certificates(new Date(status.certificatesExpire).toLocaleDateString())].filter(Boolean).join(' · ')),
    ];
  };
}

function unlessAborted(promise, signal) {
  signal.throwIfAborted();
  return Promise.race([promise, new Promise((_, fail) => signal.addEventListener('abort', () => fail(signal.reason)))]);
}

function verdict(status, urgent, others) {
  if (connection.isSilent) return { state: 'unknown', text: t.stateUnknown };
  if (!urgent) return { state: 'wait', text: t.checking };
  if (urgent.length) return { state: 'bad', text: t.needsYou(urgent.length) };
  if (!isComplete(status)) return { state: 'unknown', text: t.unchecked };

  const silenced = others.filter((problem) => problem.silencedUntil);
  if (silenced.length) return { state: 'off', text: t.onlySilenced(silenced.length) };
  if (status?.inProgress?.length) return { state: 'good', text: t.onlyProgress };
  return { state: 'good', text: others.length ? t.watchOnly : t.well };
}

const keyOf = ({ object = {}, title }) => [object.kind, object.namespace, object.name, title].join('/');

function card(problem, { title, buttons = [] } = {}) {
  const href = problem.object ? linkToKind(problem.object.kind, problem.object) : problem.code?.startsWith('Site') && '#/sites';
  return problemCard(title ? { ...problem, title } : problem, { href, key: keyOf(problem), buttons: [buttons, href && link(t.details, href)] });
}

/** A problem's object, title and first reason, which open to the rest of its card. */
function line(problem, mends) {
  const { severity, object, reasons: [reason, ...reasons], silencedUntil } = problem;
  const title = mends?.title ?? problem.title;
  return h('details', { class: `problem ${severity}`, key: keyOf(problem) },
    h('summary', {}, icon('bad'),
      h('span', {},
        aboutObject(object, silencedUntil ? t.silenced(title) : title), ' ',
        reason && h('span', { class: 'quiet' }, prose(reason)))),
    card({ ...problem, title: undefined, reasons }, { buttons: mends?.buttons }));
}

/** The buttons that may mend a problem, the most helpful first, and a title for people who know no Kubernetes. */
async function mendsFor({ object }) {
  if (object?.kind === 'Node') {
    const node = await getLocal(pathOf(resourceOf('Node'), undefined, object.name));
    const closed = node.spec.unschedulable && (await may('patch', '', 'nodes'));
    return { buttons: closed ? [button(t.uncordon, () => cordon(object.name, false), { look: 'primary', key: 'uncordon' })] : [] };
  }
  const pod = await illPodOf(object);
  const workload = pod ? await ownerOf(pod) : object;
  const cause = pod && causeOf(pod)?.cause;
  const buttons = [];
  if (['Deployment', 'StatefulSet', 'DaemonSet'].includes(workload?.kind)) {
    if ((await verbsOf(workload)).includes('undo')) buttons.push(verbButton('undo', workload, { look: 'primary' }));
  }
  const hasLog = pod && [...(pod.status.containerStatuses ?? []), ...(pod.status.initContainerStatuses ?? [])].some((one) => one.containerID || one.lastState?.terminated);
  const container = hasLog && pod.spec.containers.length + (pod.spec.initContainers?.length ?? 0) > 1 && failingContainer(pod);
  if (hasLog) buttons.push(link(container ? t.logOf(container) : t.log, linkToKind('Pod', pod.metadata, 'log')));
  if (cause === 'image' && (await may('create', '', 'nodes/proxy'))) buttons.push(link(t.uploadImage, '#/images'));
  return { title: PLAIN_CAUSES.includes(cause) ? t.causes[cause](workload.name)[0] : undefined, buttons };
}

/** The pod that a problem is about, or one of a workload's that does not work. */
async function illPodOf({ kind, namespace, name } = {}) {
  if (kind === 'Pod') return getLocal(pathOf(resourceOf('Pod'), namespace, name));
  if (!['Deployment', 'StatefulSet', 'DaemonSet', 'ReplicaSet', 'Job'].includes(kind)) return undefined;
  const { spec } = await getLocal(pathOf(resourceOf(kind), namespace, name));
  const labelSelector = labelsOf(spec.selector?.matchLabels);
  const pods = await getLocal(`${pathOf(resourceOf('Pod'), namespace)}${query({ labelSelector, limit: PODS_SEARCHED })}`);
  return pods.items.find(causeOf);
}

function nodeCard({ href, title, state }, load) {
  return h('a', { class: 'card node', key: title, href },
    h('h3', {}, mark(state), title), load && h('p', { class: 'quiet' }, roles(load)), figures(load));
}
