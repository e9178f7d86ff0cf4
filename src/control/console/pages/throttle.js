// Limits how much work a page causes on a node.

// Changes come in groups; one answer has them all.
const SETTLE_MS = 700;
// A small board with many pods needs a while for an answer. It rests this many times as long.
const REST = 4;
// A page that is only left open must stay cheap, also while pods keep changing.
const UNATTENDED_AFTER_MS = 60000;
const UNATTENDED_REST = 100;
const UNATTENDED_PAUSE_MS_MAX = 20000;

let lastInput = performance.now();
for (const type of ['click', 'keydown', 'hashchange']) addEventListener(type, () => (lastInput = performance.now()), true);

function pauseAfter(duration) {
  const isUnattended = performance.now() - lastInput > UNATTENDED_AFTER_MS;
  return Math.max(REST * duration, isUnattended ? Math.min(UNATTENDED_REST * duration, UNATTENDED_PAUSE_MS_MAX) : 0);
}

/** A function that soon does `action` once, however often it is called. `stop` ends it. */
export function throttle(action) {
  let last;
  let timer;
  let stale;
  let stopped = false;
  const run = async () => {
    const began = performance.now();
    if (!last || began - last.ended >= pauseAfter(last.ended - last.began)) {
      stale = false;
      // Without a connection, the next try comes soon.
      await action().catch(() => (stale = true));
      last = { began, ended: performance.now() };
    }
    timer = undefined;
    if (stale) soon();
  };
  const soon = () => {
    stale = true;
    if (!stopped) timer ??= setTimeout(run, last ? SETTLE_MS : 0);
  };
  soon.stop = () => {
    stopped = true;
    clearTimeout(timer);
  };
  return soon;
}
