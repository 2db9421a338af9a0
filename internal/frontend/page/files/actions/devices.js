// The disks and network cards of a VM.

import { call } from '../api.js';
import { ask, askAfter } from '../dialog.js';
import { hostOf, ownerOf } from '../judge.js';
import { parseSize, refuse } from '../parse.js';
import { mayChange } from '../rights.js';
import { command, commands } from '../text.js';
import { names, report } from './common.js';
import { usableNetworks } from './create.js';
import { change } from './settings.js';

export const addDisk = (vm, cluster) => askAfter(async () => {
  const { volumes } = await call('GET', 'volumes');
  const free = volumes.filter((v) => mayChange(v.name) && ownerOf(v) === vm.host && !v.where.if_lost?.host.vm);
  const taken = new Set(names(volumes));
  let number = 2;
  while (taken.has(`${vm.name}.disk${number}`)) number++;
  const attach = (name) => change(vm.name, { attach: [name] }, `Volume ${name} is now a disk of ${vm.name}.`);
  return {
    title: `Add a disk to ${vm.name}`,
    text: 'In the guest, mount it by its UUID or serial number, because device names can change at the next start.',
    verb: 'Add',
    fields: [
      { name: 'existing', label: 'Volume', options: [['', 'A new, empty one'], ...names(free)], optional: true },
      { name: 'name', label: 'Name', value: `${vm.name}.disk${number}`, half: true, when: (v) => !v.existing },
      { name: 'size', label: 'Size', value: '20G', half: true, when: (v) => !v.existing },
    ],
    command: ({ existing, name, size }) => commands(
      !existing && command('volume create', name, { size }), !existing && hostOf(vm.host) !== cluster.host && command('volume move', name, { to: vm.host }),
      command('vm attach', [vm.name, existing || name])),
    async run({ existing, name, size }) {
      if (existing) return attach(existing);
      await call('POST', 'volumes', { name, size_bytes: parseSize(size), at: vm.host, beside: vm.disks[0].volume });
      return attach(name).catch((error) => report('bad', `Volume ${name} was created, but it could not be attached: ${error.message}`));
    },
  };
});

export const detachDisk = ({ name }, { volume }) => ask({
  title: `Detach ${volume}`,
  text: 'Unmount the disk in the guest first: data that the guest has not written yet are lost. The volume stays, and you can attach it again.',
  verb: 'Detach',
  danger: true,
  command: () => command('vm detach', [name, volume]),
  run: () => change(name, { detach: [volume] }, `Volume ${volume} was detached.`),
});

const cloudInitRemark = 'At the next start, cloud-init runs the user data again and creates new host keys.';

export const addCard = ({ name, nets = [] }) => askAfter(async () => {
  const options = (await usableNetworks()).filter((network) => !nets.some((card) => card.network === network));
  if (!options.length) refuse('there is no further network that you may use', 'an admin of the cluster creates networks and assigns them to projects');
  return {
    title: `Add a network card to ${name}`,
    text: cloudInitRemark,
    verb: 'Add',
    fields: [{ name: 'net', label: 'Network', options }],
    command: (v) => command('vm set', name, v),
    run: ({ net }) => change(name, { add_networks: [net] }, `VM ${name} has a card in network ${net}.`),
  };
});

export const removeCard = ({ name }, card) => ask({
  title: `Remove the card in ${card.network}`,
  text: `VM ${name} loses the address ${card.address}${card.public ? `, the public address ${card.public}` : ''} and the firewall rules of this card. ${cloudInitRemark}`,
  verb: 'Remove',
  danger: true,
  command: () => command('vm set', name, { 'rm-net': card.network }),
  run: () => change(name, { remove_networks: [card.network] }, `The card of ${name} in network ${card.network} was removed.`),
});
