// The failover of everything that a lost site or host had.

import { beginJob, jobResult } from '../api.js';
import { ask } from '../dialog.js';
import { h } from '../dom.js';
import { command, duration } from '../text.js';
import { preview, report, targets, warnings } from './common.js';

const shown = 20; // A site can have thousands of volumes, and the command lists all of them.

const losses = { unflushed: 'no flushed write', recent: 'what no surviving copy has yet', everything: 'everything' };

function itemText(item) {
  if (item.error) return h('strong', `${item.name} is left out: ${item.error.message}`);
  const loss = item.loss === 'bounded' ? `the writes of at most ${duration(item.within_ms)}` : losses[item.loss];
  const lost = [loss, ...item.lost_snapshots ?? []].filter(Boolean).join(', ');
  return [`${item.name} goes to ${item.to}`, item.started && 'starts there', lost && `loses ${lost}`,
    item.torn && 'has its disks from different moments'].filter(Boolean).join(', ') + '.';
}

// lines describes the report of a failover. What is left out comes first.
function lines({ items, warnings: list }) {
  const sorted = items.toSorted((a, b) => !a.error - !b.error);
  return [
    items.length ? sorted.slice(0, shown).map(itemText) : 'Nothing is left to move.',
    items.length > shown && `There are ${items.length - shown} more.`,
    warnings(list),
  ];
}

const outcome = (r) => report(r.items.some((item) => item.error) ? 'bad' : 'good', lines(r));

// follow waits for the job of a failover. Its report counts even if the job has left something out.
async function follow(id) {
  const result = await jobResult(id, true);
  if (!result?.site) throw new Error(`the report of job ${id} is too large to be kept; scstore status shows what is left`);
  return result.site;
}

export function failOver(place, cluster) {
  const run = ({ to }, dry) => beginJob('failover', { from: place, to, dry_run: dry }).then(follow);
  const others = targets(cluster).map((at) => [at, at]);
  ask({
    title: `Fail over ${place}`,
    text: `This promotes all volumes of ${place}, and starts the VMs that were running there. Use it only if ${place} is lost.`,
    verb: 'Fail over',
    danger: true,
    keep: true,
    fields: [{ name: 'to', label: 'New owner', options: [['', 'The host that each verdict names'], ...others], optional: true }],
    command: ({ to }, dry) => command('site failover', place, { to, 'dry-run': dry }),
    dryRun: (v) => run(v, true).then((r) => preview(lines(r))),
    run: (v) => run(v, false).then(outcome),
  });
}
