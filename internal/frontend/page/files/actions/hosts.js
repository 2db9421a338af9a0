// Adding, draining, maintaining and removing hosts.

import { call, path, query } from '../api.js';
import { ask } from '../dialog.js';
import { h } from '../dom.js';
import { parseDuration, refuse } from '../parse.js';
import { leavePage } from '../parts.js';
import { command, count, dependentText, moment } from '../text.js';
import { job, names, preview, report, secret, warnings } from './common.js';

export const addHost = (cluster) => ask({
  title: 'Add a host',
  verb: 'Create a join token',
  keep: true,
  fields: [
    { name: 'site', label: 'Site', half: true, help: `A new name, or one of ${names(cluster.sites).join(', ')}.` },
    { name: 'valid', label: 'The token is valid for', value: '1h', half: true },
    { name: 'witness', label: 'The host is a witness', type: 'checkbox', help: 'A witness only votes, and stores no volumes.' },
  ],
  command: ({ site, valid }) => command('host token', [], { site, valid }),
  async run({ site, valid, witness }) {
    const t = await call('POST', 'tokens', { site, valid_ns: parseDuration(valid) * 1e6 });
    return [
      secret('Install the scstore package on the new host, and run this there as root', command('setup', [], { join: t.token, witness })),
      h('p', `The token admits one host to site ${t.site} until ${moment(t.expires_at)}. Keep it secret. It is not shown again.`),
    ];
  },
});

export const revokeJoinToken = ({ id, site }) => ask({
  title: 'Revoke a join token',
  text: `No host can join site ${site} with token ${id} afterwards.`,
  verb: 'Revoke',
  danger: true,
  command: () => command('host token rm', id),
  run: () => call('DELETE', path`tokens/${id}`).then(() => 'The token was revoked.'),
});

const ways = { live: 'live migration', restart: 'shutdown and boot', stopped: 'moved while stopped' };
const remaining = (r) => [
  ...r.vms.filter((vm) => vm.way === 'stays').map((vm) => `VM ${vm.vm} stays: ${vm.reason}.`),
  ...(r.dependents?.map(dependentText) ?? (r.dry_run ? [] : r.left)).map((text) => `Still on the host: ${text}.`),
];
const drainWarnings = (r) => warnings([
  ...r.vms.flatMap((vm) => vm.warnings ?? []), ...r.weakened?.map((s) => `while the host is off, ${s.text}`) ?? [],
  ...r.awaited?.map((d) => `the drain would wait for ${dependentText(d)}`) ?? [],
  ...[...r.interrupted ?? [], ...r.vms.flatMap((vm) => vm.interrupted ?? [])].map((users) => `this has interrupted ${users}`),
]);

function drained(r) {
  if (remaining(r).length) return report('bad', `Do not switch off ${r.host} yet.`, remaining(r), drainWarnings(r));
  return report(drainWarnings(r).length ? 'warn' : 'good', `Host ${r.host} is drained, and can be switched off.`, drainWarnings(r));
}

export const drainHost = ({ name }) => ask({
  title: `Drain ${name}`,
  text: 'Its VMs and volumes move to other hosts, and it takes no new ones until you end the drain.',
  verb: 'Drain',
  danger: true,
  fields: [{ name: 'by', label: 'Finish within', value: '1h', help: 'A VM that cannot migrate live in this time is shut down, and boots at its new host.' }],
  command: (v, dry) => command('host drain', name, { ...v, 'dry-run': dry }),
  dryRun: ({ by }) => call('POST', path`hosts/${name}/leaving`, { within_ms: parseDuration(by), dry_run: true }).then((r) => {
    const moving = r.vms.filter((vm) => vm.way !== 'stays');
    return preview(`${count(moving.length, 'VM')} and ${count(r.volumes, 'other volume')} would move.`,
      remaining(r), drainWarnings(r), moving.map((vm) => `${vm.vm} → ${vm.to}: ${ways[vm.way] ?? vm.way}`));
  }),
  run: ({ by }) => job(path`hosts/${name}/leaving`, { within_ms: parseDuration(by) }, (r) => drained(r.departure)),
});

export const endDrain = ({ name }) => ask({
  title: `End the drain of ${name}`,
  text: 'The host takes VMs and volumes again. Those that have moved stay where they are.',
  verb: 'End the drain',
  command: () => command('host drain', name, { cancel: true }),
  run: () => call('POST', path`hosts/${name}/leaving`, { cancel: true }).then(() => `Host ${name} is in service again.`),
});

export const beginMaintenance = ({ name }) => ask({
  title: `Maintenance of ${name}`,
  text: 'This suspends automatic failover from the host, for example for a reboot. Its VMs are down while it is off. To keep them running, drain the host instead.',
  verb: 'Begin',
  fields: [{ name: 'for', label: 'Duration', value: '30m' }],
  command: (v) => command('host maintain', name, v),
  run: (v) => call('PUT', path`hosts/${name}/maintenance`, { for_ms: parseDuration(v.for) || refuse('the duration must be more than zero') })
    .then((m) => `Host ${name} is under maintenance until ${moment(m.until)}.`),
});

export const endMaintenance = ({ name }) => ask({
  title: `End the maintenance of ${name}`,
  text: 'Other hosts take over again if it does not answer.',
  verb: 'End the maintenance',
  command: () => command('host maintain', name, { end: true }),
  run: () => call('PUT', path`hosts/${name}/maintenance`, { for_ms: 0 }).then(() => `The maintenance of ${name} has ended.`),
});

export function removeHost({ name }) {
  const remove = (v, dry) => call('DELETE', path`hosts/${name}` + query({ ...v, dry_run: dry }));
  ask({
    title: `Remove host ${name}`,
    text: 'A removed host can never rejoin with its data. Drain it first if it still works.',
    verb: 'Remove',
    danger: true,
    fields: [{ name: 'force', label: 'Remove it even if data are lost', type: 'checkbox' }],
    command: (v, dry) => command('host remove', name, { ...v, 'dry-run': dry }),
    dryRun: (v) => remove(v, true).then((r) => preview(`The cluster would lose its copies of ${count(r.volumes, 'volume')}.`,
      r.only_there.length && h('strong', `It still owns these volumes, or has the only current copy of them: ${r.only_there.join(', ')}.`), r.dependents?.map((d) => `Still on the host: ${dependentText(d)}.`),
      r.encryption && `The encryption of its data directory is: ${r.encryption}.`,
      r.secrets?.map((s) => `Its disk has ${s.what}. To replace that, ${s.remedy}.`), r.warnings?.map((text) => `Warning: ${text}.`))),
    async run(v) {
      leavePage('hosts', name);
      const { secrets = [], warnings = [] } = await remove(v, false);
      return [`Host ${name} was removed.`, ...secrets.map((s) => `Its disk has ${s.what}: ${s.remedy}.`),
        ...warnings.map((text) => `Warning: ${text}.`)].join(' ');
    },
  });
}
