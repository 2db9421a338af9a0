// The networks and their ports.

import { addAddress, createNetwork, detachAddress, editNetwork, removeAddress, removeNetwork } from '../actions/networks.js';
import { h } from '../dom.js';
import { button, card, heading, item, panel, rowButton } from '../parts.js';
import { hasRole, mayUseNetwork } from '../rights.js';
import { table } from '../table.js';

export function networks(get, cluster) {
  const list = get('networks');
  if (!list) return null;
  const ports = list.flatMap((n) => (n.ports ?? []).map((port) => ({ ...port, network: n })));
  const exposed = (port) => (port.network.exposed ?? []).filter((e) => e.port === port.name).map((e) => `${e.listen} → ${e.target}`).join(', ');
  return [
    heading('Networks', hasRole('operator') && button('Create a network', createNetwork, 'primary')),
    h('div.card', table('network', list, [
      { title: 'Name', value: (n) => n.name },
      { title: 'Subnet', value: (n) => n.subnet, show: (n) => h('span.place', n.subnet) },
      { title: 'Internet', wide: true, value: (n) => (n.gateway ? 'yes' : 'no') },
      { title: 'Domain', wide: true, value: (n) => n.domain },
      { title: 'MTU', wide: true, unit: 'bytes', value: (n) => n.mtu },
      { title: 'Rules', wide: true, unit: 'number', value: (n) => n.rules?.length ?? 0 },
    ], { actions: (n) => [
      mayUseNetwork(n.name) && rowButton('Edit', n.name, () => editNetwork(n, hasRole('operator'))), hasRole('operator') && rowButton('Remove', n.name, () => removeNetwork(n)),
    ] })),
    addresses(get('addresses') ?? [], cluster),
    !!list.length && card('Ports', table('port', ports, [
      { title: 'Name', value: (p) => p.name, show: (p) => [p.name, p.problem && h('p.why.bad', p.problem)] },
      { title: 'Network', value: (p) => p.network.name },
      { title: 'Address', value: (p) => p.address },
      { title: 'Host', wide: true, value: (p) => p.host && `${p.site}/${p.host}` },
      { title: 'Exposed', wide: true, value: exposed },
    ])),
  ];
}

const addresses = (list, cluster) => panel('Public addresses', hasRole('admin') && button('Add an address', () => addAddress(cluster)),
  !list.length && h('p.muted', 'There are no public addresses.'),
  list.map((a) => item(a.address, [h('strong', a.address), ` at ${a.site}/${a.host}, `, a.port ? `attached to ${a.network}/${a.port}` : 'free', a.problem && h('div.why.bad', a.problem)],
    a.port ? hasRole('operator') && rowButton('Detach', a.address, () => detachAddress(a.address)) : hasRole('admin') && rowButton('Remove', a.address, () => removeAddress(a)))));
