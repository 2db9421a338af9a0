// The first view: what is wrong, what is going on, and where things are.

import { setDefault } from '../actions/placement.js';
import { h } from '../dom.js';
import { downText, grades, maintenanceText, members, silent } from '../judge.js';
import { failing, recent, runningJobs } from '../live.js';
import { badge, button, card, heading, link, stack } from '../parts.js';
import { hasRole, mayChange, mayCreate } from '../rights.js';
import { presetFilter } from '../table.js';
import { bytes, count, moment } from '../text.js';
import { jobCards } from './jobs.js';
import { judged } from './machines.js';
import { siteMap } from './map.js';

const maxShown = 4; // of each kind of trouble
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
    trouble(vms, status, { ...cluster, hosts }, safety),
    jobCards(get(runningJobs)?.jobs),
    h('div.tiles',
      tile('machines', 'VMs', `${running} of ${vms.length}`, 'running'),
      tile('hosts', 'Hosts', `${answering.length} of ${members(cluster).length}`, `answer, at ${count(cluster.sites.length, 'site')}`),
      all && tile('volumes', 'Volumes', status.volumes.toLocaleString('en'), `and ${count(status.images, 'image')}`),
      all && tile('space', 'Free space', bytes(hosts.reduce((sum, host) => sum + (host.witness ? 0 : host.free_bytes ?? 0), 0)), 'at all hosts')),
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

const unknownSafety = { shortfalls: [], shortfall_count: 0, down: [], down_count: 0, undecided: 0, maintenance: [] };

function trouble(vms, { alerts = [], cluster: summary }, cluster, safety = unknownSafety) {
  if (!alerts.length && summary?.problem) alerts = [{ severity: 'warning', message: summary.problem }];
  alerts = alerts.filter((a) => !safety.shortfalls.some((s) => s.text === a.message)); // the status has them too
  const unprotected = vms.filter((vm) => vm.grade === grades.none).length;
  const ill = vms.filter((vm) => vm.trouble && !vm.down && !(safety.down_count && vm.grade === grades.down));
  const some = (list, show, noun, view, n = list.length) =>
    [list.slice(0, maxShown).map(show), n > maxShown && h('p', h('a', { href: `#/${view}` }, count(n - maxShown, `more ${noun}`)))];
  const todo = (hint) => hint && h('p.muted', 'What to do: ', hint);
  const items = [
    some(alerts, (a) => h(a.severity === 'error' ? 'div.alert.bad' : 'div.alert.warn', h('p', a.message), todo(a.hint)), 'problem', 'volumes'),
    some(cluster.hosts.filter((host) => host.full), (host) => h('div.alert.bad', h('p', 'The disk of host ', link('hosts', host.name), ' is full.'),
      todo(['see under ', h('a', { href: '#/space' }, 'Space'), ' what would free some'])), 'host', 'hosts'),
    some(safety.down, (v) => h('div.alert.bad', h('p', v.vm ? 'VM ' : 'Volume ', link(v.vm ? 'machines' : 'volumes', v.name), ` is ${downText(v)}`)), 'outage', 'volumes', safety.down_count),
    some(ill, (vm) => h(`div.alert.${vm.trouble.level}`, { 'data-key': vm.name }, h('p', 'VM ', link('machines', vm.name), ': ', vm.trouble.text)), 'VM', 'machines'),
    some(safety.shortfalls, (s) => h('div.alert.warn', h('p', s.text), todo(s.hint)), 'shortfall', 'volumes', safety.shortfall_count),
    safety.undecided > 0 && undecided(safety, cluster),
    some(safety.maintenance, (m) => h('div.alert.warn', h('p', `Host ${m.host} is ${maintenanceText(m)}.`)), 'host', 'hosts'),
    failing('safety') && h('div.alert.warn', h('p', 'It is not known how safe the volumes and VMs are now.')),
  ].flat(Infinity).filter(Boolean);
  return items.length ? card('Needs attention', items) : h('div.alert.good', h('p', unprotected ? `All is well, but ${count(unprotected, 'VM')} would not survive the loss of a host.` : 'All is well.'));
}

// undecided shows the server's advice. The button appears only for a command that the page can do in the same way.
function undecided({ undecided: n, advice }, cluster) {
  const [, folder, copies] = /^scstore placement set ([\w./-]+) --copies (\d+)$/.exec(advice) ?? [];
  const decide = folder && mayChange(folder) && button('Decide', () => setDefault(folder, { copy_count: copies }, cluster));
  return h('div.alert.warn', { 'data-key': 'undecided' },
    h('p', `${count(n, 'volume')} ${n === 1 ? 'has' : 'have'} no second copy.`),
    h('p.muted', 'What to do: ', h('code', advice), ' makes one; ', h('code', '--copies 1'), ' accepts that there is none.'),
    decide && h('div.buttons', decide));
}

// survival is about the voters alone, which decide whether the cluster can change anything.
function survival({ sites, not, advice }) {
  const text = !sites?.length ? 'The loss of any one site leaves no majority of the voters.'
    : `A majority of the voters is left after the loss of ${not?.length ? `${sites.join(' or ')}, but not of ${not.join(' or ')}` : 'any one site'}.`;
  return h('p.muted', text, ' That says nothing about the data: see ', h('a', { href: '#/volumes' }, 'what each volume would lose'), '.', advice && ` What to do: ${advice}`);
}
