// Values as text: for people, for shells and for spreadsheets.

// unseen matches characters that have no picture, or that turn the text around them.
const unseen = /[\0-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

// visible replaces them with their numbers.
export const visible = (text) => text.replace(unseen, (c) => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'));

const digits = (n) => n.toFixed(n < 10 && n % 1 ? 1 : 0);

export function bytes(n) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const i = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  return `${digits(i ? n / 1024 ** i : Math.round(n))}\u00a0${units[i]}`;
}

export function duration(ms) {
  const [size, unit] = [[864e5, 'd'], [36e5, 'h'], [6e4, 'min'], [1e3, 's']].find(([size]) => ms >= size) ?? [1, 'ms'];
  return `${digits(ms / size)}\u00a0${unit}`;
}

export const percent = (part) => `${Math.round(100 * part)}\u00a0%`;
export const count = (n, noun) => `${n.toLocaleString('en')} ${noun}${n === 1 ? '' : 's'}`;
export const moment = (at) => new Date(at).toLocaleString('sv').replace(' ', '\u00a0'); // 2026-01-31 12:00:00

// placementText says where a placement of the API keeps copies.
export function placementText({ sites, copy_count: number, local_copies: local, former_site: former, mode, inherited }) {
  const at = [sites?.length && `at ${sites.join(', ')}`, former && `at its former site ${former}`].filter(Boolean).join(' and ');
  const named = at && `${mode === 'lazy' ? 'lazy copies' : 'copies'} ${at}`;
  const where = number > 1 ? `${number} copies, the owner's included${at && `, placed ${at}`}` : named;
  const all = [local > 1 && `${local} local copies, the owner's included`, where].filter(Boolean).join(', and ');
  return (all || "no copies except the owner's") + (inherited ? '; inherited from a folder' : '');
}

// sentence turns a message of the API into a sentence. Only some first words are capitalized, because others may be names.
export const sentence = (text) => text.replace(/^(a|all|an|check|choose|it|its|no|nothing|the|there|this|write|with)\b(?= )/, (word) => word[0].toUpperCase() + word.slice(1));

export const rate = (n) => n != null && `${bytes(n)}/s`;
export const ago = (at) => `${moment(at)} (${duration(Math.max(1000, Math.round((Date.now() - new Date(at)) / 1000) * 1000))} ago)`;

export const drillText = (d) => `${d.passed ? 'passed' : 'failed'} at ${moment(d.at)}${d.from ? `, from the backup at ${d.from}` : ''}: ` +
  (d.passed ? `the guest answered at ${d.host} after ${duration(d.boot_ms ?? 0)}` : d.failure);

// retentionText says what a history policy keeps.
export const retentionText = (p) => [
  p.keep_ms && `restore points for ${duration(p.keep_ms)}`, ...['hourly', 'daily', 'weekly', 'monthly'].map((period) => p[period] && count(p[period], `${period} snapshot`)),
  p.drill_every_ms && `a drill every ${duration(p.drill_every_ms)}`, p.lock_ms && `locked for ${duration(p.lock_ms)}`,
].filter(Boolean).join(', ');

export function ruleText({ direction, traffic, peer = 'any address', deny, group }) {
  if (!direction) return `Member of the group ${group}`;
  if (direction === 'source') return `May also send from ${peer}`;
  return `${deny ? 'Deny' : 'Allow'} ${direction === 'in' ? `incoming ${traffic} from` : `outgoing ${traffic} to`} ${peer}`;
}

const dependentKinds = {
  vm: 'VM', arriving: 'the arrival of', creation: 'the creation of', copy: 'the only copy of', sync: 'the synchronous copy of', client: 'a client of',
  address: 'the public address', nat: 'NAT connections of', vote: 'its vote',
};
export const dependentText = ({ kind, name, user, why }) => [user ? `${user}, which uses` : dependentKinds[kind] ?? kind, name, why && `(${why})`].filter(Boolean).join(' ');

// quote returns a word for a shell. Unseen characters need the quotes $'...', which bash and zsh have.
export function quote(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (visible(word) === word) return `'${word.replaceAll("'", "'\\''")}'`;
  const octets = (c) => [...new TextEncoder().encode(c)].map((b) => '\\x' + b.toString(16).padStart(2, '0')).join('');
  return `$'${word.replace(/['\\]/g, '\\$&').replace(unseen, octets)}'`;
}

// command returns a command line with one operand or a list of them. A flag is left out unless it has a value; true means that it takes none.
export function command(words, operands, flags = {}) {
  const given = Object.entries(flags).flatMap(([flag, v]) => (v === true ? [`--${flag}`] : v ? [`--${flag}`, quote(v)] : []));
  const list = [operands].flat();
  const line = list.some((name) => name.startsWith('-')) ? [...given, '--', ...list.map(quote)] : [...list.map(quote), ...given];
  return ['scstore', words, ...line].join(' ');
}

export const commands = (...lines) => lines.filter(Boolean).join(' &&\n');

// csv returns rows in the form of RFC 4180. A text that a spreadsheet would run as a formula gets an apostrophe.
export function csv(rows) {
  const cell = (v) => (typeof v === 'number' ? v : `"${visible(v ?? '').replace(/^\s*[=+\-@]/, "'$&").replaceAll('"', '""')}"`);
  return '\ufeff' + rows.map((row) => row.map(cell).join(',') + '\r\n').join('');
}

// usersText returns a line for each user of a volume or an image, and one for the hosts that have not answered.
export const usersText = ({ users = [], users_unknown_at: unknown }) => [
  ...users.map((u) => [u.name, u.host && `at ${u.host}`, u.snapshot && `(reading @${u.snapshot})`].filter(Boolean).join(' ')),
  ...(unknown ? [`not known at ${unknown.join(', ')}`] : []),
];
