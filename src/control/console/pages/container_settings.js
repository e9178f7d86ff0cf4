// The image and the plain variables of a workload's containers, which can be changed without YAML.

import { patch } from './api.js';
import { h } from './dom.js';
import { pathOf } from './kinds.js';
import { attempt, button, section } from './parts.js';
import { texts as t } from './texts.js';

export function containerSettings(page, { resource, namespace, name }, containers) {
  const drafts = (page.state.drafts ??= new Map());

  const form = (container) => {
    const draft = drafts.get(container.name) ?? new Map();
    const field = (id, label, present) => h('label', { key: id, class: 'field' }, label, h('input', {
      name: id, autocapitalize: 'off', spellcheck: 'false', value: draft.get(id) ?? present,
      oninput: (event) => (drafts.set(container.name, draft.set(id, event.target.value)), page.update()),
    }));
    // An input would drop the line ends of a value.
    const variables = (container.env ?? []).filter(({ value = '', valueFrom }) => !valueFrom && !value.includes('\n'));

    const save = async (event) => {
      event.preventDefault();
      const env = variables.filter((one) => draft.has(`$${one.name}`)).map((one) => ({ name: one.name, value: draft.get(`$${one.name}`) }));
      const changed = { name: container.name, image: draft.get('image')?.trim(), env: env.length ? env : undefined };
      const write = () => patch(pathOf(resource, namespace, name), { spec: { template: { spec: { containers: [changed] } } } }, 'strategic');
      if (await attempt(write, t.saved)) drafts.delete(container.name);
      page.update();
    };
    return h('form', { class: 'card', key: container.name, onsubmit: save },
      containers.length > 1 && h('h3', {}, container.name),
      field('image', t.image, container.image),
      variables.map((one) => field(`$${one.name}`, one.name, one.value ?? '')),
      draft.size > 0 && button(t.save, undefined, { type: 'submit', look: 'primary', key: 'save' }));
  };
  return section(t.settings, containers.map(form));
}
