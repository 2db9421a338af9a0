// The start of the page: the login, and the view that the address names.

import { call, logIn, logOut, login } from './api.js';
import { fill, h } from './dom.js';
import { reading, start } from './live.js';
import { loading, problem } from './parts.js';
import { serialConsole, screen } from './views/console.js';
import { events } from './views/events.js';
import { hosts } from './views/hosts.js';
import { jobs } from './views/jobs.js';
import { machine, machines } from './views/machines.js';
import { networks } from './views/networks.js';
import { overview } from './views/overview.js';
import { scheduler } from './views/scheduler.js';
import { volume, volumes } from './views/volumes.js';

// A view is a function of get (see reading), the cluster, and the name in the address. It returns elements.
const views = {
  '': { title: 'Overview', list: overview },
  machines: { title: 'VMs', list: machines, one: machine },
  volumes: { title: 'Volumes', list: volumes, one: volume },
  hosts: { title: 'Hosts', list: hosts },
  networks: { title: 'Networks', list: networks },
  scheduler: { title: 'Scheduler', list: scheduler },
  jobs: { title: 'Jobs', list: jobs },
  events: { title: 'Events', list: events },
};

// A console draws itself into an element, until a signal ends it.
const consoles = { console: serialConsole, screen };

const $ = (selector) => document.querySelector(selector);
let leave = new AbortController();

function route() {
  const [, key = '', name = ''] = location.hash.split('/');
  try {
    return { key: Object.hasOwn(views, key) || Object.hasOwn(consoles, key) ? key : '', name: decodeURIComponent(name) };
  } catch {
    return { key: '', name: '' }; // a broken address
  }
}

function draw() {
  const { key, name } = route();
  const view = views[key];
  let outdated = false;
  const [content, errors] = reading((get) => {
    const cluster = get('cluster');
    outdated = cluster?.majority === false;
    return cluster && view && (name && view.one ? view.one : view.list)(get, cluster, name);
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
}

// enter shows the views. Without TLS there are no accounts, and everybody may do everything.
async function enter() {
  const roles = login() ? (await call('GET', 'users')).find((u) => u.name === login().user)?.roles ?? [] : [{ role: 'admin' }];
  document.body.dataset.acts = !login()?.read_only && roles.some((r) => r.role !== 'reader');
  document.body.dataset.all = roles.some((r) => !r.project);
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

if (login() || location.protocol === 'http:') enter().catch(askForLogin);
else askForLogin();
