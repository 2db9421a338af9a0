// Where the copies of a volume, a VM or a folder are kept, and what happens when a host is lost.

import { call, path } from '../api.js';
import { ask, askAfter } from '../dialog.js';
import { h } from '../dom.js';
import { members } from '../judge.js';
import { durationText, parseCount, parseDuration, refuse } from '../parse.js';
import { command, commands, count, placementText } from '../text.js';
import { aboutPlacement, preview, warned, warnings } from './common.js';
import { forAll } from './several.js';

// placementForm returns the fields for a placement, and functions that turn their values into flags and into a request. It
// begins with the present placement, so that all copies stay unless a person changes a field.
function placementForm(now, cluster) {
  const kept = [...(now.sites ?? []), now.former_site].filter(Boolean);
  const sites = [...new Set([...members(cluster).filter((host) => !host.witness).map((host) => host.site), ...kept])];
  const chosen = (v) => sites.filter((site) => v['at ' + site]);
  const local = (v) => parseCount(v['local-copies'], 'number of local copies', 1);
  const onlyLocal = (v) => v['local-copies'] > 1 && !chosen(v).length && !(+v.copies > v['local-copies']);
  const mode = (v) => (onlyLocal(v) ? '' : v.mode);
  const times = (v) => ({ degrade_after_ms: v.mode === 'sync' || v['local-copies'] > 1 ? now.degrade_after_ms : 0, lease_ms: v.failover === 'auto' ? now.lease_ms : 0 }); // they stay while they apply
  return {
    fields: [
      ...sites.map((site) => ({
        name: 'at ' + site, label: `A copy at ${site}${site === now.former_site ? ', its former site' : ''}`, type: 'checkbox', value: !now.copy_count && kept.includes(site),
      })),
      { name: 'copies', label: 'Or a number of copies', value: now.copy_count, optional: true, help: 'scstore then chooses the sites. The original counts, so 1 means no second copy.' },
      { name: 'local-copies', label: 'Local copies', value: now.local_copies, optional: true,
        help: "So many hosts at the owner's site have it, including the owner. Flushes wait for them." },
      { name: 'mode', label: 'Replication', value: now.local_copies && !kept.length ? 'async' : now.mode, when: (v) => !onlyLocal(v), options: [
        ['async', 'Asynchronous: copies follow within moments'], ['sync', 'Synchronous: each flush waits for a copy'], ['lazy', 'Lazy: data are copied only when read; no protection']] },
      { name: 'failover', label: 'Failover', value: now.failover, options: [['manual', 'Manual: a person decides'], ['auto', 'Automatic: another host takes over']] },
      { name: 'max-loss', label: 'Acceptable loss of recent writes', value: durationText(now.max_loss_ms), optional: true, when: (v) => v.failover === 'auto',
        help: 'For example 30s. Asynchronous replication needs this for an automatic failover.' },
    ],
    flags: (v) => ({
      replicas: chosen(v).join(), copies: v.copies, 'local-copies': v['local-copies'], mode: mode(v), failover: v.failover, 'max-loss': v['max-loss'],
      'degrade-after': times(v).degrade_after_ms < 0 ? 'never' : durationText(times(v).degrade_after_ms), lease: durationText(times(v).lease_ms),
    }),
    request(v) {
      if (chosen(v).length ? v.copies : !v.copies && !local(v)) refuse('choose either sites or a number of copies');
      return {
        sites: chosen(v), copy_count: parseCount(v.copies, 'number of copies', 1), local_copies: local(v), mode: mode(v), failover: v.failover,
        max_loss_ms: parseDuration(v['max-loss']), ...times(v),
      };
    },
  };
}

const copyCount = (p) => p.copy_count || (p.copies?.filter((copy) => !copy.leftover || copy.owner).length ?? 1);

