// Projects with their quotas, users and tokens.

import { addUser, createToken, editProject, removeProject, removeUser, revokeToken, setPassword, setRole } from '../actions/accounts.js';
import { login } from '../api.js';
import { h } from '../dom.js';
import { button, gauge, heading, panel, rowButton } from '../parts.js';
import { hasRole } from '../rights.js';
import { table } from '../table.js';
import { bytes, moment } from '../text.js';

const quota = (title, field, format = String) => ({
  title, wide: field !== 'machines', unit: 'used', value: (p) => p.used[field],
  show: (p) => (p.quota[field] ? gauge(`quota of ${title}`, p.used[field] / p.quota[field], `${format(p.used[field])} of ${format(p.quota[field])}`) : format(p.used[field])),
});

const mayManage = (user) => hasRole('admin') || (user === login()?.user && !login().read_only);

const projectPanel = (projects) => panel('Projects', hasRole('admin') && button('Create a project', editProject), h('div.quotas', table('project', projects, [
  { title: 'Name', value: (p) => p.name, show: (p) => h('strong', p.name) },
  { title: 'Members', wide: true, value: (p) => Object.entries(p.members).map(([user, role]) => `${user} (${role})`).join(', ') },
  quota('VMs', 'machines'), quota('Processors', 'cpus'), quota('Memory', 'memory_bytes', bytes), quota('Disks', 'bytes', bytes), quota('Volumes', 'volumes'),
], {
  empty: 'There are no projects. A project gives a tenant its own names, networks and quota.',
  actions: (p) => [
    hasRole('admin', p.name) && rowButton('Set a role', `in ${p.name}`, () => setRole([p])),
    hasRole('admin') && [rowButton('Edit', p.name, () => editProject(p)), rowButton('Remove', `project ${p.name}`, () => removeProject(p))],
  ],
})));

const userPanel = (users, projects) => panel('Users', hasRole('admin') && button('Add a user', () => addUser(projects)), table('user', users, [
  { title: 'Name', value: (u) => u.name, show: (u) => h('strong', u.name) },
  { title: 'Roles', value: (u) => u.roles.map((r) => `${r.role} of ${r.project ?? 'the cluster'}`).join(', ') || 'none' },
  { title: 'Added', wide: true, value: (u) => moment(u.created_at) },
], {
  actions: (u) => [
    mayManage(u.name) && rowButton('Password', `of ${u.name}`, () => setPassword(u)),
    hasRole('admin') && [rowButton('Set a role', `of ${u.name}`, () => setRole(projects, u.name)), rowButton('Remove', `user ${u.name}`, () => removeUser(u))],
  ],
}));

const tokenPanel = (tokens, users, projects) => panel('Tokens and logins', users.some((u) => mayManage(u.name)) && button('Create a token', () => createToken(users, projects)), table('token', tokens, [
  { title: 'User', value: (t) => t.user },
  { title: 'Kind', value: (t) => (t.id === login()?.id ? 'this login' : t.kind) },
  { title: 'Purpose', wide: true, value: (t) => t.note },
  { title: 'Expires', wide: true, value: (t) => moment(t.expires_at) },
], { actions: (t) => mayManage(t.user) && t.id !== login()?.id && rowButton('Revoke', `${t.kind} ${t.id}`, () => revokeToken(t)) }));

export function accounts(get) {
  const [projects, users, tokens] = [get('projects'), get('users'), get('user-tokens')];
  return projects && users && tokens && [heading('Accounts'), projectPanel(projects), userPanel(users, projects), tokenPanel(tokens, users, projects)];
}
