// The page of a single object, with what people do there.

import { maySet, remove, replacePod, scale, workloadActions } from './actions.js';
import { labelsOf, may } from './api.js';
import { originOf, sourceOf } from './origin.js';
import { followClaim } from './claim_actions.js';
import { containerSettings } from './container_settings.js';
import { edit } from './edit.js';
import { h } from './dom.js';
import { age, bytes, compare } from './format.js';
import { icon, mark } from './icons.js';
import { kindOf, linkTo, linkToKind, pathOf, resourceOf } from './kinds.js';
import { podRows } from './lists.js';
import { log, logLink } from './log.js';
import { nodeDetails } from './node.js';
import { button, facts, labelList, link, outside, problemCard, prose, section } from './parts.js';
import { followLoads, loadOf } from './pod_load.js';
import { followPodStatus, followStatus, judgeObject, lastBackupOf } from './status.js';
import { terminal } from './terminal.js';
import { texts as t } from './texts.js';
import { addressOf, webLinks } from './web_links.js';

const PARTS = { log, terminal, edit };
const EVENTS_SHOWN = 20;

export function object(page) {
  const [group, version, plural, space, name, part, container] = page.words;
  const resource = { group: group === '-' ? '' : group, version, plural };
  const namespace = space === '-' ? undefined : space;
  const target = { resource, kind: kindOf(resource), namespace, name };
  if (PARTS[part]) return PARTS[part](page, target, container);

  const found = page.follow(pathOf(resource, namespace), { fields: `metadata.name=${name}` });
  const kind = target.kind ?? plural;
  const events = page.follow(pathOf(resourceOf('Event'), namespace), { fields: `involvedObject.name=${name}${target.kind ? `,involvedObject.kind=${target.kind}` : ''}` });
  const followed = followStatus(page, namespace);
  const details = (DETAILS[target.kind] ?? other)(page, target);
  const rights = {};
  may('delete', resource.group, plural, namespace).then((allowed) => ((rights.delete = allowed), page.update()));
  may('update', resource.group, plural, namespace).then((allowed) => ((rights.update = allowed), page.update()));

  return () => {
    const current = found.all[0];
    if (!current) {
      const text = found.error?.code === 403 ? `${t.forbidden} ${found.error.message}` : found.error?.message;
      return [title(target), h('p', { class: 'quiet', key: 'empty' }, text ?? (found.loaded ? t.notFound : t.loading))];
    }
    const { actions = [], content = [] } = details(current, followed.status);
    const { state, reason, problems } = judgeObject(followed.status, target.kind ?? current.kind, current);
    const { metadata } = current;
    const owner = metadata.ownerReferences?.find((one) => one.controller);
    const removal = rights.delete && !metadata.deletionTimestamp && button(t.delete, async () => {
      if (await remove(resource, target, current.kind ?? kind)) history.back();
    }, { look: 'danger', key: 'delete' });
    return [
      title(target, state),
      metadata.deletionTimestamp && h('p', { class: 'banner', key: 'deleting' }, t.deleting),
      h('div', { class: 'actions', key: 'actions' }, actions, link(rights.update ? t.edit : 'YAML', linkTo(resource, target, 'edit')), removal),
      problems.map((problem, index) => problemCard(problem, { key: `problem ${index}` })),
      reason && !problems.length && h('p', { class: 'banner', key: 'reason' }, reason),
      content,
      section(t.events, eventList(events)),
      section(t.details, facts([
        [t.namespace, namespace && h('a', { href: `#/application/${encodeURIComponent(namespace)}` }, namespace)], [t.created, `${new Date(metadata.creationTimestamp).toLocaleString()} (${age(metadata.creationTimestamp)})`],
        [t.owner, owner && (linkToKind(owner.kind, { namespace, name: owner.name }) ? h('a', { href: linkToKind(owner.kind, { namespace, name: owner.name }) }, owner.name) : owner.name)],
      ]), labelList(metadata)),
    ];
  };
}

/** The heading of a page about an object or a part of it. */
export function title({ kind, resource, name, namespace }, state) {
  return h('div', { class: 'title', key: 'title' },
    button(icon('back'), () => history.back(), { look: 'plain', 'aria-label': t.back }),
    h('div', {}, h('h1', {}, state && mark(state), name), h('p', { class: 'quiet' }, [t.kinds[kind] ?? kind ?? resource.plural, namespace].filter(Boolean).join(' · '))));
}

