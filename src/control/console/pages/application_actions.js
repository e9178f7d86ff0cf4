// The buttons that start, restart, update, undo, stop and remove. The server says which of them the user can press.

import { get, query } from './api.js';
import { PATH, followOperations, order, unlessRefused } from './operations.js';
import { button } from './parts.js';
import { texts as t } from './texts.js';

const DANGEROUS = ['stop', 'remove'];

const workloadOf = ({ kind, name }) => kind && `${kind}/${name}`;

/** `target` has a `namespace`, and for one workload its `kind` and `name`. */
export function verbsOf(target, signal) {
  return unlessRefused(get(`${PATH}/verbs${query({ namespace: target.namespace, name: workloadOf(target) })}`, { signal }));
}

export function verbButton(verb, target, { look = DANGEROUS.includes(verb) ? 'danger' : '', after } = {}) {
  const { namespace, name = namespace } = target;
  const body = { application: { namespace, verb, names: [workloadOf(target)].filter(Boolean) } };
  const question = { title: t.sureVerb[verb](name), agree: t[verb], look: look || 'primary', isHarmless: verb === 'start' };
  return button(t[verb], () => order(body, question).then(after), { key: verb, look });
}

/** Returns the application's `buttons()` and the `banners()` of its operations. */
export function followApplication(page, namespace) {
  let verbs = [];
  const readVerbs = async (signal) => (verbs = await verbsOf({ namespace }, signal));
  const { banners, refresh } = followOperations(page, { kind: 'Namespace', name: namespace }, readVerbs);
  return { banners, buttons: () => verbs.map((verb) => verbButton(verb, { namespace }, { after: refresh })) };
}
