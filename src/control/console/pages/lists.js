// The lists of pods, workloads, nodes, Services and volumes.

import { siteName } from './api.js';
import { h } from './dom.js';
import { age, compare, quantity } from './format.js';
import { mark } from './icons.js';
import { linkToKind, pathOf, resourceOf } from './kinds.js';
import { figures, nodeColumns, roles } from './node_load.js';
import { button, isWide, memo, rows, section } from './parts.js';
import { loadColumns } from './pod_load.js';
import { followStatus, judge, judgeObject, judgePod, judgeWorkload } from './status.js';
import { column, columnsOf, sorted, table } from './table.js';
import { addressOf, portsOf } from './web_links.js';
import { namespaceOfSession } from './session.js';
import { texts as t } from './texts.js';

const STORED = `coracle.namespace.${siteName ?? ''}`;

/** The namespace that lists are limited to; empty: all. Somebody may have rights in one only. */
export function namespace() {
  return namespaceOfSession() ?? sessionStorage.getItem(STORED) ?? '';
}

/** Follows all objects of a kind in the chosen namespace. */
export function followKind(page, resource, options) {
  const limited = resource.namespaced === false ? undefined : namespace();
  return page.follow(pathOf(resource, limited), options);
}

/** The search field, and a choice of the namespace. */
export function filterBar(page, what, namespaced = true, hasStates = true) {
  const hasChoice = namespaced && !namespaceOfSession();
  const namespaces = hasChoice && (page.namespaces ??= page.follow(pathOf(resourceOf('Namespace')), { rows: true }));
  const names = namespaces ? namespaces.all.map((one) => one.metadata.name).sort(compare) : [];
  const chosen = namespace();
  if (chosen && !names.includes(chosen)) names.push(chosen);
  return h('div', { class: 'filter', key: 'filter' },
    h('input', {
      type: 'search', placeholder: t.search, 'aria-label': t.searchFor(what), autocapitalize: 'off', spellcheck: 'false', value: page.state.search ?? '',
      oninput: (event) => ((page.state.search = event.target.value), page.update()),
    }),
    hasChoice && h('select', { 'aria-label': t.namespace, value: chosen, onchange: (event) => choose(event.target.value) },
      h('option', { value: '', key: '' }, t.allNamespaces), names.map((name) => h('option', { value: name, key: name }, name))),
    hasStates && isWide() && button(t.onlyProblems, () => ((page.state.onlyProblems = !page.state.onlyProblems), page.update()), { 'aria-pressed': String(Boolean(page.state.onlyProblems)) }));
}

function choose(name) {
  sessionStorage.setItem(STORED, name);
  // Every list on the page changes.
  dispatchEvent(new HashChangeEvent('hashchange'));
}

/** What to say in place of a list: why there is none. `undefined`: there are entries. */
export function emptyText(collection, found, namespaced = true) {
  if (found) return undefined;
  const { error, loaded } = collection;
  if (error?.code === 403) {
    const submit = (event) => (event.preventDefault(), choose(new FormData(event.target).get('namespace')));
    return h('form', { key: 'empty', class: 'card', onsubmit: submit },
      h('p', {}, t.forbidden, ' ', siteName ? t.forbiddenInSite : t.forbiddenAdvice), h('p', {}, error.message),
      namespaced && !siteName && !namespaceOfSession() && [
        h('label', { for: 'only' }, t.tryNamespace), h('input', { id: 'only', name: 'namespace', autocapitalize: 'off' }),
        h('button', { class: 'primary' }, t.show),
      ]);
  }
  if (error) return h('p', { key: 'empty', class: 'bad' }, error.message);
  return h('p', { key: 'empty', class: 'quiet' }, !loaded ? t.loading : collection.items.size ? t.noMatch : t.nothing);
}

/** Sorted and filtered entries; done again only after a change. */
function selection() {
  return memo((items, generation, search, order) => {
    const words = search.toLowerCase().split(/\s+/).filter(Boolean);
    const text = ({ metadata, cells }) => `${metadata.namespace ?? ''}/${metadata.name} ${cells?.join(' ') ?? ''}`.toLowerCase();
    const found = words.length ? [...items.values()].filter((one) => words.every((word) => text(one).includes(word))) : [...items.values()];
    return found.sort(order);
  });
}

export function byName(a, b) {
  return compare(a.metadata.name, b.metadata.name) || compare(a.metadata.namespace ?? '', b.metadata.namespace ?? '');
}

let lists = 0;

