// The dialog of an action, and the notes that say what came of it.

import { fill, h } from './dom.js';
import { changed } from './live.js';
import { problem } from './parts.js';

const noteTime = 10000; // ms
const dialog = document.querySelector('dialog');

// note shows a sentence for a while, and an error or an element until it is closed.
export function note(what) {
  const lasting = what instanceof Error ? problem(what) : what instanceof Node && what;
  const e = h('div.note', lasting || h('div.alert.good', h('p', what)), h('button', { type: 'button', onclick: () => e.remove() }, 'Close'));
  document.getElementById('notes').append(e);
  if (!lasting) setTimeout(() => e.remove(), noteTime);
  changed();
}

// ask opens the dialog of an action: {title, text, verb, danger, fields, command, dryRun, run}. The last three are
// functions of the fields' values. The action runs only with values whose dry run was shown; run may return a note.
// A field is {name, label, value, optional}, with type (checkbox, textarea) or options.
export function ask(action) {
  const [command, outcome, submit] = [h('code'), h('div', { role: 'alert' }), h(action.danger ? 'button.danger' : 'button.primary')];
  let tried = !action.dryRun;
  const values = () => Object.fromEntries([...form.elements].filter((e) => e.name).map((e) => [e.name, e.type === 'checkbox' ? e.checked : e.value.trim()]));
  const show = () => {
    fill(command, action.command(values(), !tried));
    fill(submit, tried ? action.verb : 'Dry run');
  };
  const oninput = () => {
    tried = !action.dryRun;
    fill(outcome);
    show();
  };
  const onsubmit = async (event) => {
    event.preventDefault();
    if (submit.ariaDisabled) return;
    submit.ariaDisabled = 'true'; // a disabled button would lose the focus
    fill(outcome, h('p.muted', 'Working…'));
    const given = values();
    try {
      if (tried) {
        const text = await action.run(given);
        if (form.isConnected) dialog.close();
        if (text) note(text);
        changed();
      } else {
        const report = await action.dryRun(given);
        tried = JSON.stringify(given) === JSON.stringify(values());
        fill(outcome, tried && report);
      }
    } catch (error) {
      if (form.isConnected && dialog.open) fill(outcome, problem(error));
      else note(error);
    }
    submit.ariaDisabled = null;
    show();
  };
  const form = h('form', { oninput, onsubmit },
    h('h2', { id: 'dialog-title' }, action.title), action.text && h('p', action.text), (action.fields ?? []).map(field), outcome,
    h('div.command', h('span.muted', 'The same as a command'), command),
    h('div.buttons', h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel'), submit));
  dialog.replaceChildren(form);
  show();
  dialog.showModal();
  document.activeElement.select?.();
}

function field({ name, label, value, optional, type, options }) {
  if (type === 'checkbox') return h('label.check', h('input', { name, type, checked: value }), label);
  const common = { name, required: !optional, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' };
  if (type === 'textarea') return h('label', label, h('textarea', { ...common, rows: 2 }));
  if (!options) return h('label', label, h('input', { ...common, value }));
  return h('label', label, h('select', common, options.map((o) => h('option', { value: o, selected: o === value }, o || 'none'))));
}
