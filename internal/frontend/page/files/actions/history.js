// Going back in time. A subject is {name, of}, where of is vm or volume, or empty for a folder. A state is {name, label}: a
// snapshot or a restore point.

import { call, path, query } from '../api.js';
import { ask, askAfter } from '../dialog.js';
import { isOff } from '../judge.js';
import { note } from '../notes.js';
import { durationText, parseCount, parseDuration, parseSize, sizeText } from '../parse.js';
import { address } from '../parts.js';
import { hasRole } from '../rights.js';
import { bytes, command, commands, count, moment } from '../text.js';
import { fullName, nameFields, preview, removalText, timestampName, warned, warnings } from './common.js';
import { closeField } from './volumes.js';

const periods = ['hourly', 'daily', 'weekly', 'monthly'];

const policyFields = (p, of) => [
  { name: 'keep', label: 'Keep restore points for', value: durationText(p.keep_ms), help: 'For example 12h or 7d. They are a second apart at first, and thin out with age.' },
  ...periods.map((period) => ({ name: period, label: `Number of ${period} snapshots`, value: p[period], half: true })),
  { name: 'max-size', label: 'Space limit', value: sizeText(p.max_bytes), half: true, more: true },
  { name: 'zone', label: 'Time zone, if not UTC', value: p.zone, half: true, more: true },
  { name: 'drill-every', label: 'Run a drill every', value: durationText(p.drill_every_ms), half: true, more: true, when: () => of !== 'volume' },
  { name: 'drill-port', label: 'TCP port that a drill waits for', value: p.drill_port, half: true, more: true, when: () => of !== 'volume' },
  { name: 'lock', label: 'Lock: delay any reduction by', value: durationText(p.lock_ms), more: true, when: () => hasRole('admin'), help: 'Not even an admin can shorten this delay.' },
].map((field) => ({ ...field, optional: true }));

const policyOf = (v) => ({
  keep_ms: parseDuration(v.keep), max_bytes: parseSize(v['max-size'], 1), zone: v.zone, lock_ms: parseDuration(v.lock),
  drill_every_ms: parseDuration(v['drill-every']), drill_port: parseCount(v['drill-port'], 'port'),
  ...Object.fromEntries(periods.map((period) => [period, parseCount(v[period], 'number of snapshots')])),
});

// setHistory begins with the subject's own policy, which is stored under the name of a volume, or else with the inherited one.
export const setHistory = ({ name, of, disks }, inherited = { keep_ms: 7 * 864e5 }) => askAfter(async () => {
  const own = (await call('GET', 'history/policies')).find((s) => s.name === (disks?.[0].volume ?? name))?.policy;
  const removes = (v) => !Object.values(v).some(Boolean);
  const set = (v, dry) => call('POST', 'history/policies', { name, of, policy: removes(v) ? undefined : policyOf(v), dry_run: dry });
  const remarks = (r) => [...r.warnings ?? [], ...(r.next_at ? [`the policy is locked, so the change takes effect at ${moment(r.next_at)}`] : [])];
  return {
    title: `Retention for ${name}`,
    text: own && 'Empty all fields to remove this policy. That of the folder above then applies.',
    verb: 'Save',
    fields: policyFields(own ?? { ...inherited, lock_ms: 0 }, of),
    command: (v, dry) => command(removes(v) ? 'history rm' : 'history set', name, { ...v, [of]: !!of, 'dry-run': dry }),
    dryRun: (v) => set(v, true).then((r) => preview(`${count(r.expiring_points, 'restore point')} and ${count(r.expiring_snapshots, 'snapshot')} would expire.`, warnings(remarks(r)))),
    run: (v) => set(v, false).then((r) => warned(`The retention for ${name} was saved.`, remarks(r))),
  };
});

const replaced = (disk) => `${disk.snapshot.replace(/@.*/, '')}: ${bytes(disk.lost_bytes)} written since then would be replaced.`;
const rolledBack = (name, state, r) =>
  `${name} was rolled back to ${state.label}${r.restarted ? ', and restarted' : ''}.${r.undo ? ' Its state from before is now a restore point.' : ''}`;

