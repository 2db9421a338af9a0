// The page of one VM.

import { restoreBackup } from '../actions/backups.js';
import { clone } from '../actions/history.js';
import { migrateMachines, pauseMachines, removeMachines, restartMachines, snapshotMachines, startMachines, stopMachines } from '../actions/machines.js';
import { promoteVolume } from '../actions/promote.js';
import { editMachine, restartChoices } from '../actions/settings.js';
import { path } from '../api.js';
import { h } from '../dom.js';
import { grades, isOff } from '../judge.js';
import { failing, runningJobs } from '../live.js';
import { address, badge, button, card, facts, gauge, heading, link, panel } from '../parts.js';
import { mayChange } from '../rights.js';
import { bytes, count, duration, moment, rate, sentence } from '../text.js';
import { branches } from './branches.js';
import { charts } from './charts.js';
import { devices, guestDisks } from './devices.js';
import { jobCards, phases } from './jobs.js';
import { judge, memory, processor, tags } from './machines.js';
import { past } from './past.js';
import { safety } from './safety.js';

const maxDisksAsked = 4; // for the state of their copies; the verdict is about all disks

const tabs = new Map([
  ['', { title: 'Summary', show: summary }],
  ['devices', { title: 'Disks and network', show: devices }],
  ['charts', { title: 'Charts', show: (get, vm) => charts((span) => get(path`vms/${vm.name}/chart?span=${span}`), vm, false) }],
]);

function buttons(vm, cluster) {
  if (vm.grade === grades.down) {
    const verdict = { ...vm.if_lost?.host, owner: vm.host };
    return [
      button('Promote', () => promoteVolume(vm.disks[0].volume, verdict, cluster), verdict.loss === 'everything' ? '' : 'primary'),
      verdict.backup?.at && button('Restore a backup', () => restoreBackup({ name: vm.name, target: verdict.backup.target })),
    ];
  }
  const open = (view, label) => h('a.button', { href: address(view, vm.name) }, label);
  return [
    isOff(vm) ? button('Start', () => startMachines([vm]), 'primary') : [
      open('console', 'Console'), open('screen', 'Screen'), button('Stop', () => stopMachines([vm])), button('Restart', () => restartMachines([vm])),
      vm.state === 'paused' || vm.state === 'asleep' ? button('Resume', () => startMachines([vm], 'Resume'), 'primary') : button('Pause', () => pauseMachines([vm])),
    ],
    cluster.hosts.length > 1 && button('Migrate', () => migrateMachines([vm], cluster)),
    button('Snapshot', () => snapshotMachines([vm])), button('Clone', () => clone(vm)), button('Remove', () => removeMachines([vm])),
  ];
}

export function machine(get, cluster, name, tab) {
  const [found, usage, jobs] = [get(path`vms/${name}`), get('usage'), get(runningJobs)?.jobs];
  if (!found) return null;
  const doubtful = failing(path`vms/${name}`) || !cluster.majority;
  const vm = { ...judge(found, !isOff(found) && usage?.find((u) => u.vm === found.name), cluster, get('safety'), !doubtful && found.if_lost?.grade), of: 'vm', doubtful };
  const open = tabs.get(tab) ?? tabs.get('');
  return [
    heading(vm.name, mayChange(vm.name) && buttons(vm, cluster)),
    h('div', vm.trouble && h(`div.alert.${vm.trouble.level}`, h('p', sentence(vm.trouble.text)))),
    jobCards(jobs?.filter((job) => job.about === vm.name)),
    h('div.tabs', [...tabs].map(([key, each]) => h('a', { href: `${address('machines', vm.name)}/${key}`, 'aria-current': each === open && 'page' }, each.title))),
    open.show(get, vm, cluster),
  ];
}

function summary(get, vm, cluster) {
  const moves = get(path`vms/${vm.name}/history`)?.migrations ?? [];
  const volumes = guestDisks(vm).slice(0, maxDisksAsked).map((d) => get(path`volumes/${d.volume}`)).filter(Boolean);
  const snapshots = (vm.snapshots ?? []).map((name) => ({
    name, created_at: volumes[0]?.snapshots?.find((s) => s.name === name)?.created_at, incomplete: Object.hasOwn(vm.incomplete_snapshots ?? {}, name),
  }));
  return [
    branches(volumes),
    h('div.columns', safety(get, vm, volumes, cluster), description(vm)),
    past(get, vm, snapshots),
    moves.length > 0 && card('Migrations', moves.slice(-5).reverse().map(migration)),
  ];
}

function description(vm) {
  const { use } = vm;
  return panel('VM', mayChange(vm.name) && button('Edit', () => editMachine(vm)), facts({
    State: [badge(vm.verdict), !vm.trouble && vm.detail && ` ${vm.detail}`], Host: vm.host, Description: vm.description, Tags: tags(vm),
    Size: `${count(vm.cpus, 'processor')}, ${bytes(vm.memory_bytes)} of memory`,
    Addresses: vm.nets?.map((n) => h('p', `${n.address} in ${n.network}`, n.public && `, public ${n.public}`)),
    Disks: guestDisks(vm).map((d) => h('p', link('volumes', d.volume), `, ${bytes(d.size_bytes)}`)), 'CD drive': vm.cdrom,
    ...(use && {
      Processors: gauge('processors in use', processor(vm)), Memory: memory(vm),
      'Disk I/O': `reads ${rate(use.read_bytes_per_second)}, writes ${rate(use.written_bytes_per_second)}`,
      Network: `sends ${rate(use.sent_bytes_per_second)}, receives ${rate(use.received_bytes_per_second)}`,
    }),
    'If it fails': new Map(restartChoices).get(vm.restart), 'Pending until a restart': vm.pending?.join(', '), Created: vm.created_at && moment(vm.created_at),
  }));
}

const migration = (m) => h('div.migration',
  h('p', h('strong', `${m.from} → ${m.to}`), h('span.muted', m.begun_at && ` ${moment(m.begun_at)}`, `, took ${duration(m.total_ms)}`, !!m.pause_ms && `, paused for ${duration(m.pause_ms)}`)),
  m.error && h('p.why.bad', m.error), phases(m.steps ?? []));
