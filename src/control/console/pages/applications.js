// An application is a namespace, which may be a Compose project: the list of them, and the page of one.

import { may } from './api.js';
import { followApplication } from './application_actions.js';
import { h } from './dom.js';
import { bytes, compare } from './format.js';
import { historySection } from './history.js';
import { linkToKind, pathOf, resourceOf } from './kinds.js';
import { byName, emptyText, filterBar, followKind, namespace as chosenNamespace } from './lists.js';
import { applicationLog, logLink } from './log.js';
import { title } from './object.js';
import { PROJECT, annotation, isOfCompose, sourceOf } from './origin.js';
import { facts, link, outside, problemCard, prose, rows, section } from './parts.js';
import { followLoads, loadOf } from './pod_load.js';
import { followRouteLinks } from './route_links.js';
import { covers, followStatus, judgeObject, lastBackupOf, lookUp } from './status.js';
import { texts as t } from './texts.js';
import { otherAddresses, webLinks } from './web_links.js';
import { STOPPED_REPLICAS, isFinished, selectPods, serviceName } from './workloads.js';

const KINDS = ['Deployment', 'StatefulSet', 'DaemonSet'];

const hasEnded = ({ status }) => status?.containerStatuses?.length > 0 && status.containerStatuses.every(({ state }) => state?.terminated);
const linkTo = (...words) => `#/${words.map(encodeURIComponent).join('/')}`;

/** `workloads` lack the CronJobs, which Stop leaves alone. */
const isStopped = (workloads, hasNoReplicas) => workloads.length > 0 && workloads.every(hasNoReplicas);

/** The `problems` of everything in a namespace, and the `state` that they give it. */
function judgeApplication(status, namespace, isOff) {
  const { state, problems } = lookUp(status, (object) => object.namespace === namespace);
  if (isOff && state !== 'bad') return { state: 'off', problems };
  return { state: state ?? (covers(status, namespace) ? 'good' : 'unknown'), problems };
}

export function applications(page) {
  const collections = [...KINDS, 'CronJob'].map((kind) => followKind(page, resourceOf(kind), { rows: true }));
  // Only a template has the name of a Compose service, and rows lack it.
  const services = followKind(page, resourceOf('Deployment'), { selector: PROJECT });
  const nameOf = ({ metadata: { uid, name } }) => serviceName(services.all.find(({ metadata }) => metadata.uid === uid)?.spec.template, name);
  const followed = followStatus(page, chosenNamespace());
  may('patch', 'apps', 'deployments').then((allowed) => ((page.state.mayChange = allowed), page.update()));

  const describe = (schedules) => ([name, workloads]) => {
    const { state, problems } = judgeApplication(followed.status, name, isStopped(workloads.filter((row) => !schedules.has(row)), ({ cells }) => cells[1] === '0/0'));
    return {
      key: name, href: linkTo('application', name), state, title: name, reason: problems[0]?.title,
      detail: workloads.map(nameOf).sort(compare).join(', '),
      side: workloads.some(isOfCompose) ? t.compose : undefined,
    };
  };
  return () => {
    const found = new Map();
    for (const row of collections.flatMap((collection) => collection.all)) {
      if (!found.has(row.metadata.namespace)) found.set(row.metadata.namespace, []);
      found.get(row.metadata.namespace).push(row);
    }
    const search = (page.state.search ?? '').trim().toLowerCase();
    const isWanted = ([name, workloads]) => name.includes(search) || workloads.some((row) => nameOf(row).toLowerCase().includes(search));
    const all = [...found].filter(isWanted).sort(([a], [b]) => compare(a, b));
    return [
      h('h1', { key: 'title' }, t.applications),
      page.state.mayChange && h('div', { class: 'actions', key: 'actions' }, link(t.paste, '#/paste')),
      filterBar(page, t.applications, true, false),
      all.length > 0 && rows(all, describe(new Set(collections.at(-1).all)), 'applications'),
      emptyText(collections.find(({ error }) => error) ?? collections[0], all.length),
    ];
  };
}

