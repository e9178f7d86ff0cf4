// Approves a waiting site under another name, or in place of another site.

import { h } from './dom.js';
import { order } from './operations.js';
import { ask, button } from './parts.js';
import { texts as t } from './texts.js';

/** The name that a waiting site has asked for. The hub adds the start of a new site's key to a name that is taken. */
export function namesakeOf({ metadata: { name }, spec }) {
  const [, taken, suffix] = /^(.+)-(\w{6,})$/.exec(name) ?? [];
  return spec.approval === 'Pending' && suffix && spec.key.startsWith(suffix) ? taken : undefined;
}

export function renameButtons(site) {
  return ['rename', 'replace'].map((verb) => button(t.siteRenaming[verb].agree, () => rename(site, verb), { key: verb }));
}

async function rename(site, verb) {
  const { metadata: { name }, spec: { key } } = site;
  const { agree, label } = t.siteRenaming[verb];
  const title = t.siteRenaming[verb].title(name);
  const replaces = verb === 'replace';

  let newName = (replaces && namesakeOf(site)) || '';
  const oninput = ({ target }) => (newName = target.value.trim());
  const field = h('label', {}, h('span', { class: 'sentence' }, label), h('input', { value: newName, oninput, autocapitalize: 'none', spellcheck: 'false' }));
  if (!(await ask(title, field, t.siteRenaming.next))) return;

  const question = { title, why: t.sureApproveWhy(key), agree, look: 'primary' };
  // The site's page goes with its name.
  if (await order({ site: { name, key, newName, replaces } }, question)) location.hash = '#/sites';
}
