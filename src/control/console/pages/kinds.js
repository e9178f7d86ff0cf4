// Paths of the API, and addresses of the pages about its objects.

const GROUPS = {
  Pod: ['', 'v1', 'pods'],
  Node: ['', 'v1', 'nodes'],
  Namespace: ['', 'v1', 'namespaces'],
  Service: ['', 'v1', 'services'],
  Event: ['', 'v1', 'events'],
  Secret: ['', 'v1', 'secrets'],
  PersistentVolumeClaim: ['', 'v1', 'persistentvolumeclaims'],
  PersistentVolume: ['', 'v1', 'persistentvolumes'],
  Deployment: ['apps', 'v1', 'deployments'],
  ReplicaSet: ['apps', 'v1', 'replicasets'],
  StatefulSet: ['apps', 'v1', 'statefulsets'],
  DaemonSet: ['apps', 'v1', 'daemonsets'],
  ControllerRevision: ['apps', 'v1', 'controllerrevisions'],
  Job: ['batch', 'v1', 'jobs'],
  CronJob: ['batch', 'v1', 'cronjobs'],
  Ingress: ['networking.k8s.io', 'v1', 'ingresses'],
  Gateway: ['gateway.networking.k8s.io', 'v1', 'gateways'],
  HTTPRoute: ['gateway.networking.k8s.io', 'v1', 'httproutes'],
  GRPCRoute: ['gateway.networking.k8s.io', 'v1', 'grpcroutes'],
  Site: ['coracle.dev', 'v1', 'sites'],
};

/** The resource of a built-in kind. */
export function resourceOf(kind) {
  const found = GROUPS[kind];
  return found && { group: found[0], version: found[1], plural: found[2], kind };
}

/** The kind of a resource that the pages know; others are only shown by their columns. */
export function kindOf({ group, plural }) {
  return Object.keys(GROUPS).find((kind) => GROUPS[kind][0] === group && GROUPS[kind][2] === plural);
}

/** The API's path of a collection or an object. */
export function pathOf({ group, version, plural }, namespace, name, part) {
  const words = [...(group ? ['apis', group] : ['api']), version];
  if (namespace) words.push('namespaces', namespace);
  words.push(plural, ...(name ? [name] : []), ...(part ? [part] : []));
  return `/${words.map(encodeURIComponent).join('/')}`;
}

/** The address of the page about an object. */
export function linkTo({ group, version, plural }, { namespace, name }, part) {
  if (!part && kindOf({ group, plural }) === 'Site') return `#/site/${encodeURIComponent(name)}`;
  const words = ['object', group || '-', version, plural, namespace || '-', name, ...(part ? [part] : [])];
  return `#/${words.map(encodeURIComponent).join('/')}`;
}

/** The same for an object that is only known by its kind. `undefined`: there is no such page. */
export function linkToKind(kind, metadata, part) {
  const resource = resourceOf(kind);
  return resource && linkTo(resource, metadata, part);
}
