// A box for YAML with line numbers. Errors stand beside the lines that they are about.

import { h } from './dom.js';
import { button } from './parts.js';
import { texts as t } from './texts.js';

// A tap into an empty box must hit the text.
const ROWS_MIN = 10;

/** `errors` have a `message`, and may have a `line`. `properties` are those of the textarea. */
export function editor(text, errors, properties) {
  const lines = text.split('\n');
  const columns = lines.reduce((longest, line) => Math.max(longest, line.length), 0) + 2;
  const byLine = Map.groupBy(errors.filter(({ line }) => line <= lines.length), ({ line }) => line);
  const marks = [...byLine].sort(([one], [other]) => one - other);

  // The numbers between two marks are one element, so that a long text stays fast.
  const numbersAfter = (line, end) => h('div', {}, Array.from({ length: end - line }, (_, index) => line + index + 1).join('\n'));
  const markBefore = (index) => marks[index - 1]?.[0] ?? 0;
  const numbers = marks.map(([line], index) => [numbersAfter(markBefore(index), line - 1), h('div', { class: 'wrong', 'data-line': line }, line)]);

  const remarks = marks.map(([line, found], index) =>
    h('div', { style: { marginTop: `${line - 1 - markBefore(index)}lh` } },
      h('span', { style: { marginLeft: `${lines[line - 1].length + 2}ch` } }, found.map(({ message }) => message).join('; '))));

  return h('div', { class: 'editor', key: 'editor' },
    h('div', { class: 'numbers', 'aria-hidden': 'true' }, numbers, numbersAfter(markBefore(marks.length), lines.length)),
    h('div', { class: 'sheet' },
      h('textarea', {
        wrap: 'off', spellcheck: 'false', autocapitalize: 'off', autocomplete: 'off',
        rows: Math.max(lines.length, ROWS_MIN), cols: columns, value: text, ...properties,
      }),
      h('div', { class: 'remarks', 'aria-hidden': 'true' }, remarks)));
}

/** A button that selects a line in the textarea `id`, and scrolls to it. */
export function lineButton(id, line) {
  const jump = () => {
    const area = document.getElementById(id);
    const lines = area.value.split('\n');
    const start = lines.slice(0, line - 1).reduce((sum, before) => sum + before.length + 1, 0);
    area.focus({ preventScroll: true });
    area.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));

    const box = area.closest('.editor');
    box.querySelector(`[data-line="${line}"]`)?.scrollIntoView({ block: 'center' });
    box.scrollLeft = 0;
  };
  return button(t.line(line), jump, { look: 'plain' });
}
