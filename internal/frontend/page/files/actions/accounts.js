// Users, their roles and tokens, and projects with their quotas.

import { call, login, path, query } from '../api.js';
import { ask, askAfter } from '../dialog.js';
import { h } from '../dom.js';
import { parseCount, parseDuration, parseSize, refuse, sizeText } from '../parse.js';
import { hasRole } from '../rights.js';
import { command, count, moment } from '../text.js';
import { names, preview, secret } from './common.js';

const roles = [
  ['reader', 'reader: may look, and read disks'], ['operator', 'operator: may change VMs and volumes'], ['admin', 'admin: may also manage access'],
  ['monitor', 'monitor: may read only the status and metrics of the whole cluster'],
];
const scopeFlags = ({ project }) => ({ project, cluster: !project });

// The whole cluster comes last, so that nobody gets a role in it by default.
const roleFields = (projects, choices) => [
  { name: 'project', label: 'Scope', optional: true, options: [...names(projects).filter((p) => hasRole('admin', p)).map((p) => [p, `project ${p}`]), ...(hasRole('admin') ? [['', 'the whole cluster']] : [])] },
  { name: 'role', label: 'Role', options: choices },
];

const passwordFields = (label, more) => [
  { name: 'password', label, type: 'password', half: true, ...more }, { name: 'again', label: 'Repeat the password', type: 'password', half: true, optional: true },
];
const confirmed = ({ password, again }) => (password === again ? password : refuse('the two passwords differ'));

export const addUser = (projects) => ask({
  title: 'Add a user',
  verb: 'Add',
  fields: [{ name: 'name', label: 'Name' }, ...passwordFields('Password', { optional: true, help: 'Empty: a program that uses tokens.' }), ...roleFields(projects, roles)],
  command: (v) => command('user add', v.name || 'NAME', { role: v.role, ...scopeFlags(v), 'no-password': !v.password }),
  run: (v) => call('POST', 'users', { name: v.name, password: confirmed(v), project: v.project, role: v.role }).then(() => `User ${v.name} was added.`),
});

export const setRole = (projects, user) => ask({
  title: 'Set a role',
  text: 'The roles that the user has in other scopes stay.',
  verb: 'Save',
  fields: [{ name: 'user', label: 'User', value: user }, ...roleFields(projects, [...roles, ['none', 'none: remove the role']])],
  command: (v) => command('user role', [v.user || 'USER', v.role], scopeFlags(v)),
  run: (v) => call('PUT', path`users/${v.user}/role`, { project: v.project, role: v.role }).then(() => `The role of ${v.user} was saved.`),
});

export const setPassword = ({ name }) => ask({
  title: `Password of ${name}`,
  verb: 'Save',
  fields: [!hasRole('admin') && { name: 'old', label: 'Current password', type: 'password' }, ...passwordFields('New password')],
  command: () => command('user passwd', name),
  run: (v) => call('PUT', path`users/${name}/password`, { new: confirmed(v), old: v.old }).then(() => `The password of ${name} was changed.`),
});

export function removeUser({ name }) {
  const remove = (dry) => call('DELETE', path`users/${name}` + query({ dry_run: dry }));
  ask({
    title: `Remove user ${name}`,
    verb: 'Remove',
    danger: true,
    command: (_, dry) => command('user rm', name, { 'dry-run': dry }),
    dryRun: () => remove(true).then((u) => preview(`User ${name} would be removed, with ${count(u.roles.length, 'role')} and ${count(u.tokens, 'token')}. VMs and volumes stay.`,
      name === login()?.user && h('strong', 'This is your own account.'))),
    run: () => remove(false).then(() => `User ${name} was removed.`),
  });
}

