// Removed VMs and volumes that can still be undeleted.

import { purge, undelete } from '../actions/trash.js';
import { h } from '../dom.js';
import { heading, rowButton } from '../parts.js';
import { mayChange } from '../rights.js';
import { table } from '../table.js';
import { bytes, moment } from '../text.js';

export function trash(get) {
  const list = get('removed')?.filter((r) => !r.part_of); // the disks of a VM come back and go with it
  return list && [
    heading('Trash'),
    h('div.card', table('removed item', list, [
      { title: 'Name', value: (r) => r.name, show: (r) => h('span.name', r.name) },
      { title: 'Kind', value: (r) => (r.kind === 'vm' ? 'VM' : r.kind) },
      { title: 'Size', wide: true, unit: 'bytes', value: (r) => r.size_bytes, show: (r) => bytes(r.size_bytes) },
      { title: 'Removed', wide: true, value: (r) => moment(r.removed_at) },
      { title: 'Kept until', wide: true, value: (r) => moment(r.until), show: (r) => [moment(r.until), !r.promised && h('p.why', 'or until its space is needed')] },
    ], {
      empty: 'The trash is empty. Removed VMs and volumes stay here for a while, so that you can undelete them.',
      actions: (r) => mayChange(r.name) && [rowButton('Undelete', r.name, () => undelete(r)), rowButton('Delete permanently', r.name, () => purge(r))],
    })),
  ];
}
