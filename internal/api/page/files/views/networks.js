// The networks and their ports.

import { h } from '../dom.js';
import { card, heading } from '../parts.js';
import { table } from '../table.js';

export function networks(get) {
  const list = get('networks');
  if (!list) return null;
  const ports = list.flatMap((n) => (n.ports ?? []).map((port) => ({ ...port, network: n })));
  const exposed = (port) => (port.network.exposed ?? []).filter((e) => e.port === port.name).map((e) => `${e.listen} → ${e.target}`).join(', ');
  return [
    heading('Networks'),
    h('div.card', table('network', list, [
      { title: 'Name', value: (n) => n.name },
      { title: 'Subnet', value: (n) => n.subnet },
      { title: 'Internet', value: (n) => (n.gateway ? 'yes' : 'no') },
      { title: 'Domain', wide: true, value: (n) => n.domain },
      { title: 'MTU', wide: true, unit: 'bytes', value: (n) => n.mtu },
      { title: 'Rules', wide: true, unit: 'number', value: (n) => n.rules?.length ?? 0 },
    ], ['There are no networks. Add one: ', h('code', 'scstore net create NAME --subnet 10.20.0.0/24')])),
    !!list.length && card('Ports', table('port', ports, [
      { title: 'Name', value: (p) => p.name, show: (p) => [p.name, p.problem && h('p.why.bad', p.problem)] },
      { title: 'Network', value: (p) => p.network.name },
      { title: 'Address', value: (p) => p.address },
      { title: 'Host', wide: true, value: (p) => p.host && `${p.site}/${p.host}` },
      { title: 'Exposed', wide: true, value: exposed },
    ])),
  ];
}
