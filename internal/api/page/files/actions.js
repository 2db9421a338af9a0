// All that the page can change. Each action shows the command that does the same.

import { beginJob, call, jobResult, path } from './api.js';
import { ask, note } from './dialog.js';
import { h } from './dom.js';
import { members, silent } from './judge.js';
import { address, facts } from './parts.js';
import { bytes, command, count, duration, parseSize, placementText, quote } from './text.js';

// job begins a job, and makes a note of its result when it has ended.
async function job(to, body, describe) {
  jobResult(await beginJob(to, body)).then(describe).then(note, note);
}

// targets returns the hosts that can take something, as SITE/HOST.
const targets = (cluster, except) => members(cluster)
  .filter((host) => host.state === 'active' && !host.witness && !silent(host)).map((host) => `${host.site}/${host.name}`).filter((at) => at !== except);

export const createMachine = (images, networks) => ask({
  title: 'Create a VM',
  text: !images.length && 'It needs an image, and there is none yet: scstore image import FILE NAME',
  verb: 'Create',
  fields: [
    { name: 'name', label: 'Name' },
    { name: 'image', label: 'Image', options: images },
    { name: 'cpus', label: 'Processors', value: '1' },
    { name: 'memory', label: 'Memory', value: '1G' },
    { name: 'size', label: 'Size of its disk, if larger than the image', optional: true },
    { name: 'net', label: 'Network', options: [...new Set(['default', ...networks]), ''], optional: true },
    { name: 'keys', label: 'Public SSH keys', type: 'textarea', optional: true },
    { name: 'start', label: 'Start it', type: 'checkbox', value: true },
  ],
  command: ({ name, keys, start, ...flags }) =>
    command('vm create', name || 'NAME', { ...flags, 'ssh-key': keys && 'KEYS.pub' }) + (start ? ' && ' + command('vm start', name || 'NAME') : ''),
  async run(v) {
    if (!/^\d+$/.test(v.cpus)) throw new Error(`"${v.cpus}" is no number of processors`);
    const vm = await call('POST', 'vms', {
      name: v.name, image: v.image, cpus: Number(v.cpus), memory_bytes: parseSize(v.memory), size_bytes: v.size ? parseSize(v.size) : 0,
      networks: v.net ? [v.net] : [], ssh_keys: v.keys.split('\n').map((line) => line.trim()).filter(Boolean),
    });
    location.hash = address('machines', vm.name);
    if (v.start) await call('POST', path`vms/${vm.name}/start`).catch(note); // the dialog must not create it again
    return `VM ${vm.name} was created.`;
  },
});

export const startMachine = ({ name }) => ask({
  title: `Start ${name}`,
  verb: 'Start',
  command: () => command('vm start', name),
  run: () => call('POST', path`vms/${name}/start`).then(() => `VM ${name} was started.`),
});

export const stopMachine = ({ name }) => ask({
  title: `Stop ${name}`,
  text: 'The guest is asked to shut down.',
  verb: 'Stop',
  danger: true,
  fields: [{ name: 'force', label: 'Cut the power instead: what the guest has not written is lost', type: 'checkbox' }],
  command: (flags) => command('vm stop', name, flags),
  run: ({ force }) => call('POST', path`vms/${name}/stop` + (force ? '?force=1' : '')).then(() => `VM ${name} was stopped.`),
});

export const migrateMachine = ({ name, host }, cluster) => ask({
  title: `Migrate ${name}`,
  text: `It is at ${host}. Its disks and its addresses move with it.`,
  verb: 'Migrate',
  fields: [{ name: 'to', label: 'To', options: targets(cluster, host) }, { name: 'cold', label: 'Shut it down, and boot it there', type: 'checkbox' }],
  command: (flags) => command('vm migrate', name, flags),
  run: (v) => job(path`vms/${name}/migrate`, v, ({ migration: m }) =>
    `VM ${name} has moved to ${m.to} in ${duration(m.total_ms)}${m.pause_ms ? `, with a pause of ${duration(m.pause_ms)}` : ''}.`),
});

const snapshotField = () => ({ name: 'snapshot', label: 'Name of the snapshot', value: new Date().toLocaleString('sv').replace(' ', '-').replaceAll(':', '') });

