// Networks, firewall rules, public addresses and forwarded ports. A card is {network, port}.

import { call, path } from '../api.js';
import { ask, askAfter } from '../dialog.js';
import { hostOf } from '../judge.js';
import { parseCount, parseList, refuse } from '../parse.js';
import { command, ruleText } from '../text.js';
import { targets, warned } from './common.js';

const gatewayField = (value) => ({ name: 'gateway', label: 'Give guests access to the internet, through NAT', type: 'checkbox', value });
const withProblem = (text) => ({ problem }) => warned(text, problem && [problem]);

export const createNetwork = () => ask({
  title: 'Create a network',
  text: 'A network spans all sites, so a VM keeps its address when it moves.',
  verb: 'Create',
  fields: [{ name: 'name', label: 'Name', half: true }, { name: 'subnet', label: 'Subnet', value: '10.20.0.0/24', half: true }, gatewayField(true)],
  command: ({ name, ...flags }) => command('net create', name || 'NAME', flags),
  run: (v) => call('POST', 'networks', v).then(() => `Network ${v.name} was created.`),
});

export const editNetwork = ({ name, gateway = false, dns = [] }, mayRoute) => ask({
  title: `Edit network ${name}`,
  verb: 'Save',
  fields: [{ name: 'dns', label: 'Name servers, separated by commas', value: dns.join(', '), optional: true, help: 'Empty: the hosts answer DNS queries.' }, mayRoute && gatewayField(gateway)],
  command: (v) => command('net set', name, { dns: parseList(v.dns).join(), 'dns=': !v.dns, [`gateway=${v.gateway}`]: mayRoute }),
  async run(v) {
    await call('PUT', path`networks/${name}/dns`, { servers: parseList(v.dns) });
    if (mayRoute && v.gateway !== gateway) await call('PUT', path`networks/${name}/gateway`, { on: v.gateway });
    return `Network ${name} was changed.`;
  },
});

export const removeNetwork = ({ name, subnet }) => ask({
  title: `Remove network ${name}`,
  text: `This removes the subnet ${subnet} and its firewall rules. It is refused while VMs or other ports are connected.`,
  verb: 'Remove',
  danger: true,
  command: () => command('net rm', name),
  run: () => call('DELETE', path`networks/${name}`).then(() => `Network ${name} was removed.`),
});

const ruleFlags = ({ direction, traffic, peer, deny, group }) =>
  (direction === 'source' ? { source: peer } : direction ? { [direction]: traffic, [direction === 'in' ? 'from' : 'to']: peer, deny } : { group });

export function addRule({ network, port }) {
  const rule = ({ effect, ...v }) => ({ ...v, port, deny: effect === 'deny' });
  ask({
    title: `Add a firewall rule in ${network}`,
    text: 'The most specific matching rule decides. Replies are always allowed.',
    verb: 'Add',
    fields: [
      { name: 'effect', label: 'Action', options: [['allow', 'Allow'], ['deny', 'Deny']], half: true },
      { name: 'direction', label: 'Direction', options: [['in', 'Incoming'], ['out', 'Outgoing']], half: true },
      { name: 'traffic', label: 'Traffic', value: 'tcp/443', half: true, help: 'For example tcp/22, udp/5000-5100, icmp or all.' },
      { name: 'peer', label: 'Remote address or subnet', optional: true, half: true, help: 'Empty: any address.' },
    ],
    command: (v) => command('net rule add', `${network}/${port}`, ruleFlags(rule(v))),
    run: (v) => call('POST', path`networks/${network}/rules`, rule(v)).then(() => 'The rule was added.'),
  });
}

export const removeRule = (network, { opens, set_by: setBy, ...rule }) => ask({
  title: 'Remove a firewall rule',
  text: `${ruleText(rule)}. Connections that depend on this rule end.`,
  verb: 'Remove',
  danger: true,
  command: () => command('net rule rm', `${network}/${rule.port}`, ruleFlags(rule)),
  run: () => call('POST', path`networks/${network}/rules`, { ...rule, remove: true }).then(() => 'The rule was removed.'),
});

export const addAddress = (cluster) => ask({
  title: 'Add a public address',
  text: 'Your provider must already route the address to the host. Afterwards you can attach it to a VM.',
  verb: 'Add',
  fields: [{ name: 'address', label: 'IPv4 address', half: true }, { name: 'host', label: 'Host', options: targets(cluster).map(hostOf), half: true }],
  command: ({ address, host }) => command('net address add', address || 'ADDRESS', { host }),
  run: ({ address, host }) => call('PUT', path`addresses/${address}`, { host }).then(withProblem(`Address ${address} was added.`)),
});

export const removeAddress = ({ address }) => ask({
  title: `Remove ${address}`,
  text: 'No VM uses this address. You can add it again later.',
  verb: 'Remove',
  danger: true,
  command: () => command('net address rm', address),
  run: () => call('DELETE', path`addresses/${address}`).then(() => `Address ${address} was removed.`),
});

export const attachAddress = ({ network, port }) => askAfter(async () => {
  const free = (await call('GET', 'addresses')).filter((a) => !a.port);
  if (!free.length) refuse('no public address is free', 'an admin of the cluster adds addresses under Networks');
  return {
    title: 'Attach a public address',
    text: 'Connections from the internet also need a firewall rule that allows them.',
    verb: 'Attach',
    fields: [{ name: 'address', label: 'Address', options: free.map((a) => [a.address, `${a.address}, at ${a.site}/${a.host}`]) }],
    command: ({ address }) => command('net address attach', [address, `${network}/${port}`]),
    run: ({ address }) => call('PUT', path`addresses/${address}/port`, { network, port }).then(withProblem(`Address ${address} was attached.`)),
  };
});

export const detachAddress = (address) => ask({
  title: `Detach ${address}`,
  text: 'The VM can no longer be reached at this address.',
  verb: 'Detach',
  danger: true,
  command: () => command('net address detach', address),
  run: () => call('PUT', path`addresses/${address}/port`, {}).then(() => `Address ${address} was detached.`),
});

function parsePort(text) {
  if (parseCount(text, 'port', 1) > 65535) refuse(`"${text}" is not a valid port`, 'write a number from 1 to 65535');
  return Number(text);
}

export const exposePort = ({ network, port }) => ask({
  title: 'Forward a TCP port',
  text: 'Every host listens on the port, and relays connections to the VM wherever it runs.',
  verb: 'Forward',
  fields: [
    { name: 'port', label: 'Port at the hosts', half: true }, { name: 'target', label: 'Port in the guest', value: '22', half: true },
    { name: 'from', label: 'Allowed addresses or subnets, separated by commas', optional: true, help: 'Empty: everybody who can reach a host.' },
  ],
  command: (v) => command('net expose', `${network}/${port}:${v.target}`, { port: v.port, from: parseList(v.from).join() }),
  run: (v) => call('POST', 'exposed', { network, port, listen: parsePort(v.port), target: parsePort(v.target), from: parseList(v.from) }).then(withProblem(`Port ${v.port} is forwarded.`)),
});

export const unexposePort = ({ listen, target }) => ask({
  title: `Stop forwarding port ${listen}`,
  text: `Port ${target} of the guest can no longer be reached through the hosts.`,
  verb: 'Stop forwarding',
  danger: true,
  command: () => command('net unexpose', String(listen)),
  run: () => call('DELETE', path`exposed/${listen}`).then(() => `Port ${listen} is no longer forwarded.`),
});
