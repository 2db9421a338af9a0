// Applying the scheduler's plan, and cancelling jobs.

import { call, path } from '../api.js';
import { ask } from '../dialog.js';
import { command, quote } from '../text.js';
import { job } from './common.js';

export const applyPlan = (moves) => ask({
  title: 'Apply the plan',
  text: moves.map((m) => `${m.vm} moves to ${m.to}.`).join(' '),
  verb: 'Apply',
  command: () => `scstore schedule apply -- ${moves.map((m) => quote(m.vm)).join(' ')}`,
  run: () => job('schedule/apply', { vms: moves.map((m) => m.vm) }, ({ applied }) => {
    const failed = applied.decisions?.find((d) => d.error);
    return failed ? new Error(failed.error) : 'The plan was applied.';
  }),
});

export const cancelJob = ({ id, kind, about }) => ask({
  title: `Cancel the job: ${kind} ${about ?? ''}`,
  verb: 'Cancel the job',
  danger: true,
  command: () => command('job cancel', id),
  run: () => call('POST', path`jobs/${id}/cancel`).then(() => `Job ${id} is ending.`),
});
