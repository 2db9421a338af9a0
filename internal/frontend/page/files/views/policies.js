// The protection that the VMs and volumes of the cluster, of a project or of another folder inherit.

import { setBackup, unsetBackup } from '../actions/backups.js';
import { setHistory } from '../actions/history.js';
import { setDefault } from '../actions/placement.js';
import { h } from '../dom.js';
import { nearestAbove } from '../judge.js';
import { card, heading, item, rowButton } from '../parts.js';
import { mayChange } from '../rights.js';
import { compare } from '../table.js';
import { duration, moment, placementText, retentionText } from '../text.js';

export const backupPolicyText = (p) => `to ${p.target} every ${duration(p.every_ms)}, kept for ${duration(p.keep_ms)}`;

export const backupPolicyButtons = (p) => mayChange(p.name) && [
  rowButton('Change', `the backups of ${p.name}`, () => setBackup({ name: p.name }, p)), rowButton('Stop', `the backups of ${p.name}`, () => unsetBackup(p)),
];

// folderCard takes all policies of each kind, as lists of objects with the name of their folder.
function folderCard(name, all, cluster) {
  const own = (kind) => all[kind].filter((p) => p.name === name);
  const [placement, [history], backups] = [own('Copies')[0]?.placement, own('Retention'), own('Backups')];
  const fallback = (kind) => {
    const from = nearestAbove(name, all[kind])?.name;
    return h('span.muted', from ? `inherited from ${from === '/' ? 'the cluster' : from}` : 'not set');
  };
  const line = (kind, text, buttons) => item(kind, [h('strong', `${kind}: `), text || fallback(kind)], buttons);
  const change = (what, action) => mayChange(name) && rowButton('Change', `the ${what} of ${name}`, action);
  return card(name === '/' ? 'The whole cluster' : name,
    line('Copies', placement && [placementText(placement), placement.mode && `; ${placement.mode}, ${placement.failover} failover`], change('copies', () => setDefault(name, placement ?? {}, cluster))),
    line('Retention', history?.policy && [retentionText(history.policy), history.next_at && h('div.why.warn', `It will be shortened or removed at ${moment(history.next_at)}.`)],
      change('retention', () => setHistory({ name }))),
    backups.length ? backups.map((p) => line('Backups', backupPolicyText(p), backupPolicyButtons(p))) : line('Backups', '', change('backups', () => setBackup({ name }))));
}

export function policies(get, cluster) {
  const [placements, histories, backups, projects] = [get('placements'), get('history/policies'), get('backup')?.policies, get('projects')];
  if (!placements || !histories || !backups || !projects) return null;
  const all = { Copies: placements.map((d) => ({ ...d, name: d.folder })), Retention: histories, Backups: backups };
  const named = [...projects.map((p) => `${p.name}/`), ...Object.values(all).flat().map((p) => p.name)];
  return [
    heading('Policies'),
    h('p.lead.muted', 'These defaults apply to all present and future VMs and volumes in a folder. The page of a VM sets its own.'),
    [...new Set(['/', ...named.filter((name) => name.endsWith('/')).sort(compare)])].map((name) => folderCard(name, all, cluster)),
  ];
}
