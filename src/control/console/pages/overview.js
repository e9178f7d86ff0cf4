// The first page: is everything well, and if not, what is wrong, why, and what helps.

import { may } from './api.js';
import { cordon } from './actions.js';
import { verbButton, verbsOf } from './application_actions.js';
import { connection } from './connection.js';
import { h } from './dom.js';
import { age } from './format.js';
import { icon, mark } from './icons.js';
import { linkToKind, pathOf, resourceOf } from './kinds.js';
import { byName, describeNode, emptyText, namespace } from './lists.js';
import { logLink } from './log.js';
import { figures, nodeColumns, roles } from './node_load.js';
import { aboutObject, button, isWide, link, problemCard, prose, section } from './parts.js';
import { poll } from './poll.js';
import { readStatus } from './status.js';
import { columnsOf, sorted, table } from './table.js';
import { texts as t } from './texts.js';

// Temperatures and disks change without any object.
const REFRESH_MS = 30000;
const PROBLEMS_SHOWN = 8;
// More nodes only fit on one screen without their graphs.
const NODE_ROWS_MAX = 15;

export function overview(page) {
  const nodes = page.follow(pathOf(resourceOf('Node')));
  const mends = new Map();
  const view = { status: undefined, problems: undefined, failure: undefined };

  const read = async (signal) => {
    let failure;
    const status = await readStatus(namespace(), signal).catch((error) => void (failure = error));
    if (!status) view.status = undefined;
    await unlessAborted(Promise.all(status?.problems.slice(0, 2 * PROBLEMS_SHOWN).map(findMends) ?? []), signal);

    Object.assign(view, { status, problems: status?.problems, failure });
    if (failure) throw failure;
  };
  // During a silence the last problems stay, in grey.
  const forget = () => Object.assign(view, { status: undefined, problems: connection.isSilent ? view.problems : undefined, failure: undefined });
  poll(page, { everyMs: REFRESH_MS, read, forget });
  // Whatever changes may have mended something, or broken it.
  page.follow(pathOf(resourceOf('Pod'), namespace()), { changes: true });

  /** Looks for the buttons that mend a problem. After a failure, the next status tries again. */
  const findMends = async (problem) => {
    const id = keyOf(problem);
    if (!mends.get(id)) mends.set(id, await mendsFor(problem).catch(({ code }) => (code === 403 ? [] : undefined)));
  };

  const loadOf = ({ metadata }) => view.status?.nodes.find((one) => one.name === metadata.name);
  const describe = (node) => describeNode(node, view.status);
  const loadColumns = nodeColumns(page, loadOf);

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
    const columns = columnsOf(nodes, describe, loadColumns).slice(0, -1);
    const { sort } = page.state;
    const all = sorted(nodes.all.sort(byName), columns, sort);
    return h('div', { class: 'desk', key: 'desk' },
      problems.length > 0 && h('div', { class: 'problems', key: 'problems' }, problems.map((problem) => line(problem, mends.get(keyOf(problem))))),
      all.length > 0 && (all.length > NODE_ROWS_MAX
        ? h('div', { class: 'table tiles', key: 'tiles' }, all.map((node) => columns[0].show(node)))
        : table(all, columns, { id: 'nodes', sort, onSort: (chosen) => ((page.state.sort = chosen), page.update()) })));
  };

  return () => {
    const { status, problems, failure } = view;
    // Somebody with rights in one namespace can choose it.
    if (failure?.code === 403) return [h('h1', { key: 'title' }, t.overview), emptyText({ error: failure }, 0)];
    const urgent = problems?.filter((one) => one.severity !== 'watch');
    const others = problems?.filter((one) => one.severity === 'watch');
    const { state, text } = verdict(view, urgent, others);
    const progress = status?.inProgress ?? [];
    return [
      h('div', { class: `verdict ${state}`, key: 'verdict', role: 'status' },
        icon(state),
        h('div', {},
          h('h1', {}, text),
          status?.namespace && h('p', {}, t.namespaceSummary(status.namespace, status.pods.running)),
          status && !status.namespace && nodes.loaded && h('p', {}, t.summary(nodes.items.size, status.pods.running)),
          failure && !connection.isSilent && h('p', {}, t.statusFailed(failure.message)))),
      isWide() ? desk(problems ?? []) : phone(urgent ?? [], others ?? []),
      status?.namespace && h('p', { class: 'quiet', key: 'scope' }, t.namespaceScope(status.forbidden ?? [])),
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

function verdict({ status, failure }, urgent, others) {
  if (connection.isSilent) return { state: 'unknown', text: t.stateUnknown };
  if (failure) return { state: 'unknown', text: t.stateUnknown };
  if (!urgent) return { state: 'wait', text: t.checking };
  if (urgent.length) return { state: 'bad', text: t.needsYou(urgent.length) };
  if (!status?.complete) return { state: 'unknown', text: t.unchecked };

  const silenced = others.filter((problem) => problem.silencedUntil);
  if (silenced.length) return { state: 'off', text: t.onlySilenced(silenced.length) };
  if (status.inProgress?.length) return { state: 'good', text: t.onlyProgress };
  if (others.length) return { state: 'good', text: t.watchOnly };
  return { state: 'good', text: status.namespace ? t.namespaceWell(status.namespace) : t.well };
}

const keyOf = ({ object = {}, title }) => [object.kind, object.namespace, object.name, title].join('/');

/** The console has plainer titles for some causes. For the others, the server knows more. */
const titleOf = ({ object, pod, title }) => t.podCauses[pod?.cause]?.(pod.service ?? object.name) ?? title;

function card(problem, mends = [], title = titleOf(problem)) {
  const href = problem.object ? linkToKind(problem.object.kind, problem.object) : problem.code?.startsWith('Site') && '#/sites';
  return problemCard({ ...problem, title }, { href, key: keyOf(problem), buttons: [mends, logLink(problem), href && link(t.details, href)] });
}

/** A problem's object, title and first reason, which open to the rest of its card. */
function line(problem, mends) {
  const { severity, object, reasons: [reason, ...reasons], silencedUntil } = problem;
  const title = titleOf(problem);
  return h('details', { class: `problem ${severity}`, key: keyOf(problem) },
    h('summary', {}, icon('bad'),
      h('span', {},
        aboutObject(object, silencedUntil ? t.silenced(title) : title), ' ',
        reason && h('span', { class: 'quiet' }, prose(reason)))),
    card({ ...problem, reasons }, mends, null));
}

/** The buttons that may mend a problem, the most helpful first. */
async function mendsFor({ code, object: workload, pod }) {
  const buttons = [];
  if (code === 'NodeCordoned' && (await may('patch', '', 'nodes'))) {
    buttons.push(button(t.uncordon, () => cordon(workload.name, false), { look: 'primary', key: 'uncordon' }));
  }
  if (['Deployment', 'StatefulSet', 'DaemonSet'].includes(workload?.kind)) {
    if ((await verbsOf(workload)).includes('undo')) buttons.push(verbButton('undo', workload, { look: 'primary' }));
  }
  if (pod?.cause === 'imageMissing' && (await may('create', '', 'nodes/proxy'))) buttons.push(link(t.uploadImage, '#/images'));
  return buttons;
}

function nodeCard({ href, title, state }, load) {
  return h('a', { class: 'card node', key: title, href },
    h('h3', {}, mark(state), title), load && h('p', { class: 'quiet' }, roles(load)), figures(load));
}
