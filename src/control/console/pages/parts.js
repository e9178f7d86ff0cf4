// Parts that the pages share: buttons, questions, notices, lists.

import { h, render } from './dom.js';
import { printable } from './format.js';
import { icon, mark } from './icons.js';
import { texts as t } from './texts.js';

export function button(label, onclick, { look = '', ...others } = {}) {
  return h('button', { type: 'button', class: look, onclick, ...others }, label);
}

export function link(label, href, look = 'button') {
  return h('a', { href, class: look }, label);
}

/** A link that leaves the console. */
export function outside(href, label = href) {
  return h('a', { href, target: '_blank', rel: 'noopener noreferrer', class: 'outside' }, label, icon('open'));
}

export function section(title, ...children) {
  return h('section', { key: title }, h('h2', {}, title), children);
}

/** Whether the window has room for tables. style.css has the same width. */
export function isWide() {
  return matchMedia('(min-width: 70rem)').matches;
}

/** A message, with its parts between backticks as code. */
export function prose(text) {
  return printable(text).split(/`([^`]+)`/).map((part, index) => (index % 2 ? h('code', {}, part) : part));
}

/** Names and values; entries without a value are left out. */
export function facts(pairs) {
  const known = pairs.filter(([, value]) => value !== undefined && value !== null && value !== '' && value !== false);
  return known.length > 0 && h('dl', { class: 'facts' }, known.map(([name, value]) => h('div', { key: name }, h('dt', {}, name), h('dd', {}, value))));
}

export function labelList({ labels }) {
  return labels && h('ul', { class: 'labels', 'aria-label': t.labels }, Object.entries(labels).map(([key, value]) => h('li', { key }, `${key}=${value}`)));
}

function objectName({ kind, name, namespace }) {
  return [t.kinds[kind] ?? kind, name, namespace && t.inNamespace(namespace)].filter(Boolean).join(' ');
}

/** A sentence that begins with the object's full name, and does not repeat it. */
export function aboutObject(object, title) {
  if (!object) return prose(title);
  const start = [`${object.kind} ${object.name}`, object.name].find((name) => title.startsWith(`${name} `) || title.startsWith(`${name}: `));
  const rest = (start ? title.slice(start.length) : `: ${title}`).replace(/[^.!?]$/, '$&.');
  return [h('strong', {}, objectName(object)), prose(rest)];
}

const AFFECTED_SHOWN = 5;

/** What is wrong with an object, why, and what to do; then buttons. Without a `title`, the object is not named either. */
export function problemCard(problem, { href, key, buttons } = {}) {
  const { severity, object, title, reasons, fix, said, affected = [], silencedUntil } = problem;
  const commands = fix.map((step) => step.command).filter(Boolean);
  return h('article', { class: `card problem ${severity}`, key },
    title && object && h('p', { class: 'quiet' }, objectName(object)),
    title && h('h2', {}, icon('bad'), h(href ? 'a' : 'span', { href }, prose(title))),
    reasons.map((reason) => h('p', {}, prose(reason))),
    affected.length > 0 && h('p', { class: 'quiet' }, t.affects(affected.slice(0, AFFECTED_SHOWN).map(objectName), affected.length - AFFECTED_SHOWN)),
    silencedUntil && h('p', { class: 'quiet' }, t.silencedUntil(new Date(silencedUntil).toLocaleString())),
    fix.map((step) => step.advice && h('p', { class: 'advice' }, prose(step.advice.replace(/[^.!?]$/, '$&.')))),
    buttons && h('div', { class: 'actions' }, buttons),
    said && h('details', { key: 'said' }, h('summary', {}, t.said), h('p', {}, prose(said))),
    commands.length > 0 && h('details', { key: 'commands' }, h('summary', {}, t.commands), h('pre', {}, h('code', {}, commands.join('\n')))));
}

/** A bar for a used part, with its figures as text. `fills`: it is bad if nothing is left. */
export function gauge(label, used, all, text, fills = true) {
  if (used === undefined || !all) return undefined;
  const part = Math.min(1, used / all);
  const look = !fills ? '' : part > 0.9 ? 'bad' : part > 0.8 ? 'warn' : '';
  return h('div', { class: 'gauge', key: label },
    h('span', {}, label), h('span', { class: 'figure' }, text),
    h('div', { class: 'bar', 'aria-hidden': 'true' }, h('div', { class: look, style: { width: `${Math.round(part * 100)}%` } })));
}

const notices = document.getElementById('notices');

/** Shows a short message, which screen readers say at once. */
export function notice(text, look = '') {
  const line = document.createElement('p');
  line.className = look;
  line.textContent = printable(text);
  if (notices.childElementCount > 1) notices.firstChild.remove();
  notices.append(line);
  setTimeout(() => line.remove(), look === 'bad' ? 12000 : 5000);
}

export const failureText = ({ message, mayHaveWorked }) => (mayHaveWorked ? t.outcomeUnknown(message) : t.failed(message));

/** Does something for the user and says how it went. Returns whether it worked. */
export async function attempt(action, success) {
  try {
    const answer = await action();
    const text = typeof success === 'function' ? success(answer) : success;
    if (text) notice(text, 'good');
    return true;
  } catch (error) {
    notice(failureText(error), 'bad');
    return false;
  }
}

/** Asks the user; resolves to whether they agreed. */
export function ask(title, text, action, look = 'primary') {
  return new Promise((answer) => {
    const dialog = document.createElement('dialog');
    const end = (agreed) => () => dialog.close(agreed ? 'yes' : '');
    render(dialog,
      h('h2', { id: 'question' }, title), h('p', {}, text),
      h('div', { class: 'actions' }, button(t.cancel, end(false)), button(action, end(true), { look })));
    dialog.setAttribute('aria-labelledby', 'question');
    dialog.onclose = () => {
      dialog.remove();
      answer(dialog.returnValue === 'yes');
    };
    document.body.append(dialog);
    dialog.showModal();
  });
}

// The height of a row in style.css.
const ROW = 64;
// Longer lists only have the rows near the visible part, so that thousands cost a phone nothing.
const ROWS_ALL = 80;
const MARGIN = 12;

/** The first and the last row that are drawn, of a list in the element `id`. */
export function visibleRange(count, rowHeight, id) {
  if (count <= ROWS_ALL) return [0, count];
  const top = document.getElementById(id)?.getBoundingClientRect().top ?? 0;
  const first = Math.min(Math.max(0, Math.floor(-top / rowHeight) - MARGIN), count);
  return [first, Math.min(count, first + Math.ceil(innerHeight / rowHeight) + 2 * MARGIN)];
}

/** A list whose rows are links. `describe` returns a row's `key`, `href`, `state`, `title`, `detail` or `reason`, and `side`. */
export function rows(items, describe, id) {
  const [first, last] = visibleRange(items.length, ROW, id);
  const shown = items.slice(first, last).map((item, index) => {
    const row = describe(item);
    return h('li', { key: row.key, 'aria-setsize': items.length, 'aria-posinset': first + index + 1 },
      h('a', { href: row.href, class: row.state ? undefined : 'bare' },
        row.state && mark(row.state),
        h('span', { class: 'title' }, row.title), h('span', { class: 'detail' }, row.reason ?? row.detail), h('span', { class: 'side' }, row.side)));
  });
  // With its border.
  const room = { height: `${items.length * ROW + 2}px`, paddingTop: `${first * ROW}px` };
  return h('ul', { class: 'rows', key: 'rows', id, style: room }, shown);
}

/** Repeats a calculation only when an argument has changed. */
export function memo(calculate) {
  let before;
  let result;
  return (...now) => {
    if (!before || now.some((value, index) => value !== before[index])) {
      result = calculate(...now);
      before = now;
    }
    return result;
  };
}
