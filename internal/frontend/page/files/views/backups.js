// Backups: their targets, their state, and what can be restored.

import { addTarget, removeTarget, restoreBackup, verifyBackups } from '../actions/backups.js';
import { query } from '../api.js';
import { h } from '../dom.js';
import { badge, button, card, gauge, heading, item, link, loading, rowButton } from '../parts.js';
import { hasRole, mayChange } from '../rights.js';
import { compare, table } from '../table.js';
import { bytes, duration, moment } from '../text.js';
import { backupPolicyButtons, backupPolicyText } from './policies.js';

const nameColumn = { title: 'Name', value: (s) => s.name, show: (s) => (s.kind === 'settings' ? 'Cluster settings' : h('span.name', s.name)) };
const alerts = (list) => h('div', list?.map((w) => h('div.alert.warn', h('p', w))));
const progress = (p) => p && gauge('progress', p.done_bytes / (p.total_bytes || 1), `${bytes(p.done_bytes)} of ${bytes(p.total_bytes)}`, 1);
const actions = (s) => s.kind !== 'settings' && (s.at || s.newest_at) && mayChange(s.name) &&
  [rowButton('Restore', s.name, () => restoreBackup(s)), rowButton('Verify', s.name, () => verifyBackups(s))];

const targetFacts = (t) => [
  t.read_only && 'read-only', t.lock_ms && `backups are locked for ${duration(t.lock_ms)}`, t.verified_at ? `last verified ${moment(t.verified_at)}` : 'not verified yet',
].filter(Boolean).join(', ');

function stateOf({ state, problem }) {
  if (problem) return { level: 'bad', text: 'failing' };
  return { level: { current: 'good', changed: 'idle', running: 'info' }[state] ?? 'warn', text: state === 'changed' ? 'changed since' : state };
}

// stored lists what a target has, also of VMs that no longer exist. Only this view sends requests to the target.
function stored(get, target) {
  const list = get('backups' + query({ from: target }));
  return [heading(`Backups at ${target}`), alerts(list?.warnings), h('div.card', !list ? loading() : table('stored name', list.series, [
    nameColumn,
    { title: 'Newest', value: (s) => moment(s.at) },
    { title: 'Cluster', wide: true, value: (s) => (s.other_cluster ? s.cluster.slice(0, 8) : 'this') },
    { title: 'Oldest', wide: true, value: (s) => moment(s.oldest_at) },
    { title: 'Backups', wide: true, unit: 'number', value: (s) => s.count },
    { title: 'Stored', wide: true, unit: 'bytes', value: (s) => s.stored_bytes, show: (s) => bytes(s.stored_bytes) },
  ], { actions, empty: 'No backup was found.' }))];
}

export function backups(get, _cluster, target) {
  if (target) return stored(get, target);
  const status = get('backup');
  return status && [
    heading('Backups', hasRole('admin') && button('Add a target', addTarget, 'primary')),
    alerts([status, ...status.targets].flatMap((each) => each.warnings ?? [])),
    card('Targets', status.targets.map((t) => item(t.name, [link('backups', t.name), ' ', h('span.muted', t.url, ` (${targetFacts(t)})`)],
      hasRole('admin') && rowButton('Remove', t.name, () => removeTarget(t)))),
    h('p.remark', status.targets.length ? 'Open a target to see all its backups, including those of removed VMs.' : 'There is no target yet. Backups go to an S3 bucket or a shared directory, encrypted.')),
    status.restores.length > 0 && card('Restores in progress', status.restores.map((r) =>
      item(r.volume, [link('volumes', r.volume), ` from ${r.target}`, r.problem && h('div.why.bad', r.problem)], progress(r.progress)))),
    status.targets.length > 0 && card('Latest backups', table('backup', status.subjects.toSorted((a, b) => !a.problem - !b.problem || compare(a.name, b.name)), [
      nameColumn,
      { title: 'State', value: (s) => stateOf(s).text, show: (s) => [badge(stateOf(s)), progress(s.progress), s.problem && h('p.why.bad', s.problem)] },
      { title: 'Newest', wide: true, value: (s) => (s.newest_at ? moment(s.newest_at) : 'none yet') },
      { title: 'Target', wide: true, value: (s) => s.target },
    ], { actions, empty: 'Nothing is backed up yet. Set up backups under Policies, or on the page of a VM.' })),
    status.policies.length > 0 && card('Schedules', table('schedule', status.policies, [
      { title: 'For', value: (p) => (p.name === '/' ? 'the whole cluster' : p.name) }, { title: 'Backups', value: backupPolicyText },
    ], { actions: backupPolicyButtons })),
  ];
}
