// Several writes in one request, which the server finishes even if the page is closed.

import { PATCH_TYPES, get, isInconclusive, send } from './api.js';
import { pathOf, resourceOf } from './kinds.js';

export const pathOfObject = ({ kind, metadata }) => pathOf(resourceOf(kind), metadata.namespace, metadata.name);

export function patchOf(object, body, type = 'merge') {
  return { isDeletion: false, isOptional: false, uri: pathOfObject(object), contentType: PATCH_TYPES[type], body: JSON.stringify(body) };
}

// The user may not patch Deployments, or the server is busy with other batches.
const REFUSALS = [403, 429];

/** The first failure ends the batch, and nothing is undone. */
async function writeBatch(namespace, writes) {
  const { failure } = await get(`/coracle/batch/${encodeURIComponent(namespace)}`, { method: 'POST', body: writes });
  if (failure) throw Object.assign(new Error(failure.message), { mayHaveWorked: isInconclusive(failure) });
}

/** For writes that do no harm without the others. If the server takes no batch, the page sends each write. */
export async function writeAll(namespace, writes) {
  try {
    return await writeBatch(namespace, writes);
  } catch (error) {
    if (!REFUSALS.includes(error.code)) throw error;
  }
  for (const { uri, contentType, body } of writes) await send(uri, { method: 'PATCH', type: contentType, body });
}
