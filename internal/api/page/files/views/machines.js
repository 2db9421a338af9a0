// The machines, and one of them.

import { createMachine, migrateMachine, snapshotMachine, startMachine, stopMachine } from '../actions.js';
import { path } from '../api.js';
import { h } from '../dom.js';
import { downText, ifLost, machineState, machineTrouble, rank } from '../judge.js';
import { runningJobs } from '../live.js';
import { address, badge, button, card, facts, gauge, heading, link, reasons } from '../parts.js';
import { compare, table } from '../table.js';
import { bytes, count, duration, moment } from '../text.js';
import { jobCards, phases } from './jobs.js';

// judge adds to a machine what is wrong with it. down and shortfall are its entries in the API's safety.
function judge(vm, use, cluster, safety) {
  const down = safety?.down.find((v) => v.vm && v.name === vm.name);
  const shortfall = safety?.shortfalls.find((s) => (s.vm ? s.name === vm.name : vm.disks?.some((d) => d.volume === s.name)));
  const trouble = down ? { level: 'bad', text: `it is ${downText(down)}` } : machineTrouble(vm, use, cluster);
  return { ...vm, use, down, shortfall, verdict: machineState(vm, cluster, down), trouble };
}

// judged returns the machines with their use and their trouble, the worst first.
export function judged(get, cluster) {
  const [usage, safety] = [new Map(get('usage')?.map((u) => [u.vm, u])), get('safety')];
  const order = (vm) => rank[vm.trouble?.level ?? (vm.shortfall ? 'warn' : 'good')];
  return get('vms')?.vms.map((vm) => judge(vm, usage.get(vm.name), cluster, safety)).sort((a, b) => order(a) - order(b) || compare(a.name, b.name));
}

const processor = ({ use, cpus }) => use && Math.min(1, use.cpus / cpus);
const disk = ({ use }) => use && use.read_bytes_per_second + use.written_bytes_per_second;
const network = ({ use }) => use && use.sent_bytes_per_second + use.received_bytes_per_second;
const rate = (n) => n != null && `${bytes(n)}/s`;
const used = (vm) => vm.use && Math.min(vm.use.memory_bytes, vm.memory_bytes);
const memory = (vm) => vm.use && gauge('memory in use', used(vm) / vm.memory_bytes, bytes(used(vm)), 1); // guests fill it with caches
const tags = (vm) => (vm.tags ?? []).map((tag) => h('span.tag', tag));

export function machines(get, cluster) {
  const [vms, images, networks] = [judged(get, cluster), get('images')?.volumes, get('networks')];
  const names = (list) => list.map((one) => one.name);
  return vms && [
    heading('VMs', images && networks && button('Create a VM', () => createMachine(names(images), names(networks)), 'primary')),
    h('div.card', table('VM', vms, [
      { title: 'Name', value: (vm) => vm.name, show: (vm) => link('machines', vm.name) },
      { title: 'State', value: (vm) => [vm.verdict.text, vm.trouble?.text, vm.shortfall?.text].filter(Boolean).join(': '),
        show: (vm) => [badge(vm.verdict), vm.trouble && h(`p.why.${vm.trouble.level}`, vm.trouble.text), vm.shortfall && h('p.why.warn', vm.shortfall.text)] },
      { title: 'Host', value: (vm) => vm.host },
      { title: 'Address', wide: true, value: (vm) => vm.nets?.map((n) => n.address).join(' ') },
      { title: 'Processors', wide: true, unit: 'part', value: processor, show: (vm) => vm.use && gauge('processors in use', processor(vm)) },
      { title: 'Memory', wide: true, unit: 'bytes', value: used, show: memory },
      { title: 'Disk', wide: true, unit: 'bytes/s', value: disk, show: (vm) => rate(disk(vm)) },
      { title: 'Network', wide: true, unit: 'bytes/s', value: network, show: (vm) => rate(network(vm)) },
      { title: 'Tags', wide: true, value: (vm) => vm.tags?.join(' '), show: tags },
    ])),
  ];
}

export function machine(get, cluster, name) {
  const [found, usage, history, jobs] = [get(path`vms/${name}`), get('usage'), get(path`vms/${name}/history`), get(runningJobs)?.jobs];
  if (!found) return null;
  const vm = judge(found, usage?.find((u) => u.vm === found.name), cluster, get('safety'));
  const { use } = vm;
  const off = vm.state === 'stopped' || vm.state === 'failed';
  const open = (view, label) => !off && document.body.dataset.acts === 'true' && h('a.button', { href: address(view, vm.name) }, label);
  return [
    heading(vm.name,
      off ? button('Start', () => startMachine(vm), 'primary') : button('Stop', () => stopMachine(vm)),
      button('Migrate', () => migrateMachine(vm, cluster)), button('Snapshot', () => snapshotMachine(vm)), open('console', 'Console'), open('screen', 'Screen')),
    h('div', vm.trouble && h(`div.alert.${vm.trouble.level}`, h('p', vm.trouble.text))),
    jobCards(jobs?.filter((job) => job.about === vm.name)),
    h('div.columns',
      card('VM', facts({
        State: [badge(vm.verdict), !vm.trouble && vm.detail && ` ${vm.detail}`], Host: vm.host, 'If lost now': reasons(ifLost(vm.if_lost)),
        Description: vm.description, Tags: tags(vm),
        Size: `${count(vm.cpus, 'processor')}, ${bytes(vm.memory_bytes)}`,
        Addresses: vm.nets?.map((n) => h('p', `${n.address} in ${n.network}`, n.public && `, public ${n.public}`)),
        Disks: vm.disks.filter((d) => d.volume && !d.seed && !d.variables).map((d) => h('p', link('volumes', d.volume), `, ${bytes(d.size_bytes)}`)),
        Snapshots: vm.snapshots?.map((s) => (Object.hasOwn(vm.incomplete_snapshots ?? {}, s) ? `${s} (incomplete)` : s)).join(', '),
        'Restart after a failure': vm.restart, 'At its next start': vm.pending?.join(', '), Created: vm.created_at && moment(vm.created_at),
      })),
      card('Use', use ? facts({
        Processors: gauge('processors in use', processor(vm)), Memory: memory(vm),
        Disk: `reads ${rate(use.read_bytes_per_second)}, writes ${rate(use.written_bytes_per_second)}`,
        Requests: `${Math.round(use.requests_per_second)} a second` + (use.latency_ms ? `, ${duration(use.latency_ms)} each` : ''),
        Network: `sends ${rate(use.sent_bytes_per_second)}, receives ${rate(use.received_bytes_per_second)}`,
      }) : h('p.muted', off ? 'It does not run.' : 'No figures yet.'))),
    !!history?.migrations?.length && card('Migrations', history.migrations.slice(-5).reverse().map(migration)),
  ];
}

const migration = (m) => h('div.migration',
  h('p', h('strong', `${m.from} → ${m.to}`), h('span.muted', m.begun_at && ` ${moment(m.begun_at)}`, `, took ${duration(m.total_ms)}`, !!m.pause_ms && `, paused for ${duration(m.pause_ms)}`)),
  m.error && h('p.why.bad', m.error), phases(m.steps ?? []));
