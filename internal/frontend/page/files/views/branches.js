// Branches: the writes that a former owner has saved after a failover.

import { clone } from '../actions/history.js';
import { removeVolume } from '../actions/volumes.js';
import { h } from '../dom.js';
import { rowButton } from '../parts.js';
import { mayChange } from '../rights.js';

export const branches = (volumes) => h('div', volumes.flatMap((v) => v.where?.branches ?? []).map((branch) => {
  const [name, part] = branch.split('@');
  return h('div.alert.warn', { 'data-key': branch },
    h('p', `Writes that a failover left out are saved in the branch ${branch}. Clone it to rescue them, and then remove it.`),
    mayChange(name) && h('div.buttons',
      rowButton('Clone', branch, () => clone({ name, of: 'volume' }, { name: part, label: `the branch ${branch}` })), rowButton('Remove', branch, () => removeVolume(branch))));
}));
