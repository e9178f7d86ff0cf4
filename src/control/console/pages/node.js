// What the page of a node shows and does.

import { cordon } from './actions.js';
import { may } from './api.js';
import { h } from './dom.js';
import { bytes, quantity } from './format.js';
import { historySection } from './history.js';
import { pathOf, resourceOf } from './kinds.js';
import { podRows } from './lists.js';
import { followMaintenance } from './maintenance.js';
import { figures, roles } from './node_load.js';
import { button, facts, link, section } from './parts.js';
import { loadColumns } from './pod_load.js';
import { followStatus } from './status.js';
import { texts as t } from './texts.js';

export function nodeDetails(page, { name }) {
  const pods = page.follow(pathOf(resourceOf('Pod')), { rows: true, fields: `spec.nodeName=${name}` });
  const list = podRows(page, pods, { columns: loadColumns(page) });
  const rights = {};
  const followed = followStatus(page);
  const maintenance = followMaintenance(page, name);
  const history = historySection(page, { node: name });
  may('patch', '', 'nodes').then((allowed) => ((rights.patch = allowed), page.update()));
  return (node) => {
    const { spec, status } = node;
    const info = status.nodeInfo ?? {};
    const load = followed.loadOf(name);
    const { actions, banner } = maintenance();
    return {
      actions: [
        rights.patch && button(spec.unschedulable ? t.uncordon : t.cordon, () => cordon(name, !spec.unschedulable), { key: 'cordon' }),
        ...actions,
        link(t.images, `#/images/${encodeURIComponent(name)}`),
      ],
      content: [
        banner,
        load && h('div', { class: 'card', key: 'load' }, h('p', { class: 'quiet' }, roles(load)), figures(load)),
        facts([
          [t.address, status.addresses?.filter((one) => one.type !== 'Hostname').map((one) => one.address).join(', ')],
          [t.memory, bytes(quantity(status.capacity?.memory) ?? 0)], [t.processor, `${status.capacity?.cpu ?? ''} ${info.architecture ?? ''}`],
          [t.version, info.kubeletVersion], ['Linux', `${info.osImage ?? ''} ${info.kernelVersion ?? ''}`],
        ]),
        section(t.pods, list()),
        history(),
      ],
    };
  };
}
