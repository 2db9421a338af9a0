// Backups and drills. A subject is as in history.js.

import { call, path, query } from '../api.js';
import { ask, askAfter } from '../dialog.js';
import { durationText, parseCount, parseDuration, refuse } from '../parse.js';
import { address } from '../parts.js';
import { bytes, command, count, drillText, moment } from '../text.js';
import { job, names, preview, report, warned, warnings } from './common.js';

async function statusWithTargets() {
  const status = await call('GET', 'backup');
  if (!status.targets.length) refuse('the cluster has no backup target', 'an admin of the cluster adds one under Backups');
  return status;
}

export const setBackup = ({ name, of }, present) => askAfter(async () => {
  const { targets, policies } = await statusWithTargets();
  const now = present ?? policies.find((p) => p.name === name) ?? { keep_ms: 30 * 864e5, every_ms: 1e4 };
  const set = (v, dry) => call('POST', 'backup/policies', { name, of, target: v.to, keep_ms: parseDuration(v.keep), every_ms: parseDuration(v.every), dry_run: dry });
  return {
    title: `Backups of ${name}`,
    verb: 'Save',
    fields: [
      { name: 'to', label: 'Target', options: names(targets), value: now.target },
      { name: 'every', label: 'Send the changes every', value: durationText(now.every_ms), half: true },
      { name: 'keep', label: 'Keep backups for', value: durationText(now.keep_ms), half: true },
    ],
    command: (v, dry) => command('backup set', name, { ...v, [of]: !!of, 'dry-run': dry }),
    dryRun: (v) => set(v, true).then((r) => preview(`VMs and volumes covered: ${r.covers}. Their backups at ${v.to} would expire after ${v.keep}.`, warnings(r.warnings))),
    run: (v) => set(v, false).then((r) => warned(`The backup policy for ${name} was saved.`, r.warnings)),
  };
});

export function unsetBackup({ name, target }) {
  const unset = (dry) => call('POST', 'backup/policies', { name, target, remove: true, dry_run: dry });
  ask({
    title: `Stop the backups of ${name}`,
    verb: 'Stop the backups',
    danger: true,
    command: (_, dry) => command('backup unset', name, { to: target, 'dry-run': dry }),
    dryRun: () => unset(true).then((r) => preview(`This policy would send no more backups to ${target}. VMs and volumes covered: ${r.covers}.`, warnings(r.warnings))),
    run: () => unset(false).then((r) => warned(`The backup policy for ${name} was removed.`, r.warnings)),
  });
}

export const backUpNow = ({ name, of }) => askAfter(async () => ({
  title: `Back up ${name} now`,
  verb: 'Back up',
  fields: [{ name: 'to', label: 'Target', options: names((await statusWithTargets()).targets) }],
  command: ({ to }) => command('backup now', name, { to, [of]: true }),
  run: ({ to }) => job('backup/now', { name, of, target: to }, ({ backup: { backups } }) => {
    const failures = backups.filter((b) => b.failure).map((b) => `${b.name} was not backed up: ${b.failure}`);
    return failures.length ? report('bad', failures) : `${name} is backed up at ${to}.`;
  }),
}));

function sourceText(series, all) {
  if (series.other_cluster) return `, cluster ${series.cluster.slice(0, 8)}`;
  return all.some((s) => s.other_cluster) ? ', this cluster' : '';
}

export const restoreBackup = ({ name, target }) => askAfter(async () => {
  const list = await call('GET', 'backups' + query({ name, from: target }));
  const backups = list.series.flatMap((s) => (s.backups ?? []).map((b) => ({ ...b, label: moment(b.at) + sourceText(s, list.series) }))).sort((a, b) => Date.parse(b.at) - Date.parse(a.at));
  if (!backups.length) refuse(`no backup of ${name} was found at ${target}`, list.warnings?.join('; '));
  // The newest backup may be that of a rehearsal or a namesake, so only the one that the cluster would choose is preselected.
  const meant = await call('POST', 'backup/restore', { name, target, as: `${name}-${Date.now()}`, dry_run: true }).catch((refusal) => ({ refusal }));
  const options = [...(meant.backup ? [] : [['', 'Choose one']]), ...backups.map((b) => [b.id, `${b.label} (${b.id})`])];
  const renamed = ({ as }) => (as === name ? '' : as);
  return {
    title: `Restore ${name}`,
    text: `This creates a new VM or volume at host ${document.body.dataset.host}, and overwrites nothing. You can use it while its data are still being fetched.`,
    verb: 'Restore',
    fields: [{ name: 'id', label: 'Backup', options, value: meant.backup?.id, help: meant.refusal?.message }, { name: 'as', label: 'Name', value: `${name}-restored` }],
    command: (v) => command('backup restore', name, { from: target, id: v.id, as: renamed(v) }),
    async run(v) {
      const r = await call('POST', 'backup/restore', { name, target, id: v.id, as: renamed(v) });
      location.hash = address(r.vm ? 'machines' : 'volumes', r.name);
      return warned(`${r.name} can be used now. It needs the target until Backups no longer lists its restore.`, r.warnings);
    },
  };
});

