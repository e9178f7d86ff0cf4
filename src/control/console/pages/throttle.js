// Limits how much work a page causes on a node.

// Changes come in groups; one answer has them all.
const SETTLE_MS = 700;
// A small board with many pods needs a while for an answer. It rests this many times as long.
const REST = 4;

/** A function that soon does `action` once, however often it is called. `stop` ends it. */
export function throttle(action) {
  let pause = 0;
  let timer;
  let stale;
  let stopped = false;
  const run = async () => {
    const began = Date.now();
    stale = false;
    // Without a connection, the next try comes soon.
    await action().catch(() => (stale = true));
    pause = Math.max(SETTLE_MS, REST * (Date.now() - began));
    timer = undefined;
    if (stale) soon();
  };
  const soon = () => {
    stale = true;
    if (!stopped) timer ??= setTimeout(run, pause);
  };
  soon.stop = () => {
    stopped = true;
    clearTimeout(timer);
  };
  return soon;
}
