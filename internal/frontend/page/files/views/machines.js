// The list of VMs.

import { createMachine } from '../actions/create.js';
import { migrateMachines, removeMachines, restartMachines, snapshotMachines, startMachines, stopMachines } from '../actions/machines.js';
import { protectMachines } from '../actions/placement.js';
import { h } from '../dom.js';
import { downText, gradeOf, isSilent, hostOf, machineState, machineTrouble, rank } from '../judge.js';
import { failing } from '../live.js';
import { badge, button, gauge, heading, link } from '../parts.js';
import { mayChange, mayCreate } from '../rights.js';
import { compare, table } from '../table.js';
import { bytes, rate } from '../text.js';

// judge adds to a machine what is wrong with it. down and shortfall are its entries in the API's safety.
export function judge(vm, use, cluster, safety, grade) {
  const down = safety?.down.find((v) => v.vm && v.name === vm.name);
  const shortfall = safety?.shortfalls.find((s) => (s.vm ? s.name === vm.name : vm.disks?.some((d) => d.volume === s.name)));
  const trouble = down ? { level: 'bad', text: `it is ${downText(down)}` } : machineTrouble(vm, use, cluster);
  return { ...vm, use, down, shortfall, verdict: machineState(vm, cluster, down), trouble, grade: gradeOf(down || isSilent(cluster, hostOf(vm.host)) ? 'down' : grade) };
}

// judged returns the machines with their use and their trouble, the worst first.
export function judged(get, cluster) {
  const [usage, safety] = [new Map(get('usage')?.map((u) => [u.vm, u])), get('safety')];
  const graded = get('grades');
  const grades = new Map(failing('grades') ? [] : graded?.map((g) => [g.vm, g.grade]));
  const order = (vm) => rank[vm.trouble?.level ?? (vm.shortfall ? 'warn' : 'good')];
  return get('vms')?.vms.map((vm) => judge(vm, usage.get(vm.name), cluster, safety, grades.get(vm.name))).sort((a, b) => order(a) - order(b) || compare(a.name, b.name));
}

export const processor = ({ use, cpus }) => use && Math.min(1, use.cpus / cpus);
const disk = ({ use }) => use && use.read_bytes_per_second + use.written_bytes_per_second;
const network = ({ use }) => use && use.sent_bytes_per_second + use.received_bytes_per_second;
const used = (vm) => vm.use && Math.min(vm.use.memory_bytes, vm.memory_bytes);
export const memory = (vm) => vm.use && gauge('memory in use', used(vm) / vm.memory_bytes, bytes(used(vm)), 1); // guests fill it with caches
export const tags = (vm) => (vm.tags ?? []).map((tag) => h('span.tag', tag));

export function machines(get, cluster) {
  const vms = judged(get, cluster);
  const buttons = (chosen) => [
    button('Start', () => startMachines(chosen)), button('Stop', () => stopMachines(chosen)), button('Restart', () => restartMachines(chosen)),
    button('Migrate', () => migrateMachines(chosen, cluster)), button('Snapshot', () => snapshotMachines(chosen)),
    button('Protect', () => protectMachines(chosen, cluster)), button('Remove', () => removeMachines(chosen)),
  ];
  return vms && [
    heading('VMs', mayCreate() && button('Create a VM', () => createMachine(cluster), 'primary')),
    h('div.card', table('VM', vms, [
      { title: 'Name', value: (vm) => vm.name, show: (vm) => link('machines', vm.name) },
      { title: 'State', value: (vm) => [vm.verdict.text, vm.trouble?.text].filter(Boolean).join(': '),
        show: (vm) => [badge(vm.verdict), vm.trouble && vm.grade !== gradeOf('down') && h(`p.why.${vm.trouble.level}`, vm.trouble.text)] },
      { title: 'Protection', value: (vm) => [vm.grade.text, vm.shortfall?.text].filter(Boolean).join(': '),
        show: (vm) => [badge(vm.grade), vm.shortfall && h('p.why.warn', 'less than its placement says')] },
      { title: 'Host', wide: true, value: (vm) => vm.host, show: (vm) => h('span.place', vm.host) },
      { title: 'Address', wide: true, value: (vm) => vm.nets?.map((n) => n.address).join(' '), show: (vm) => vm.nets?.map((n) => h('p.place', n.address)) },
      { title: 'Processors', wide: true, unit: 'part', value: processor, show: (vm) => vm.use && gauge('processors in use', processor(vm)) },
      { title: 'Memory', wide: true, unit: 'bytes', value: used, show: (vm) => vm.use && bytes(used(vm)) },
      { title: 'Disk', wide: true, unit: 'bytes/s', value: disk, show: (vm) => rate(disk(vm)) },
      { title: 'Network', wide: true, unit: 'bytes/s', value: network, show: (vm) => rate(network(vm)) },
      { title: 'Tags', wide: true, value: (vm) => vm.tags?.join(' '), show: tags },
    ], { empty: 'There are no VMs yet.', several: mayCreate() && { may: (vm) => mayChange(vm.name), buttons } })),
  ];
}
