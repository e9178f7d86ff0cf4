// Describes elements with `h` and brings a page to such a description, so that focus, selection and scroll positions
// stay. Text only ever becomes text: nothing here parses HTML.

const KEY = Symbol('key');
const DONE = Symbol('done');
const PROPERTIES = new Set(['value', 'checked', 'disabled', 'open', 'hidden', 'indeterminate']);
// Users can name a link in an Ingress. Other schemes could run scripts.
const SAFE_LINK = /^(https?:\/\/|#)/i;

/**
 * An element. Properties are attributes, except `on…` (handlers), `style` (an object), `key` (identifies an element
 * among its siblings) and `mount` (called with the new element, whose children are then its own; returns a function
 * for its removal).
 */
export function h(tag, properties, ...children) {
  const wanted = children.flat(Infinity).filter((child) => child != null && typeof child !== 'boolean');
  return { tag, properties: properties ?? {}, children: wanted };
}

/** Brings the children of `parent` to their descriptions. */
export function render(parent, ...children) {
  const wanted = children.flat(Infinity).filter((child) => child != null && typeof child !== 'boolean');
  const keys = new Set(wanted.map(keyOf).filter((key) => key !== undefined));
  const present = new Map();
  for (const node of parent.childNodes) if (node[KEY] !== undefined) present.set(node[KEY], node);
  let next = parent.firstChild;
  for (const item of wanted) {
    // Removed first, because moving its successors would take their focus.
    while (next && next[KEY] !== undefined && !keys.has(next[KEY])) next = remove(next);
    const key = keyOf(item);
    let node = key === undefined ? next : present.get(key);
    if (node && (node[KEY] !== key || !fits(node, item))) node = undefined;
    if (node) update(node, item);
    else node = create(item);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
  while (next) next = remove(next);
}

function keyOf(item) {
  return item.properties?.key;
}

function fits(node, item) {
  return item.tag ? node.localName === item.tag : node.nodeType === Node.TEXT_NODE;
}

function create(item) {
  if (!item.tag) return document.createTextNode(String(item));
  const svg = item.tag === 'svg' || item.tag === 'path';
  const node = svg ? document.createElementNS('http://www.w3.org/2000/svg', item.tag) : document.createElement(item.tag);
  node[KEY] = keyOf(item);
  update(node, item);
  if (item.properties.mount) node[DONE] = item.properties.mount(node) ?? (() => {});
  return node;
}

function update(node, item) {
  if (!item.tag) {
    const text = String(item);
    if (node.data !== text) node.data = text;
    return;
  }
  const before = node.described ?? {};
  const now = item.properties;
  for (const name of Object.keys(before)) if (!(name in now)) set(node, name, undefined);
  // A select's value needs its options.
  if (!now.mount) render(node, item.children);
  for (const [name, value] of Object.entries(now)) if (before[name] !== value || name === 'value') set(node, name, value);
  node.described = now;
}

function set(node, name, value) {
  if (name === 'key' || name === 'mount') return;
  if (name.startsWith('on')) node[name] = value ?? null;
  else if (name === 'style') Object.assign(node.style, value);
  else if (PROPERTIES.has(name)) {
    if (node[name] !== value) node[name] = value ?? (name === 'value' ? '' : false);
  } else if (value == null || value === false || (name === 'href' && !SAFE_LINK.test(value))) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? '' : value);
}

/** Removes a node and returns the one after it. */
function remove(node) {
  const next = node.nextSibling;
  finish(node);
  node.remove();
  return next;
}

function finish(node) {
  for (const child of node.childNodes) finish(child);
  node[DONE]?.();
}
