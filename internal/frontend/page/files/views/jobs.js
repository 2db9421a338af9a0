// Long work: the jobs that run, with their phases, and those that have ended.

import { cancelJob } from '../actions/jobs.js';
import { h } from '../dom.js';
import { runningJobs } from '../live.js';
import { badge, button, heading } from '../parts.js';
import { mayChange } from '../rights.js';
import { table } from '../table.js';
import { bytes, duration, moment } from '../text.js';

// liveSteps are the phases of a live migration, to show those that are still to come.
const liveSteps = ['prepare', 'memory', 'disks', 'rest of memory', 'hand-off'];

// phases shows steps: {name, ms} is done, {name, now} runs, {name} is to come.
export const phases = (steps) => h('ol.phases', steps.map((s) =>
  h(s.now ? 'li.now' : s.ms == null ? 'li' : 'li.done', { 'aria-current': s.now && 'step' }, s.name, h('span.muted', s.now ? 'now' : s.ms != null && duration(s.ms)))));

function stepsOf({ kind, phases: begun = [] }) {
  const steps = begun.map((p, i) => ({ name: p.name, now: i === begun.length - 1, ms: new Date(begun[i + 1]?.begun_at) - new Date(p.begun_at) }));
  const live = kind === 'migrate' && begun.length && begun.every((p, i) => p.name === liveSteps[i]);
  return live ? steps.concat(liveSteps.slice(begun.length).map((name) => ({ name }))) : steps;
}

const kindOf = (job) => (job.kind === 'leaving' ? 'drain' : job.kind) + (job.dry_run ? ' (dry run)' : '');

// jobCards shows jobs that run.
export const jobCards = (list = []) => h('div', list.map((job) => h('section.card.job', { 'data-key': job.id },
  h('div.heading', h('h2', `${kindOf(job)} ${job.about ?? ''}`, h('span.muted', ` at ${job.host}`)), !job.no_return && mayChange(job.about ?? '') && button('Cancel', () => cancelJob(job))),
  phases(stepsOf(job)),
  h('progress', { 'aria-label': 'progress of the phase', max: job.total_bytes || null, value: job.total_bytes ? job.done_bytes : null }),
  h('p.muted', !!job.total_bytes && `${bytes(job.done_bytes)} of ${bytes(job.total_bytes)}`, !!job.left_ms && `, ${duration(job.left_ms)} left`, job.waiting && ` waiting for ${job.waiting}`))));

export function jobs(get) {
  const [all, running] = [get('jobs'), get(runningJobs)?.jobs];
  const took = (job) => new Date(job.ended_at ?? job.begun_at) - new Date(job.begun_at);
  return all && [
    heading('Jobs'),
    h('div', !!all.silent?.length && h('div.alert.warn', h('p', `The jobs of ${all.silent.join(', ')} are missing: no answer.`))),
    jobCards(running),
    h('div.card', table('job', all.jobs.filter((job) => job.state !== 'running').reverse(), [
      { title: 'Begun', wide: true, value: (job) => moment(job.begun_at) },
      { title: 'Kind', value: kindOf },
      { title: 'About', value: (job) => job.about },
      { title: 'State', value: (job) => [job.state, job.error?.message].filter(Boolean).join(': '),
        show: (job) => [badge({ level: { done: 'good', cancelled: 'idle' }[job.state] ?? 'bad', text: job.state }), job.error && h('p.why', job.error.message)] },
      { title: 'Took', wide: true, unit: 'ms', value: took, show: (job) => duration(took(job)) },
      { title: 'Host', wide: true, value: (job) => job.host },
      { title: 'User', wide: true, value: (job) => job.asker },
    ], { empty: 'No job has ended in the last day.' })),
  ];
}
