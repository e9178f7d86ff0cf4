// Who uses the console: the token of a link, a pasted one, or the browser's client certificate.

const STORED = 'coracle.token';
// The token of a device outlives its tabs.
const DEVICE = 'coracle.device';
// Of the tokens in links.
const LIFETIME_SECONDS = 15 * 60;
const listeners = new Set();

export const session = {
  /** Empty: the client certificate decides. */
  token: sessionStorage.getItem(STORED) ?? localStorage.getItem(DEVICE) ?? '',
  user: undefined,
  /** Milliseconds that the server's clock is ahead of this one. Boards have wrong clocks, and so have phones. */
  clockAhead: 0,
};

/** The server's time, in milliseconds. */
export function now() {
  return Date.now() + session.clockAhead;
}

/** Takes the token out of the address, so that it is in neither the history nor a shared link. */
export function takeTokenFromAddress() {
  const packed = /^#(?:token|t|device)=(.+)$/.exec(location.hash);
  if (!packed) return false;
  const short = location.hash.startsWith('#t=');
  const isDevice = location.hash.startsWith('#device=');
  history.replaceState(null, '', `${location.pathname}${location.search}`);
  let token = '';
  try {
    token = short ? unpack(packed[1]) : decodeURIComponent(packed[1]);
  } catch {
    // A part of the link is missing.
  }
  session.expired = !token;
  session.refusedDevice = undefined;
  session.deviceToken = isDevice ? token : undefined;
  setToken(token);
  return true;
}

/**
 * Rebuilds the token from the parts that differ between tokens, which keep the QR code small. `coracle console` only
 * makes such a link if this gives exactly its token (src/app/verbs/console/mod.rs).
 */
export function unpack(packed) {
  const [account, rest = ''] = packed.split('.');
  const bytes = fromBase64Url(rest);
  const uuid = (start) => hex(bytes.slice(start, start + 16)).replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
  const issuer = 'https://kubernetes.default.svc.cluster.local';
  const issued = parseInt(hex(bytes.slice(64, 68)), 16);
  const header = { alg: 'ES256', kid: toBase64Url(bytes.slice(0, 32)) };
  const claims = {
    aud: [issuer],
    exp: issued + LIFETIME_SECONDS,
    iat: issued,
    iss: issuer,
    jti: uuid(48),
    'kubernetes.io': { namespace: 'kube-system', serviceaccount: { name: account, uid: uuid(32) } },
    nbf: issued,
    sub: `system:serviceaccount:kube-system:${account}`,
  };
  const part = (value) => toBase64Url(new TextEncoder().encode(JSON.stringify(value)));
  return `${part(header)}.${part(claims)}.${toBase64Url(bytes.slice(68))}`;
}

const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

function fromBase64Url(text) {
  return Uint8Array.from(atob(text.replace(/-/g, '+').replace(/_/g, '/')), (letter) => letter.charCodeAt(0));
}

export function toBase64Url(bytes) {
  return btoa(String.fromCharCode(...bytes)).replace(/\+/g, '-').replace(/\//g, '_').replace(/=+$/, '');
}

export function setToken(token) {
  // No header can carry other characters.
  const isValid = /^[ -~]*$/.test(token.trim());
  session.expired ||= !isValid;
  session.token = isValid ? token.trim() : '';
  session.user = undefined;
  if (session.token) sessionStorage.setItem(STORED, session.token);
  else sessionStorage.removeItem(STORED);
  for (const listener of listeners) listener();
}

/**
 * Keeps the token of a device's link, once the server has accepted it. A later refusal does not remove it, because a
 * server that has lost the time may refuse it only for a while.
 */
export function rememberDevice() {
  if (session.deviceToken === session.token) localStorage.setItem(DEVICE, session.token);
}

addEventListener('storage', ({ key, oldValue, newValue }) => key === DEVICE && !newValue && oldValue === session.token && setToken(''));

/** Also in the device's other tabs. */
export function signOut() {
  localStorage.removeItem(DEVICE);
  setToken('');
}

/** The only namespace that the link has rights in, if `coracle console -n` made it (src/app/verbs/console/account.rs). */
export function namespaceOfSession() {
  return /^system:serviceaccount:kube-system:console-(?:view|edit)-(.+)$/.exec(session.user ?? '')?.[1];
}

/** Calls `listener` whenever somebody else uses the console. */
export function onSessionChange(listener) {
  listeners.add(listener);
}

function claims() {
  try {
    return JSON.parse(new TextDecoder().decode(fromBase64Url(session.token.split('.')[1])));
  } catch {
    return {};
  }
}

/** When the token ends, in milliseconds of this machine's clock. `undefined`: it does not, or nobody knows. */
export function endOfSession() {
  const { exp } = claims();
  return exp ? exp * 1000 - session.clockAhead : undefined;
}

/** The name that `coracle console --device` gave the token. */
export function deviceOfSession() {
  return /^console-device-(.+)$/.exec(claims()['kubernetes.io']?.secret?.name ?? '')?.[1];
}
