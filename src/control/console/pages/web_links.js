// The addresses that lead to a Service or through an Ingress from outside.

import { siteName } from './api.js';
import { texts as t } from './texts.js';

const LINKS_MAX = 20;
// For ports that do not name their protocol.
const SCHEMES = { 80: 'http', 3000: 'http', 8000: 'http', 8080: 'http', 443: 'https', 8443: 'https' };
// SSH, mail, DNS, MQTT and databases, whatever their target port.
const OTHER_PORTS = [22, 25, 53, 1883, 3306, 5432, 6379, 8883];

export function webLinks(kind, object) {
  return usableLinks(kind === 'Ingress' ? ofIngress(object) : kind === 'Service' ? ofService(object) : []);
}

/** Those of one object's addresses that a page shows. */
export function usableLinks(all) {
  return [...new Set(all.filter(isWebAddress))].slice(0, LINKS_MAX);
}

function ofIngress({ spec = {}, status }) {
  const secure = new Set((spec.tls ?? []).flatMap((entry) => entry.hosts ?? []));
  const addresses = (status?.loadBalancer?.ingress ?? []).map((entry) => entry.ip ?? entry.hostname);
  return (spec.rules ?? []).flatMap((rule) => {
    const hosts = rule.host ? [rule.host.replace(/^\*\./, 'www.')] : addresses.map(bracketed);
    const paths = (rule.http?.paths ?? []).map((entry) => (entry.path ?? '/').replace(/^[^/].*$/, '/'));
    return hosts.flatMap((host) => paths.map((path) => `${secure.has(rule.host) ? 'https' : 'http'}://${host}${path}`));
  });
}

/** A Service's ports with their addresses outside the cluster. */
function endpoints({ spec = {}, status }) {
  const hosts = [...(status?.loadBalancer?.ingress ?? []).map((entry) => entry.ip ?? entry.hostname), ...(spec.externalIPs ?? [])];
  // The node that served this page has every node port too.
  return (spec.ports ?? []).flatMap((port) => [
    ...hosts.map((host) => ({ port, address: `${bracketed(host)}:${port.port}` })),
    ...(spec.type === 'NodePort' && !siteName ? [{ port, address: `${location.hostname}:${port.nodePort}` }] : []),
  ]);
}

/** `undefined`: nothing says that the port speaks HTTP. */
export function schemeOf({ protocol = 'TCP', appProtocol, name = '', port, targetPort }) {
  if (protocol !== 'TCP') return undefined;
  const words = (appProtocol ?? name).toLowerCase().split('-');
  if (words.some((word) => ['https', 'websecure'].includes(word))) return 'https';
  if (words.some((word) => ['http', 'web', 'ui'].includes(word))) return SCHEMES[port] ?? 'http';
  return appProtocol || OTHER_PORTS.includes(port) ? undefined : SCHEMES[port] ?? SCHEMES[targetPort];
}

function ofService(service) {
  return endpoints(service).filter(({ port }) => schemeOf(port)).map(({ port, address }) => `${schemeOf(port)}://${address}/`);
}

/** The outside addresses of a LoadBalancer that are no link. */
export function otherAddresses(service) {
  const all = endpoints(service);
  return all.length ? [...new Set(all.filter(({ port }) => !schemeOf(port)).map(({ address }) => address))] : [t.noAddress];
}

/** The one address that a list shows. */
export function addressOf(kind, object) {
  const { type, externalName, clusterIP } = object.spec;
  return webLinks(kind, object)[0] ?? endpoints(object)[0]?.address ?? (type === 'LoadBalancer' ? t.noAddress : externalName ?? clusterIP);
}

/** Such as `53/TCP` and `53/UDP`. The protocol is left out if all ports use TCP. */
export function portsOf({ spec: { ports = [] } }) {
  const isAllTcp = ports.every(({ protocol }) => protocol === 'TCP');
  return ports.map(({ port, protocol }) => (isAllTcp ? String(port) : `${port}/${protocol}`));
}

export function bracketed(address) {
  return address?.includes(':') ? `[${address}]` : address;
}

function isWebAddress(text) {
  try {
    const { protocol, origin } = new URL(text);
    // The browser would send the user's client certificate to the API.
    return /^https?:$/.test(protocol) && origin !== location.origin;
  } catch {
    return false;
  }
}
