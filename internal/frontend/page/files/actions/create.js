// Creating a VM from an image or an installer, with its protection.

import { call, path } from '../api.js';
import { askAfter } from '../dialog.js';
import { nearestAbove, siteOf } from '../judge.js';
import { parseDuration, parseList, parseSize, refuse } from '../parse.js';
import { address } from '../parts.js';
import { hasRole, mayUseNetwork } from '../rights.js';
import { command, commands } from '../text.js';
import { aboutPlacement, fullName, nameFields, names, report, targets, warned, warnings } from './common.js';
import { edited, firmwareField, furtherFields, labelFields, publicKeys, settingsOf, sizeFields } from './settings.js';

const placements = { async: { mode: 'async', failover: 'manual' }, auto: { mode: 'sync', failover: 'auto' } };
const isInstaller = (image) => /[._-]iso$/i.test(image);
const base64 = (text) => btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));

// usableNetworks includes the default network, which its first VM creates.
export const usableNetworks = async () => [...new Set(['default', ...names(await call('GET', 'networks'))])].filter(mayUseNetwork);

function sourceFields(images, chosen = images.find((name) => !isInstaller(name)) ?? images[0]) {
  const installs = (v) => v.source === 'iso';
  return [
    { name: 'source', label: 'Source', options: [['image', 'Clone a disk image'], ['iso', 'Install from an ISO']], value: isInstaller(chosen) ? 'iso' : 'image', half: true },
    { name: 'image', label: 'Image', options: images, value: chosen, half: true, when: (v) => !installs(v) },
    { name: 'cdrom', label: 'ISO', options: images, value: [chosen, ...images].find(isInstaller) ?? chosen, half: true, when: installs },
    { name: 'size', label: 'Disk size, if larger than the image', optional: true, half: true, when: (v) => !installs(v) },
    { name: 'empty', label: 'Disk size', value: '20G', half: true, when: installs },
  ];
}

// places offers each site, and the hosts of a site that has several.
function places(cluster) {
  const bySite = Map.groupBy(targets(cluster), siteOf);
  return [...bySite].flatMap(([site, hosts]) => [site, ...(hosts.length > 1 ? hosts : [])]);
}

const protectionFields = (cluster) => [
  targets(cluster).length > 1 && {
    name: 'protection', label: 'Protection', optional: true, half: true,
    options: [['', 'Default of its folder'], ['async', 'Second copy, manual failover'], ['auto', 'Automatic failover, synchronous']],
  },
  { name: 'keep', label: 'Keep restore points for', optional: true, half: true, help: 'For example 7d. Empty: as its folder.' },
];

// finish carries out the steps after the creation. The VM exists by then, so a failure is reported, and the dialog does not
// offer to create it again. A VM that did not get its protection is not started.
async function finish({ name, disks }, v) {
  const steps = [
    v.protection && ['its copies could not be set up', () => call('PUT', path`volumes/${disks[0].volume}/placement`, { ...placements[v.protection], copy_count: 2 })],
    v.keep && ['its restore points could not be set up', () => call('POST', 'history/policies', { name, of: 'vm', policy: { keep_ms: parseDuration(v.keep) } })],
    v.start && ['it could not be started', () => call('POST', path`vms/${name}/start`)],
  ].filter(Boolean);
  const remarks = [];
  for (const [i, [failure, step]] of steps.entries()) {
    try {
      remarks.push(...aboutPlacement((await step()).warnings));
    } catch (error) {
      return report('bad', `VM ${name} was created, but ${failure}: ${error.message}`, i < steps.length - 1 && 'The remaining steps were skipped, and the VM is stopped.', warnings(remarks));
    }
  }
  return warned(`VM ${name} was created.${v.cdrom && v.start ? ' Open its screen to use the installer.' : ''}`, remarks);
}

export const createMachine = (cluster, image) => askAfter(async () => {
  const [images, networks, defaults] = await Promise.all([call('GET', 'images').then((list) => names(list.volumes)), usableNetworks(), call('GET', 'placements')]);
  if (!images.length) refuse('a VM needs a disk image or an ISO, and there is none yet', 'upload one under Images');
  const settings = [firmwareField({}), ...labelFields({}).map((field) => ({ ...field, more: true })), ...furtherFields({})];
  const placementOf = (v) => placements[v.protection] ?? nearestAbove(fullName(v), defaults.map((d) => ({ ...d.placement, name: d.folder })));
  const flags = (v) => ({ cdrom: v.cdrom, cpus: v.cpus, memory: v.memory, ...edited(settings, v), restart: placementOf(v)?.failover === 'auto' ? 'anywhere' : '' });
  return {
    title: 'Create a VM',
    verb: 'Create',
    fields: [
      ...nameFields(), ...sourceFields(images, image), settings[0], ...sizeFields({ cpus: 1, memory_bytes: 2 ** 30 }),
      { name: 'site', label: 'Site', options: places(cluster), value: cluster.site, half: true },
      { name: 'net', label: 'Network', options: [...networks, ''], optional: true, half: true, help: !networks.length && !hasRole('operator') && 'Your project has no network. Ask an admin.' },
      ...protectionFields(cluster),
      { name: 'ssh-key', label: 'Public SSH keys', type: 'textarea', optional: true, when: (v) => v.source === 'image' },
      { name: 'start', label: 'Start the VM', type: 'checkbox', value: true },
      { name: 'user-data', label: 'User data for cloud-init', type: 'textarea', optional: true, more: true },
      ...settings.slice(1),
    ],
    command: (v) => commands(
      command('vm create', fullName(v), { image: v.image, size: v.size || v.empty, ...flags(v), site: v.site, net: v.net, 'ssh-key': v['ssh-key'] && 'KEYS.pub', 'user-data': v['user-data'] && 'FILE' }),
      v.protection && command('placement set', fullName(v), { copies: '2', ...placements[v.protection] }),
      v.keep && command('history set', fullName(v), { keep: v.keep }), v.start && command('vm start', fullName(v))),
    async run(v) {
      parseDuration(v.keep); // a typing error is refused before anything is created
      const vm = await call('POST', 'vms', {
        name: fullName(v), at: v.site, image: v.image, size_bytes: parseSize(v.size || v.empty), ...settingsOf(flags(v)), tags: parseList(v.tag),
        networks: v.net ? [v.net] : [], ssh_keys: publicKeys(v['ssh-key']), user_data: base64(v['user-data']),
      });
      location.hash = address('machines', vm.name);
      return finish(vm, v);
    },
  };
});
