// How safe a VM is now: what a loss would cost, its copies, its last backup and its last drill.

import { backUpNow, drill, restoreBackup, setBackup } from '../actions/backups.js';
import { protectMachines } from '../actions/placement.js';
import { h } from '../dom.js';
import { copies, copyState, grades, ifLost, rank } from '../judge.js';
import { badge, button, facts, panel, reasons, rowButton } from '../parts.js';
import { mayChange } from '../rights.js';
import { ago, bytes, drillText, duration } from '../text.js';
import { guestDisks } from './devices.js';
import { historyOf } from './past.js';

// copyLines has a line for each host with a copy, with the state of its worst disk.
function copyLines(volumes, cluster) {
  const all = volumes.flatMap(({ where }) => copies(where).map((copy) => ({ at: `${copy.site}/${copy.host}`, ...copyState(where, copy, cluster) })));
  const worst = (states) => (states.length < volumes.length ? { level: 'warn', text: 'lacks a disk' } : states.sort((a, b) => rank[a.level] - rank[b.level])[0]);
  return all.length ? [...Map.groupBy(all, (copy) => copy.at)].map(([at, states]) => h('p', `${at} `, badge(worst(states))))
    : volumes.some(({ where }) => where?.copies.some((copy) => copy.leftover)) ? 'only an old one, which is no longer updated' : 'none';
}

// unreplicated says how much only the VM's own host has.
function unreplicated(vm, places) {
  if (vm.grade === grades.down || places.some((w) => !w || w.unknown)) return 'not known';
  const [sum, age] = [places.reduce((n, w) => n + w.only_bytes, 0), Math.max(...places.map((w) => w.only_for_ms))];
  const oldest = age ? `, the oldest written ${places.some((w) => w.only_for_longer) ? 'over ' : ''}${duration(age)} ago` : '';
  return `${places.some((w) => w.only_at_most) ? 'up to ' : ''}${bytes(sum)}${oldest}`;
}

function backupLines(vm) {
  const backup = vm.if_lost?.site.backup;
  if (!backup) return vm.if_lost ? 'none' : 'not known';
  return [
    h('p', backup.at ? ago(backup.at) : 'none yet', `, at ${backup.target}`), backup.problem && h('div.why.bad', backup.problem),
    mayChange(vm.name) && h('div.buttons', rowButton('Back up now', vm.name, () => backUpNow(vm)), backup.at && rowButton('Restore', vm.name, () => restoreBackup({ name: vm.name, target: backup.target }))),
  ];
}

// safety takes the volumes of the VM's disks, as far as they have been asked for.
export function safety(get, vm, volumes, cluster) {
  const history = historyOf(get, vm);
  const fromBackups = vm.if_lost?.site.backup && get('backup')?.subjects.filter((s) => s.kind === 'vm' && s.name === vm.name);
  const drills = [history, ...fromBackups ?? []].map((each) => each?.last_drill).filter(Boolean);
  const disks = guestDisks(vm).length;
  return panel('Is it safe?', mayChange(vm.name) && [button('Protect', () => protectMachines([vm], cluster)), button('Set up backups', () => setBackup(vm)), button('Drill', () => drill(vm))],
    h('p.lead', badge(vm.grade), vm.grade.meaning),
    facts({
      'If lost now': reasons(ifLost(vm.if_lost, vm.doubtful)),
      Copies: volumes.length && copyLines(volumes, cluster), 'Not replicated': volumes.length && unreplicated(vm, volumes.map((v) => v.where)),
      'Still to fetch': volumes.map((v) => v.where?.tether).filter(Boolean).map((t) => h('div.why.warn', `${bytes(t.missing_bytes)} from ${t.from_backup ? 'a backup' : t.source}`)),
      'Last backup': backupLines(vm),
      'Last drill': drills.length ? reasons(drills.map((d) => ({ level: d.passed ? 'good' : 'bad', text: drillText(d) }))) : history ? 'never' : 'not known',
    }),
    volumes.length > 0 && volumes.length < disks && h('p.remark', `The copies and the unreplicated data are those of ${volumes.length} of its ${disks} disks. The page of each volume has its own.`));
}
