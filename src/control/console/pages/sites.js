// A hub's sites: their list with the rollouts, and the page of one site. Whatever a site says is shown as a quotation.

import { ConnectionError, consoleOf, get, may, mayAccess, mayCall, patch, send } from './api.js';
import { h } from './dom.js';
import { age, duration, printable } from './format.js';
import { icon, mark } from './icons.js';
import { linkToKind, pathOf, resourceOf } from './kinds.js';
import { byName, emptyText, filterBar, heading } from './lists.js';
import { title } from './object.js';
import { followOperations } from './operations.js';
import { ask, attempt, button, facts, gauge, isWide, labelList, link, memo, problemCard, rows, section } from './parts.js';
import { poll } from './poll.js';
import { siteCauses } from './site_causes.js';
import { namesakeOf, renameButtons } from './site_renaming.js';
import { column, sorted, table } from './table.js';
import { texts as t } from './texts.js';

const SITE = resourceOf('Site');
// The icon of each state, the worst first. hub_api/overview/summary.rs has the same rules.
const ICONS = { Cloned: 'bad', Silent: 'bad', Unwell: 'bad', Unknown: 'unknown', Offline: 'wait', Pending: 'wait', Well: 'good', Revoked: 'off' };
const STATES = Object.keys(ICONS);
const ROLLOUT_ICONS = { Stopped: 'bad', Complete: 'good', Progressing: 'wait' };
const PAUSE = '/coracle/channel/pause';
const RESUME = '/coracle/channel/resume';
// Connections change without any object.
const LIVE_MS = 10000;
const SUFFIX_CHARS = 7;

/** Whether this cluster is a hub, and the user may list its sites. */
export async function hasSites() {
  try {
    await get(`${pathOf(SITE)}?limit=1&resourceVersion=0&fieldSelector=metadata.name=-`);
    return true;
  } catch {
    return false;
  }
}

/** Keeps `live` current: who is offline or silenced, and the rollouts. Not every user may read it. */
function followLive(page) {
  const followed = { live: undefined, error: undefined };
  const read = async (signal) => {
    try {
      Object.assign(followed, { live: await get('/coracle/sites', { signal }), error: undefined });
    } catch (error) {
      signal.throwIfAborted();
      Object.assign(followed, { live: undefined, error: [403, 404].includes(error.code) ? undefined : error });
      if (followed.error) throw error;
    }
  };
  // Without `live`, a site that has gone offline meanwhile would look well.
  const forget = () => Object.assign(followed, { live: undefined, error: new ConnectionError() });

  followed.refresh = poll(page, { everyMs: LIVE_MS, read, forget });
  return followed;
}

const conditionOf = ({ status }, type) => status?.conditions?.find((one) => one.type === type && one.status === 'True');
// A site may be named "constructor".
const entryOf = (map, name) => (map && Object.hasOwn(map, name) ? map[name] : undefined);

function stateOf(site, isOffline, error) {
  if (site.spec.approval === 'Restored') return 'Pending';
  if (site.spec.approval !== 'Approved') return site.spec.approval;
  const condition = ['Cloned', 'Silent'].find((type) => conditionOf(site, type));
  if (condition) return condition;

  const verdict = site.status?.report?.verdict;
  if (verdict === 'Unwell') return verdict;
  if (verdict !== 'Well' || error) return 'Unknown';
  return isOffline ? 'Offline' : 'Well';
}

