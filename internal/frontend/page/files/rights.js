// The roles of the account. They decide only what the page offers: the host checks every request itself.

import { call, login } from './api.js';

const ranks = { reader: 1, operator: 2, admin: 3 };
let roles = [];
let projects = [];

// loadRights asks for the roles. Without TLS there are no accounts, and everybody may do everything.
export async function loadRights() {
  const own = login() ? (await call('GET', 'users')).find((u) => u.name === login().user)?.roles ?? [] : [{ role: 'admin' }];
  projects = own.some((r) => r.project) ? await call('GET', 'projects') : [];
  roles = login()?.read_only ? own.filter((r) => ranks[r.role]).map((r) => ({ ...r, role: 'reader' })) : own;
}

// hasRole reports whether the account has at least a role in a project or, without one, in the whole cluster.
export const hasRole = (role, project) => roles.some((r) => (!r.project || r.project === project) && ranks[r.role] >= ranks[role]);

const projectOf = (name) => (name.includes('/') ? name.split('/')[0] : undefined);
export const mayChange = (name) => hasRole('operator', projectOf(name));
export const mayUseNetwork = (name) => hasRole('operator') || projects.some((p) => p.networks.includes(name) && hasRole('operator', p.name));
export const ownProjects = () => projects.map((p) => p.name).filter((name) => hasRole('operator', name));
export const mayCreate = () => hasRole('operator') || ownProjects().length > 0;
