// The disk images and ISOs from which VMs are created.

import { createMachine } from '../actions/create.js';
import { removeImage, renameImage, uploadImage } from '../actions/images.js';
import { h } from '../dom.js';
import { button, heading, rowButton } from '../parts.js';
import { mayChange, mayCreate } from '../rights.js';
import { table } from '../table.js';
import { bytes, moment } from '../text.js';

export function images(get, cluster) {
  const list = get('images')?.volumes;
  const actions = (image) => [
    mayCreate() && rowButton('Create a VM', `from ${image.name}`, () => createMachine(cluster, image.name)),
    mayChange(image.name) && [rowButton('Rename', image.name, () => renameImage(image)), rowButton('Remove', image.name, () => removeImage(image))],
  ];
  return list && [
    heading('Images', mayCreate() && button('Upload an image', () => uploadImage(list), 'primary')),
    h('div.card', table('image', list, [
      { title: 'Name', value: (v) => v.name, show: (v) => h('span.name', v.name) },
      { title: 'Size', unit: 'bytes', value: (v) => v.size_bytes, show: (v) => bytes(v.size_bytes) },
      { title: 'Clones', wide: true, unit: 'volumes', value: (v) => v.clones?.length ?? 0 },
      { title: 'Stored at', wide: true, value: (v) => [...new Set(v.where?.copies.filter((c) => c.current).map((c) => c.site))].sort().join(', ') },
      { title: 'Added', wide: true, value: (v) => v.created_at && moment(v.created_at) },
    ], { actions, empty: 'There are no images yet. A VM is created from a cloud image, or installed from an ISO.' })),
  ];
}