function eventList(events) {
  const time = (event) => event.series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;
  const all = events.all.sort((a, b) => Date.parse(time(b)) - Date.parse(time(a))).slice(0, EVENTS_SHOWN);
  if (!all.length) return h('p', { class: 'quiet' }, events.error?.message ?? t.noEvents);
  return h('ul', { class: 'events' }, all.map((event) => {
    const count = event.series?.count ?? event.count ?? 1;
    return h('li', { key: event.metadata.uid, class: event.type === 'Warning' ? 'warn' : '' },
      h('span', { class: 'side' }, t.happened(age(time(event)), count)), h('strong', {}, event.reason), ' ', prose(event.message ?? event.note));
  }));
}

/** The pods that a selector finds. */
function podsOf(page, namespace, selector) {
  const collection = page.follow(pathOf(resourceOf('Pod'), namespace), { rows: true, selector });
  const draw = podRows(page, collection);
  return { collection, draw: () => section(t.pods, draw()) };
}

function workload(page, target) {
  const { kind, namespace } = target;
  const canScale = { value: false };
  let actions = [];
  let pods;
  let version;
  maySet(kind, namespace).then((allowed) => ((canScale.value = allowed), page.update()));
  may('patch', 'apps', target.resource.plural, namespace).then((allowed) => ((page.state.mayChange = allowed), page.update()));
  return (current, cluster) => {
    // Another revision may be the previous one now. A new one may appear only when the old pods are gone.
    const { observedGeneration, updatedReplicas } = current.status ?? {};
    const seen = [current.metadata.generation, observedGeneration, updatedReplicas].join();
    if (version !== seen) {
      version = seen;
      workloadActions(target).then((buttons) => ((actions = buttons), page.update()), () => (version = undefined));
    }
    pods ??= podsOf(page, namespace, labelsOf(current.spec.selector?.matchLabels));
    const { replicas } = current.spec;
    const wanted = page.state.replicas ?? replicas;
    const set = (number) => () => ((page.state.replicas = Math.max(0, number)), page.update());
    const submit = async () => {
      if (await scale({ ...current, kind }, wanted, page.state.mayChange)) delete page.state.replicas;
      page.update();
    };
    const containers = current.spec.template?.spec.containers ?? [];
    const isChangeable = page.state.mayChange && !['Job', 'ReplicaSet'].includes(kind) && !originOf(current);
    return {
      actions: [actions, logLink(judgeObject(cluster, kind, current).problems.find(({ pod }) => pod))],
      content: [
        replicas !== undefined && h('div', { class: 'scale', key: 'scale' },
          h('span', { id: 'copies' }, t.replicas),
          canScale.value && button('−', set(wanted - 1), { 'aria-label': t.fewer, disabled: wanted === 0 }),
          h('output', { 'aria-labelledby': 'copies' }, String(wanted)),
          canScale.value && button('+', set(wanted + 1), { 'aria-label': t.moreCopies }),
          wanted !== replicas && button(t.apply, submit, { look: 'primary', key: 'apply' }),
          h('span', { class: 'quiet' }, t.ready(current.status?.readyReplicas ?? 0, replicas))),
        pods.draw(),
        isChangeable ? containerSettings(page, { ...current, kind }) : section(t.image, h('p', { class: 'code' }, containers.map(({ image }) => image).join(', '))),
        h('p', { class: 'quiet', key: 'source' }, prose(sourceOf([current]))),
      ],
    };
  };
}

