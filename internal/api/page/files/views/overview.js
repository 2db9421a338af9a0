// The first view: what is wrong, what is going on, and where things are.

import { h } from '../dom.js';
import { members, silent } from '../judge.js';
import { recent, runningJobs } from '../live.js';
import { card, heading, link } from '../parts.js';
import { bytes, count, moment } from '../text.js';
import { jobCards } from './jobs.js';
import { judged } from './machines.js';
import { siteMap } from './map.js';

const maxShown = 8; // of machines in trouble, and of events

export function overview(get, cluster) {
  const all = document.body.dataset.all === 'true'; // members of projects do not see the status
  const [vms, hosts, status] = [judged(get, cluster), get('hosts') ?? cluster.hosts, all ? get('status') : {}];
  if (!vms || !status) return null;
  const running = vms.filter((vm) => vm.verdict.text === 'running').length;
  const tile = (view, title, figure, text) => h('a.card.tile', { href: `#/${view}` }, h('span.muted', title), h('strong', figure), h('span.muted', text));
  const answering = members(cluster).filter((host) => !silent(host));
  return [
    heading('Overview'),
    trouble(vms.filter((vm) => vm.trouble), status),
    jobCards(get(runningJobs)?.jobs),
    h('div.tiles',
      tile('machines', 'VMs', `${running} of ${vms.length}`, 'run'),
      tile('hosts', 'Hosts', `${answering.length} of ${members(cluster).length}`, `answer, at ${count(cluster.sites.length, 'site')}`),
      all && tile('volumes', 'Volumes', status.volumes.toLocaleString('en'), `and ${count(status.images, 'image')}`),
      all && tile('hosts', 'Free space', bytes(hosts.reduce((sum, host) => sum + (host.witness ? 0 : host.free_bytes ?? 0), 0)), 'at all hosts')),
    h('div.columns',
      card('Sites and round trips', siteMap(cluster, hosts, vms), all && survival(cluster.survives)),
      card('Latest events', recent.length ? h('ul.events', recent.slice(-maxShown).reverse().map((e) =>
        h('li', h('span.clip', e.text), h('span.muted', moment(e.at), e.by && `, ${e.by}`)))) : h('p.muted', 'None in the last day.'))),
  ];
}

function trouble(ill, { alerts = [], cluster }) {
  if (!alerts.length && cluster?.problem) alerts = [{ severity: 'warning', message: cluster.problem }];
  if (!alerts.length && !ill.length) return h('div.alert.good', h('p', 'All is well.'));
  const more = (n, noun, view) => n > maxShown && h('p', h('a', { href: `#/${view}` }, `${count(n - maxShown, noun)} more`));
  return card('Needs attention',
    alerts.slice(0, maxShown).map((a) => h(a.severity === 'error' ? 'div.alert.bad' : 'div.alert.warn', h('p', a.message), a.hint && h('p.muted', 'What to do: ', a.hint))),
    more(alerts.length, 'problem', 'volumes'),
    ill.slice(0, maxShown).map((vm) => h(`div.alert.${vm.trouble.level}`, { 'data-key': vm.name }, h('p', 'VM ', link('machines', vm.name), ': ', vm.trouble.text))),
    more(ill.length, 'VM', 'machines'));
}

const survival = ({ sites, not, advice }) => h('p.muted',
  !not?.length ? 'The cluster survives the loss of any one site.' : `The cluster survives the loss of ${sites?.length ? sites.join(' or ') : 'no site'}. What to do: ${advice}`);
