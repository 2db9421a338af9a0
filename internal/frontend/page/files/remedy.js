// The remedies of problems, which hosts write for the command line. Here they lead to the view that does the same.

import { h } from './dom.js';
import { address } from './parts.js';

// For each command: the title of its view, the address of that, and whether the command's operand has a page there.
const places = [
  [/^volume (info|promote)$/, 'Volumes', 'volumes', true],
  [/^vm (info|drill|rollback|start)$/, 'VMs', 'machines', true],
  [/^host (ls|remove|drain|maintain)$/, 'Hosts', 'hosts', true],
  [/^(history|placement) (set|unset)$|^backup (set|unset)$/, 'Policies', 'policies'],
  [/^backup (ls|now|verify|rm|target set)$/, 'Backups', 'backups'],
  [/^trash (ls|rm)$/, 'Trash', 'trash'],
  [/^df$/, 'Space', 'space'],
];

// A command ends with flags and placeholders, or with one operand and its flags at the end of a clause.
const commands = new RegExp(String.raw`\bscstore (backup target set|site failover|(?:volume|vm|host|history|placement|backup|trash) [a-z]+|df|gc|scrub|doctor|status)`
  + String.raw`(?: (?![A-Z]+\b|-)('[^']*'|[^\s;,']+)(?=(?: --[a-z-]+)*(?:$|;)))?(?: --[a-z-]+| [A-Z]+\b[A-Z,.]*(?<!,))*`, 'g');

function pointer([text, command, operand]) {
  const [, title, view, hasPages] = places.find(([pattern]) => pattern.test(command)) ?? [];
  if (!view) return h('code', text); // only the command line does this
  if (!hasPages || !operand) return h('a', { href: `#/${view}` }, `the view ${title}`);
  const name = operand.replace(/^'(.*)'$/, '$1');
  return h('a', { href: address(view, name) }, `the page of ${name}`);
}

// remedy returns the parts of a hint, with a link in the place of each command.
export function remedy(hint) {
  const parts = [];
  let end = 0;
  for (const match of hint.matchAll(commands)) {
    const [before, part] = [hint.slice(end, match.index), pointer(match)];
    parts.push(part.localName === 'a' ? before.replace(/(:| with)( )$|\b(repeat|run) $/, (_, lead, __, verb) => (verb ? `${verb} it from ` : ' from ')) : before, part);
    end = match.index + match[0].length;
  }
  return [...parts, hint.slice(end)];
}