/** A list of one kind, as a part of a page. On a wide screen it is a table, with further `columns`. */
export function kindRows(page, collection, describe, { order = byName, columns = [] } = {}) {
  const [select, id] = [selection(), `list-${(lists += 1)}`];
  let sort;
  const onSort = (chosen) => ((sort = chosen), page.update());
  return () => {
    let found = select(collection.items, collection.generation, page.state.search ?? '', order);
    if (!isWide()) return [found.length > 0 && rows(found, describe, id), emptyText(collection, found.length)];
    if (page.state.onlyProblems) found = found.filter((item) => ['bad', 'wait'].includes(describe(item).state));
    const reason = column(t.reason, (item) => describe(item).reason, (item, text) => h('span', { title: text }, text));
    const all = columnsOf(collection, describe, [...columns, reason]);
    return [found.length > 0 && table(sorted(found, all, sort), all, { id, sort, onSort }), emptyText(collection, found.length)];
  };
}

/** A list of pods, as a part of a page. */
export function podRows(page, collection, options) {
  const followed = followStatus(page, namespace());
  return kindRows(page, collection, (row) => describePod(row, followed.status), options);
}

/** What the columns READY and STATUS say. */
function progressOf({ cells: [, count, status] }) {
  const [ready, all] = String(count).split('/');
  return { isReady: status === 'Running' && ready === all, hasSucceeded: ['Completed', 'Succeeded', 'Stopped'].includes(status) };
}

function isUnready(row) {
  const { isReady, hasSucceeded } = progressOf(row);
  return !isReady && !hasSucceeded && !row.metadata.deletionTimestamp;
}

function describePod(row, cluster) {
  const [, ready, status, restarts, , , node] = row.cells;
  const { metadata } = row;
  const { state, reason } = judgePod(cluster, metadata, { ...progressOf(row), node });
  const count = parseInt(restarts, 10);
  return {
    key: metadata.uid, href: linkToKind('Pod', metadata), state, reason, title: metadata.name,
    detail: [metadata.namespace, status === 'Running' ? t.ready(...String(ready).split('/')) : status, count > 0 && t.restarts(count)].filter(Boolean).join(' · '),
    side: age(metadata.creationTimestamp),
  };
}

export function pods(page) {
  const collection = followKind(page, resourceOf('Pod'), { rows: true });
  // Those that need somebody come first.
  const list = podRows(page, collection, { order: (a, b) => isUnready(b) - isUnready(a) || byName(a, b), columns: loadColumns(page, namespace()) });
  return () => [heading(t.pods, collection), tabs('pods'), filterBar(page, t.pods), list()];
}

export function heading(title, collection) {
  return h('h1', { key: 'title' }, title, collection?.loaded && h('small', {}, String(collection.items.size)));
}

function tabs(current) {
  return h('div', { class: 'tabs', key: 'tabs' }, ['workloads', 'pods'].map((word) =>
    h('a', { key: word, href: `#/${word}`, 'aria-current': word === current ? 'page' : undefined }, t[word])));
}

const WORKLOADS = ['Deployment', 'StatefulSet', 'DaemonSet', 'CronJob', 'Job'];

export function workloads(page) {
  const followed = followStatus(page, namespace());
  const lists = WORKLOADS.map((kind) => {
    const collection = followKind(page, resourceOf(kind), { rows: true });
    return { kind, collection, draw: kindRows(page, collection, (row) => describeWorkload(kind, row, followed.status)) };
  });
  return () => {
    const shown = lists.filter(({ collection }) => collection.items.size > 0);
    return [
      heading(t.workloads), tabs('workloads'), filterBar(page, t.workloads),
      shown.map(({ kind, draw }) => section(t.kinds[kind], draw())),
      !shown.length && emptyText(lists.find(({ collection }) => collection.error)?.collection ?? lists[0].collection, 0),
    ];
  };
}

function describeWorkload(kind, { metadata, cells }, cluster) {
  // Of a DaemonSet: desired, current, ready. Of the others: ready/all.
  const [ready, all] = kind === 'DaemonSet' ? [cells[3], cells[1]] : String(cells[1]).split('/');
  const counted = ['Deployment', 'StatefulSet', 'DaemonSet'].includes(kind);
  const updating = kind === 'Deployment' && Number(cells[2]) < Number(all);
  // The server judges only the newest Job of a CronJob, so a Job gets no green tick.
  const { state, reason } = kind === 'Job'
    ? judge(cluster, kind, metadata, { otherwise: null })
    : judgeWorkload(cluster, kind, metadata, { ready: Number(ready), wanted: Number(all) });
  const detail = counted ? [t.ready(ready, all), updating && t.updating].filter(Boolean).join(' · ') : cells.slice(1, 3).join(' · ');
  return {
    key: metadata.uid, href: linkToKind(kind, metadata), state, reason, title: metadata.name,
    detail: `${metadata.namespace} · ${detail}`, side: age(metadata.creationTimestamp),
  };
}

