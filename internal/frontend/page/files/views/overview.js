// The first view: what is wrong, what is going on, and where things are.

import { h } from '../dom.js';
import { freeBytes, grades, members, silent } from '../judge.js';
import { failing, recent, runningJobs } from '../live.js';
import { badge, card, heading, stack } from '../parts.js';
import { remedy } from '../remedy.js';
import { hasRole, mayCreate } from '../rights.js';
import { presetFilter } from '../table.js';
import { bytes, count, moment } from '../text.js';
import { attention } from './attention.js';
import { jobCards } from './jobs.js';
import { judged } from './machines.js';
import { siteMap } from './map.js';

const maxEvents = 7;

export function overview(get, cluster) {
  const all = hasRole('reader'); // members of projects do not see the status
  const [vms, hosts, status] = [judged(get, cluster), get('hosts') ?? cluster.hosts, all ? get('status') : {}];
  const safety = get('safety');
  if (!vms || !status || (!safety && !failing('safety'))) return null;
  const running = vms.filter((vm) => vm.verdict.text === 'running').length;
  const tile = (view, title, figure, text) => h('a.card.tile', { href: `#/${view}` }, h('span.muted', title), h('strong', figure), h('span.muted', text));
  const answering = members(cluster).filter((host) => !silent(host));
  return [
    heading('Overview'),
    h('div.tiles',
      tile('machines', 'VMs', `${running} of ${vms.length}`, 'running'),
      tile('hosts', 'Hosts', `${answering.length} of ${members(cluster).length}`, `answer, at ${count(cluster.sites.length, 'site')}`),
      all && tile('volumes', 'Volumes', status.volumes.toLocaleString('en'), `and ${count(status.images, 'image')}`),
      all && tile('space', 'Free space', bytes(hosts.reduce((sum, host) => sum + (host.witness ? 0 : freeBytes(host)), 0)), 'at all hosts')),
    attention(vms, status, { ...cluster, hosts }, safety),
    jobCards(get(runningJobs)?.jobs),
    vms.length ? protection(vms) : mayCreate() && firstSteps(),
    h('div.columns',
      card('Sites and round trips', siteMap(cluster, hosts, vms), all && survival(cluster.survives)),
      card('Latest events', recent.length ? h('ul.events', recent.slice(-maxEvents).reverse().map((e) =>
        h('li', h('span.clip', e.text), h('span.muted', moment(e.at), e.by && `, ${e.by}`)))) : h('p.muted', 'None in the last day.'))),
  ];
}

const firstSteps = () => card('First steps', h('ol.steps',
  h('li', 'Upload a cloud image or an installer ISO under ', h('a', { href: '#/images' }, 'Images'), '.'),
  h('li', 'Create a VM from it under ', h('a', { href: '#/machines' }, 'VMs'), '.'),
  h('li', 'Choose the copies, restore points and backups for all VMs under ', h('a', { href: '#/policies' }, 'Policies'), '.')));

// protection counts the VMs by their grade. Each count leads to the list of those VMs.
function protection(vms) {
  const counts = Object.values(grades).map((grade) => [grade, vms.filter((vm) => vm.grade === grade).length]).filter(([, n]) => n);
  return card('Protection of the VMs', stack('VMs by protection', counts.map(([grade, n]) => [grade.level, n])), h('div.grades', counts.map(([grade, n]) =>
    h('a', { href: '#/machines', 'data-key': grade.text, onclick() { presetFilter('VM', `"${grade.text}"`); } },
      h('span', h('strong', count(n, 'VM')), ' ', badge(grade)), h('span.muted', grade.meaning)))));
}

// survival is about the voters alone, which decide whether the cluster can change anything.
function survival({ sites, not, advice }) {
  const text = !sites?.length ? 'The loss of any one site leaves no quorum.'
    : `A quorum is left after the loss of ${not?.length ? `${sites.join(' or ')}, but not of ${not.join(' or ')}` : 'any one site'}.`;
  return h('p.muted', text, ' That says nothing about the data: see ', h('a', { href: '#/volumes' }, 'what each volume would lose'), '.', advice && [' What to do: ', remedy(advice)]);
}
