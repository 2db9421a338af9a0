// Undeleting, and freeing space for good.

import { call } from '../api.js';
import { ask } from '../dialog.js';
import { address } from '../parts.js';
import { command, moment } from '../text.js';
import { preview, warned } from './common.js';

export function undelete({ kind, name, id }) {
  const renamed = ({ as }) => (as === name ? '' : as);
  ask({
    title: `Undelete ${name}`,
    text: kind === 'vm' && 'The VM comes back stopped, with its disks and settings.',
    verb: 'Undelete',
    fields: [{ name: 'as', label: 'Name', value: name }],
    command: (v) => command(`${kind} undelete`, name, { id, as: renamed(v) }),
    async run(v) {
      const r = await call('POST', 'removed/undelete', { kind, name, id, as: renamed(v) });
      location.hash = address(kind === 'vm' ? 'machines' : 'volumes', r.name);
      return warned(`${r.name} is back.`, r.warnings);
    },
  });
}

export function purge({ kind, name, id }) {
  const request = (dry) => call('POST', 'removed/purge', { kind, name, id, dry_run: dry });
  ask({
    title: `Delete ${name} permanently`,
    verb: 'Delete permanently',
    danger: true,
    command: (_, dry) => command('trash rm', name, { id, [kind]: true, 'dry-run': dry }),
    dryRun: () => request(true).then((r) => preview(`${name}, removed at ${moment(r.removed_at)}, would be deleted with all its data. This cannot be undone.`)),
    run: () => request(false).then(() => `${name} was deleted permanently.`),
  });
}