export function application(page) {
  const [namespace, part] = page.words;
  if (part === 'log') return applicationLog(page, namespace);

  const collections = Object.fromEntries([...KINDS, 'CronJob', 'Pod', 'Service', 'Ingress', 'PersistentVolumeClaim'].map((kind) => [kind, page.follow(pathOf(resourceOf(kind), namespace))]));
  const all = (...kinds) => kinds.flatMap((kind) => collections[kind].all.map((object) => ({ ...object, kind }))).sort(byName);
  const readRoutes = followRouteLinks(page, namespace);
  const followed = followStatus(page, namespace);
  followLoads(page, namespace);
  may('patch', 'apps', 'deployments', namespace).then((allowed) => ((page.state.mayChange = allowed), page.update()));
  const operations = followApplication(page, namespace);
  const history = historySection(page, { namespace });

  const podsOf = (workload) => selectPods(workload, collections.Pod.all).filter((pod) => !isFinished(pod));

  return () => {
    const { status } = followed;
    const { mayChange } = page.state;
    const [workloads, listed] = [all(...KINDS), all(...KINDS, 'CronJob')];
    const isCompose = workloads.some(isOfCompose);
    const barePods = all('Pod').filter(({ metadata }) => !metadata.ownerReferences?.length);
    const isEmpty = !listed.length && !barePods.length;
    const { state, problems } = judgeApplication(status, namespace, isStopped(workloads, ({ spec }) => spec.replicas === 0) && barePods.every(isFinished));
    const routes = readRoutes();
    const failed = [...Object.values(collections), routes].find(({ error }) => error);
    const claims = all('PersistentVolumeClaim');
    const links = addresses(all('Ingress', 'Service'), routes.links);
    return [
      title({ kind: isCompose ? t.composeProject : t.namespace, name: namespace }, isEmpty && !problems.length ? undefined : state),
      h('div', { class: 'actions', key: 'actions' },
        link(t.logs, linkTo('application', namespace, 'log'), 'button primary'),
        operations.buttons(),
        mayChange && !isCompose && link(t.paste, linkTo('paste', namespace))),
      operations.banners(),
      failed && h('p', { class: 'banner bad', key: 'error' }, failed.error.message),
      problems.map((problem, index) => problemCard(problem, { key: `problem ${index}`, buttons: logLink(problem) })),
      links.length > 0 && section(t.openLink, links),
      section(t.services,
        listed.length > 0 && rows(listed, (workload) => describeWorkload(workload, podsOf(workload), status), 'services'),
        barePods.length > 0 && h('div', { key: 'pods' }, rows(barePods, (pod) => describeBarePod(pod, status), 'pods')),
        page.state.loadError && h('p', { class: 'quiet', key: 'load' }, t.loadUnknown(page.state.loadError)),
        !failed && emptyText(collections.Deployment, !isEmpty)),
      claims.length > 0 && section(t.backups, facts(claims.map(({ metadata }) => [metadata.name, lastBackupOf(metadata, status)]))),
      listed.length > 0 && h('p', { class: 'quiet', key: 'source' }, prose(sourceOf(listed))),
      history(),
    ];
  };
}

function addresses(objects, ofRoutes) {
  const links = new Set([...ofRoutes, ...objects.flatMap((object) => webLinks(object.kind, object))]);
  const others = objects.filter((object) => object.spec.type === 'LoadBalancer' && otherAddresses(object).length);
  return [
    [...links].map((href) => h('p', { key: href }, outside(href))),
    others.map((service) => h('p', { key: service.metadata.uid }, `${service.metadata.name}: ${otherAddresses(service).join(', ')}`)),
  ].flat();
}

function describeBarePod(pod, cluster) {
  const { metadata, spec, status } = pod;
  return {
    key: metadata.uid, href: linkToKind('Pod', metadata), state: judgeObject(cluster, 'Pod', pod).state, title: metadata.name,
    detail: [t.kinds.Pod, status?.phase, ...spec.containers.map(({ image }) => image)].join(' · '),
  };
}

function describeWorkload(workload, pods, cluster) {
  const { kind, metadata, spec, status = {} } = workload;
  const { state } = judgeObject(cluster, kind, workload);
  const isDone = state === 'good' && pods.length > 0 && pods.every(hasEnded);
  const loads = pods.map(loadOf).filter(Boolean);
  const sum = (name) => loads.reduce((total, load) => total + load[name], 0);

  const readiness = t.ready(status.readyReplicas ?? status.numberReady ?? 0, spec.replicas ?? status.desiredNumberScheduled ?? 0);
  const idleness = annotation(workload, STOPPED_REPLICAS) ? t.isStopped : t.scaledToZero;
  const progress = spec.schedule ?? (spec.replicas === 0 ? idleness : isDone ? t.states.terminated : readiness);
  return {
    key: metadata.uid, href: linkToKind(kind, metadata), state: isDone ? 'off' : state, title: serviceName(spec.template, metadata.name),
    detail: [progress, ...(spec.template?.spec.containers ?? []).map(({ image }) => image)].join(' · '),
    side: loads.length > 0 && !isDone && t.load(Math.round(sum('cpu') * 1000), bytes(sum('memory'))),
  };
}
