// The maintenance and reboot of a node. The server previews and decides; this page only asks and shows.

import { get, mayCall, send } from './api.js';
import { h } from './dom.js';
import { askAbout, previewOf } from './operations.js';
import { attempt, button, prose } from './parts.js';
import { poll } from './poll.js';
import { texts as t } from './texts.js';

const PATH = '/coracle/maintenance';
const POLL_MS = 2000;
const ENDED = ['done', 'failed', 'cancelled'];

async function order(purpose, name) {
  const body = { purpose, nodes: [name] };
  const preview = await previewOf(`${PATH}/preview`, body);
  const { sure, why, agree } = t.maintenance[purpose];
  if (!preview || !(await askAbout(preview, { title: sure(name), why, agree }))) return;
  await attempt(() => send(PATH, { method: 'POST', body: { ...body, accepted: preview.losses } }));
}

/** Returns a function that gives the node's buttons, and the banner of its turn. */
export function followMaintenance(page, name) {
  let record;
  let refresh;
  let isClosed = false;
  page.onClose(() => (isClosed = true));
  const read = async (signal) => {
    // An old "safe to switch off" must not outlast a failed request.
    record = await get(PATH, { signal }).catch((error) => {
      record = undefined;
      throw error;
    });
  };
  mayCall('post', PATH).then((isAllowed) => {
    if (isAllowed && !isClosed) refresh = poll(page, { everyMs: POLL_MS, read, forget: () => (record = undefined) });
  });

  const act = (label, key, action) => button(label, () => action().then(refresh), { key });
  const end = () => attempt(() => send(`${PATH}/${encodeURIComponent(name)}`, { method: 'DELETE' }));
  return () => {
    if (!record) return { actions: [] };
    const turn = record.turns[name];
    // The server refuses a new order until the leader has lifted the last one's cordon.
    const isOpen = turn && (!ENDED.includes(turn.phase) || turn.holdsCordon);
    const begin = (purpose) => act(t.maintenance[purpose].begin, purpose, () => order(purpose, name));
    return {
      actions: isOpen ? [act(t.maintenance[turn.purpose].end, 'end', end)] : [begin('switchOff'), begin('reboot')],
      banner: (isOpen || turn?.phase === 'failed') && h('p', { class: 'banner', role: 'status', key: 'maintenance' }, prose(turn.message)),
    };
  };
}