export const snapshotMachine = ({ name }) => ask({
  title: `Snapshot of ${name}`,
  text: 'It has all disks of the VM at one instant.',
  verb: 'Take it',
  fields: [snapshotField(), { name: 'quiesce', label: "Let the guest's agent freeze its file systems first", type: 'checkbox' }],
  command: ({ snapshot, quiesce }) => command('vm snapshot', `${name}@${snapshot}`, { quiesce }),
  run: (v) => job(path`vms/${name}/snapshot`, v, () => `Snapshot ${name}@${v.snapshot} was taken.`),
});

export const snapshotVolume = ({ name }) => ask({
  title: `Snapshot of ${name}`,
  verb: 'Take it',
  fields: [snapshotField()],
  command: ({ snapshot }) => command('volume snapshot', `${name}@${snapshot}`),
  run: ({ snapshot }) => job(path`volumes/${`${name}@${snapshot}`}/snapshot`, undefined, () => `Snapshot ${name}@${snapshot} was taken.`),
});

// warned returns a note, which stays on the screen if it has warnings.
const warned = (text, warnings) => (warnings?.length ? h('div.alert.warn', h('p', text), warnings.map((w) => h('p', 'Warning: ', w))) : text);

// parseCopies reads a number of copies. Errors: for any other text.
function parseCopies(text) {
  if (!/^[1-9]\d*$/.test(text)) throw Object.assign(new Error(`"${text}" is no number of copies`), { hint: "it counts the owner's copy too, so it is at least 1" });
  return Number(text);
}

// placeVolume begins with the present placement, so that all copies stay unless a person changes a field.
export function placeVolume({ name }, now, cluster) {
  const kept = [...(now.sites ?? []), now.former_site].filter(Boolean);
  const sites = [...new Set([...members(cluster).filter((host) => !host.witness).map((host) => host.site), ...kept])];
  const placement = (v) => ({ // the times that were set stay, as long as they apply
    sites: sites.filter((site) => v['at ' + site]), mode: v.mode, failover: v.failover,
    degrade_after_ms: v.mode === 'sync' ? now.degrade_after_ms : 0,
    lease_ms: v.failover === 'auto' ? now.lease_ms : 0, max_loss_ms: v.failover === 'auto' ? now.max_loss_ms : 0,
  });
  const time = (ms) => ms && (ms < 0 ? 'never' : `${ms / 1000}s`);
  ask({
    title: `Place ${name}`,
    text: `Now: ${placementText(now)}.${now.inherited ? ' Once you place it here, it does not follow the default of that folder any more.' : ''}`,
    verb: 'Place',
    fields: [
      ...sites.map((site) => ({
        name: 'at ' + site, label: `A copy at ${site}${site === now.former_site ? ', its former site' : ''}`, type: 'checkbox', value: !now.copy_count && kept.includes(site),
      })),
      { name: 'copies', label: "Or a number of copies, the owner's included, at sites that scstore chooses", value: now.copy_count, optional: true },
      { name: 'mode', label: 'Copies follow soon (async), before a flush returns (sync), or when read (lazy)', options: ['async', 'sync', 'lazy'], value: now.mode },
      { name: 'failover', label: 'If the owner is lost, a person decides (manual), or another host takes over (auto)', options: ['manual', 'auto'], value: now.failover },
    ],
    command(v) {
      const p = placement(v);
      return command('placement set', name, {
        replicas: p.sites.join(), copies: v.copies, mode: p.mode, failover: p.failover,
        'degrade-after': time(p.degrade_after_ms), lease: time(p.lease_ms), 'max-loss': time(p.max_loss_ms),
      });
    },
    async run(v) {
      const p = placement(v);
      if (!p.sites.length === !v.copies) throw new Error('choose either sites or a number of copies');
      const set = await call('PUT', path`volumes/${name}/placement`, { ...p, copy_count: v.copies ? parseCopies(v.copies) : 0 });
      return warned(`Volume ${name} was placed.`, set.warnings);
    },
  });
}