export const verifyBackups = ({ name, target }) => ask({
  title: `Verify the backups of ${name}`,
  text: `This reads all their data from ${target}, and checks them.`,
  verb: 'Verify',
  command: () => command('backup verify', name, { from: target }),
  run: () => job('backup/verify', { name, target }, ({ verification: r }) => (r.damage.length
    ? report('bad', `${r.damaged_backups} of ${count(r.backups, 'backup')} of ${name} are damaged.`, r.damage.slice(0, 5).map((d) => `${d.object} is ${d.missing ? 'missing' : 'damaged'}.`))
    : warned(`No damage was found in ${count(r.backups, 'backup')} of ${name}; ${bytes(r.read_bytes)} were read.`, r.warnings))),
});

export const drill = ({ name, if_lost: ifLost }) => ask({
  title: `Failover drill for ${name}`,
  text: 'A clone boots on an isolated network, and is removed afterwards. The VM itself is not affected.',
  verb: 'Run the drill',
  fields: [
    { name: 'from', label: 'Boot from', optional: true, options: [['', 'the copy at the host that would take over'], ...[ifLost?.site.backup].filter(Boolean).map((b) => [b.target, `the backup at ${b.target}`])] },
    { name: 'port', label: 'TCP port that must answer', optional: true, help: 'Empty: the drill waits for the QEMU guest agent.' },
  ],
  command: (v) => command('vm drill', name, v),
  run: (v) => job(path`vms/${name}/drill`, { from: v.from, port: parseCount(v.port, 'port', 1) }, ({ drill: r }) =>
    report(r.passed ? 'good' : 'bad', r.verdicts.map((each) => `Drill for ${each.vm}: ${drillText(each)}`), warnings(r.warnings))),
});

export function addTarget() {
  const bucket = (v) => v.url.startsWith('s3://');
  const newKey = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, '0')).join('');
  ask({
    title: 'Add a backup target',
    verb: 'Add',
    fields: [
      { name: 'name', label: 'Name' },
      { name: 'url', label: 'Location', help: 's3://BUCKET/PREFIX, or the absolute path of a directory that all hosts share.' },
      { name: 'endpoint', label: 'Endpoint', half: true, when: bucket, help: 'For example https://s3.example.com.' },
      { name: 'region', label: 'Region', optional: true, half: true, when: bucket },
      { name: 'access_key', label: 'Access key', half: true, when: bucket },
      { name: 'secret_key', label: 'Secret key', type: 'password', half: true, when: bucket },
      { name: 'key', label: 'Encryption key', type: 'textarea', value: newKey, help: 'This key is new. For a target that already has backups, paste their key instead.' },
      { name: 'read_only', label: 'Only restore from it, as for a rehearsal', type: 'checkbox' },
      { name: 'saved', label: 'I have saved the encryption key outside the cluster', type: 'checkbox', required: true, help: 'It is not shown again. If the cluster is lost, no backup can be restored without it.' },
    ],
    command: (v) => command('backup target add', [v.name || 'NAME', v.url || 'LOCATION'], { 'key-file': 'FILE', endpoint: v.endpoint, region: v.region, 'read-only': v.read_only }),
    run: ({ saved, key, endpoint, ...v }) => call('POST', 'backup/targets', {
      ...v, key: key.replace(/^#.*|\s/gm, ''), endpoint: endpoint && !endpoint.includes('://') ? `https://${endpoint}` : endpoint,
    }).then((r) => warned(`Backup target ${v.name} was added.`, r.warnings)),
  });
}

export const removeTarget = ({ name }) => ask({
  title: `Remove backup target ${name}`,
  text: 'The backups stay at the target, but the cluster forgets their encryption key. Make sure that you have a copy of it.',
  verb: 'Remove',
  danger: true,
  command: () => command('backup target rm', name),
  run: () => call('DELETE', path`backup/targets/${name}`).then((r) => warned(`Backup target ${name} was removed.`, r.warnings)),
});
