// The pages with the log of a pod, and with those of a whole application.

import { h } from './dom.js';
import { compare } from './format.js';
import { linkToKind, pathOf, resourceOf } from './kinds.js';
import { LogView } from './log_view.js';
import { title } from './object.js';
import { button, link } from './parts.js';
import { texts as t } from './texts.js';
import { serviceName } from './workloads.js';

// Each is a request, and a hub passes 48 on to one site.
const SOURCES_MAX = 24;

const statusesOf = ({ status = {} }) => [...(status.containerStatuses ?? []), ...(status.initContainerStatuses ?? [])];

/** A link to the log that explains a problem, if the server names one. */
export function logLink({ pod } = {}, look) {
  if (!pod?.hasLog) return undefined;
  const href = linkToKind('Pod', pod, 'log');
  return pod.container ? link(t.logOf(pod.service ?? pod.container), `${href}/${encodeURIComponent(pod.container)}`, look) : link(t.log, href, look);
}

export function log(page, target, named) {
  const { namespace, name } = target;
  const pods = page.follow(pathOf(resourceOf('Pod'), namespace), { fields: `metadata.name=${name}` });
  const view = new LogView(page, name);
  const { state } = page;
  const change = (field, value) => ((state[field] = value), page.update());

  return () => {
    const pod = pods.all[0];
    if (!pod) return [title(target), h('p', { class: 'quiet', key: 'empty' }, pods.error?.message ?? (pods.loaded ? t.notFound : t.loading))];

    const containers = [...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map((one) => one.name);
    state.container ??= containers.includes(named) ? named : containers[0];
    const { container, previous = false } = state;
    const { restartCount: restarts, state: progress } = statusesOf(pod).find((one) => one.name === container) ?? {};
    // Another container, or its next start, is another log.
    const source = { id: [pod.metadata.uid, container, previous, restarts].join(), namespace, name, container, previous, restarts, isRunning: Boolean(progress?.running) };
    return [
      title(target),
      view.draw([source], [
        containers.length > 1 && h('select', { key: 'container', 'aria-label': t.container, value: container, onchange: (event) => change('container', event.target.value) },
          containers.map((one) => h('option', { key: one, value: one }, one))),
        (restarts > 0 || previous) && button(t.previous, () => change('previous', !previous), { 'aria-pressed': String(previous), key: 'previous' }),
      ]),
    ];
  };
}

/** Each container that has run, with all its runs. */
function sourcesOf(pod) {
  const { uid, namespace, name, labels } = pod.metadata;
  const started = statusesOf(pod).filter((one) => one.containerID || one.lastState?.terminated);
  const workload = serviceName(pod, name.split(`-${labels?.['pod-template-hash']}-`)[0]);
  return started.map((one) => ({
    id: [uid, one.name].join(), namespace, name, container: one.name, workload, hasAllRuns: true, restarts: one.restartCount, isRunning: Boolean(one.state?.running),
    label: started.length > 1 && serviceName(pod, one.name) !== workload ? `${workload}/${serviceName(pod, one.name)}` : workload,
  }));
}

export function applicationLog(page, namespace) {
  const pods = page.follow(pathOf(resourceOf('Pod'), namespace));
  const { state } = page;
  const view = new LogView(page, namespace, { keepsLines: true });
  const choose = (event) => ((state.workload = event.target.value), view.clear(), page.update());

  return () => {
    const all = pods.all.flatMap(sourcesOf).sort((a, b) => b.isRunning - a.isRunning || compare(a.id, b.id));
    const names = [...new Set(all.map(({ workload }) => workload))].sort(compare);
    const chosen = all.filter(({ workload }) => !state.workload || workload === state.workload);
    return [
      title({ kind: t.logs, name: namespace }),
      pods.error && h('p', { class: 'bad', key: 'error' }, pods.error.message),
      chosen.length > SOURCES_MAX && h('p', { class: 'banner', key: 'limit' }, t.tooManyLogs(SOURCES_MAX, chosen.length)),
      view.draw(chosen.slice(0, SOURCES_MAX),
        h('select', { key: 'workload', 'aria-label': t.services, value: state.workload ?? '', onchange: choose },
          h('option', { key: '', value: '' }, t.allServices), names.map((name) => h('option', { key: name, value: name }, name)))),
    ];
  };
}
