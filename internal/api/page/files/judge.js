// What is wrong with a VM, a host or a volume. A verdict is {level, text}; its level is good, warn or bad.

import { bytes, count, duration, percent } from './text.js';

export const rank = { bad: 0, warn: 1, good: 2, idle: 3 };

const verdict = (level, text) => ({ level, text });

export const hostOf = (place) => place?.split('/').at(-1);
export const siteOf = (place) => place?.split('/')[0];
export const members = (cluster) => cluster.hosts.filter((host) => host.state !== 'removed');

// silent reports whether a host is known not to answer. Hosts that have nothing to say to each other are not connected.
export const silent = (host) => !!host && !host.here && !host.reachable && !!host.last_error;
export const isSilent = (cluster, name) => silent(members(cluster).find((host) => host.name === name));

// machineTrouble returns nothing if all is well. use is missing unless the machine runs.
export function machineTrouble(vm, use, cluster) {
  if (vm.state !== 'stopped' && isSilent(cluster, hostOf(vm.host))) return verdict('bad', `its host ${hostOf(vm.host)} does not answer`);
  if (vm.state === 'failed' || vm.state === 'paused') return verdict('bad', vm.detail || `it is ${vm.state}`);
  if (vm.restarts) return verdict('warn', `it has failed and was restarted ${count(vm.restarts, 'time')}`);
  if (use?.latency_ms > 100) return verdict('warn', `its disks take ${duration(use.latency_ms)} for a request`);
  if (use?.cpus > 0.95 * vm.cpus) return verdict('warn', `its processors are ${percent(Math.min(1, use.cpus / vm.cpus))} busy`);
}

export function machineState(vm, cluster) {
  if (vm.state !== 'stopped' && isSilent(cluster, hostOf(vm.host))) return verdict('bad', 'unknown');
  return verdict({ running: 'good', failed: 'bad', paused: 'bad', stopped: 'idle', asleep: 'idle' }[vm.state] ?? 'warn', vm.state);
}

export function hostState(host) {
  if (silent(host)) return verdict('bad', 'does not answer');
  if (host.leaving) return verdict('warn', 'leaving');
  if (host.at_risk) return verdict('warn', 'at risk');
  return verdict(host.state === 'active' ? 'good' : 'warn', host.witness ? 'witness' : host.state);
}

// copies returns the copies of a volume beside the owner's that a placement keeps.
export const copies = (where) => (where?.copies ?? []).filter((copy) => !copy.owner && !copy.leftover);

const written = (where) => where.head.epoch > 0 || where.head.fence > 0;
export const behind = (where, copy) => written(where) && !copy.current && !copy.lazy;

// lossOf says what is gone if the owner's site is lost now. Only the answer for a single volume has its bytes.
export function lossOf(where, cluster) {
  if (!where) return verdict('idle', 'nothing: it is empty');
  if (where.protection?.lossless) return verdict('good', 'nothing that was flushed');
  const others = copies(where).filter((copy) => copy.site !== where.site && !copy.lazy);
  const lost = isSilent(cluster, where.owner);
  if (!others.length) return verdict(lost ? 'bad' : 'idle', 'all of it: no other site has a copy');
  if (lost) return verdict('warn', 'what its owner has written since it was heard');
  if (where.only_bytes) return verdict(where.only_for_ms > 10000 ? 'warn' : 'good', `${bytes(where.only_bytes)} of the last ${duration(where.only_for_ms)}`);
  if (others.every((copy) => behind(where, copy))) return verdict('warn', 'the writes that no copy has yet');
  return verdict('good', 'about its last second');
}
