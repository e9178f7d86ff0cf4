// Sends pasted manifests to the server, shows its preview, and then has it apply them.

import { get, query } from './api.js';
import { h } from './dom.js';
import { editor, lineButton } from './editor.js';
import { printable } from './format.js';
import { title } from './object.js';
import { attempt, button, link, prose } from './parts.js';
import { texts as t } from './texts.js';

const BOX = 'manifests';

const problemsOf = (entries = []) => entries.flatMap(({ problems = [] }) => problems);

function verdictOf({ outcome, needs }, isPreview) {
  if (outcome === 'Unchecked') return t.checkedAfter(needs.kind, needs.name);
  return (isPreview ? t.previewed : t.applied)[outcome];
}

function drawChanges({ changes, more }) {
  const lines = changes.map(({ field, before, after }) => `${field}: ${before ?? t.unset} → ${after ?? t.unset}`);
  if (more > 0) lines.push(t.moreProblems(more));
  return h('pre', {}, printable(lines.join('\n')));
}

function drawEntry(entry, isPreview) {
  const { object, problems, changes } = entry;
  const name = object && [object.kind, object.name, object.namespace && t.inNamespace(object.namespace)].filter(Boolean).join(' ');
  return h('li', {},
    h('strong', {}, printable(name ?? t.pastedText)), ' ',
    h('span', { class: problems ? 'bad' : '' }, verdictOf(entry, isPreview)),
    problems?.map(({ line, message }) => h('p', { class: 'cause' }, lineButton(BOX, line), ' ', prose(message))),
    changes && drawChanges(entry));
}

export function paste(page) {
  const { state } = page;
  Object.assign(state, { text: '', namespace: page.words[0] || 'default', isBusy: false });

  // A report holds only for the text that it was made of.
  const edit = (field) => (event) => {
    Object.assign(state, { [field]: event.target.value, entries: undefined });
    page.update();
  };

  const submit = (isPreview) => async () => {
    state.isBusy = true;
    page.update();

    const path = `/coracle/apply${query({ namespace: state.namespace.trim(), dryRun: isPreview ? 'All' : undefined })}`;
    let report;
    await attempt(async () => (report = await get(path, { method: 'POST', body: state.text, type: 'application/yaml' })));

    Object.assign(state, { entries: report?.entries, isPreview, isBusy: false });
    page.update();
  };

  return () => {
    const { entries, isPreview, isBusy } = state;
    const problems = problemsOf(entries);
    const isAccepted = Boolean(entries) && problems.length === 0;
    const target = entries?.find(({ object }) => object?.namespace)?.object.namespace;

    return [
      title({ kind: t.applications, name: t.paste }),
      h('div', { class: 'card', key: 'form' },
        h('label', { for: 'namespace' }, t.defaultNamespace),
        h('input', { id: 'namespace', autocapitalize: 'off', spellcheck: 'false', disabled: isBusy, value: state.namespace, oninput: edit('namespace') }),
        h('label', { for: BOX }, t.manifests),
        editor(state.text, problems, { id: BOX, disabled: isBusy, oninput: edit('text') })),
      entries && h('ul', { class: 'events', key: 'report' }, entries.map((entry) => drawEntry(entry, isPreview))),
      h('div', { class: 'actions', key: 'actions' },
        button(t.preview, submit(true), { key: 'preview', disabled: isBusy || !state.text.trim() }),
        isAccepted && isPreview && button(t.apply, submit(false), { key: 'apply', look: 'primary', disabled: isBusy }),
        isAccepted && !isPreview && target && link(t.openApplication(target), `#/application/${encodeURIComponent(target)}`, 'button primary')),
    ];
  };
}
