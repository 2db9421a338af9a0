// Creating, changing and removing volumes.

import { call, path, query } from '../api.js';
import { ask } from '../dialog.js';
import { ownerOf } from '../judge.js';
import { parseSize, sizeText } from '../parse.js';
import { address, leavePage } from '../parts.js';
import { bytes, command, count } from '../text.js';
import { fullName, job, nameFields, preview, purgeField, removalText, snapshotField, stillNeeded, targets, warned } from './common.js';

export const createVolume = () => ask({
  title: 'Create a volume',
  text: 'A volume is a disk for NBD clients or the mount. To give a VM another disk, use the page of that VM.',
  verb: 'Create',
  fields: [...nameFields(), { name: 'size', label: 'Size', value: '20G' }],
  command: (v) => command('volume create', fullName(v), { size: v.size }),
  run: (v) => call('POST', 'volumes', { name: fullName(v), size_bytes: parseSize(v.size) }).then(() => `Volume ${fullName(v)} was created.`),
});

export const growVolume = (name, size) => ask({
  title: `Grow ${name}`,
  text: `It has ${bytes(size)} now, and cannot shrink again. Afterwards, grow the partition and the file system in the guest.`,
  verb: 'Grow',
  fields: [{ name: 'size', label: 'New size', value: sizeText(size) }],
  command: (v) => command('volume resize', name, v),
  run: (v) => call('POST', path`volumes/${name}/resize`, { size_bytes: parseSize(v.size) }).then((r) => `Volume ${name} now has ${bytes(r.size_bytes)}.`),
});

export const snapshotVolume = ({ name }) => ask({
  title: `Snapshot of ${name}`,
  verb: 'Take the snapshot',
  fields: [snapshotField()],
  command: ({ snapshot }) => command('volume snapshot', `${name}@${snapshot}`),
  run({ snapshot }) {
    const full = `${name}@${snapshot}`;
    return job(path`volumes/${full}/snapshot`, undefined, () => `Snapshot ${full} was taken.`);
  },
});

export const renameVolume = ({ name }) => ask({
  title: `Rename ${name}`,
  text: 'NBD clients need the new name when they connect again.',
  verb: 'Rename',
  fields: [{ name: 'to', label: 'New name', value: name }],
  command: ({ to }) => command('volume mv', [name, to]),
  async run(v) {
    leavePage('volumes', name);
    const r = await call('POST', path`volumes/${name}/rename`, v);
    location.hash = address('volumes', r.name);
    return warned(`The volume is now named ${v.to}.`, r.warnings);
  },
});

export const moveVolume = (volume, cluster) => ask({
  title: `Move ${volume.name}`,
  text: `Open connections are closed, and clients have to connect to the new host. The data follow in the background.${volume.users ? ` It is used by ${volume.users.map((u) => u.name).join(', ')}.` : ''}`,
  verb: 'Move',
  fields: [{ name: 'to', label: 'To', options: targets(cluster, ownerOf(volume)) }],
  command: ({ to }) => command('volume move', volume.name, { to }),
  run: ({ to }) => job(path`volumes/${volume.name}/move`, { to }, ({ move }) => warned(`Volume ${volume.name} has moved to ${move.to}.`, stillNeeded(move))),
});

export const closeField = { name: 'force', label: 'Close open connections first', type: 'checkbox' };

// removeVolume also takes the name of a snapshot or of a branch.
export function removeVolume(name) {
  const remove = (v, dry) => call('DELETE', path`volumes/${name}` + query({ ...v, dry_run: dry }));
  const kind = name.includes('@diverged-') ? 'Branch' : name.includes('@') ? 'Snapshot' : 'Volume';
  ask({
    title: `Remove ${name}`,
    verb: 'Remove',
    danger: true,
    fields: [closeField, kind === 'Volume' && purgeField],
    command: (v, dry) => command('volume rm', name, { ...v, 'dry-run': dry }),
    dryRun: (v) => remove(v, true).then((r) => preview(`${kind} ${name} would be removed. ${removalText(r)}`,
      r.interrupted && `This would interrupt ${r.interrupted}.`,
      r.closed_connections && `${count(r.closed_connections, 'connection')} would be closed.`, r.part_of?.map((whole) => `The VM snapshot ${whole} would lose this disk, and could no longer be restored.`))),
    async run(v) {
      leavePage('volumes', name);
      return `${kind} ${name} was removed. ${removalText(await remove(v, false))}`;
    },
  });
}