function pod(page, target) {
  const rights = {};
  may('create', '', 'pods/exec', target.namespace).then((allowed) => ((rights.exec = allowed), page.update()));
  may('delete', '', 'pods', target.namespace).then((allowed) => ((rights.delete = allowed), page.update()));
  followLoads(page, target.namespace);
  const own = followPodStatus(page, target);
  return (current, cluster) => {
    const { metadata, spec, status } = current;
    const load = loadOf(current);
    const problem = own.status?.problems[0];
    const isExplained = judgeObject(cluster, 'Pod', current).problems.some(({ code, pod }) => code === problem?.code && pod?.name === metadata.name);
    const owned = metadata.ownerReferences?.some((owner) => owner.controller && owner.kind !== 'Node');
    const statuses = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
    const containers = [...(spec.initContainers ?? []).map((one) => [one, true]), ...spec.containers.map((one) => [one, false])];
    return {
      actions: [
        logLink(problem, 'button primary') ?? link(t.log, linkToKind('Pod', target, 'log'), 'button primary'),
        rights.exec && status.phase === 'Running' && link(t.terminal, linkToKind('Pod', target, 'terminal')),
        rights.delete && owned && !metadata.deletionTimestamp && button(t.replace, () => replacePod(target), { key: 'replace' }),
      ],
      content: [
        problem && !isExplained && problemCard(problem, { key: 'problem' }),
        section(t.containers, h('ul', { class: 'events' }, containers.map(([container, prepares]) => {
          const found = statuses.find((one) => one.name === container.name);
          const state = Object.keys(found?.state ?? {})[0] ?? 'waiting';
          const reason = found?.state?.[state]?.reason;
          return h('li', { key: container.name }, h('strong', {}, container.name), ` ${t.states[state]}`, reason && ` (${reason})`,
            prepares && ` · ${t.init}`, found?.restartCount > 0 && ` · ${t.restarts(found.restartCount)}`, h('div', { class: 'code quiet' }, container.image));
        }))),
        facts([
          [t.node, spec.nodeName && h('a', { href: linkToKind('Node', { name: spec.nodeName }) }, spec.nodeName)], [t.address, status.podIP],
          [t.processor, load && `${Math.round(load.cpu * 1000)}m`], [t.memory, load && bytes(load.memory)],
        ]),
      ],
    };
  };
}

function service(page, { kind, namespace }) {
  let pods;
  return (current) => {
    const selector = labelsOf(current.spec.selector);
    if (kind === 'Service' && selector) pods ??= podsOf(page, namespace, selector);
    const links = webLinks(kind, current);
    const ports = (current.spec.ports ?? []).map((port) => `${port.port}${port.nodePort ? ` (${t.node}: ${port.nodePort})` : ''}/${port.protocol ?? 'TCP'}`);
    return {
      content: [
        links.length > 0 && section(t.openLink, links.map((href) => h('p', { key: href }, outside(href)))),
        facts([[t.address, [...new Set([!links.length && addressOf(kind, current), current.spec.clusterIP])].filter(Boolean).join(' · ')], [t.ports, ports.join(', ')], [t.type, current.spec.type]]),
        pods?.draw(),
      ],
    };
  };
}

function volume(page, target) {
  const operations = target.namespace && followClaim(page, target);
  return ({ metadata, spec, status }, cluster) => {
    const kept = cluster?.volumes?.find(({ namespace, claim }) => namespace === metadata.namespace && claim === metadata.name);
    return {
      actions: operations?.buttons(kept),
      content: [operations?.banners(), facts([
        [t.status, status?.phase], [t.size, status?.capacity?.storage ?? spec.capacity?.storage ?? spec.resources?.requests?.storage],
        [t.class, spec.storageClassName], [t.kinds.PersistentVolume, spec.volumeName], [t.kinds.PersistentVolumeClaim, spec.claimRef?.name],
        [t.copies, kept?.node ?? kept?.copies.join(', ')], [t.backups, metadata.namespace && lastBackupOf(metadata, cluster)],
      ])],
    };
  };
}

/** A custom resource or another kind: the conditions, which most have. */
function other() {
  return ({ status }) => {
    const conditions = Array.isArray(status?.conditions) ? [...status.conditions] : [];
    return { content: [conditions.length > 0 && section(t.conditions, facts(conditions.sort((a, b) => compare(a.type, b.type)).map((one) => [one.type, [one.status, one.message].filter(Boolean).join(': ')])))] };
  };
}

const DETAILS = {
  Pod: pod, Node: nodeDetails, Service: service, Ingress: service, PersistentVolumeClaim: volume, PersistentVolume: volume,
  Deployment: workload, StatefulSet: workload, DaemonSet: workload, ReplicaSet: workload, Job: workload,
};
