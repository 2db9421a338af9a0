// The hosts, with their room and health.

import { h } from '../dom.js';
import { hostState, maintenanceText, members } from '../judge.js';
import { badge, gauge, heading } from '../parts.js';
import { table } from '../table.js';
import { bytes, duration } from '../text.js';

export function hosts(get, cluster) {
  const rows = members({ hosts: get('hosts') ?? cluster.hosts });
  const why = (host) => (hostState(host).level === 'bad' ? host.last_error : (host.leaving ?? host.at_risk)?.why);
  const maintenance = new Map(get('safety')?.maintenance.map((m) => [m.host, maintenanceText(m)]));
  const maintained = (host) => maintenance.get(host.site + '/' + host.name);
  const memory = (host) => (host.memory_bytes ? host.vm_memory_bytes / host.memory_bytes : undefined);
  const load = (host) => (host.cpus ? host.load / host.cpus : undefined);
  return [
    heading('Hosts'),
    h('div.card', table('host', rows, [
      { title: 'Name', value: (host) => host.name, show: (host) => [h('strong', host.name), host.spot && h('span.tag', 'spot')] },
      { title: 'Site', value: (host) => host.site },
      { title: 'State', value: (host) => [hostState(host).text, maintained(host)].filter(Boolean).join(', '),
        show: (host) => [badge(hostState(host)), why(host) && h('p.why', why(host)), maintained(host) && h('p.why.warn', maintained(host))] },
      { title: 'Round trip', wide: true, unit: 'ms', value: (host) => host.rtt_ms, show: (host) => (host.here ? 'this host' : host.reachable && duration(host.rtt_ms ?? 0)) },
      { title: 'Load', wide: true, unit: 'part', value: load, show: (host) => !!host.cpus && gauge('load', Math.min(1, load(host)), `${host.load.toFixed(1)} of ${host.cpus}`) },
      { title: 'Memory of VMs', wide: true, unit: 'part', value: memory,
        show: (host) => !!host.memory_bytes && gauge('memory of VMs', memory(host), `${bytes(host.vm_memory_bytes)} of ${bytes(host.memory_bytes)}`) },
      { title: 'Free space', unit: 'bytes', value: (host) => host.free_bytes, show: (host) => host.free_bytes != null && bytes(host.free_bytes) },
      { title: 'Volumes', wide: true, unit: 'owned', value: (host) => host.volumes },
    ])),
    h('p.muted', 'To add a host, run ', h('code', 'scstore host token --site SITE'), ' here, and ', h('code', 'scstore setup'), ' there.'),
  ];
}