/** All that the pages show of a site. */
function summarize(site, live, error) {
  const { metadata, spec, status: { report = {}, clockSkewSeconds: skew } = {} } = site;
  const offline = entryOf(live?.offline, metadata.name);
  const silencedUntil = entryOf(live?.silencedUntil, metadata.name);
  const state = stateOf(site, offline !== undefined, error);

  const isConnected = live && offline === undefined;
  const lastContact = isConnected ? undefined : offline ?? conditionOf(site, 'Silent')?.lastHeartbeatTime;
  const vague = live || error || state === 'Silent' ? t.contactUnknown : t.contactRecently;
  const contact = isConnected ? t.contactNow : lastContact ? t.happened(age(lastContact)) : vague;

  const { urgentCount = 0, watchCount = 0, problems = [] } = report;
  const clock = skew && t.clockSkew(duration(Math.abs(skew)), skew < 0);
  return {
    metadata, state, silencedUntil, lastContact, urgentCount, watchCount, problems, clock,
    rank: STATES.indexOf(state) + (silencedUntil || ['Well', 'Revoked'].includes(state) ? STATES.length : 0),
    mark: silencedUntil ? 'off' : ICONS[state],
    stateText: silencedUntil ? t.siteSilenced(t.siteStates[state]) : t.siteStates[state],
    problemsText: [t.siteProblems(problems[0]?.code, urgentCount, watchCount), clock && t.withClock(clock)].filter(Boolean).join(', '),
    contact: spec.approval === 'Approved' ? contact : undefined,
    release: report.release && t.siteRelease(report.release),
    version: report.versions?.join(', '),
    nodes: report.nodes ? t.ready(report.readyNodes, report.nodes) : undefined,
    labels: Object.entries(metadata.labels ?? {}).map((pair) => pair.join('=')).join(' '),
  };
}

const worstFirst = (a, b) => a.rank - b.rank || b.urgentCount - a.urgentCount || b.watchCount - a.watchCount || byName(a, b);

function matches({ metadata, stateText, labels, version, problems }, words) {
  const text = [metadata.name, stateText, labels, version, ...problems.map(({ code }) => code)].join(' ').toLowerCase();
  return words.every((word) => text.includes(word));
}

const COLUMNS = [
  column(t.name, ({ metadata }) => metadata.name, (one, name) =>
    h('a', { href: linkToKind('Site', one.metadata) }, mark(one.mark), h('span', { class: 'title' }, name))),
  column(t.state, (one) => one.rank, (one) => one.stateText),
  column(t.problems, (one) => -one.urgentCount, (one) => one.problemsText),
  column(t.releaseColumn, (one) => one.release),
  column(t.version, (one) => one.version),
  column(t.lastContact, (one) => Date.parse(one.lastContact) || Number.MAX_VALUE, (one) => one.contact),
  column(t.nodes, (one) => one.nodes),
  column(t.labels, (one) => one.labels),
];

/** A phone cuts a long name in the middle, because only its end tells a replacement board from the old one. */
const withVisibleEnd = (name) => (name.length > 2 * SUFFIX_CHARS ? [h('span', {}, name.slice(0, -SUFFIX_CHARS)), h('span', { class: 'end' }, name.slice(-SUFFIX_CHARS))] : name);

const describe = ({ metadata, mark: state, stateText, problemsText, release, version, contact }) => ({
  key: metadata.uid, href: linkToKind('Site', metadata), state, title: withVisibleEnd(metadata.name), side: contact,
  detail: [stateText, problemsText, release && t.withRelease(release), version].filter(Boolean).join(' · '),
});

const warning = (message) => message && h('p', { class: 'banner bad', role: 'alert', key: 'warning' }, t.outOfDate(message));

export function sites(page) {
  const collection = page.follow(pathOf(SITE));
  const followed = followLive(page);
  const operations = followOperations(page, { kind: 'Site' });
  const summaries = memo((generation, live, error) => collection.all.map((one) => summarize(one, live, error)).sort(worstFirst));
  const select = memo((all, state, search) => {
    const words = search.toLowerCase().split(/\s+/);
    return all.filter((one) => (!state || one.state === state) && matches(one, words));
  });
  mayCall('post', PAUSE).then((allowed) => ((page.state.maySteer = allowed), page.update()));
  const onSort = (chosen) => ((page.state.sort = chosen), page.update());

  return () => {
    if (collection.error?.code === 404) return [heading(t.sites), h('p', { key: 'empty' }, t.noHub)];

    const { sort, only, search = '' } = page.state;
    const error = followed.error ?? collection.error;
    const all = summaries(collection.generation, followed.live, error);
    const found = select(all, only, search);
    return [
      heading(t.sites, collection),
      operations.banners(),
      all.length > 0 && warning(error?.message ?? followed.live?.rolloutError),
      followed.live?.rollouts.map((rollout) => rolloutCard(rollout, all)),
      followed.live && steering(followed, page.state.maySteer),
      followed.live?.problems?.filter(({ title }) => !followed.live.rollouts.some(({ summary }) => summary === title)).map(rolloutProblem),
      filterBar(page, t.sites, false, false),
      stateButtons(page, all),
      found.length > 0 && (isWide() ? table(sorted(found, COLUMNS, sort), COLUMNS, { id: 'sites', sort, onSort }) : rows(found, describe, 'sites')),
      emptyText(collection, found.length, false),
    ];
  };
}

