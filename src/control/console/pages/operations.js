// Operations, which the leader carries out. The server previews and decides; the pages only ask and show.

import { get, send } from './api.js';
import { pause, untilInterruption } from './connection.js';
import { h } from './dom.js';
import { ask, attempt, button, notice, prose } from './parts.js';
import { poll } from './poll.js';
import { texts as t } from './texts.js';

export const PATH = '/coracle/operations';
const ENDED = ['done', 'failed', 'cancelled'];
const OPEN_MS = 1000;
const IDLE_MS = 20000;
const PARTS_SHOWN = 8;

const pathOf = ({ id }) => `${PATH}/${encodeURIComponent(id)}`;
const isOpen = ({ state }) => !ENDED.includes(state);
/** The user may not ask, or a site runs an earlier release. */
export const unlessRefused = (answer) => answer.catch((error) => ([403, 404].includes(error.code) ? [] : Promise.reject(error)));

/** A preview changes nothing, whatever becomes of its request. `undefined`: it has failed, and the user has been told. */
export async function previewOf(path, body) {
  let preview;
  await attempt(async () => {
    preview = await get(path, { method: 'POST', body }).catch((error) => Promise.reject(new Error(error.message)));
    if (preview.refusals?.length) throw new Error(preview.refusals.join(' '));
  });
  return preview?.refusals?.length ? undefined : preview;
}

/** Resolves to whether the user agrees. `question` has the `title`, the label `agree`, and perhaps `why` and a `look`. */
export function askAbout({ warnings, steps, notes = [] }, { title, why, agree, look }) {
  const lines = [why, ...warnings.map((warning) => h('strong', {}, prose(warning))), ...[...steps, ...notes].map(prose)];
  const text = lines.filter(Boolean).map((line) => h('span', { class: 'sentence' }, line));
  return ask(title, text, agree, warnings.length ? 'danger' : look);
}

/** Resolves to whether the operation is ordered. With `isHarmless` in the `question`, only a warning makes it ask. */
export async function order(body, question) {
  const preview = await previewOf(`${PATH}/preview`, body);
  if (!preview) return;
  const needsConsent = !question.isHarmless || preview.warnings.length > 0;
  if (needsConsent && !(await askAbout(preview, question))) return;

  const submit = () => get(PATH, { method: 'POST', body: { order: body, accepted: preview.warnings } });
  return attempt(submit, (operation) => (reportEnd(operation), t.operation.begun(operation.title)));
}

/** It goes on when the user opens another page. A failure stays in the status until somebody dismisses it. */
async function reportEnd(begun) {
  let operation = begun;
  while (operation && isOpen(operation)) {
    await pause(OPEN_MS, untilInterruption());
    const known = operation;
    operation = await get(pathOf(known)).catch(({ code }) => ([401, 403, 410].includes(code) ? undefined : known));
  }
  if (!operation) return;

  notice(sentenceOf(operation), operation.state === 'done' ? 'good' : 'bad');
  if (operation.state !== 'failed') await send(pathOf(operation), { method: 'DELETE' }).catch(() => {});
}

function sentenceOf({ title, state, failure, notes }) {
  return [t.operation[state](title, failure?.message), ...notes.map(({ text }) => text)].join(' ');
}

/**
 * Returns `banners()` for the open and the failed operations of an object, and `refresh()`. `readMore(signal)` is called beside
 * each read.
 */
export function followOperations(page, subject, readMore = async () => {}) {
  let operations = [];
  const isShown = (one) => Object.entries(subject).every(([key, value]) => one.subject[key] === value) && (isOpen(one) || one.state === 'failed');
  const read = async (signal) => {
    const [all] = await Promise.all([unlessRefused(get(PATH, { signal })), readMore(signal)]);
    operations = all.filter(isShown);
  };
  const refresh = poll(page, { everyMs: IDLE_MS, read, forget: () => (operations = []) });
  page.every(OPEN_MS, () => operations.some(isOpen) && refresh());

  const banner = (operation) => {
    const end = () => attempt(() => send(pathOf(operation), { method: 'DELETE' })).then(refresh);
    return h('div', { class: operation.state === 'failed' ? 'banner bad' : 'banner', role: 'status', key: operation.id },
      h('div', {},
        h('p', {}, prose(sentenceOf(operation))),
        operation.parts.slice(-PARTS_SHOWN).map(({ name, state }) => h('p', { class: 'quiet', key: name }, `${name}: ${state}`))),
      operation.state !== 'cancelling' && button(isOpen(operation) ? t.operation.cancel : t.operation.dismiss, end));
  };
  return { refresh, banners: () => operations.map(banner) };
}
