// The hosts, and one of them.

import { addHost, beginMaintenance, drainHost, endDrain, endMaintenance, removeHost, revokeJoinToken } from '../actions/hosts.js';
import { path } from '../api.js';
import { h } from '../dom.js';
import { freeBytes, hostState, maintenanceText, members, placeOf } from '../judge.js';
import { failing, runningJobs } from '../live.js';
import { badge, button, card, facts, gauge, heading, item, link, problem, rowButton } from '../parts.js';
import { hasRole } from '../rights.js';
import { table } from '../table.js';
import { bytes, count, dependentText, duration } from '../text.js';
import { charts } from './charts.js';
import { jobCards } from './jobs.js';

// Only a host that answers has figures.
const versionOf = (host) => (host.cpus ? host.version ?? '0.4 or earlier' : undefined);

const maxDependents = 10;
const why = (host) => (hostState(host).level === 'bad' ? host.last_error : (host.leaving ?? host.at_risk)?.why);

export function hosts(get, cluster) {
  const rows = members({ hosts: get('hosts') ?? cluster.hosts });
  const maintenance = new Map(get('safety')?.maintenance.map((m) => [m.host, maintenanceText(m)]));
  const maintained = (host) => maintenance.get(placeOf(host));
  const memory = (host) => (host.memory_bytes ? host.vm_memory_bytes / host.memory_bytes : undefined);
  const load = (host) => (host.cpus ? host.load / host.cpus : undefined);
  const tokens = hasRole('admin') && cluster.majority && get('tokens')?.filter((t) => !t.used_by);
  return [
    heading('Hosts', hasRole('admin') && button('Add a host', () => addHost(cluster), 'primary')),
    h('div.card', table('host', rows, [
      { title: 'Name', value: (host) => host.name, show: (host) => [hasRole('reader') ? link('hosts', host.name) : h('strong', host.name), host.spot && h('span.tag', 'spot')] },
      { title: 'Site', value: (host) => host.site, show: (host) => h('span.place', host.site) },
      { title: 'State', value: (host) => [hostState(host).text, maintained(host)].filter(Boolean).join(', '),
        show: (host) => [badge(hostState(host)), why(host) && h('p.why', why(host)), maintained(host) && h('p.why.warn', maintained(host))] },
      { title: 'Round trip', wide: true, unit: 'ms', value: (host) => host.rtt_ms, show: (host) => (host.here ? 'this host' : host.reachable && duration(host.rtt_ms ?? 0)) },
      { title: 'Load', wide: true, unit: 'part', value: load, show: (host) => !!host.cpus && gauge('load', Math.min(1, load(host)), `${host.load.toFixed(1)} of ${host.cpus}`) },
      { title: 'Memory of VMs', wide: true, unit: 'part', value: memory,
        show: (host) => !!host.memory_bytes && gauge('memory of VMs', memory(host), `${bytes(host.vm_memory_bytes)} of ${bytes(host.memory_bytes)}`) },
      { title: 'Free space', unit: 'bytes', value: freeBytes, show: (host) => !!host.cpus && bytes(freeBytes(host)) },
      { title: 'Volumes', wide: true, unit: 'owned', value: (host) => host.volumes },
      { title: 'Encryption', wide: true, value: (host) => host.encryption ?? 'unknown' },
      { title: 'Version', wide: true, value: versionOf },
    ].slice(0, hasRole('reader') ? undefined : 4))), // tenants get no figures of hosts
    tokens?.length > 0 && card('Unused join tokens', tokens.map((t) =>
      item(t.id, [h('code', t.id), ` for site ${t.site}, valid for another ${duration(t.left_ms)}`], rowButton('Revoke', t.id, () => revokeJoinToken(t))))),
  ];
}

// drainState says whether a host that is being drained can be switched off. Only a fresh answer can say yes.
function drainState(get, host) {
  const { name } = host;
  const drain = get('status')?.drains?.find((d) => d.host === placeOf(host));
  const [source, left] = [path`hosts/${name}/dependents`, get(path`hosts/${name}/dependents`)];
  if (!left || failing(source) || (!left.length && (!drain || failing('status')))) return h('div.alert.warn', h('p', 'It is not known yet whether this host can be switched off.'));
  if (!left.length && drain.weakened) {
    return h('div.alert.warn', h('p', 'This host holds copies that no other host takes over. While it is off:'), drain.weakened.slice(0, maxDependents).map((s) => h('p', s.text)),
      drain.weakened.length > maxDependents && h('p', `and ${drain.weakened.length - maxDependents} more`));
  }
  if (!left.length) return h('div.alert.good', h('p', 'Nothing depends on this host. It can be switched off.'));
  return h('div.alert.warn', h('p', 'Do not switch this host off yet. It still has:'),
    left.slice(0, maxDependents).map((d) => h('p', dependentText(d))), left.length > maxDependents && h('p', `and ${left.length - maxDependents} more`));
}

export function host(get, cluster, name) {
  const found = members({ hosts: get('hosts') ?? cluster.hosts }).find((each) => each.name === name);
  if (!found) return problem({ message: `there is no host named ${name}` });
  const maintenance = get('safety')?.maintenance.find((m) => m.host === placeOf(found));
  return [
    heading(name, hasRole('operator') && [
      button('Drain', () => drainHost(found)), found.leaving && button('End the drain', () => endDrain(found)),
      maintenance ? button('End the maintenance', () => endMaintenance(found)) : button('Maintenance', () => beginMaintenance(found)),
    ], hasRole('admin') && !found.here && button('Remove', () => removeHost(found))),
    h('div', found.leaving && drainState(get, found)),
    jobCards(get(runningJobs)?.jobs.filter((job) => job.host === placeOf(found) || job.about === name)),
    card('Host', facts({
      State: [badge(hostState(found)), why(found), maintenance && h('div.why.warn', maintenanceText(maintenance))], Site: found.site, Addresses: found.addresses?.join(', '),
      Version: versionOf(found),
      Size: found.cpus && `${count(found.cpus, 'processor')}, ${bytes(found.memory_bytes)} of memory, of which running VMs have ${bytes(found.vm_memory_bytes)}`,
      Owns: count(found.volumes, 'volume'),
    })),
    found.state === 'active' && charts((span) => get(path`hosts/${name}/chart?span=${span}`), found, true),
  ];
}
