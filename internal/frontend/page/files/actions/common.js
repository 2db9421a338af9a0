// What several actions share.

import { beginJob, jobResult } from '../api.js';
import { h } from '../dom.js';
import { members, placeOf, silent } from '../judge.js';
import { note } from '../notes.js';
import { hasRole, ownProjects } from '../rights.js';
import { bytes, moment } from '../text.js';

// job begins a job, and makes a note of its result when it has ended.
export async function job(to, body, describe) {
  jobResult(await beginJob(to, body)).then(describe).then(note, note);
}

// targets returns the hosts that can take something, as SITE/HOST.
export const targets = (cluster, except) => members(cluster)
  .filter((host) => host.state === 'active' && !host.witness && !host.leaving && !silent(host)).map(placeOf).filter((at) => at !== except);

export const names = (list) => list.map((one) => one.name);
export const warnings = (list) => list?.map((w) => `Warning: ${w}`);

// report returns a box with a paragraph for each line that is not empty.
export const report = (level, ...lines) => h(`div.alert.${level}`, lines.flat(Infinity).filter(Boolean).map((line) => h('p', line)));
export const preview = (...lines) => report('warn', h('strong', 'Dry run: nothing has been changed yet.'), lines);

// warned returns a note, which stays on the screen if it has warnings.
export const warned = (text, list) => (list?.length ? report('warn', text, warnings(list)) : text);

// aboutPlacement drops the remark that the placement of a disk extends to its VM, for a user who has asked for just that.
export const aboutPlacement = (list = []) => list.filter((w) => !w.endsWith('volumes of its VM have this placement now'));

// stillNeeded returns a warning if the report of a move says that data have yet to follow.
export const stillNeeded = (m) => (m.unconfirmed || m.missing_bytes ? [`data are still being fetched from ${m.from}, so drain that host before you switch it off`] : []);

// nameFields asks for the name of something new. A tenant also chooses the project, which fullName puts before the name.
export function nameFields(label = 'Name', more = {}) {
  const tenant = !hasRole('operator');
  return [{ name: 'name', label, half: tenant, ...more }, tenant && { name: 'project', label: 'Project', options: ownProjects(), half: true }];
}

export const fullName = ({ name, project }) => (project && !name.startsWith(`${project}/`) ? `${project}/${name || 'NAME'}` : name || 'NAME');

export const timestampName = () => new Date().toLocaleString('sv').replace(' ', '-').replaceAll(':', '');
export const snapshotField = () => ({ name: 'snapshot', label: 'Name of the snapshot', value: timestampName() });
export const purgeField = { name: 'purge', label: 'Delete permanently instead of moving to the trash', type: 'checkbox' };

// removalText says whether the result of a removal can be undone, and what it frees.
export const removalText = ({ trash, frees }) => [
  trash ? `It stays in the trash until ${moment(trash.until)}${trash.promised ? '' : ', unless its space is needed earlier'}.` : 'This cannot be undone.',
  frees && (trash ? `Only then are ${bytes(frees.bytes + frees.later_bytes)} freed.` : `It frees ${bytes(frees.bytes)} at once${frees.later_bytes ? `, and ${bytes(frees.later_bytes)} later` : ''}.`),
  frees?.unknown_hosts?.length && `The data at ${frees.unknown_hosts.join(', ')} could not be counted.`,
].filter(Boolean).join(' ');

// secret shows a text to copy.
export const secret = (label, text) => h('div.command', h('span.muted', label), h('code', text),
  navigator.clipboard && h('div.buttons', h('button', { type: 'button', onclick: ({ target }) => navigator.clipboard.writeText(text).then(() => { target.textContent = 'Copied'; }, note) }, 'Copy')));
