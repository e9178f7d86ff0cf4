// Every kind that the server has, custom resources included, shown by the columns of `kubectl get`.

import { get } from './api.js';
import { h } from './dom.js';
import { age, compare } from './format.js';
import { icon } from './icons.js';
import { kindOf, linkTo } from './kinds.js';
import { emptyText, filterBar, followKind, kindRows } from './lists.js';
import { texts as t } from './texts.js';

const DISCOVERY = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';
const COLUMNS_MAX = 4;

const isCustom = (group) => group.includes('.') && !group.endsWith('.k8s.io');

let known;

/** All listable resources, of each group the version that the server prefers. */
function resources() {
  known ??= Promise.all(['/api', '/apis'].map((path) => get(path, { accept: DISCOVERY }))).then(
    (answers) => answers.flatMap((answer) => answer.items.flatMap(({ metadata, versions }) => {
      const { version, resources: all } = versions[0];
      return all.filter((one) => one.verbs.includes('list')).map((one) => ({
        group: metadata?.name ?? '', version, plural: one.resource, kind: one.responseKind?.kind ?? one.resource,
        namespaced: one.scope === 'Namespaced', verbs: one.verbs,
      }));
    })),
    (error) => {
      known = undefined;
      throw error;
    },
  );
  return known;
}

export function all(page) {
  let found = [];
  // Custom resources may have been added since.
  known = undefined;
  resources().then((list) => ((found = list), page.update()), () => {});
  const places = [['pods', t.pods], ['storage', t.storage], ['images', t.images]];
  return () => {
    const search = (page.state.search ?? '').toLowerCase();
    const shown = found.filter((one) => `${one.kind} ${one.plural} ${one.group}`.toLowerCase().includes(search));
    // Custom resources first: what else there is has pages of its own.
    const groups = [...new Set(shown.map((one) => one.group))].sort((a, b) => isCustom(b) - isCustom(a));
    return [
      h('h1', { key: 'title' }, t.more),
      h('div', { class: 'list', key: 'places' }, places.map(([word, text]) => h('a', { key: word, href: `#/${word}` }, text, icon('next')))),
      h('h2', { key: 'kinds' }, t.everything), filterBar(page, t.everything, false),
      groups.map((group) => h('section', { key: `group ${group}` },
        h('h3', {}, group || 'core'),
        h('div', { class: 'list' }, shown.filter((one) => one.group === group).sort((a, b) => compare(a.kind, b.kind)).map((one) =>
          h('a', { key: one.plural, href: `#/list/${[group || '-', one.version, one.plural].map(encodeURIComponent).join('/')}` }, one.kind, icon('next')))))),
    ];
  };
}

export function kindList(page) {
  const [group, version, plural] = page.words;
  const resource = { group: group === '-' ? '' : group, version, plural };
  let draw;
  let collection;
  resources().then((list) => {
    Object.assign(resource, list.find((one) => one.group === resource.group && one.plural === plural));
    resource.version = version;
    collection = followKind(page, resource, { rows: true });
    draw = kindRows(page, collection, describe);
    page.update();
  }, () => page.update());
  const describe = ({ metadata, cells }) => {
    // The first column is the name, and the age stands at the side.
    const details = collection.columns.map((column, index) => [column, cells[index]])
      .filter(([column, cell], index) => index > 0 && column.priority === 0 && column.name !== 'Age' && cell !== '' && cell != null && cell !== '<none>');
    return {
      key: metadata.uid ?? `${metadata.namespace}/${metadata.name}`, href: linkTo(resource, metadata), title: metadata.name,
      detail: [metadata.namespace, ...details.slice(0, COLUMNS_MAX).map(([column, cell]) => `${column.name}: ${cell}`)].filter(Boolean).join(' · '),
      side: metadata.creationTimestamp && age(metadata.creationTimestamp),
    };
  };
  return () => [
    h('h1', { key: 'title' }, t.kinds[kindOf(resource)] ?? resource.kind ?? plural, collection?.loaded && h('small', {}, String(collection.items.size))),
    resource.kind && filterBar(page, resource.kind, resource.namespaced, false),
    draw ? draw() : emptyText({ items: new Map() }, 0),
  ];
}
