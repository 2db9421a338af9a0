// Uploading, renaming and removing images.

import { call, path, query, upload } from '../api.js';
import { ask } from '../dialog.js';
import { withProgress } from '../notes.js';
import { refuse } from '../parse.js';
import { bytes, command, duration } from '../text.js';
import { fullName, nameFields, preview, removalText } from './common.js';

// An ISO keeps its ending, by which the dialog for a new VM recognizes an installer.
const nameOf = (v) => fullName({ ...v, name: v.name || (v.file?.name ?? '').replace(/(\.(raw|img|qcow2|vmdk|vdi|vhdx?|ova|tar|gz|xz|zst|bz2|lz4))+$/i, '') });

function send(name, file) {
  const begun = performance.now();
  withProgress(`Uploading ${name}`, async (report, signal) => {
    const progress = (sent) => report(sent / file.size, sent === file.size ? 'The host is checking and storing the disk.'
      : `${bytes(sent)} of ${bytes(file.size)}, about ${duration(Math.max(1000, (performance.now() - begun) * (file.size - sent) / sent))} left.`);
    const image = await upload(path`images/${name}/file`, file, progress, signal);
    return `Image ${name} was uploaded. Its size is ${bytes(image.size_bytes)}.`;
  });
}

export const uploadImage = (existing) => ask({
  title: 'Upload an image',
  verb: 'Upload',
  fields: [
    { name: 'file', label: 'File', type: 'file', help: 'An ISO, an OVA with one disk, or a disk as raw, qcow2, VMDK, VDI, VHD or VHDX. It may be compressed.' },
    ...nameFields('Name', { optional: true, help: 'Empty: the name of the file.' }),
  ],
  command: (v) => command('image import', [v.file?.name ?? 'FILE', nameOf(v)]),
  run(v) {
    if (existing.some((image) => image.name === nameOf(v))) refuse(`there is already an image named ${nameOf(v)}`, 'choose another name');
    send(nameOf(v), v.file);
  },
});

export const renameImage = ({ name }) => ask({
  title: `Rename ${name}`,
  verb: 'Rename',
  fields: [{ name: 'to', label: 'New name', value: name }],
  command: ({ to }) => command('image mv', [name, to]),
  run: (v) => call('POST', path`images/${name}/rename`, v).then(() => `The image is now named ${v.to}.`),
});

export function removeImage({ name }) {
  const remove = (dry) => call('DELETE', path`images/${name}` + query({ dry_run: dry }));
  ask({
    title: `Remove ${name}`,
    verb: 'Remove',
    danger: true,
    command: (_, dry) => command('image rm', name, { 'dry-run': dry }),
    dryRun: () => remove(true).then((r) => preview(`Image ${name} would be removed. ${removalText(r)}`)),
    run: () => remove(false).then(() => `Image ${name} was removed.`),
  });
}
