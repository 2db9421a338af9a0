// Manual failover: giving a volume or a VM to another host without its owner.

import { call, path } from '../api.js';
import { ask } from '../dialog.js';
import { h } from '../dom.js';
import { facts } from '../parts.js';
import { bytes, command, duration } from '../text.js';
import { targets } from './common.js';

// promoteLoss says what the report of a promote says about one volume.
function promoteLoss(r) {
  const lost = r.dry_run ? 'would be lost' : 'is lost';
  if (r.begins_anew) return [h('strong', `Of ${r.volume}, everything ${lost}`), ': no host that answers has a complete copy. It begins anew, empty or as its base.'];
  const amount = r.lost_bytes == null ? 'writes of unknown size' : `${bytes(r.lost_bytes)} of writes`;
  const recorded = r.lost_epochs && `${amount} that no copy has received${r.lost_seconds ? `, from ${duration(1000 * r.lost_seconds)}` : ''}`;
  const parts = [recorded, r.unknown].filter(Boolean);
  if (!parts.length) return `Of ${r.volume}, all that was committed is kept.`;
  return `Of ${r.volume}, this ${lost}: ${parts.join(', and ')}.${r.unknown ? ' The amount of uncommitted writes is not known.' : ''}`;
}

// promoteReport shows the report of a promote or of its dry run, with the other volumes of its VM.
function promoteReport(title, r) {
  const all = [r, ...(r.others ?? [])];
  return h(all.some((each) => each.begins_anew) ? 'div.alert.bad' : 'div.alert.warn',
    h('p', title, all.length > 1 && ' The other volumes of its VM go with it.'), all.map((each) => h('p', promoteLoss(each))), r.warnings?.map((w) => h('p', 'Warning: ', w)),
    facts({
      'Lost snapshots': all.flatMap((each) => (each.lost_snapshots ?? []).map((snapshot) => `${each.volume}@${snapshot}`)).join(', '),
      'Hosts that answer': r.reachable?.join(', '), 'Silent hosts': r.silent?.join(', '),
    }));
}

// promoteVolume takes the verdict on the loss of the owner, and suggests its successor.
export function promoteVolume(name, { owner, successor }, cluster) {
  const promote = ({ to, 'lose-everything': everything }, dry) => call('POST', path`volumes/${name}/promote`, { to, lose_everything: everything, dry_run: dry });
  ask({
    title: `Promote ${name}`,
    text: `This gives the volume to another host without asking its owner, ${owner}. Use it only if that host is lost. A VM moves with its disks.`,
    verb: 'Promote',
    danger: true,
    fields: [
      { name: 'to', label: 'New owner', options: targets(cluster, owner), value: successor },
      { name: 'lose-everything', label: 'Go on even if no host has a copy, and all data are lost', type: 'checkbox' },
    ],
    command: ({ to, 'lose-everything': everything }, dry) => command('volume promote', name, { to, 'lose-everything': everything, 'dry-run': dry }),
    dryRun: (v) => promote(v, true).then((r) => promoteReport('Dry run: nothing has been changed yet.', r)),
    run: (v) => promote(v, false).then((r) => promoteReport(`Volume ${name} now belongs to ${r.to}.`, r)),
  });
}
