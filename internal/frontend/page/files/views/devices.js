// The disks and network cards of a VM, with the firewall rules and the public access of each card.

import { addCard, addDisk, detachDisk, removeCard } from '../actions/devices.js';
import { addRule, attachAddress, detachAddress, exposePort, removeRule, unexposePort } from '../actions/networks.js';
import { growVolume } from '../actions/volumes.js';
import { path } from '../api.js';
import { h } from '../dom.js';
import { button, item, link, loading, panel, rowButton } from '../parts.js';
import { hasRole, mayChange, mayUseNetwork } from '../rights.js';
import { bytes, ruleText } from '../text.js';

export const guestDisks = (vm) => vm.disks.filter((d) => d.volume && !d.seed && !d.variables);

export function devices(get, vm, cluster) {
  const [may, cards] = [mayChange(vm.name), vm.nets ?? []];
  return [
    panel('Disks', may && button('Add a disk', () => addDisk(vm, cluster)), guestDisks(vm).map((d, i) =>
      item(d.id, [link('volumes', d.volume), `, ${bytes(d.size_bytes)} `, h('span.muted', [d.device, d.serial && `serial number ${d.serial}`].filter(Boolean).join(', '))],
        may && mayChange(d.volume) && [rowButton('Grow', d.volume, () => growVolume(d.volume, d.size_bytes)), i > 0 && rowButton('Detach', d.volume, () => detachDisk(vm, d))]))),
    panel('Network cards', may && button('Add a card', () => addCard(vm)), !cards.length && h('p.muted', 'The VM has no network card.'), cards.map((card) =>
      item(card.network, [h('strong', card.address), ` in ${card.network}`, card.public && `, public address ${card.public}`],
        hasRole('operator') && [
          card.public ? rowButton('Detach the public address', card.public, () => detachAddress(card.public)) : rowButton('Attach a public address', `in ${card.network}`, () => attachAddress(card)),
          rowButton('Forward a port', `in ${card.network}`, () => exposePort(card)),
        ],
        may && mayUseNetwork(card.network) && rowButton('Remove', `the card in ${card.network}`, () => removeCard(vm, card))))),
    cards.map((card) => firewall(card, get(path`networks/${card.network}`), may && mayUseNetwork(card.network))),
  ];
}

function firewall(card, network, may) {
  const own = (network?.rules ?? []).filter((r) => r.port === card.port);
  const ofGroups = (network?.rules ?? []).filter((r) => !r.port && own.some((member) => member.group === r.group));
  return panel(`Firewall in ${card.network}`, may && button('Add a rule', () => addRule(card)), !network ? loading() : [
    own.map((r) => item(ruleText(r), ruleText(r), may && rowButton('Remove', `the rule: ${ruleText(r)}`, () => removeRule(card.network, r)))),
    ofGroups.map((r) => item(r.group, [ruleText(r), h('span.muted', ` (rule of the group ${r.group})`)])),
    network.exposed?.filter((e) => e.port === card.port).map((e) =>
      item(e.listen, [`Port ${e.listen} of the hosts is forwarded to port ${e.target}, for ${e.from?.join(', ') ?? 'any address'}`, e.problem && h('div.why.bad', e.problem)],
        hasRole('operator') && rowButton('Stop forwarding', `port ${e.listen}`, () => unexposePort(e)))),
    h('p.remark', `Unless a rule says otherwise, traffic within the network is allowed${network.gateway ? ', as are connections to the internet' : ''}. Connections to a public address are denied.`),
  ]);
}
