// Ages, sizes and quantities as people read them.

import { now } from './session.js';

export function age(timestamp) {
  return duration(Math.max(0, Math.round((now() - Date.parse(timestamp)) / 1000)));
}

export function duration(seconds) {
  if (Number.isNaN(seconds)) return '';
  for (const [unit, size] of [['d', 86400], ['h', 3600], ['min', 60]]) {
    if (seconds >= size * (unit === 'min' ? 1 : 2)) return `${Math.floor(seconds / size)} ${unit}`;
  }
  return `${seconds} s`;
}

export function bytes(number) {
  let amount = number;
  for (const unit of ['B', 'KiB', 'MiB', 'GiB']) {
    if (amount < 1024) return `${amount < 10 && unit !== 'B' ? amount.toFixed(1) : Math.round(amount)} ${unit}`;
    amount /= 1024;
  }
  return `${amount.toFixed(1)} TiB`;
}

const SUFFIXES = { m: 1e-3, u: 1e-6, n: 1e-9, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50 };

/** The number in a Kubernetes quantity such as `512Mi` or `250m`. */
export function quantity(text) {
  const [, number, suffix] = /^([-+\d.e]+?)([a-zA-Z]*)$/.exec(text ?? '') ?? [];
  return number === undefined ? undefined : Number(number) * (SUFFIXES[suffix] ?? 1);
}

// Colours and cursor movements of programs that believe in a terminal.
const CONTROL = /(?:\x1b\[|\x9b)[0-?]*[ -/]*[@-~]|\x1b\][^\x07]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-~]|[\x00-\x08\x0b-\x1f\x7f-\x9f]/g;

/** Browsers would draw control characters as boxes. */
export function printable(text) {
  return String(text ?? '').replace(CONTROL, '');
}

/** Compares names as people sort them: `web-2` before `web-10`. */
export const { compare } = new Intl.Collator('en', { numeric: true });
