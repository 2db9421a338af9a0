// What needs attention, with causes before their effects. A lost site has hundreds of effects, so only the first few of
// each kind are shown until a person asks for more.

import { setDefault } from '../actions/placement.js';
import { failOver } from '../actions/site.js';
import { h } from '../dom.js';
import { downText, grades, maintenanceText, members, placeOf, silent } from '../judge.js';
import { failing, redraw } from '../live.js';
import { button, link, panel } from '../parts.js';
import { remedy } from '../remedy.js';
import { hasRole, mayChange } from '../rights.js';
import { count } from '../text.js';

const [few, many] = [2, 100]; // of each kind
const unknownSafety = { shortfalls: [], shortfall_count: 0, down: [], down_count: 0, undecided: 0, maintenance: [] };
let expanded = false;

const alert = (level, text, hint) => h(`div.alert.${level}`, h('p', text), hint && h('p.muted', 'What to do: ', typeof hint === 'string' ? remedy(hint) : hint));

function silentHosts(vms, cluster, safety) {
  const places = new Set([...members(cluster).filter(silent).map(placeOf), ...safety.down.map((v) => v.owner)]);
  const sites = Map.groupBy(members(cluster), (host) => host.site);
  const isLost = (site) => sites.get(site)?.length > 1 && sites.get(site).every((host) => places.has(placeOf(host)));
  const lost = new Set([...places].map((place) => (isLost(place.split('/')[0]) ? place.split('/')[0] : place)));
  return [...lost].map((place) => {
    const isThere = (at) => at === place || at?.startsWith(`${place}/`);
    const title = h('strong', `${place.includes('/') ? 'Host' : 'Site'} ${place} does not answer.`);
    const offer = hasRole('operator') && safety.down.some((v) => isThere(v.owner)) && button('Fail over', () => failOver(place, cluster));
    return alert('bad', [title, ` It has ${count(vms.filter((vm) => isThere(vm.host)).length, 'VM')}.`],
      ['Wait for it to return, or fail over its VMs and volumes if it is lost. ', offer]);
  });
}

// kinds returns for each kind of trouble its list, a function that shows an item, and the total if the list is cut short.
function kinds(vms, { alerts = [], cluster: summary }, cluster, safety) {
  const reported = alerts.length || !summary?.problem ? alerts : [{ severity: 'warning', message: summary.problem }];
  const others = reported.filter((a) => !safety.shortfalls.some((s) => s.text === a.message)); // the status has the shortfalls too, and its causes come first
  return [
    [cluster.hosts.filter((host) => host.full), (host) => alert('bad', ['The disk of host ', link('hosts', host.name), ' is full.'], h('a', { href: '#/space' }, 'see what would free space'))],
    [others.filter((a) => a.severity === 'error'), (a) => alert('bad', a.message, a.hint)],
    [safety.down, (v) => alert('bad', [v.vm ? 'VM ' : 'Volume ', link(v.vm ? 'machines' : 'volumes', v.name), ` is ${downText(v)}`]), safety.down_count],
    [vms.filter((vm) => vm.trouble && vm.grade !== grades.down), (vm) => alert(vm.trouble.level, ['VM ', link('machines', vm.name), ': ', vm.trouble.text])],
    [others.filter((a) => a.severity !== 'error'), (a) => alert('warn', a.message, a.hint)],
    [others.length ? [] : cluster.hosts.filter((host) => host.problem && !host.here && !host.full),
      (host) => alert('warn', ['Host ', link('hosts', host.name), ` reports the problem ${host.problem}.`], 'run scstore status there')],
    [safety.shortfalls, (s) => alert('warn', s.text, s.hint), safety.shortfall_count],
    [safety.maintenance, (m) => alert('warn', `Host ${m.host} is ${maintenanceText(m)}.`)],
  ];
}

export function attention(vms, status, cluster, safety = unknownSafety) {
  const [all, limit] = [kinds(vms, status, cluster, safety), expanded ? many : few];
  const hidden = all.reduce((sum, [list, , total = list.length]) => sum + Math.max(0, total - limit), 0);
  const items = [
    silentHosts(vms, cluster, safety), all.map(([list, show]) => list.slice(0, limit).map(show)), safety.undecided > 0 && undecided(safety, cluster),
    failing('safety') && alert('warn', 'It is not known how safe the volumes and VMs are now.'),
  ].flat(Infinity).filter(Boolean);
  const unprotected = vms.filter((vm) => vm.grade === grades.none).length;
  if (!items.length && unprotected) return alert('warn', `Nothing has failed, but ${count(unprotected, 'VM')} would not survive the loss of a host.`);
  if (!items.length) return alert('good', 'All is well.');
  const toggle = button(expanded ? 'Show fewer' : 'Show more', () => { expanded = !expanded; redraw(); });
  return panel('Needs attention', [hidden > 0 && h('span.muted', count(hidden, 'more problem')), (hidden > 0 || expanded) && toggle], items);
}

// undecided has a button if the server's advice is a command that the page can do in the same way.
function undecided({ undecided: n, advice }, cluster) {
  const [, folder, copies] = /^scstore placement set ([\w./-]+) --copies (\d+)$/.exec(advice) ?? [];
  const decide = folder && mayChange(folder) && button('Decide', () => setDefault(folder, { copy_count: copies }, cluster));
  return h('div.alert.warn', { 'data-key': 'undecided' },
    h('p', `${count(n, 'volume')} ${n === 1 ? 'has' : 'have'} no second copy.`),
    h('p.muted', 'What to do: choose the number of copies under ', h('a', { href: '#/policies' }, 'Policies'), '. One copy accepts that there is no second.'),
    decide && h('div.buttons', decide));
}
