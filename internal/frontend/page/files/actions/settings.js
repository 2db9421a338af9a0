// The settings of a VM, which the dialogs for creating and for editing one share.

import { call, path } from '../api.js';
import { askAfter } from '../dialog.js';
import { mebibyte, parseCount, parseList, parseSize, refuse, sizeText } from '../parse.js';
import { command } from '../text.js';
import { names, report, warned, warnings } from './common.js';

const usualStartOrder = 100; // as with --autostart

export const sizeFields = (vm) => [
  { name: 'cpus', label: 'Processors', value: String(vm.cpus), half: true },
  { name: 'memory', label: 'Memory', value: sizeText(vm.memory_bytes), half: true },
];

export const firmwareField = (vm) => ({ name: 'firmware', label: 'Firmware', options: [['bios', 'BIOS'], ['uefi', 'UEFI']], value: vm.firmware || 'bios', half: true });

export const furtherFields = (vm) => [
  { name: 'os', label: 'Guest system', options: [['linux', 'Linux'], ['windows', 'Windows']], value: vm.os || 'linux' },
  { name: 'machine', label: 'Chipset', options: ['pc', 'q35'], value: vm.machine || 'pc' },
  { name: 'disk-bus', label: 'Disk bus', options: ['virtio', 'scsi', 'sata'], value: vm.disk_bus || 'virtio', help: 'Windows without virtio drivers needs sata.' },
  { name: 'nic', label: 'Model of network cards', options: ['virtio', 'e1000e'], value: vm.nic || 'virtio', help: 'Windows without virtio drivers needs e1000e.' },
  { name: 'secure-boot', label: 'Secure Boot', type: 'checkbox', value: !!vm.secure_boot, help: 'This implies UEFI and q35.' },
  { name: 'tpm', label: 'TPM 2.0', type: 'checkbox', value: !!vm.tpm, help: 'This implies UEFI.' },
  { name: 'autostart', label: 'Start when the host boots', type: 'checkbox', value: !!vm.autostart },
].map((field) => ({ ...field, half: true, more: true }));

export const labelFields = (vm) => [
  { name: 'description', label: 'Description', value: vm.description ?? '', optional: true, type: vm.description?.includes('\n') && 'textarea' },
  { name: 'tag', label: 'Tags, separated by commas', value: vm.tags?.join(', ') ?? '', optional: true },
];

// edited returns the values of the fields that the user has changed.
export const edited = (fields, v) => Object.fromEntries(fields.filter((f) => v[f.name] !== (f.value ?? '')).map((f) => [f.name, v[f.name]]));

// settingsOf turns values into the fields of a request. Missing values stay missing.
export const settingsOf = (v) => ({
  cpus: v.cpus && parseCount(v.cpus, 'number of processors', 1), memory_bytes: v.memory && parseSize(v.memory, mebibyte),
  firmware: v.firmware, os: v.os, machine: v.machine, disk_bus: v['disk-bus'], nic: v.nic, secure_boot: v['secure-boot'], tpm: v.tpm,
  boot: v.boot, cdrom: v.cdrom, restart: v.restart, description: v.description, autostart: v.autostart == null ? undefined : v.autostart * usualStartOrder,
});

// publicKeys leaves the formats to the host. It only makes sure that a private key is never sent.
export function publicKeys(text) {
  if (/PRIVATE KEY|PuTTY-User-Key/.test(text)) refuse('this is a private key, so it was not sent', 'paste the public key, from the file that ends with .pub');
  return text ? [text] : [];
}

// change changes a VM, and returns a note that says what has to wait.
export async function change(name, request, text) {
  const { pending, warnings: list } = await call('POST', path`vms/${name}/change`, request);
  if (!pending?.length) return warned(text, list);
  const later = `These changes take effect when you restart the VM here: ${pending.join(', ')}. A reboot inside the guest is not enough.`;
  return report('warn', text, later, warnings(list));
}

export const restartChoices = [['no', 'Leave it stopped'], ['on-failure', 'Restart it'], ['anywhere', 'Restart it, also after a failover']];

export const editMachine = (vm) => askAfter(async () => {
  const images = names((await call('GET', 'images')).volumes);
  const fields = [
    ...sizeFields(vm),
    { name: 'cdrom', label: 'CD drive', options: [['', 'empty'], ...new Set([...images, vm.cdrom].filter(Boolean))], value: vm.cdrom ?? '', optional: true, half: true },
    { name: 'boot', label: 'Boot first from', options: [['disk', 'the disk'], ['cdrom', 'the CD drive']], value: vm.boot || 'disk', half: true },
    firmwareField(vm),
    { name: 'restart', label: 'If the VM fails', options: restartChoices, value: vm.restart, half: true },
    ...labelFields(vm), ...furtherFields(vm),
    { name: 'ssh-key', label: 'Additional public SSH keys', type: 'textarea', optional: true, more: true, help: 'At the next start, cloud-init then runs the user data again and creates new host keys.' },
  ];
  const added = (v) => parseList(v.tag).filter((tag) => !vm.tags?.includes(tag));
  const removed = (v) => (vm.tags ?? []).filter((tag) => !parseList(v.tag).includes(tag));
  const asFlag = ([name, value]) => (value === false || value === '' ? [`${name}=${name === 'cdrom' ? 'none' : value}`, true] : [name, value]);
  return {
    title: `Edit ${vm.name}`,
    verb: 'Save',
    fields,
    command(v) {
      const { tag, ...flags } = edited(fields, v);
      return command('vm set', vm.name, { ...Object.fromEntries(Object.entries(flags).map(asFlag)), tag: added(v).join(), 'rm-tag': removed(v).join(), 'ssh-key': v['ssh-key'] && 'KEYS.pub' });
    },
    run: (v) => (Object.keys(edited(fields, v)).length
      ? change(vm.name, { ...settingsOf(edited(fields, v)), add_tags: added(v), remove_tags: removed(v), add_ssh_keys: publicKeys(v['ssh-key']) }, `VM ${vm.name} was changed.`)
      : 'Nothing was changed.'),
  };
});
