// What is wrong with a VM, a host or a volume. A verdict is {level, text}; its level is good, warn or bad.
// What a loss would do is the server's answer alone: the page only chooses its colour.

import { count, duration, moment, percent } from './text.js';

export const rank = { bad: 0, warn: 1, good: 2, idle: 3 };

const usualLag = 5000; // ms
const verdict = (level, text) => ({ level, text });

// freeBytes includes the space that a host reuses before it takes more of its disk.
export const freeBytes = (host) => (host.free_bytes ?? 0) + (host.reclaimable_bytes ?? 0);
export const hostOf = (place) => place?.split('/').at(-1);
export const siteOf = (place) => place?.split('/')[0];
export const placeOf = (host) => `${host.site}/${host.name}`;
export const ownerOf = ({ where }) => where?.owner && `${where.site}/${where.owner}`;
export const isOff = (vm) => vm.state === 'stopped' || vm.state === 'failed';
export const members = (cluster) => cluster.hosts.filter((host) => host.state !== 'removed');

// nearestAbove returns the policy of the innermost folder that contains a name.
export const nearestAbove = (name, policies) =>
  policies.filter((p) => p.name === '/' || (p.name.endsWith('/') && name.startsWith(p.name))).sort((a, b) => b.name.length - a.name.length)[0];

// silent reports whether a host is known not to answer. Hosts that have nothing to say to each other are not connected.
export const silent = (host) => !!host && !host.here && !host.reachable && !!host.last_error;
export const isSilent = (cluster, name) => silent(members(cluster).find((host) => host.name === name));

// machineTrouble returns nothing if all is well. use is missing unless the machine runs.
export function machineTrouble(vm, use, cluster) {
  if (isSilent(cluster, hostOf(vm.host))) return verdict('bad', `its host ${hostOf(vm.host)} does not answer`);
  if (vm.state === 'failed' || vm.state === 'paused') return verdict('bad', vm.detail || `it is ${vm.state}`);
  if (vm.restarts) return verdict('warn', `it has failed and was restarted ${count(vm.restarts, 'time')}`);
  if (use?.latency_ms > 100) return verdict('warn', `its disks take ${duration(use.latency_ms)} for a request`);
  if (use?.cpus > 0.95 * vm.cpus) return verdict('warn', `its processors are ${percent(Math.min(1, use.cpus / vm.cpus))} busy`);
}

// machineState returns the state to show. down is the server's word that its host does not answer.
export function machineState(vm, cluster, down) {
  if (vm.state !== 'stopped' && (down || isSilent(cluster, hostOf(vm.host)))) return verdict('bad', 'unknown');
  return verdict({ running: 'good', failed: 'bad', paused: 'bad', stopped: 'idle', asleep: 'idle' }[vm.state] ?? 'warn', vm.state);
}

export function hostState(host) {
  if (silent(host)) return verdict('bad', 'does not answer');
  if (host.full) return verdict('bad', 'disk is full');
  if (host.leaving) return verdict('warn', 'draining');
  if (host.at_risk) return verdict('warn', 'at risk');
  return verdict(host.state === 'active' ? 'good' : 'warn', host.witness ? 'witness' : host.state);
}

// copies returns the copies of a volume beside the owner's that a placement keeps.
export const copies = (where) => (where?.copies ?? []).filter((copy) => !copy.owner && !copy.leftover);

const written = (where) => where.head.epoch > 0 || where.head.fence > 0;
export const behind = (where, copy) => written(where) && !copy.current && !copy.lazy;

// copyState says how a copy stands against the volume.
export function copyState(where, copy, cluster) {
  if (isSilent(cluster, copy.host)) return { level: 'bad', text: 'does not answer' };
  if (where.if_lost?.host.bypass) return { level: 'bad', text: 'lacks what its guest writes' };
  if (behind(where, copy)) return { level: 'warn', text: copy.position.fence === where.head.fence ? `${count(where.head.epoch - copy.position.epoch, 'epoch')} behind` : 'behind' };
  if (!copy.lazy && where.only_for_ms > usualLag) return { level: 'warn', text: `${duration(where.only_for_ms)} behind` }; // the owner cannot commit its writes
  if (!copy.lazy && isSilent(cluster, where.owner)) return { level: 'idle', text: 'may be behind' };
  return copy.lazy ? { level: 'idle', text: 'lazy' } : { level: 'good', text: 'current' };
}

// grades explains the grades of the API, from the best to the worst.
export const grades = {
  failover: { level: 'good', text: 'automatic failover', meaning: 'Boots at another site by itself if its site is lost.' },
  other_site: { level: 'info', text: 'copy at another site', meaning: 'Its data survive the loss of its site. A person brings it back.' },
  same_site: { level: 'warn', text: 'copy at the same site', meaning: 'Survives the loss of its host, but not of its site.' },
  backup_only: { level: 'warn', text: 'backup only', meaning: 'Has to be restored from a backup if its host is lost.' },
  none: { level: 'bad', text: 'unprotected', meaning: 'Has neither a working replica nor a backup.' },
  down: { level: 'bad', text: 'host is down', meaning: 'Its host does not answer.' },
  unknown: { level: 'idle', text: 'not known', meaning: 'The host has not assessed it.' },
};
export const gradeOf = (grade) => grades[grade] ?? grades.unknown;

// lossLevel returns the colour of a verdict of the API. Values that this page does not know are not good.
function lossLevel(v) {
  if (v.bypass || v.hindrance || v.torn || v.lost_snapshots?.length) return 'warn';
  if (v.outcome === 'promote') return 'idle';
  return ['continues', 'taken_over'].includes(v.outcome) && ['nothing', 'unflushed', 'bounded'].includes(v.loss) ? 'good' : 'warn';
}

// ifLost returns the lines of an if_lost of the API. The host gets a line of its own if that differs from its site.
// If the answer is doubtful, no line is good.
export function ifLost(answer, doubtful) {
  if (!answer) return [verdict('warn', 'not known')];
  const { host, site, shortfall } = answer;
  const line = (v, prefix = '') => verdict(doubtful ? 'warn' : lossLevel(v), prefix + v.text);
  return [
    ...(host.text === site.text ? [line(site)] : [line(site, `with site ${site.lost}: `), line(host, `host ${host.lost} alone: `)]),
    ...(shortfall ? [verdict('bad', `it is not as safe as its placement says: ${shortfall}`)] : []),
  ];
}

// maintenanceText describes an entry of the list maintenance of the API's safety.
export const maintenanceText = ({ until }) => `under maintenance: no other host takes over from it until ${moment(until)}`;

// downText describes an entry of the list down of the API's safety.
export const downText = (v) => `down, because ${v.owner} does not answer; if it stays so, ${v.text}`;