export function nodes(page) {
  const collection = page.follow(pathOf(resourceOf('Node')));
  const followed = followStatus(page, namespace());
  const loadOf = (node) => followed.loadOf(node.metadata.name);
  const describe = (node) => describeNode(node, followed.status);
  const list = kindRows(page, collection, describe, {
    columns: [
      column(t.role, (node) => loadOf(node) && roles(loadOf(node))), ...nodeColumns(page, loadOf),
      column(t.temperature, (node) => loadOf(node)?.temperatureCelsius, (node, degrees) => degrees !== undefined && `${Math.round(degrees)} °C`),
      column(t.address, (node) => node.status.addresses?.[0]?.address), column(t.details, (node) => describe(node).detail),
    ],
  });
  const cards = () => h('div', { class: 'cards', key: 'nodes' }, collection.all.sort(byName).map((node) => {
    const [load, { state, reason, detail, href, title }] = [loadOf(node), describe(node)];
    return h('a', { class: 'card node', key: title, href },
      h('h2', {}, mark(state), title), h('p', { class: 'quiet' }, [load && roles(load), detail].filter(Boolean).join(' · ')), reason && h('p', {}, reason), figures(load));
  }));
  return () => [heading(t.nodes, collection), isWide() ? [filterBar(page, t.nodes, false), list()] : [cards(), emptyText(collection, collection.items.size, false)]];
}

/** `cluster`: the cluster's status, which knows more than the node's conditions. */
export function describeNode({ metadata, spec, status }, cluster) {
  const { architecture, kubeletVersion } = status.nodeInfo ?? {};
  return {
    href: linkToKind('Node', metadata), title: metadata.name, ...judgeObject(cluster, 'Node', { metadata, spec, status }),
    detail: [spec.unschedulable && t.closed, architecture, kubeletVersion].filter(Boolean).join(' · '),
  };
}

export function network(page) {
  const services = followKind(page, resourceOf('Service'));
  const ingresses = followKind(page, resourceOf('Ingress'));
  const followed = followStatus(page, namespace());
  const address = (kind) => column(t.address, (object) => addressOf(kind, object));
  const columns = {
    Ingress: [column(t.className, ({ spec }) => spec.ingressClassName), address('Ingress')],
    Service: [column(t.type, ({ spec }) => spec.type), address('Service'), column(t.ports, (service) => portsOf(service).join(', '))],
  };
  const describe = (kind) => (object) => ({
    key: object.metadata.uid, href: linkToKind(kind, object.metadata), title: object.metadata.name,
    ...judgeObject(followed.status, kind, object),
    // The address comes first, because a phone cuts off the end.
    detail: [addressOf(kind, object), object.metadata.namespace, object.spec.type].filter(Boolean).join(' · '),
    side: portsOf(object).slice(0, 3).join(', '),
  });
  const lists = [['Ingress', ingresses], ['Service', services]].map(([kind, collection]) => ({ kind, collection, draw: kindRows(page, collection, describe(kind), { columns: columns[kind] }) }));
  return () => {
    const shown = lists.filter(({ collection }) => collection.items.size > 0);
    return [heading(t.network), filterBar(page, t.network), shown.map(({ kind, draw }) => section(t.kinds[kind], draw())), !shown.length && emptyText(services, 0)];
  };
}

export function storage(page) {
  const claims = followKind(page, resourceOf('PersistentVolumeClaim'));
  const volumes = page.follow(pathOf(resourceOf('PersistentVolume')));
  const followed = followStatus(page, namespace());
  const size = (object) => object.status?.capacity?.storage ?? object.spec.resources?.requests?.storage ?? object.spec.capacity?.storage;
  const columns = [
    column(t.state, ({ status }) => status?.phase), column(t.className, ({ spec }) => spec.storageClassName), column(t.size, (object) => quantity(size(object)), size),
  ];
  const describe = (kind) => (object) => ({
    key: object.metadata.uid, href: linkToKind(kind, object.metadata), title: object.metadata.name,
    ...judgeObject(followed.status, kind, object),
    detail: [object.metadata.namespace, object.status?.phase, object.spec.storageClassName].filter(Boolean).join(' · '), side: size(object),
  });
  const lists = [['PersistentVolumeClaim', claims], ['PersistentVolume', volumes]].map(([kind, collection]) => ({ kind, collection, draw: kindRows(page, collection, describe(kind), { columns }) }));
  return () => {
    const shown = lists.filter(({ collection }) => collection.items.size > 0);
    return [heading(t.storage), filterBar(page, t.storage), shown.map(({ kind, draw }) => section(t.kinds[kind], draw())), !shown.length && emptyText(claims, 0)];
  };
}
