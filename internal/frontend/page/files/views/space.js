// Who holds the space of the hosts, and what would free it.

import { removeVolume } from '../actions/volumes.js';
import { h } from '../dom.js';
import { card, heading, item, rowButton, stack } from '../parts.js';
import { mayChange } from '../rights.js';
import { table } from '../table.js';
import { bytes, moment } from '../text.js';

const maxSnapshots = 10;
const uses = [['live_bytes', 'Current data'], ['snapshot_bytes', 'Snapshots'], ['history_bytes', 'Restore points'], ['trash_bytes', 'Trash'], ['held_bytes', 'Held for copies']];

const total = (use) => uses.reduce((sum, [field]) => sum + use[field], 0);
const sumOf = (list) => Object.fromEntries(uses.map(([field]) => [field, list.reduce((sum, each) => sum + (each.use?.[field] ?? 0), 0)]));
const bar = (use, whole) => stack(uses.map(([field, title]) => `${title}: ${bytes(use[field])}`).join(', '), uses.map(([field], i) => [`series${i}`, use[field]]), whole);

// A row is {name, use, unknown_hosts}.
const columns = [
  { title: 'Name', value: (r) => r.name, show: (r) => [h('span.name', r.name), (r.base_of || r.in_trash) && h('span.muted', r.base_of ? ` (removed base of ${r.base_of})` : ' (removed)')] },
  { title: 'Total', unit: 'bytes', value: (r) => total(r.use), show: (r) => (r.unknown_hosts?.length ? `at least ${bytes(total(r.use))}` : bytes(total(r.use))) },
  ...uses.map(([field, title]) => ({ title, wide: true, unit: 'bytes', value: (r) => r.use[field], show: (r) => (r.use[field] ? bytes(r.use[field]) : '') })),
];
const largestFirst = (rows) => rows.toSorted((a, b) => total(b.use) - total(a.use));

const room = (disk) => (disk.room_bytes === undefined ? '' : `, room for a move of ${bytes(disk.room_bytes)}`);

const hostLine = ({ site, host, use, disk, unknown }) => item(host, [
  h('div.legend', h('strong', `${site}/${host}`), use && disk && h('span.muted', `${bytes(total(use))} used, ${bytes(disk.available_bytes)} available${room(disk)}`)),
  use && disk ? bar(use, total(use) + disk.available_bytes) : h('div.why.warn', `Not known: ${unknown}`),
]);

function advice(all, { snapshots, volumes: parts }) {
  const freed = (s) => s.frees.bytes + s.frees.later_bytes;
  const line = (amount, text, action) => amount > 0 && item(text, [h('strong', bytes(amount)), ` ${text}`], action);
  const leftOver = parts.filter((part) => part.use && part.kept?.[0]?.reason === 'unplaced-copy');
  const lines = [
    line(all.trash_bytes, 'belong to removed VMs and volumes.', h('a', { href: '#/trash' }, 'Open the trash')),
    line(all.history_bytes, 'are restore points. A shorter retention frees the older ones.', h('a', { href: '#/policies' }, 'Open the policies')),
    ...snapshots.toSorted((a, b) => freed(b) - freed(a)).slice(0, maxSnapshots).map((s) =>
      line(freed(s), `would be freed without the snapshot ${s.name}${s.created_at ? ` of ${moment(s.created_at)}` : ''}.`,
        mayChange(s.name) && !s.has_clones && rowButton('Remove', s.name, () => removeVolume(s.name)))),
    line(total(sumOf(leftOver)), 'are in copies that no placement asks for. They make a move back quick, and are given up when space is short.'),
    line(all.held_bytes, 'are freed automatically once copies and readers no longer need them.'),
  ];
  return card('What would free space', lines,
    h('p.remark', 'Files that a guest has deleted take space until it discards them, for example with fstrim. Data that several snapshots share are freed with the last of them.'));
}

export function space(get) {
  const answer = get('space');
  if (!answer) return null;
  const all = sumOf(answer.volumes);
  const uncounted = (list) => [...new Set(list.filter((v) => !v.use).map((v) => v.host))];
  const volumes = [...Map.groupBy(answer.volumes, (v) => v.id).values()].map((parts) => ({ ...parts[0], use: sumOf(parts), unknown_hosts: uncounted(parts) }));
  const missing = uncounted(answer.volumes);
  return [
    heading('Space'),
    h('div', missing.length > 0 && h('div.alert.warn', h('p', `Data at ${missing.join(', ')} could not be counted, so the sums are too low.`))),
    card(`${bytes(total(all))} stored, including all copies`, bar(all),
      h('div.legend', uses.map(([field, title], i) => h('span', h(`span.swatch.series${i}`), `${title} `, h('strong', bytes(all[field])))))),
    h('div.columns', answer.hosts.length > 0 && card('By host', answer.hosts.map(hostLine)), advice(all, answer)),
    answer.projects.length > 0 && card('By project', table('project', largestFirst(answer.projects), columns, { key: 'space of projects' })),
    card('By volume and image', table('volume', largestFirst(volumes), columns, { key: 'space of volumes', empty: 'Nothing is stored yet.' })),
  ];
}
