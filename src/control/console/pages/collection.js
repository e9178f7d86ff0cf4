// Lists of objects that stay current by a watch. Pages that show the same list share one.

import { ApiError, get, lines, query, send, TABLE } from './api.js';
import { pause, untilInterruption } from './connection.js';
import { STOP } from './origin.js';
import { onSessionChange } from './session.js';

const PAGE = 500;
const RETRY_MS = [500, 1000, 2000, 5000, 10000, 30000];
// A watch that lasted this long worked.
const STEADY_MS = 10000;
// A phone in a pocket needs no watch.
const HIDDEN_MS = 20000;
// Somebody who goes back at once finds the list as it was.
const KEEP_MS = 5000;

const collections = new Map();

/**
 * Follows the objects at `path`. `rows`: only their names and the columns of `kubectl get`, which needs less memory.
 * `changes`: keeps no objects and only tells when one changes.
 */
export function follow(path, { rows = false, changes = false, selector, fields } = {}, listener) {
  const id = JSON.stringify([path, rows, changes, selector, fields]);
  let collection = collections.get(id);
  if (!collection) {
    collection = new Collection(path, { rows: rows || changes, changes }, { labelSelector: selector, fieldSelector: fields });
    collections.set(id, collection);
    collection.forget = () => collections.get(id) === collection && collections.delete(id);
  }
  collection.add(listener);
  return collection;
}

class Collection {
  constructor(path, options, filter) {
    Object.assign(this, { path, ...options, filter, items: new Map(), columns: [], listeners: new Set() });
    this.loaded = false;
    /** Grows with every change, so that pages know when to sort again. */
    this.generation = 0;
    this.error = undefined;
  }

  add(listener) {
    clearTimeout(this.ending);
    this.listeners.add(listener);
    if (!this.running) this.run();
  }

  /** Ends one page's interest. */
  leave(listener) {
    this.listeners.delete(listener);
    if (this.listeners.size) return;
    this.ending = setTimeout(() => {
      this.forget();
      this.stop();
    }, KEEP_MS);
  }

  get all() {
    return [...this.items.values()];
  }

  stop() {
    this.running?.abort();
    this.running = undefined;
  }

  async run() {
    const running = new AbortController();
    this.running = running;
    for (let tries = 0; !running.signal.aborted; tries += 1) {
      const began = Date.now();
      const attempt = untilInterruption(running.signal);
      try {
        // A long list may itself delay the heartbeat on a slow link, so it is not started again.
        if (this.version === undefined) await this.list(running.signal);
        await this.watch(attempt);
      } catch (error) {
        if (attempt.aborted) {
          tries = -1;
          continue;
        }
        // The server no longer has the changes since that version.
        if (error.code === 410) this.version = undefined;
        else this.error = error;
        this.changed();
        // Nothing changes by asking again, until the user does.
        if (error instanceof ApiError && [401, 403, 404].includes(error.code)) return;
      }
      if (Date.now() - began > STEADY_MS) tries = 0;
      await pause(RETRY_MS[Math.min(tries, RETRY_MS.length - 1)], attempt);
      if (attempt.aborted) tries = -1;
    }
  }

  async list(signal) {
    const found = new Map();
    let next;
    let answer;
    do {
      // `resourceVersion=0`: what this server knows. That also works without a quorum, and the watch brings the rest.
      const page = next ? { continue: next } : { resourceVersion: 0 };
      answer = await get(`${this.path}${query({ ...this.filter, limit: this.changes ? 1 : PAGE, ...page })}`, { accept: this.accept, signal });
      if (answer.columnDefinitions?.length) this.columns = answer.columnDefinitions;
      for (const object of this.read(answer)) found.set(idOf(object), object);
      next = this.changes ? undefined : answer.metadata.continue;
      if (!this.loaded) {
        // The first page can be read while the others arrive.
        this.items = found;
        this.changed();
      }
    } while (next);
    this.items = found;
    this.version = answer.metadata.resourceVersion;
    this.loaded = true;
    this.error = undefined;
    this.changed();
  }

  async watch(signal) {
    const values = { ...this.filter, watch: 1, resourceVersion: this.version, allowWatchBookmarks: true };
    const response = await send(`${this.path}${query(values)}`, { accept: this.accept, signal });
    if (this.error) {
      this.error = undefined;
      this.changed();
    }
    for await (const line of lines(response)) {
      const event = JSON.parse(line);
      if (event.type === 'ERROR') throw new ApiError(event.object.code, event.object);
      const objects = this.read(event.object);
      for (const object of objects) {
        this.version = object.metadata.resourceVersion ?? this.version;
        if (event.type === 'BOOKMARK' || this.changes) continue;
        if (event.type === 'DELETED') this.items.delete(idOf(object));
        else this.items.set(idOf(object), object);
      }
      if (event.type !== 'BOOKMARK') this.changed();
    }
  }

  get accept() {
    return this.rows ? TABLE : undefined;
  }

  /** The objects in an answer or an event, without what no page shows. */
  read(answer) {
    if (answer.kind === 'Table') {
      return (answer.rows ?? []).map((row) => ({ metadata: slim(row.object?.metadata ?? answer.metadata), cells: row.cells }));
    }
    const objects = Array.isArray(answer.items) ? answer.items : [answer];
    for (const object of objects) object.metadata && delete object.metadata.managedFields;
    return objects;
  }

  changed() {
    this.generation += 1;
    for (const listener of this.listeners) listener();
  }
}

/** Some objects, such as metrics, have no `uid`. */
function idOf({ metadata: { uid, namespace, name } }) {
  return uid ?? `${namespace}/${name}`;
}

function slim({ name, namespace, uid, resourceVersion, creationTimestamp, deletionTimestamp, labels, annotations }) {
  return {
    name, namespace, uid, resourceVersion, creationTimestamp, deletionTimestamp, labels,
    annotations: annotations?.[STOP] && { [STOP]: annotations[STOP] },
  };
}

let hiding;
document.addEventListener('visibilitychange', () => {
  clearTimeout(hiding);
  if (document.hidden) hiding = setTimeout(() => collections.forEach((one) => one.stop()), HIDDEN_MS);
  else collections.forEach((one) => one.running || one.run());
});

// Another user may see other objects.
onSessionChange(() => {
  for (const collection of collections.values()) collection.stop();
  collections.clear();
});
