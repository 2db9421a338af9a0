// The scheduler's plan, and what it has decided.

import { applyPlan } from '../actions/jobs.js';
import { h } from '../dom.js';
import { runningJobs } from '../live.js';
import { badge, button, card, heading, link } from '../parts.js';
import { hasRole } from '../rights.js';
import { table } from '../table.js';
import { duration, moment } from '../text.js';
import { jobCards } from './jobs.js';

export function scheduler(get) {
  const [plan, decisions, jobs] = [get('schedule'), get('schedule/history'), get(runningJobs)?.jobs];
  if (!plan) return null;
  const moves = plan.vms.filter((p) => p.to);
  const trip = (p) => !!p.now_ms && duration(p.now_ms) + (p.to ? ` → ${duration(p.expected_ms ?? 0)}` : '');
  return [
    heading('Scheduler', !!moves.length && hasRole('operator') && button('Apply the plan', () => applyPlan(moves), 'primary')),
    jobCards(jobs?.filter((job) => job.kind === 'apply' || job.kind === 'migrate')),
    card('Plan', table('VM', [...moves, ...plan.vms.filter((p) => !p.to)], [
      { title: 'VM', value: (p) => p.vm, show: (p) => link('machines', p.vm) },
      { title: 'From', wide: true, value: (p) => p.from },
      { title: 'To', value: (p) => p.to || 'stays', show: (p) => badge({ level: p.to ? 'warn' : 'idle', text: p.to || 'stays' }) },
      { title: 'Why', value: (p) => [p.reason, p.wait, p.advice].filter(Boolean).join('; ') },
      { title: 'Round trip of clients', wide: true, unit: 'ms', value: (p) => p.now_ms, show: trip },
    ], { key: 'plan' })),
    decisions && card('Decisions', table('decision', decisions.toReversed(), [
      { title: 'When', value: (d) => moment(d.at) },
      { title: 'Moves', value: (d) => d.moves.map((m) => `${m.vm}: ${m.from} → ${m.to}`).join('; ') },
      { title: 'Why', wide: true, value: (d) => d.reason },
      { title: 'State', value: (d) => d.state, show: (d) => [badge({ level: { done: 'good', failed: 'bad' }[d.state] ?? 'warn', text: d.state }), d.error && h('p.why.bad', d.error)] },
    ])),
  ];
}
