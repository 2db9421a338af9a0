// Starting, stopping, moving and removing VMs. Each action takes a list of them.

import { call, path, query } from '../api.js';
import { ask } from '../dialog.js';
import { isOff } from '../judge.js';
import { leavePage } from '../parts.js';
import { command, duration } from '../text.js';
import { job, purgeField, removalText, snapshotField, stillNeeded, targets, warned, warnings } from './common.js';
import { forAll } from './several.js';

const forceField = { name: 'force', label: 'Cut the power instead', help: 'Data that the guest has not written to disk are lost.', type: 'checkbox' };

export const startMachines = (vms, verb = 'Start') => ask(forAll(vms, {
  title: verb,
  verb,
  command: ({ name }) => command('vm start', name),
  run: ({ name }) => call('POST', path`vms/${name}/start`).then(() => `VM ${name} was started.`),
}));

export const stopMachines = (vms) => ask(forAll(vms, {
  title: 'Stop',
  text: 'The guest is asked to shut down.',
  verb: 'Stop',
  danger: true,
  fields: [forceField],
  command: ({ name }, v) => command('vm stop', name, v),
  run: ({ name }, v) => call('POST', path`vms/${name}/stop` + query(v)).then(() => `VM ${name} was stopped.`),
}));

export const restartMachines = (vms) => ask(forAll(vms, {
  title: 'Restart',
  text: 'The guest is asked to shut down, and then boots with any pending changes.',
  verb: 'Restart',
  danger: true,
  fields: [forceField],
  command: ({ name }, v) => command('vm restart', name, v),
  run: ({ name }, v) => call('POST', path`vms/${name}/restart` + query(v)).then(() => `VM ${name} was restarted.`),
}));

export const pauseMachines = (vms) => ask(forAll(vms, {
  title: 'Pause',
  text: 'The guest keeps its memory, and does nothing until you resume it.',
  verb: 'Pause',
  command: ({ name }) => command('vm pause', name),
  run: ({ name }) => call('POST', path`vms/${name}/pause`).then(() => `VM ${name} is paused.`),
}));

const migrated = (m) => warned(`VM ${m.vm} has moved to ${m.to} in ${duration(m.total_ms)}${m.pause_ms ? `, with a pause of ${duration(m.pause_ms)}` : ''}.`,
  [...m.warnings ?? [], ...stillNeeded(m)]);

export const migrateMachines = (vms, cluster) => ask(forAll(vms, {
  title: 'Migrate',
  text: 'A VM keeps running while it moves, and takes its disks and addresses with it.',
  verb: 'Migrate',
  fields: [
    { name: 'to', label: 'To', options: targets(cluster).filter((at) => vms.some((vm) => vm.host !== at)) },
    { name: 'cold', label: 'Shut the guest down, and boot it at the new host', type: 'checkbox' },
    { ...forceField, when: (v) => v.cold },
    { name: 'ignore-affinity', label: 'Ignore rules that keep VMs apart', type: 'checkbox', more: true },
  ],
  command: ({ name }, v) => command('vm migrate', name, v),
  async run({ name, host }, v) {
    const request = { to: v.to, cold: v.cold, force: v.force, ignore_affinity: v['ignore-affinity'] };
    if (vms.length === 1) return job(path`vms/${name}/migrate`, request, (r) => migrated(r.migration));
    return host === v.to || migrated(await call('POST', path`vms/${name}/migrate`, request));
  },
}));

export const snapshotMachines = (vms) => ask(forAll(vms, {
  title: 'Snapshot of',
  text: 'A snapshot captures all disks of a VM at one instant.',
  verb: 'Take the snapshot',
  fields: [snapshotField(), { name: 'quiesce', label: 'Freeze the file systems first', help: 'This needs the QEMU guest agent.', type: 'checkbox' }],
  command: ({ name }, { snapshot, quiesce }) => command('vm snapshot', `${name}@${snapshot}`, { quiesce }),
  run: ({ name }, v) => call('POST', path`vms/${name}/snapshot`, v).then(() => `Snapshot ${name}@${v.snapshot} was taken.`),
}));

export function removeMachines(vms) {
  const remove = ({ name }, v, dry) => call('DELETE', path`vms/${name}` + query({ ...v, dry_run: dry }));
  ask(forAll(vms, {
    title: 'Remove',
    verb: 'Remove',
    danger: true,
    fields: [!vms.every(isOff) && { ...forceField, label: 'Cut the power of a running VM', value: true }, purgeField],
    command: ({ name }, v, dry) => command('vm rm', name, { ...v, 'dry-run': dry }),
    dryRun: (vm, v) => remove(vm, v, true).then((r) => [
      `VM ${vm.name} would be ${isOff(r.vm) ? '' : 'powered off and '}removed${r.removed.length ? `, with the volumes ${r.removed.join(', ')}` : ''}. ${removalText(r)}`,
      r.interrupted && `This would interrupt ${r.interrupted}.`, r.kept_ports && `These ports would stay with their volumes: ${r.kept_ports.join(', ')}.`,
      r.kept.length && `These volumes were not created with it, and would stay: ${r.kept.join(', ')}.`, ...warnings(r.warnings) ?? [],
    ]),
    async run(vm, v) {
      leavePage('machines', vm.name);
      const r = await remove(vm, v, false);
      return warned(`VM ${vm.name} was removed. ${removalText(r)}`, r.warnings);
    },
  }));
}