// setDefault gives a folder a default number of copies.
export function setDefault(folder, advised) {
  const set = (copies, dry) => call('POST', 'placements', { folder, placement: { copy_count: parseCopies(copies) }, dry_run: dry });
  const where = folder === '/' ? 'the whole cluster' : folder;
  ask({
    title: `Copies for ${where}`,
    text: 'This is the default for all volumes there that have no placement of their own, also for future ones.',
    verb: 'Set the default',
    fields: [{ name: 'copies', label: "Number of copies, the owner's included; 1 accepts that there is no second one", value: advised }],
    command: ({ copies }, dry) => command('placement set', folder, { copies, 'dry-run': dry }),
    async dryRun({ copies }) {
      const d = await set(copies, true);
      return h('div.alert.warn', h('p', `Nothing was changed yet. ${count(d.changed ?? 0, 'volume')} would get another placement.`), d.warnings?.map((w) => h('p', 'Warning: ', w)));
    },
    run: ({ copies }) => set(copies, false).then((d) => warned(`The default for ${where} was set, and ${count(d.changed ?? 0, 'volume')} got another placement.`, d.warnings)),
  });
}

// promoteLoss says what the report of a promote says about one volume.
function promoteLoss(r) {
  const lost = r.dry_run ? 'would be lost' : 'is lost';
  if (r.begins_anew) return [h('strong', `Of ${r.volume}, everything ${lost}`), ': no host that answers has a complete copy. It begins anew, empty or as its base.'];
  const epochs = r.lost_epochs && `what was committed in ${count(r.lost_epochs, 'epoch')} (${r.lost_bytes == null ? 'of unknown size' : bytes(r.lost_bytes)})`;
  const parts = [epochs, r.unknown].filter(Boolean);
  if (!parts.length) return `Of ${r.volume}, all that was committed is kept.`;
  return `Of ${r.volume}, this ${lost}: ${parts.join(', and ')}.${r.unknown ? ' The amount of uncommitted writes is not known.' : ''}`;
}

// promoteReport shows the report of a promote or of its dry run, with the other volumes of its VM.
function promoteReport(title, r) {
  const all = [r, ...(r.others ?? [])];
  return h(all.some((each) => each.begins_anew) ? 'div.alert.bad' : 'div.alert.warn',
    h('p', title, all.length > 1 && ' The other volumes of its VM go with it.'), all.map((each) => h('p', promoteLoss(each))), r.warnings?.map((w) => h('p', 'Warning: ', w)),
    facts({
      'Lost snapshots': all.flatMap((each) => (each.lost_snapshots ?? []).map((snapshot) => `${each.volume}@${snapshot}`)).join(', '),
      'Hosts that answer': r.reachable?.join(', '), 'Silent hosts': r.silent?.join(', '),
    }));
}

export function promoteVolume({ name, where }, cluster) {
  const promote = ({ to, everything }, dry) => call('POST', path`volumes/${name}/promote`, { to, lose_everything: everything, dry_run: dry });
  ask({
    title: `Promote ${name}`,
    text: `This gives the volume to another host without asking its owner, ${where.owner}. It is for an owner that is lost.`,
    verb: 'Promote',
    danger: true,
    fields: [
      { name: 'to', label: 'New owner', options: targets(cluster, `${where.site}/${where.owner}`) },
      { name: 'everything', label: 'Go on even if no host has a copy, and all data are lost', type: 'checkbox' },
    ],
    command: ({ to, everything }, dry) => command('volume promote', name, { to, 'lose-everything': everything, 'dry-run': dry }),
    dryRun: (v) => promote(v, true).then((r) => promoteReport('Nothing was changed yet.', r)),
    run: (v) => promote(v, false).then((r) => promoteReport(`Volume ${name} now belongs to ${r.to}.`, r)),
  });
}

export const applyPlan = (moves) => ask({
  title: 'Apply the plan',
  text: moves.map((m) => `${m.vm} moves to ${m.to}.`).join(' '),
  verb: 'Apply',
  command: () => `scstore schedule apply -- ${moves.map((m) => quote(m.vm)).join(' ')}`,
  run: () => job('schedule/apply', { vms: moves.map((m) => m.vm) }, ({ applied }) => {
    const failed = applied.decisions?.find((d) => d.error);
    return failed ? new Error(failed.error) : 'The plan was applied.';
  }),
});

export const cancelJob = ({ id, kind, about }) => ask({
  title: `Cancel the job: ${kind} ${about ?? ''}`,
  verb: 'Cancel the job',
  danger: true,
  command: () => command('job cancel', id),
  run: () => call('POST', path`jobs/${id}/cancel`).then(() => `Job ${id} is ending.`),
});
