// The volumes, and one of them.

import { placeVolume } from '../actions/placement.js';
import { promoteVolume } from '../actions/promote.js';
import { createVolume, growVolume, moveVolume, removeVolume, renameVolume, snapshotVolume } from '../actions/volumes.js';
import { path } from '../api.js';
import { h } from '../dom.js';
import { behind, copies, copyState, ifLost, isSilent, ownerOf, rank } from '../judge.js';
import { runningJobs } from '../live.js';
import { badge, button, card, facts, heading, link, reasons } from '../parts.js';
import { mayChange, mayCreate } from '../rights.js';
import { compare, table } from '../table.js';
import { bytes, duration, moment, placementText, usersText } from '../text.js';
import { branches } from './branches.js';
import { jobCards } from './jobs.js';
import { past } from './past.js';

const maxAsked = 5; // volumes of the list whose owners are asked how far the copies lag

const ownerCell = (v, cluster) => [h('span.place', ownerOf(v)), isSilent(cluster, v.where?.owner) && h('p.why.bad', 'does not answer')];
const losses = ({ where }) => ifLost(where?.if_lost, !!where?.unknown);
const lagging = ({ where }) => copies(where).some((copy) => behind(where, copy));

function lag(v, cluster) {
  if (!copies(v.where).length) return '';
  if (v.where.unknown || isSilent(cluster, v.where.owner) || copies(v.where).every((copy) => isSilent(cluster, copy.host))) return 'not known';
  if (v.where.only_for_longer) return `over ${duration(v.where.only_for_ms)}`;
  return v.where.only_for_ms ? duration(v.where.only_for_ms) : lagging(v) ? 'behind' : 'none';
}

export function volumes(get, cluster) {
  const list = get('volumes')?.volumes;
  if (!list) return null;
  const asked = new Set(list.filter((v) => lagging(v) && !isSilent(cluster, v.where.owner)).slice(0, maxAsked));
  const order = (v) => (isSilent(cluster, v.where?.owner) ? -1 : Math.min(rank.good, ...losses(v).map((line) => rank[line.level])));
  const rows = list.map((v) => (asked.has(v) && get(path`volumes/${v.name}`)) || v).map((v) => ({ ...v, order: order(v) })).sort((a, b) => a.order - b.order || compare(a.name, b.name));
  const size = { title: 'Size', wide: true, unit: 'bytes', value: (v) => v.size_bytes, show: (v) => bytes(v.size_bytes) };
  return [
    heading('Volumes', mayCreate() && button('Create a volume', createVolume, 'primary')),
    h('div.card', table('volume', rows, [
      { title: 'Name', value: (v) => v.name, show: (v) => [link('volumes', v.name), v.where?.branches && h('p.why.warn', 'has a branch')] },
      size,
      { title: 'Owner', value: ownerOf, show: (v) => ownerCell(v, cluster) },
      { title: 'Used by', wide: true, value: (v) => usersText(v).join(', ') },
      { title: 'Copies', wide: true, value: (v) => copies(v.where).map((c) => c.site).join(' '), show: (v) => copies(v.where).map((c) => {
        const { level, text } = copyState(v.where, c, cluster);
        return badge({ level, text: text === 'current' ? c.site : `${c.site}: ${text}` });
      }) },
      { title: 'Lag', wide: true, value: (v) => lag(v, cluster) },
      { title: 'If lost now', value: (v) => losses(v).map((line) => line.text).join('. '), show: (v) => reasons(losses(v)) },
    ])),
  ];
}

export function volume(get, cluster, name) {
  const [v, placement, jobs] = [get(path`volumes/${name}`), get(path`volumes/${name}/placement`), get(runningJobs)?.jobs];
  if (!v) return null;
  const w = v.where;
  const last = w?.protection?.takeover;
  const alone = !w?.if_lost?.host.vm; // the disk of a VM moves, goes back and is removed with that VM
  return [
    heading(v.name, mayChange(v.name) && [
      button('Snapshot', () => snapshotVolume(v)), button('Place', () => placeVolume(v, cluster)), button('Grow', () => growVolume(v.name, v.size_bytes)),
      w && button('Promote', () => promoteVolume(v.name, { ...w.if_lost?.host, owner: ownerOf(v) }, cluster)),
      alone && [button('Move', () => moveVolume(v, cluster)), button('Rename', () => renameVolume(v)), button('Remove', () => removeVolume(v.name))],
    ]),
    h('div', w?.unknown && h('div.alert.warn', h('p', w.unknown))),
    branches([v]),
    jobCards(jobs?.filter((job) => job.about === v.name)),
    h('div.columns',
      card('Volume', facts({
        Size: bytes(v.size_bytes), 'Its own data': v.data_bytes != null && bytes(v.data_bytes), Base: v.base, Owner: ownerCell(v, cluster),
        'Used by': usersText(v).join(', ') || 'nobody',
        'Still to fetch': w?.tether && `${bytes(w.tether.missing_bytes)} from ${w.tether.source}`,
        Snapshots: !alone && v.snapshots?.map((s) => s.name).join(', '), Created: v.created_at && moment(v.created_at),
      })),
      card('Protection', facts({
        'If lost now': reasons(losses(v)), 'Judged with': w?.if_lost?.site.vm && ['all disks of its VM ', w.if_lost.site.name && link('machines', w.if_lost.site.name)],
        [w?.only_at_site ? 'Only at its site' : 'Only at its owner']:
          w?.only_bytes && `${w.only_at_most ? 'up to ' : ''}${bytes(w.only_bytes)}`, Lag: lag(v, cluster),
        Copies: copies(w).map((c) => h('p', `${c.site}/${c.host} `, badge(copyState(w, c, cluster)))),
        Placement: placement && placementText(placement), Mode: placement?.mode, Failover: placement?.failover, 'In sync': w?.protection?.in_sync?.join(', '),
        'Last takeover': last && `${last.from} → ${last.to}, ${moment(last.taken_at)}`,
      }))),
    alone && past(get, { name: v.name, of: 'volume' }, v.snapshots ?? []),
  ];
}
