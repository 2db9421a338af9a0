// The answers that the open view needs, kept fresh: at each event of the cluster, and after a while, because
// figures change without one. A hidden tab asks for nothing.

import { call, events } from './api.js';
import { loadRights } from './rights.js';

const period = 3000; // ms between two requests for a path
const longPeriod = 15000; // for lists that may have thousands of entries
const slowPeriod = 60000;
const shortPeriod = 300; // after an event, and for the jobs while one runs
const patience = 20000; // for an answer
const maxEvents = 500;

export const runningJobs = 'jobs?state=running';

// periods has the paths that are asked for less often. The slow ones make hosts count or ask a backup target, so events of
// other people do not refresh them either.
const periods = [
  [/^(space|backups)\b/, slowPeriod],
  [/^(volumes|images|jobs|schedule|schedule\/history|grades|backup|removed|users|projects|user-tokens)$|\/chart\?/, longPeriod],
  [/^(usage|vms)$/, 2 * period],
];

const sources = new Map(); // by path: {value, error, period, at, took, busy, stale}
let wanted = new Set();
let draw = () => {};
let rightsStale = false;

// recent has the latest events of the last day, the oldest first.
export const recent = [];

// start calls f whenever there is something new.
export function start(f) {
  draw = f;
  setInterval(refresh, 100);
  setInterval(refreshRights, period);
  follow();
}

// redraw is for changes that no answer brings, such as the order of a table.
export const redraw = () => draw();

// reading calls f with a function that returns the last answer for a path, and keeps these paths fresh from now on.
// It returns the result of f, and the errors of the paths.
export function reading(f) {
  // A view that is opened again must not show an old answer as the present state.
  for (const [path, s] of sources) if (!wanted.has(path) && (s.error || performance.now() - s.at > period)) sources.delete(path);
  wanted = new Set();
  const result = f((path) => {
    wanted.add(path);
    if (!sources.has(path)) sources.set(path, { at: -Infinity, took: 0, period: periods.find(([pattern]) => pattern.test(path))?.[1] ?? period });
    return sources.get(path).value;
  });
  return [result, [...wanted].map((path) => sources.get(path).error).filter(Boolean)];
}

// failing reports whether the last request for a path has failed. Its answer is then missing or old.
export const failing = (path) => !!sources.get(path)?.error;

// changed says that all answers may be out of date. own means that an action of this page has ended.
export function changed(own) {
  for (const s of sources.values()) s.stale ||= own || s.period < slowPeriod;
  if (own) for (const path of sources.keys()) if (!wanted.has(path)) sources.delete(path); // the next view shows nothing from before
}

function refreshRights() {
  if (!rightsStale || document.hidden) return;
  rightsStale = false;
  loadRights().then(draw, () => { rightsStale = true; });
}

function refresh() {
  const now = performance.now();
  for (const path of document.hidden ? [] : wanted) {
    const s = sources.get(path);
    const soon = s.stale || (path === runningJobs && s.value?.jobs.length);
    const pause = soon ? shortPeriod : s.period;
    const due = Math.floor(now / pause) > Math.floor(s.at / pause); // all at the same moments, so that they agree
    if (!s.busy && due && now - s.at >= Math.min(s.took, longPeriod)) load(path, s); // a slow host gets a rest
  }
}

async function load(path, s) {
  const begun = performance.now();
  Object.assign(s, { busy: true, stale: false });
  try {
    Object.assign(s, { value: await call('GET', path, undefined, AbortSignal.timeout(patience)), error: null });
  } catch (error) {
    s.error = error;
    if (error.code === 'not_found') s.value = undefined;
  }
  Object.assign(s, { busy: false, at: performance.now(), took: performance.now() - begun });
  draw();
}

// follow reads events while the tab is shown. After a break it continues behind the last one.
async function follow() {
  for (;;) {
    const hidden = new AbortController();
    document.addEventListener('visibilitychange', () => hidden.abort(), { signal: hidden.signal });
    try {
      const from = recent.length ? { after: recent.at(-1).number } : { since: new Date(Date.now() - 864e5).toISOString() };
      for await (const e of document.hidden ? [] : events(from, hidden.signal)) {
        if (recent.push(e) > maxEvents) recent.shift();
        changed();
        rightsStale ||= e.kind === 'account' || e.kind === 'project';
      }
    } catch {
      // The other requests show that the host does not answer.
    }
    hidden.abort();
    await new Promise((resume) => setTimeout(resume, period));
  }
}
