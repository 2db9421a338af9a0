// An action for one VM or for several at once.

import { withProgress } from '../notes.js';
import { count } from '../text.js';
import { names, preview, report } from './common.js';

const parallel = 3; // a browser has six connections to a host, and the views need some
const maxNamed = 12;

// each calls f for all VMs, also after a failure, until the signal ends it. It returns {vm, result} or {vm, error} for each.
async function each(vms, f, progress, signal) {
  const outcomes = vms.map((vm) => ({ vm, error: new Error('cancelled before its turn') }));
  const waiting = vms.entries();
  let done = 0;
  await Promise.all(Array.from({ length: parallel }, async () => {
    for (const [i, vm] of waiting) {
      if (signal?.aborted) return;
      outcomes[i] = await f(vm).then((result) => ({ vm, result }), (error) => ({ vm, error }));
      progress?.(++done / vms.length, `${done} of ${vms.length} are done.`);
    }
  }));
  return outcomes;
}

// inRounds is each for VMs that may depend on each other, as a clone and its source do. It repeats those that were in use,
// as long as others succeed.
async function inRounds(vms, f, progress, signal) {
  const outcomes = await each(vms, f, progress, signal);
  const busy = outcomes.filter((o) => o.error?.code === 'busy');
  if (!busy.length || outcomes.every((o) => o.error) || signal.aborted) return outcomes;
  return [...outcomes.filter((o) => !busy.includes(o)), ...await inRounds(busy.map((o) => o.vm), f, progress, signal)];
}

function summary(title, outcomes) {
  const failed = outcomes.filter((o) => o.error);
  const remarks = outcomes.map((o) => o.result).filter((result) => result instanceof Node);
  const text = `${title}: ${outcomes.length - failed.length} succeeded${failed.length ? `, and ${failed.length} did not` : ''}.`;
  return failed.length || remarks.length ? report(failed.length ? 'bad' : 'warn', text, failed.map((o) => `${o.vm.name}: ${o.error.message}`), remarks) : text;
}

// previewAll fails if no VM would get through, so that the dialog does not offer to go on.
function previewAll(outcomes) {
  if (outcomes.every((o) => o.error)) throw outcomes[0].error;
  return preview(outcomes.map((o) => o.result ?? `${o.vm.name} is refused now: ${o.error.message}`));
}

// forAll returns an action for a dialog. The functions command, dryRun and run of the given one take a VM first, and its
// dryRun returns lines. Its title is followed by the name or the number of the VMs.
export function forAll(vms, { title, text, command, dryRun, run, ...rest }) {
  const [first] = vms;
  const lines = (v, dry) => vms.map((vm) => command(vm, v, dry)).join('\n');
  if (vms.length === 1) {
    return { ...rest, title: `${title} ${first.name}`, text, command: lines, dryRun: dryRun && ((v) => dryRun(first, v).then(preview)), run: (v) => run(first, v) };
  }
  const heading = `${title} ${count(vms.length, 'VM')}`;
  return {
    ...rest,
    title: heading,
    text: [names(vms).slice(0, maxNamed).join(', '), vms.length > maxNamed && ` and ${vms.length - maxNamed} more`, '. ', text],
    command: lines,
    dryRun: dryRun && ((v) => each(vms, (vm) => dryRun(vm, v)).then(previewAll)),
    run: (v) => withProgress(heading, async (progress, signal) => summary(heading, await inRounds(vms, (vm) => run(vm, v), progress, signal))),
  };
}