export function rollBackMachine(vm, state) {
  const roll = (v, dry) => call('POST', path`vms/${vm.name}/rollback`, { snapshot: state.name, restart: v.restart, keep_newer: true, dry_run: dry });
  ask({
    title: `Roll back ${vm.name}`,
    text: `Its disks return to ${state.label}. Newer snapshots stay.`,
    verb: 'Roll back',
    danger: true,
    fields: [!isOff(vm) && { name: 'restart', label: 'Cut the power, and start the VM again afterwards', type: 'checkbox', value: true }],
    command: (v, dry) => command('vm rollback', `${vm.name}@${state.name}`, { ...v, 'keep-newer': true, 'dry-run': dry }),
    dryRun: (v) => roll(v, true).then((r) => preview(r.disks.map(replaced),
      r.restarted && 'The VM would lose power, and everything written to its disks since then would be replaced. The amount cannot be counted while it runs.',
      r.kept.map((name) => `${name} was not a disk of the VM then, and would stay as it is.`), r.detached?.map((name) => `${name} has been detached since, and would stay as it is.`))),
    run: (v) => roll(v, false).then((r) => rolledBack(`VM ${vm.name}`, state, r)),
  });
}

export function rollBackVolume({ name }, state) {
  const full = `${name}@${state.name}`;
  const roll = (v, dry) => call('POST', path`volumes/${full}/rollback` + query({ ...v, dry_run: dry }));
  ask({
    title: `Roll back ${name}`,
    text: `The volume returns to ${state.label}.`,
    verb: 'Roll back',
    danger: true,
    fields: [closeField],
    command: (v, dry) => command('volume rollback', full, { ...v, 'dry-run': dry }),
    dryRun: (v) => roll(v, true).then((r) => preview(replaced(r))),
    run: (v) => roll(v, false).then((r) => rolledBack(`Volume ${name}`, state, r)),
  });
}

// clonePresent removes its snapshot again if the clone is refused.
async function clonePresent(from, snapshot, name) {
  const { volumes } = await call('POST', path`vms/${from}/snapshot`, { snapshot });
  try {
    await call('POST', 'vms', { name, from, snapshot });
  } catch (error) {
    const parts = error.code === 'indeterminate' ? [] : volumes.map((volume) => `${volume}@${snapshot}`).reverse();
    for (const part of parts) await call('DELETE', path`volumes/${part}`).catch(note);
    throw error;
  }
}

// clone takes a snapshot of a VM first if it gets no state.
export function clone({ name, of, cdrom }, state) {
  const snapshot = state?.name ?? `clone-${timestampName()}`;
  ask({
    title: `Clone ${name}`,
    text: `The clone is created at host ${document.body.dataset.host} from ${state?.label ?? `a new snapshot, ${snapshot}`}. It takes space only for what it changes.${cdrom ? ' Its CD drive is empty.' : ''}`,
    verb: 'Clone',
    fields: nameFields('Name of the clone', { value: `${hasRole('operator') ? name : name.replace(/^[^/]*\//, '')}-clone` }).map((f) => (f.options ? { ...f, value: name.split('/')[0] } : f)),
    command: (v) => commands(!state && command('vm snapshot', `${name}@${snapshot}`), command(`${of} clone`, [`${name}@${snapshot}`, fullName(v)])),
    async run(v) {
      if (!state) await clonePresent(name, snapshot, fullName(v));
      else if (of === 'vm') await call('POST', 'vms', { name: fullName(v), from: name, snapshot });
      else await call('POST', 'volumes', { name: fullName(v), from: `${name}@${snapshot}` });
      location.hash = address(of === 'vm' ? 'machines' : 'volumes', fullName(v));
      return `The clone ${fullName(v)} was created.`;
    },
  });
}

// removeMachineSnapshot removes it from the first disk last, so that it stays listed if the removal is interrupted.
export function removeMachineSnapshot(vm, state) {
  const full = `${vm.name}@${state.name}`;
  const parts = vm.snapshot_disks[state.name].filter((d) => d.volume).map((d) => `${d.volume}@${state.name}`).reverse();
  const remove = async (dry) => {
    const lines = [];
    for (const part of parts) {
      const r = await call('DELETE', path`volumes/${part}` + query({ dry_run: dry })).catch((error) => (error.code === 'not_found' ? null : Promise.reject(error)));
      lines.unshift(r && `${part} would be removed. ${removalText(r)}`);
    }
    return lines;
  };
  ask({
    title: `Remove ${full}`,
    verb: 'Remove',
    danger: true,
    command: (_, dry) => command('vm rm', full, { 'dry-run': dry }),
    dryRun: () => remove(true).then(preview),
    run: () => remove(false).then(() => `Snapshot ${full} was removed.`),
  });
}
