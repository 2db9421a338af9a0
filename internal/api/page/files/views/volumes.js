// The volumes, and one of them.

import { placeVolume, promoteVolume, snapshotVolume } from '../actions.js';
import { path } from '../api.js';
import { h } from '../dom.js';
import { behind, copies, ifLost, isSilent, rank } from '../judge.js';
import { runningJobs } from '../live.js';
import { badge, button, card, facts, heading, link, reasons } from '../parts.js';
import { compare, table } from '../table.js';
import { bytes, count, duration, moment, placementText } from '../text.js';
import { jobCards } from './jobs.js';

const maxAsked = 5; // volumes of the list whose owners are asked how far the copies lag

const owner = ({ where }) => where?.owner && `${where.site}/${where.owner}`;
const ownerCell = (v, cluster) => [h('span.place', owner(v)), isSilent(cluster, v.where?.owner) && h('p.why.bad', 'does not answer')];
const losses = ({ where }) => ifLost(where?.if_lost, !!where?.unknown);
const lagging = ({ where }) => copies(where).some((copy) => behind(where, copy));

function copyState(where, copy, cluster) {
  if (isSilent(cluster, copy.host)) return { level: 'bad', text: 'does not answer' };
  if (behind(where, copy)) return { level: 'warn', text: copy.position.fence === where.head.fence ? `${count(where.head.epoch - copy.position.epoch, 'epoch')} behind` : 'behind' };
  return { level: 'good', text: copy.lazy ? 'lazy' : 'current' };
}

function lag(v, cluster) {
  if (!copies(v.where).length) return '';
  if (v.where.unknown || isSilent(cluster, v.where.owner) || copies(v.where).every((copy) => isSilent(cluster, copy.host))) return 'not known';
  if (v.where.only_for_longer) return `over ${duration(v.where.only_for_ms)}`;
  return v.where.only_for_ms ? duration(v.where.only_for_ms) : lagging(v) ? 'behind' : 'none';
}

export function volumes(get, cluster) {
  const [list, images] = [get('volumes')?.volumes, get('images')?.volumes];
  if (!list) return null;
  const asked = new Set(list.filter((v) => lagging(v) && !isSilent(cluster, v.where.owner)).slice(0, maxAsked));
  const order = (v) => (isSilent(cluster, v.where?.owner) ? -1 : Math.min(rank.good, ...losses(v).map((line) => rank[line.level])));
  const rows = list.map((v) => (asked.has(v) && get(path`volumes/${v.name}`)) || v).map((v) => ({ ...v, order: order(v) })).sort((a, b) => a.order - b.order || compare(a.name, b.name));
  const size = { title: 'Size', wide: true, unit: 'bytes', value: (v) => v.size_bytes, show: (v) => bytes(v.size_bytes) };
  return [
    heading('Volumes'),
    h('div.card', table('volume', rows, [
      { title: 'Name', value: (v) => v.name, show: (v) => link('volumes', v.name) },
      size,
      { title: 'Owner', value: owner, show: (v) => ownerCell(v, cluster) },
      { title: 'Copies', wide: true, value: (v) => copies(v.where).map((c) => c.site).join(' '), show: (v) => copies(v.where).map((c) => {
        const { level, text } = copyState(v.where, c, cluster);
        return badge({ level, text: text === 'current' ? c.site : `${c.site}: ${text}` });
      }) },
      { title: 'Lag', wide: true, value: (v) => lag(v, cluster) },
      { title: 'If lost now', value: (v) => losses(v).map((line) => line.text).join('. '), show: (v) => reasons(losses(v)) },
    ])),
    images && card('Images', table('image', images, [
      { title: 'Name', value: (v) => v.name }, size, { title: 'Clones', unit: 'volumes', value: (v) => v.clones?.length ?? 0 },
    ], ['There are no images. Add one: ', h('code', 'scstore image import FILE NAME')])),
  ];
}

export function volume(get, cluster, name) {
  const [v, placement, jobs] = [get(path`volumes/${name}`), get(path`volumes/${name}/placement`), get(runningJobs)?.jobs];
  if (!v) return null;
  const w = v.where;
  const last = w?.protection?.takeover;
  return [
    heading(v.name, button('Snapshot', () => snapshotVolume(v)),
      placement && button('Place', () => placeVolume(v, placement, cluster)), w && button('Promote', () => promoteVolume(v, cluster))),
    h('div', w?.unknown && h('div.alert.warn', h('p', w.unknown))),
    jobCards(jobs?.filter((job) => job.about === v.name)),
    h('div.columns',
      card('Volume', facts({
        Size: bytes(v.size_bytes), 'Its own data': v.data_bytes != null && bytes(v.data_bytes), Base: v.base, Owner: ownerCell(v, cluster),
        'Still to fetch': w?.tether && `${bytes(w.tether.missing_bytes)} from ${w.tether.source}`,
        Snapshots: v.snapshots?.map((s) => s.name).join(', '), Branches: w?.branches?.join(', '), Created: v.created_at && moment(v.created_at),
      })),
      card('Protection', facts({
        'If lost now': reasons(losses(v)), 'Judged with': w?.if_lost?.site.vm && ['all disks of its VM ', w.if_lost.site.name && link('machines', w.if_lost.site.name)],
        'Only at its owner': w?.only_bytes && `${w.only_at_most ? 'up to ' : ''}${bytes(w.only_bytes)}`, Lag: lag(v, cluster),
        Copies: copies(w).map((c) => h('p', `${c.site}/${c.host} `, badge(copyState(w, c, cluster)))),
        Placement: placement && placementText(placement), Mode: placement?.mode, Failover: placement?.failover, 'In sync': w?.protection?.in_sync?.join(', '),
        'Last takeover': last && `${last.from} → ${last.to}, ${moment(last.taken_at)}`,
      }))),
  ];
}
