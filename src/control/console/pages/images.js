// The images on the nodes: download one, or upload an archive where there is no registry.

import { ConnectionError, get, lines, mayAccess, query, routed, send } from './api.js';
import { h } from './dom.js';
import { bytes, compare } from './format.js';
import { pathOf, resourceOf } from './kinds.js';
import { button, failureText, section } from './parts.js';
import { session } from './session.js';
import { texts as t } from './texts.js';

const proxy = (node, part) => `${pathOf(resourceOf('Node'), undefined, node, 'proxy')}/images${part ? `/${part}` : ''}`;

const imagesOf = (node) => get(proxy(node));

/** Returns the image. `say` gets each step. */
async function pullImage(node, parameters, say) {
  say(`${node}: …`);
  const answer = await send(`${proxy(node, 'pull')}${query(parameters)}`, { method: 'POST' });
  const progress = progressOf(node, say);
  for await (const line of lines(answer)) progress.read(line);
  return progress.end();
}

export function images(page) {
  const nodes = page.follow(pathOf(resourceOf('Node')), { rows: true });
  const { state } = page;
  [state.node = ''] = page.words;
  const names = () => nodes.all.map((node) => node.metadata.name).sort(compare);
  const chosen = () => (state.node ? [state.node] : names());
  Promise.all(['get', 'create'].map((verb) => mayAccess({ verb, resource: 'nodes', subresource: 'proxy' })))
    .then(([mayList, mayAdd]) => (Object.assign(state, { mayList, mayAdd }), page.update()));
  const found = new Map();
  const list = async (node) => {
    found.set(node, undefined);
    found.set(node, await imagesOf(node).catch((error) => error));
    page.update();
  };
  const say = (text) => ((state.progress = text), page.update());

  /** Does `action` on one chosen node of each group, and on the next if that fails. One after the other: a phone's connection is slow. */
  const onEach = async (action, groupOf) => {
    const isReady = (name) => nodes.all.some(({ metadata, cells }) => metadata.name === name && cells[1].startsWith('Ready'));
    const served = new Set();
    state.results = [];
    for (const node of chosen()) {
      if (served.has(groupOf(node))) continue;
      try {
        if (!state.node && !isReady(node)) throw new Error(t.cannotPullOn(node));
        await action(node);
        served.add(groupOf(node));
        state.results.push({ text: t.imageReady(node) });
        list(node);
      } catch (error) {
        state.results.push({ text: `${node}: ${failureText(error)}`, look: 'bad' });
      }
    }
    say(undefined);
  };
  const pull = (event) => {
    event.preventDefault();
    const reference = new FormData(event.target).get('reference').trim();
    if (reference) onEach((node) => pullImage(node, { reference }, say), (node) => node);
  };
  const upload = (event) => {
    const [file] = event.target.files;
    event.target.value = '';
    // The cluster spreads an imported image among the nodes of one architecture.
    const architecture = (name) => nodes.all.find((node) => node.metadata.name === name)?.metadata.labels?.['kubernetes.io/arch'];
    if (file) onEach((node) => sendArchive(proxy(node, 'import'), file, node, say), architecture);
  };

  return () => {
    if (!state.mayList) return [h('h1', { key: 'title' }, t.images), h('p', { key: 'empty' }, state.mayList === false ? t.imagesForbidden : t.loading)];

    for (const node of chosen()) if (!found.has(node)) list(node);
    return [
      h('h1', { key: 'title' }, t.images),
      h('div', { class: 'filter', key: 'filter' }, h('select', { 'aria-label': t.imagesOn, value: state.node, onchange: (event) => ((state.node = event.target.value), page.update()) },
        h('option', { key: '', value: '' }, t.allNodes), names().map((name) => h('option', { key: name, value: name }, name)))),
      state.progress && h('p', { class: 'banner', role: 'status', key: 'progress' }, state.progress),
      state.results?.length > 0 && h('ul', { class: 'events', role: 'status', key: 'results' }, state.results.map(({ text, look }) => h('li', { class: look }, text))),
      state.mayAdd && h('form', { class: 'card', onsubmit: pull, key: 'pull' },
        h('label', { for: 'reference' }, t.pullLabel),
        h('input', { id: 'reference', name: 'reference', autocapitalize: 'off', spellcheck: 'false', placeholder: 'docker.io/library/nginx:1.29' }),
        button(t.pull, undefined, { type: 'submit', look: 'primary' })),
      state.mayAdd && h('div', { class: 'card', key: 'upload' },
        h('label', { for: 'archive' }, t.upload), h('p', { class: 'quiet' }, t.uploadNote),
        h('input', { id: 'archive', type: 'file', onchange: upload })),
      chosen().map((node) => section(node, contents(found.get(node)))),
    ];
  };
}

function contents(answer) {
  if (!answer) return h('p', { class: 'quiet' }, t.loading);
  if (answer instanceof Error) return h('p', { class: 'bad' }, answer.message);
  const all = answer.flatMap((image) => {
    const names = image.tags?.length ? image.tags : [image.digests?.[0] ?? t.unnamed];
    return names.map((name) => ({ name, size: image.size_bytes }));
  });
  if (!all.length) return h('p', { class: 'quiet' }, t.nothing);
  return h('ul', { class: 'events' }, all.sort((a, b) => compare(a.name, b.name)).map(({ name, size }) =>
    h('li', { key: name }, h('span', { class: 'side' }, size !== undefined && bytes(size)), h('span', { class: 'code' }, name))));
}

/** Reads the lines of a node's progress report; `say` gets each step. */
function progressOf(node, say) {
  const layers = new Map();
  let image;
  return {
    read(line) {
      if (!line.trim()) return;
      const event = JSON.parse(line);
      if (event.phase === 'error') throw new Error(event.message);
      if (event.phase === 'done') image = event.image;
      if (event.phase !== 'layer') return;
      layers.set(event.digest, event);
      const sum = (name) => [...layers.values()].reduce((all, layer) => all + layer[name], 0);
      say(`${node}: ${bytes(sum('done_bytes'))} / ${bytes(sum('total_bytes'))}`);
    },
    end() {
      if (!image) throw new Error(t.incomplete);
      return image;
    },
  };
}

/** Uploads a file. `fetch` does not tell how far it is. */
function sendArchive(path, file, node, say) {
  return new Promise((done, fail) => {
    const request = new XMLHttpRequest();
    request.open('POST', routed(path));
    if (session.token) request.setRequestHeader('Authorization', `Bearer ${session.token}`);
    request.setRequestHeader('Content-Type', 'application/x-tar');
    request.upload.onprogress = (event) => say(`${node}: ${t.uploading(Math.round((event.loaded / event.total) * 100))}`);
    request.upload.onload = () => say(`${node}: ${t.unpacking}`);
    request.onerror = () => fail(new ConnectionError());
    request.onload = () => {
      try {
        const text = request.responseText;
        if (request.status >= 400) throw new Error(JSON.parse(text).message);
        const progress = progressOf(node, () => {});
        text.split('\n').forEach(progress.read);
        progress.end();
        done();
      } catch (error) {
        fail(error);
      }
    };
    request.send(file);
  });
}