export const createToken = (users, projects) => ask({
  title: 'Create an API token',
  verb: 'Create',
  keep: true,
  fields: [
    { name: 'note', label: 'Purpose', optional: true, half: true }, { name: 'valid', label: 'Valid for', value: '30d', half: true },
    hasRole('admin') ? { name: 'user', label: 'User', options: names(users), value: login()?.user, half: true } : { name: 'password', label: 'Your password', type: 'password', half: true },
    { name: 'project', label: 'Limit it to a project', options: [['', 'no limit'], ...names(projects)], optional: true, half: true },
  ],
  command: ({ user, password, ...flags }) => command('token new', user ? [user] : [], flags),
  async run({ valid, ...v }) {
    const t = await call('POST', 'user-tokens', { ...v, valid_ns: parseDuration(valid) * 1e6 });
    return [secret(`Token of ${t.user}`, t.token), h('p', `It is valid until ${moment(t.expires_at)}. Copy it now: it is not shown again.`)];
  },
});

export const revokeToken = ({ id, user, kind, note }) => ask({
  title: `Revoke a ${kind} of ${user}`,
  text: `Programs and browsers that use ${id}${note ? ` (${note})` : ''} lose their access at once.`,
  verb: 'Revoke',
  danger: true,
  command: () => command('token rm', id),
  run: () => call('DELETE', path`user-tokens/${id}`).then(() => `The ${kind} was revoked.`),
});

const quotaFields = (q) => [
  { name: 'machines', label: 'VMs', value: q.machines }, { name: 'cpus', label: 'Processors', value: q.cpus }, { name: 'memory', label: 'Memory', value: sizeText(q.memory_bytes) },
  { name: 'bytes', label: 'Total size of volumes', value: sizeText(q.bytes) }, { name: 'volumes', label: 'Volumes and images', value: q.volumes },
].map((field) => ({ ...field, optional: true, half: true }));

const sizeLimit = (text) => (text === '0' ? 0 : parseSize(text, 1));
const quotaOf = (v) => ({
  machines: parseCount(v.machines, 'number of VMs'), cpus: parseCount(v.cpus, 'number of processors'), volumes: parseCount(v.volumes, 'number of volumes'),
  memory_bytes: sizeLimit(v.memory), bytes: sizeLimit(v.bytes),
});

// editProject creates a project if it gets none.
export const editProject = (project) => askAfter(async () => {
  const networks = [...new Set([...names(await call('GET', 'networks')), ...project?.networks ?? []])];
  const chosen = (v) => networks.filter((network) => v[`net ${network}`]);
  const limits = quotaFields(project?.quota ?? {});
  return {
    title: project ? `Edit project ${project.name}` : 'Create a project',
    text: 'The members of a project see only the names that begin with PROJECT/. An empty quota means no limit.',
    verb: project ? 'Save' : 'Create',
    fields: [
      !project && { name: 'name', label: 'Name' }, ...limits,
      ...networks.map((network) => ({ name: `net ${network}`, label: `May use network ${network}`, type: 'checkbox', value: project?.networks.includes(network) })),
    ],
    command: (v) => command(project ? 'project set' : 'project create', project?.name ?? (v.name || 'NAME'), {
      ...Object.fromEntries(limits.map(({ name, value }) => [name, v[name] || (value && '0')])), networks: chosen(v).join(), 'networks=': !!project && !chosen(v).length,
    }),
    async run(v) {
      const request = { name: v.name, quota: quotaOf(v), networks: chosen(v) };
      const saved = await (project ? call('PUT', path`projects/${project.name}`, request) : call('POST', 'projects', request));
      return `Project ${saved.name} was saved.`;
    },
  };
});

export function removeProject({ name }) {
  const remove = (dry) => call('DELETE', path`projects/${name}` + query({ dry_run: dry }));
  ask({
    title: `Remove project ${name}`,
    verb: 'Remove',
    danger: true,
    command: (_, dry) => command('project rm', name, { 'dry-run': dry }),
    dryRun: () => remove(true).then((p) => preview(`Project ${name} would be removed, and ${count(Object.keys(p.members).length, 'member')} would lose their role in it.`)),
    run: () => remove(false).then(() => `Project ${name} was removed.`),
  });
}
