// The addresses of a namespace's HTTPRoutes. Their Gateways have the scheme and the port, and may be in other namespaces.

import { pathOf, resourceOf } from './kinds.js';
import { bracketed, schemeOf, usableLinks } from './web_links.js';

// Each needs a watch.
const GATEWAY_NAMESPACES_MAX = 8;

/** The cluster lacks the definitions, or the user the right. */
const isWithheld = (error) => [403, 404].includes(error?.code);

/** Returns a function that gives the present `links`, and the `error` that may hide some. */
export function followRouteLinks(page, namespace) {
  const routes = page.follow(pathOf(resourceOf('HTTPRoute'), namespace));
  const gateways = new Map();
  const gatewaysIn = (place) => {
    if (!gateways.has(place) && gateways.size < GATEWAY_NAMESPACES_MAX) gateways.set(place, page.follow(pathOf(resourceOf('Gateway'), place)));
    return gateways.get(place);
  };

  const linksOf = (route) => parentsOf(route).flatMap((parent) => {
    const found = gatewaysIn(parent.namespace ?? namespace);
    if (!found || found.error && !found.loaded) return guessedOrigins(route, parent);
    const gateway = found.all.find(({ metadata }) => metadata.name === parent.name);
    return gateway ? origins(route, parent, gateway) : [];
  });
  return () => ({
    links: routes.all.flatMap((route) => usableLinks(withPaths(route, linksOf(route)))),
    error: [routes, ...gateways.values()].map(({ error }) => error).find((error) => error && !isWithheld(error)),
  });
}

/** The Gateways that it names, except those that refuse it. */
function parentsOf({ metadata, spec, status }) {
  const id = ({ namespace = metadata.namespace, name, sectionName, port }) => JSON.stringify([namespace, name, sectionName, port]);
  const isRefused = (parent) => {
    const entries = (status?.parents ?? []).filter(({ parentRef }) => id(parentRef) === id(parent));
    const refuses = ({ conditions = [] }) => conditions.some(({ type, status }) => type === 'Accepted' && status === 'False');
    // A former controller may have left an entry.
    return entries.length > 0 && entries.every(refuses);
  };
  return (spec?.parentRefs ?? []).filter((parent) => (parent.kind ?? 'Gateway') === 'Gateway' && !isRefused(parent));
}

function origins(route, parent, { metadata, spec, status }) {
  const takes = ({ name, port, protocol, allowedRoutes }) => ['HTTP', 'HTTPS'].includes(protocol)
    && name === (parent.sectionName ?? name) && port === (parent.port ?? port)
    && ((allowedRoutes?.namespaces?.from ?? 'Same') !== 'Same' || metadata.namespace === route.metadata.namespace);
  const addresses = (status?.addresses ?? []).map(({ value }) => bracketed(value));

  return (spec?.listeners ?? []).filter(takes).flatMap(({ hostname = '', port, protocol }) => {
    const names = (route.spec.hostnames?.length ? route.spec.hostnames : ['']).map((name) => intersection(hostname, name));
    return names.flatMap((name) => (name === '' ? addresses : name ?? [])).map((host) => ({ scheme: protocol.toLowerCase(), host, port }));
  });
}

/** For a user who may not read the Gateway. Listeners are usually named after their scheme. */
function guessedOrigins({ spec }, { sectionName, port }) {
  return (spec.hostnames ?? []).map((host) => ({ scheme: schemeOf({ name: sectionName, port }) ?? 'http', host, port }));
}

/** The hosts that both names have. An empty one stands for all. */
function intersection(one, other) {
  const contains = (pattern, name) => !pattern || pattern === name || pattern.startsWith('*.') && name.endsWith(pattern.slice(1));
  return contains(one, other) ? other : contains(other, one) ? one : undefined;
}

/** A host with HTTPS gets no link for HTTP, and neither does a rule that only redirects. */
function withPaths({ spec }, all) {
  const isBest = ({ scheme, host }) => scheme === 'https' || !all.some((other) => other.host === host && other.scheme === 'https');
  const matches = (spec?.rules ?? []).filter((rule) => rule.backendRefs?.length).flatMap((rule) => (rule.matches?.length ? rule.matches : [{}]));
  const paths = matches.map(({ path }) => (path?.type !== 'RegularExpression' && path?.value?.startsWith('/') ? path.value : '/'));

  return all.filter(isBest).flatMap(({ scheme, host, port }) => {
    const suffix = port && port !== { http: 80, https: 443 }[scheme] ? `:${port}` : '';
    return paths.map((path) => `${scheme}://${host.replace(/^\*\./, 'www.')}${suffix}${path}`);
  });
}
