// The start of the page: the login, and the view that the address names.

import { logIn, logOut, login } from './api.js';
import { fill, h } from './dom.js';
import { reading, start } from './live.js';
import { loading, problem } from './parts.js';
import { loadRights } from './rights.js';
import { accounts } from './views/accounts.js';
import { backups } from './views/backups.js';
import { serialConsole, screen } from './views/console.js';
import { events } from './views/events.js';
import { host, hosts } from './views/hosts.js';
import { images } from './views/images.js';
import { jobs } from './views/jobs.js';
import { machine } from './views/machine.js';
import { machines } from './views/machines.js';
import { networks } from './views/networks.js';
import { overview } from './views/overview.js';
import { policies } from './views/policies.js';
import { scheduler } from './views/scheduler.js';
import { space } from './views/space.js';
import { trash } from './views/trash.js';
import { volume, volumes } from './views/volumes.js';

// A view is a function of get (see reading), the cluster, and the name and the tab in the address. It returns elements.
const views = {
  '': { title: 'Overview', list: overview },
  machines: { title: 'VMs', list: machines, one: machine },
  images: { title: 'Images', list: images },
  volumes: { title: 'Volumes', list: volumes, one: volume },
  networks: { title: 'Networks', list: networks },
  policies: { title: 'Policies', list: policies },
  backups: { title: 'Backups', list: backups },
  trash: { title: 'Trash', list: trash },
  hosts: { title: 'Hosts', list: hosts, one: host },
  space: { title: 'Space', list: space },
  scheduler: { title: 'Scheduler', list: scheduler },
  accounts: { title: 'Accounts', list: accounts },
  jobs: { title: 'Jobs', list: jobs },
  events: { title: 'Events', list: events },
};

// A console draws itself into an element, until a signal ends it.
const consoles = { console: serialConsole, screen };

const $ = (selector) => document.querySelector(selector);
let leave = new AbortController();

function route() {
  const [, key = '', name = '', tab = ''] = location.hash.split('/');
  try {
    return { key: Object.hasOwn(views, key) || Object.hasOwn(consoles, key) ? key : '', name: decodeURIComponent(name), tab };
  } catch {
    return { key: '', name: '' }; // a broken address
  }
}

function draw() {
  const { key, name, tab } = route();
  const view = views[key];
  let outdated = false;
  const [content, errors] = reading((get) => {
    const cluster = get('cluster');
    outdated = cluster?.majority === false;
    return cluster && view && (name && view.one ? view.one : view.list)(get, cluster, name, tab);
  });
  const lost = errors.some((e) => e.code === 'unreachable');
  if (view) fill($('main'), h('div', errors.slice(0, 1).map(problem)), h(lost ? 'div.old' : 'div', content || (!errors.length && loading())));
  fill($('nav'), Object.entries(views).map(([to, v]) => h('a', { href: `#/${to}`, 'aria-current': to === (view ? key : 'machines') && 'page' }, v.title)));
  const [level, state] = lost ? ['bad', 'no answer'] : outdated ? ['warn', 'may be outdated'] : ['good', 'live'];
  const limit = !login()?.read_only ? '' : outdated ? ', read-only' : ', read-only until you log in again';
  fill($('#link'), h(`span.badge.${level}`, state), ` ${login()?.user ?? ''} at ${document.body.dataset.host}${limit}`);
}

function navigate() {
  const { key, name } = route();
  leave.abort();
  leave = new AbortController();
  $('main').replaceChildren();
  $('main').focus();
  scrollTo(0, 0);
  document.title = `${name || views[key]?.title} · scstore at ${document.body.dataset.host}`;
  consoles[key]?.($('main'), name, leave.signal);
  draw();
  $('nav [aria-current]').scrollIntoView({ block: 'nearest', inline: 'center' });
}

// enter shows the views.
async function enter() {
  await loadRights();
  [$('#login').hidden, $('#frame').hidden, $('#logout').hidden] = [true, false, !login()];
  let asked = false;
  start(() => {
    if (!asked) requestAnimationFrame(() => { asked = false; draw(); });
    asked = true;
  });
  addEventListener('hashchange', navigate);
  navigate();
}

function askForLogin(error) {
  $('#login').hidden = false;
  fill($('#refusal'), error && problem(error));
  $('#login').elements[error ? 'password' : 'user'].select();
}

$('#login').onsubmit = (event) => {
  event.preventDefault();
  const { user, password } = event.target.elements;
  logIn(user.value.trim(), password.value).then(() => event.target.reset()).then(enter).catch(askForLogin);
};
$('#logout').onclick = logOut;
$('#theme').onclick = () => {
  const dark = (localStorage.getItem('scstore-theme') ?? (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light')) === 'dark';
  localStorage.setItem('scstore-theme', document.documentElement.dataset.theme = dark ? 'light' : 'dark');
};
document.documentElement.dataset.theme = localStorage.getItem('scstore-theme') ?? '';
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.target.closest('input, textarea, select, dialog') || !$('input[type=search]')) return;
  event.preventDefault();
  $('input[type=search]').focus();
});

if (login() || document.body.dataset.accounts !== 'true') enter().catch(askForLogin);
else askForLogin();