/** The number of sites in each state. Pressing one shows only those. */
function stateButtons(page, all) {
  return h('div', { class: 'filter', key: 'states' }, STATES.map((state) => {
    const number = all.filter((one) => one.state === state).length;
    const isChosen = page.state.only === state;
    const toggle = () => ((page.state.only = isChosen ? undefined : state), page.update());
    return (number > 0 || isChosen) && button(`${t.siteStates[state]} ${number}`, toggle, { key: state, 'aria-pressed': String(isChosen) });
  }));
}

function steering({ live: { isPaused, rollouts }, refresh }, maySteer) {
  const post = (path, success) => attempt(() => send(path, { method: 'POST' }), success).then(refresh);
  const stopped = rollouts.find(({ phase }) => phase === 'Stopped');
  // Resuming ends a pause or else a stop, never both.
  const [why, success] = isPaused && stopped ? [t.staysStopped(stopped.number), t.staysStopped(stopped.number)] : [t.sureResumeWhy, t.rolloutsResumed];
  const resume = async () => (await ask(t.sureResume, why, t.resumeRollouts)) && post(RESUME, success);
  return [
    isPaused && h('p', { key: 'paused' }, t.rolloutsPaused),
    maySteer && h('div', { class: 'actions', key: 'steering' },
      !isPaused && button(t.pauseRollouts, () => post(PAUSE), { key: 'pause' }),
      (isPaused || stopped) && button(t.resumeRollouts, resume, { key: 'resume' })),
  ];
}

const rolloutProblem = (problem) => problemCard({ reasons: [], fix: [], ...problem }, { key: `${problem.code} ${problem.subject}` });

function rolloutCard({ number, phase, summary, stoppedBy, running, total }, all) {
  const href = phase === 'Stopped' && stoppedBy && linkToKind('Site', { name: stoppedBy });
  const cause = href && all.find(({ metadata }) => metadata.name === stoppedBy)?.problems[0];
  return h(href ? 'a' : 'div', { class: 'card node', key: `release ${number}`, href },
    h('h2', {}, icon(ROLLOUT_ICONS[phase] ?? 'off'), summary),
    cause && h('p', {}, `${stoppedBy}: `, h('q', {}, printable(cause.title))),
    h('div', { class: 'gauges' }, gauge(t.sitesRunning, running, total, t.partOf(running, total), false)));
}

