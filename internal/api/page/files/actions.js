// All that the page can change. Each action shows the command that does the same.

import { beginJob, call, jobResult, path } from './api.js';
import { ask, note } from './dialog.js';
import { h } from './dom.js';
import { members, silent } from './judge.js';
import { address, facts } from './parts.js';
import { bytes, command, count, duration, parseSize, quote } from './text.js';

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

export function placeVolume({ name }, now, cluster) {
  const sites = [...new Set(members(cluster).filter((host) => !host.witness).map((host) => host.site))];
  const placement = (v) => ({ // the times that were set stay, as long as they apply
    sites: sites.filter((site) => v['at ' + site]), mode: v.mode, failover: v.failover,
    degrade_after_ms: v.mode === 'sync' ? now.degrade_after_ms : 0,
    lease_ms: v.failover === 'auto' ? now.lease_ms : 0, max_loss_ms: v.failover === 'auto' ? now.max_loss_ms : 0,
  });
  const time = (ms) => ms && (ms < 0 ? 'never' : `${ms / 1000}s`);
  ask({
    title: `Place ${name}`,
    verb: 'Place',
    fields: [
      ...sites.map((site) => ({ name: 'at ' + site, label: `A copy at ${site}`, type: 'checkbox', value: now.sites?.includes(site) })),
      { name: 'mode', label: 'Copies follow soon (async), before a flush returns (sync), or when read (lazy)', options: ['async', 'sync', 'lazy'], value: now.mode },
      { name: 'failover', label: 'If the owner is lost, a person decides (manual), or another host takes over (auto)', options: ['manual', 'auto'], value: now.failover },
    ],
    command(v) {
      const p = placement(v);
      return command('placement set', name, {
        replicas: p.sites.join(), mode: p.mode, failover: p.failover, 'degrade-after': time(p.degrade_after_ms), lease: time(p.lease_ms), 'max-loss': time(p.max_loss_ms),
      });
    },
    run: (v) => call('PUT', path`volumes/${name}/placement`, placement(v)).then((p) => [`Volume ${name} was placed.`, ...(p.warnings ?? [])].join(' ')),
  });
}

export const promoteVolume = ({ name, where }, cluster) => ask({
  title: `Promote ${name}`,
  text: `This gives the volume to another host without asking its owner, ${where.owner}. It is for an owner that is lost.`,
  verb: 'Promote',
  danger: true,
  fields: [{ name: 'to', label: 'New owner', options: targets(cluster, `${where.site}/${where.owner}`) }],
  command: ({ to }, dry) => command('volume promote', name, { to, 'dry-run': dry }),
  async dryRun({ to }) {
    const r = await call('POST', path`volumes/${name}/promote`, { to, dry_run: true });
    return h('div.alert.warn', h('p', 'Nothing was changed yet.'), facts({
      'Would be lost': r.lost_epochs ? [count(r.lost_epochs, 'epoch'), r.lost_bytes != null && `, ${bytes(r.lost_bytes)}`] : 'no committed write',
      'Not known': r.unknown, 'Hosts that answer': r.reachable?.join(', '), 'Silent hosts': r.silent?.join(', '),
    }));
  },
  run: ({ to }) => call('POST', path`volumes/${name}/promote`, { to }).then((r) => `Volume ${name} now belongs to ${r.to}; ${count(r.lost_epochs, 'epoch')} lost.`),
});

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
