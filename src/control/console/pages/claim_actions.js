// The buttons that give a claim a new volume, and the banners of their operations.

import { may } from './api.js';
import { followOperations, order } from './operations.js';
import { button } from './parts.js';
import { texts as t } from './texts.js';

/** Returns `banners()`, and `buttons(volume)` for the claim's entry in the cluster's status. */
export function followClaim(page, { namespace, name: claim }) {
  const { banners, refresh } = followOperations(page, { kind: 'PersistentVolumeClaim', namespace, name: claim });
  // The server checks all rights. This one tells an administrator from an editor.
  may('create', '', 'configmaps', 'kube-system').then((allowed) => ((page.state.mayReplaceVolume = allowed), page.update()));

  const orderButton = (verb, options) => {
    const { agree, title } = t.newVolume[verb];
    const body = { volume: { [verb]: { namespace, claim, ...options } } };
    return button(agree, () => order(body, { title: title(claim), agree, look: 'primary' }).then(refresh), { key: verb });
  };
  const buttons = (volume) => page.state.mayReplaceVolume && [
    (volume?.lastBackup || volume?.hasBackups) && orderButton('restore', { replace: true }),
    volume?.node && orderButton('replicate'),
  ];
  return { banners, buttons };
}