export function site(page) {
  const [name] = page.words;
  const collection = page.follow(pathOf(SITE), { fields: `metadata.name=${name}` });
  const followed = followLive(page);
  const causes = siteCauses(page);
  may('patch', SITE.group, SITE.plural).then((allowed) => ((page.state.mayChange = allowed), page.update()));
  Promise.all(['view', 'administer'].map((verb) => mayAccess({ verb, group: SITE.group, resource: SITE.plural, subresource: 'proxy', name })))
    .then((answers) => ((page.state.mayOpen = answers.includes(true)), page.update()));
  may('approve', SITE.group, SITE.plural).then((allowed) => ((page.state.mayApprove = allowed), page.update()));

  return () => {
    const [current] = collection.all;
    if (!current) return [title({ kind: 'Site', name }), emptyText(collection, 0, false)];

    const { metadata, spec, status } = current;
    const { mayChange, mayApprove, mayOpen } = page.state;
    const error = followed.error ?? collection.error;
    const summary = summarize(current, followed.live, error);
    const namesake = namesakeOf(current);
    return [
      title({ kind: 'Site', name }, summary.mark),
      warning(error?.message),
      h('p', { key: 'state' }, h('strong', {}, summary.stateText), '. ', t.siteAdvice[summary.state]),
      namesake && h('div', { class: 'banner', key: 'replacement' }, h('p', {}, t.mayReplace(namesake))),
      summary.silencedUntil && h('p', { class: 'quiet', key: 'silenced' }, t.silencedUntil(new Date(summary.silencedUntil).toLocaleString())),
      h('div', { class: 'actions', key: 'actions' },
        mayApprove && ['Pending', 'Restored'].includes(spec.approval) && button(t.approve, () => approve(current), { look: 'primary', key: 'approve' }),
        mayApprove && spec.approval === 'Pending' && renameButtons(current),
        mayOpen && spec.approval === 'Approved' && ['view', 'admin'].includes(status?.access?.toLowerCase()) && link(t.openSite, consoleOf(name, 'applications'), 'button primary'),
        link(mayChange ? t.edit : 'YAML', linkToKind('Site', metadata, 'edit')),
        mayApprove && spec.approval !== 'Revoked' && button(t.revoke, () => revoke(current), { look: 'danger', key: 'revoke' })),
      summary.problems.length > 0 && section(t.siteSays, quotations(summary, causes(current))),
      section(t.details, facts([
        [t.clones, conditionOf(current, 'Cloned')?.message], [t.clock, summary.clock],
        [t.lastContact, summary.contact], [t.releaseColumn, summary.release], [t.version, summary.version],
        [t.nodes, summary.nodes], [t.access, status?.access], [t.fingerprint, h('code', {}, spec.key)],
        [t.enrolledFrom, metadata.annotations?.['coracle.dev/site-address']], [t.siteToken, metadata.annotations?.['coracle.dev/site-token']],
      ]), labelList(metadata)),
    ];
  };
}

/** The report's problems, each with its causes if the site has told them. */
function quotations({ problems, urgentCount, watchCount }, { failure, problems: explained = [], logs = [] }) {
  const more = urgentCount + watchCount - problems.length;
  const paragraphs = (lines = []) => lines.map((line) => h('p', {}, line));
  // A report has its own wording of a title.
  const unreported = [...explained];
  const causes = problems.map(({ code, object = '' }) => {
    const index = unreported.findIndex((other) => other.code === code && other.object === object);
    return index < 0 ? undefined : unreported.splice(index, 1)[0].lines;
  });
  return [
    problems.map((problem, index) => h('blockquote', { class: problem.urgent ? 'act' : 'watch' },
      h('p', { class: 'quiet' }, printable([problem.object, problem.code, t.siteSeverity(problem)].filter(Boolean).join(' · '))),
      h('q', {}, printable(problem.title)),
      paragraphs(causes[index]))),
    unreported.map(({ title, lines }) => h('blockquote', {}, h('q', {}, title), paragraphs(lines))),
    more > unreported.length && h('p', { class: 'quiet' }, t.moreProblems(more - unreported.length)),
    logs.map(({ title, lines }) => h('blockquote', {}, h('p', {}, title), h('pre', {}, h('code', {}, lines)))),
    failure && h('p', { class: 'quiet' }, failure),
  ];
}

/** The key cannot change, so the patch fails if another cluster has taken the name meanwhile. */
function setApproval({ metadata, spec }, approval, success) {
  const annotations = { 'coracle.dev/site-reenrol': null };
  const body = { metadata: { annotations }, spec: { key: spec.key, approval } };
  return attempt(() => patch(pathOf(SITE, undefined, metadata.name), body), success);
}

async function approve(current) {
  const { name } = current.metadata;
  if (await ask(t.sureApprove(name), t.sureApproveWhy(current.spec.key), t.approve)) await setApproval(current, 'Approved', t.approved(name));
}

async function revoke(current) {
  const { name } = current.metadata;
  if (await ask(t.sureRevoke(name), t.sureRevokeWhy, t.revoke, 'danger')) await setApproval(current, 'Revoked', t.revoked(name));
}
