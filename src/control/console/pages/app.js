// The frame of the console: who is signed in, which page is shown, and whether the cluster can be reached.

import { consoleOf, may, mayCall, send, siteName } from './api.js';
import { follow } from './collection.js';
import { connection, onInterruption } from './connection.js';
import { h, render } from './dom.js';
import { startHeartbeat } from './heartbeat.js';
import { icon } from './icons.js';
import { button, prose } from './parts.js';
import { deviceOfSession, endOfSession, namespaceOfSession, onSessionChange, rememberDevice, session, signOut, takeTokenFromAddress } from './session.js';
import { language, texts as t } from './texts.js';
import { all, kindList } from './all_kinds.js';
import { application, applications } from './applications.js';
import { images } from './images.js';
import { network, nodes, pods, storage, workloads } from './lists.js';
import { object } from './object.js';
import { overview } from './overview.js';
import { paste } from './paste.js';
import { signIn } from './sign_in.js';
import { hasSites, site, sites } from './sites.js';

const PAGES = { '': overview, applications, application, paste, workloads, pods, nodes, network, storage, images, all, list: kindList, object, sites, site };
// The first word of an address, the text, the icon.
const TABS = [['', t.overview, 'overview'], ['sites', t.sites, 'sites'], ['applications', t.apps, 'applications'], ['workloads', t.workloads, 'workloads'], ['nodes', t.nodes, 'nodes'], ['network', t.network, 'network'], ['all', t.more, 'more']];
const TAB_OF = { application: 'applications', paste: 'applications', pods: 'workloads', storage: 'all', images: 'all', list: 'all', site: 'sites' };
// Of pages about an object, by its resource; others belong to `all`.
const TAB_OF_OBJECT = { nodes: 'nodes', services: 'network', ingresses: 'network', persistentvolumeclaims: 'all', persistentvolumes: 'all', pods: 'workloads', sites: 'sites' };
const REDRAW_MS = 150;
const IDENTIFY_RETRY_MS = 2000;

const frame = document.getElementById('frame');
const main = document.getElementById('main');
const cluster = { hasSites: false, seesOnlySites: false };
let page;

/** What a page may use while it is shown. */
class Page {
  constructor(words) {
    this.words = words;
    this.closing = [];
    /** What the user typed or chose on this page. */
    this.state = {};
  }

  /** Draws again before the next frame. */
  update = () => {
    this.frame ??= requestAnimationFrame(() => {
      this.frame = undefined;
      if (page === this) draw();
    });
  };

  /** Draws again soon. Many changes cost one drawing. */
  later = () => {
    this.onChange?.();
    this.timer ??= setTimeout(() => {
      this.timer = undefined;
      this.update();
    }, REDRAW_MS);
  };

  follow(path, options) {
    const collection = follow(path, options, this.later);
    this.closing.push(() => collection.leave(this.later));
    return collection;
  }

  onClose(action) {
    this.closing.push(action);
  }

  /** Repeats something while the page is shown and visible. */
  every(milliseconds, action) {
    const timer = setInterval(() => document.hidden || action(), milliseconds);
    this.closing.push(() => clearInterval(timer));
  }

  close() {
    cancelAnimationFrame(this.frame);
    clearTimeout(this.timer);
    for (const action of this.closing) action();
  }
}

