// An object as YAML, to read or to change.

import { mayAccess, send } from './api.js';
import { h } from './dom.js';
import { editor, lineButton } from './editor.js';
import { pathOf } from './kinds.js';
import { title } from './object.js';
import { ask, button, failureText, notice } from './parts.js';
import { texts as t } from './texts.js';
import { linesOf, rebase, withoutOwners } from './yaml_lines.js';

const BOX = 'yaml';
const YAML = 'application/yaml';

export function edit(page, target) {
  const { resource, namespace, name } = target;
  const path = pathOf(resource, namespace, name);
  const { state } = page;
  const read = async () => withoutOwners(await (await send(path, { accept: YAML })).text());
  const put = (body) => send(`${path}?fieldValidation=Strict`, { method: 'PUT', body, type: YAML });
  const load = async () => {
    try {
      state.original = await read();
      state.text = state.original;
      state.errors = [];
    } catch (error) {
      state.failure = error.message;
    }
    page.update();
  };
  const save = async () => {
    if (state.text === state.original) {
      state.errors = [];
      page.update();
      return notice(t.unchanged);
    }
    state.saving = true;
    page.update();
    try {
      await put(state.text).catch(async (error) => {
        // Controllers change the status all the time, which is no conflict.
        const rebased = error.reason === 'Conflict' && rebase(state.text, state.original, await read());
        if (!rebased) throw error;
        await put(rebased);
      });
      notice(t.saved, 'good');
      await load();
    } catch (error) {
      const conflict = error.code === 409 && error.reason === 'Conflict';
      if (error.mayHaveWorked) state.errors = [{ message: failureText(error) }];
      else state.errors = conflict ? [{ message: t.conflict }] : linesOf(state.text, error);
    }
    state.saving = false;
    page.update();
  };
  const reload = async () => {
    if (state.text === state.original || (await ask(t.reload, t.discard, t.reload))) load();
  };
  load();
  mayAccess({ verb: 'update', group: resource.group, resource: resource.plural, namespace, name }).then((allowed) => ((state.maySave = allowed), page.update()));

  return () => {
    if (state.text === undefined) return [title(target), h('p', { class: 'quiet', key: 'empty' }, state.failure ?? t.loading)];
    return [
      title(target),
      h('div', { class: 'actions', key: 'actions' },
        state.maySave && button(t.save, save, { key: 'save', look: 'primary', disabled: Boolean(state.saving) }), button(t.reload, reload, { key: 'reload' })),
      state.errors.length > 0 && h('ul', { class: 'banner bad', role: 'alert', key: 'errors' }, state.errors.map((error, index) =>
        h('li', { key: index }, error.line && lineButton(BOX, error.line), ' ', error.message))),
      editor(state.text, state.errors, {
        id: BOX, 'aria-label': t.editing(name), readonly: state.maySave === false,
        oninput: (event) => ((state.text = event.target.value), page.update()),
      }),
    ];
  };
}