// comparison says which protection a volume would give up for a new placement.
async function comparison(name, next) {
  const now = await call('GET', path`volumes/${name}/placement`);
  const kept = (now.copies ?? []).filter((copy) => !copy.owner && !copy.leftover && !copy.lazy);
  const staysLocal = (copy) => next.local_copies > 1 && copy.site === now.copies.find((other) => other.owner)?.site;
  const losses = [
    now.local_copies > Math.max(next.local_copies, 1) && next.local_copies > 1 && 'some of its local copies',
    ...kept.filter((copy) => !staysLocal(copy) && (next.mode === 'lazy' || (!next.copy_count && !next.sites.includes(copy.site)))).map((copy) => `its copy at ${copy.site}/${copy.host}`),
    next.copy_count && next.copy_count < copyCount(now) && `${copyCount(now) - next.copy_count} of its ${copyCount(now)} copies`,
    (now.mode === 'sync' || now.local_copies > 1) && next.mode !== 'sync' && next.local_copies < 2 && 'synchronous replication', now.failover === 'auto' && next.failover !== 'auto' && 'automatic failover',
  ].filter(Boolean);
  return [`${name} would have ${placementText(next)}.`, losses.length && h('strong', `It would lose ${losses.join(', ')}.`)];
}

const presentText = (now) => `Now: ${placementText(now)}.${now.inherited ? ' After a change here, the default of the folder no longer applies.' : ''}`;

export const placeVolume = ({ name }, cluster) => askAfter(async () => {
  const now = await call('GET', path`volumes/${name}/placement`);
  const form = placementForm(now, cluster);
  return {
    title: `Place ${name}`,
    text: presentText(now),
    verb: 'Place',
    fields: form.fields,
    command: (v) => command('placement set', name, form.flags(v)),
    dryRun: (v) => comparison(name, form.request(v)).then(preview),
    run: (v) => call('PUT', path`volumes/${name}/placement`, form.request(v)).then((set) => warned(`${name} was placed.`, set.warnings)),
  };
});

// protectMachines sets the placement of the first disks, which the host extends to the whole VMs.
export const protectMachines = (vms, cluster) => askAfter(async () => {
  const now = vms.length === 1 && await call('GET', path`volumes/${vms[0].disks[0].volume}/placement`);
  const form = placementForm(now || { copy_count: 2 }, cluster);
  return forAll(vms, {
    title: 'Protect',
    text: now ? presentText(now) : 'This replaces their placements.',
    verb: 'Protect',
    fields: [...form.fields, vms.some((vm) => vm.restart !== 'anywhere') &&
      { name: 'restart', label: 'Boot the VM at the host that takes over', type: 'checkbox', value: true, when: (v) => v.failover === 'auto' }],
    command: (vm, v) => commands(v.restart && command('vm set', vm.name, { restart: 'anywhere' }), command('placement set', vm.disks[0].volume, form.flags(v))),
    dryRun: async (vm, v) => comparison(vm.disks[0].volume, form.request(v)),
    async run(vm, v) {
      const request = form.request(v);
      if (v.restart) await call('POST', path`vms/${vm.name}/change`, { restart: 'anywhere' });
      const set = await call('PUT', path`volumes/${vm.disks[0].volume}/placement`, request);
      return warned(`The placement of ${vm.name} was saved.`, aboutPlacement(set.warnings));
    },
  });
});

// setDefault gives a folder a default placement.
export function setDefault(folder, now, cluster) {
  const form = placementForm(now, cluster);
  const set = (v, dry) => call('POST', 'placements', { folder, placement: form.request(v), dry_run: dry });
  const where = folder === '/' ? 'the whole cluster' : folder;
  ask({
    title: `Copies for ${where}`,
    text: 'This is the default for all present and future volumes that have no placement of their own.',
    verb: 'Set the default',
    fields: form.fields,
    command: (v, dry) => command('placement set', folder, { ...form.flags(v), 'dry-run': dry }),
    dryRun: (v) => set(v, true).then((d) => preview(`${count(d.changed ?? 0, 'volume')} would get another placement.`, warnings(d.warnings))),
    run: (v) => set(v, false).then((d) => warned(`The default for ${where} was set, and ${count(d.changed ?? 0, 'volume')} got another placement.`, d.warnings)),
  });
}