function open() {
  page?.close();
  const words = location.hash.replace(/^#\/?/, '').split('/').map(decodeWord);
  if (namespaceOfSession() && (!location.hash || words[0] === 'applications')) words.splice(0, Infinity, 'application', namespaceOfSession());
  page = new Page(words.slice(1));
  if (cluster.seesOnlySites) words[0] ||= 'sites';
  const [first, group, , plural] = words;
  page.tab = first === 'object' ? TAB_OF_OBJECT[plural] ?? (['apps', 'batch'].includes(group) ? 'workloads' : 'all') : TAB_OF[first] ?? first;
  const show = session.user ? PAGES[first] : signIn;
  page.scroll = history.state?.scroll;
  page.draw = show ? show(page) : () => h('p', {}, t.noPage);
  render(main);
  draw();
  if (page.scroll === undefined) scrollTo(0, 0);
}

function decodeWord(word) {
  try {
    return decodeURIComponent(word);
  } catch {
    return word;
  }
}

function draw() {
  const signedIn = Boolean(session.user);
  document.body.classList.toggle('signed-in', signedIn);
  document.body.classList.toggle('silent', signedIn && connection.isSilent);
  render(frame,
    button(t.skip, () => main.focus(), { look: 'skip' }),
    h('header', {}, h('a', { href: '#/', class: 'brand' }, icon('boat'), t.product), signedIn && button(icon('user'), openMenu, { look: 'plain', 'aria-label': t.signedInAs(session.user) })),
    signedIn && h('nav', { 'aria-label': t.menu }, TABS.filter(([word]) => isTabShown(word)).map(([word, text, name]) =>
      h('a', { key: word, href: `#/${word}`, 'aria-current': page.tab === word ? 'page' : undefined }, icon(name), h('span', {}, text)))));
  render(main, signedIn && [siteBanner(), banner()], page.draw());
  const title = main.querySelector('h1')?.textContent;
  document.title = title ? `${title} – ${t.product}` : t.product;
  if (page.scroll !== undefined && document.documentElement.scrollHeight >= page.scroll + innerHeight) {
    scrollTo(0, page.scroll);
    page.scroll = undefined;
  }
}

function isTabShown(word) {
  if (word === 'sites') return cluster.hasSites;
  if (namespaceOfSession()) return word !== 'nodes';
  return word || !cluster.seesOnlySites;
}

function siteBanner() {
  return siteName && h('div', { class: 'banner', key: 'site' },
    icon('sites'), h('p', {}, t.insideSite(siteName)), h('a', { href: consoleOf(undefined, `site/${encodeURIComponent(siteName)}`) }, t.toHub));
}

function banner() {
  const alarm = (heading, ...texts) =>
    h('div', { class: 'banner bad alarm', role: 'alert', key: 'banner' }, icon('bad'), h('div', {}, h('strong', {}, heading), texts.map((text) => text && h('p', {}, prose(text)))));
  if (connection.isSilent) return alarm(siteName ? t.siteOffline(siteName) : t.offline, t.offlineWhy, connection.reason);
  return !connection.hasQuorum && alarm(t.noQuorum, t.noQuorumWhy);
}

function openMenu() {
  const dialog = document.createElement('dialog');
  const device = deviceOfSession();
  const end = endOfSession();
  const minutes = end && Math.floor((end - Date.now()) / 60000);
  render(dialog,
    h('p', {}, t.signedInAs(session.user)), device && h('p', {}, t.thisDevice(device)),
    end && h('p', {}, minutes > 120 ? t.signedInUntil(new Date(end).toLocaleString()) : t.minutesLeft(minutes)),
    h('div', { class: 'actions' },
      button(t.close, () => dialog.close()),
      session.token && button(t.signOut, () => (dialog.close(), signOut()))));
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
}

/** Finds out who the token or the client certificate stands for. */
async function identify() {
  const body = { apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' };
  try {
    const answer = await send('/apis/authentication.k8s.io/v1/selfsubjectreviews', { method: 'POST', body, isLocal: true, isProbe: true });
    session.user = (await answer.json()).status.userInfo.username;
    rememberDevice();
    session.expired = false;
    session.refusal = '';
  } catch (error) {
    session.user = undefined;
    session.refusal = error.code < 500 ? '' : t.unreachable;
  }
}

let identifying;
async function start(isRetry = false) {
  identifying = identify();
  const mine = identifying;
  await mine;
  const isHub = Boolean(session.user) && !siteName && (await hasSites());
  const seesOnlySites = isHub && !(await may('list', '', 'pods')) && !(await mayCall('get', '/coracle/status'));
  if (mine !== identifying) return;
  cluster.seesOnlySites = seesOnlySites;
  cluster.hasSites = isHub;
  // Opening the page again would wipe a token that is being typed.
  if (isRetry && !session.user) page.update();
  else open();
  // The connection may only have paused.
  if (session.refusal) setTimeout(() => mine === identifying && start(true), IDENTIFY_RETRY_MS);
}

document.documentElement.lang = language;
takeTokenFromAddress();
onSessionChange(start);
addEventListener('hashchange', () => {
  // A new link may have been scanned while the console was open.
  const known = session.token;
  takeTokenFromAddress();
  if (known === session.token) {
    open();
    main.focus({ preventScroll: true });
  }
});
let scrolling;
addEventListener('scroll', () => {
  if (document.querySelector('main .rows li, main .table')) page?.update();
  clearTimeout(scrolling);
  scrolling = setTimeout(() => history.replaceState({ scroll: scrollY }, ''), 200);
}, { passive: true });
addEventListener('resize', () => page?.update());
onInterruption(() => page?.update());
await start();
startHeartbeat();
