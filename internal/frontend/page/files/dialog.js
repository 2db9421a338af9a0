// The dialog of an action. An action is an object with these properties:
//
//   title, text, verb  its heading, an introduction, and the label of its button
//   danger             it destroys or interrupts something
//   fields             see fields.js
//   command(v, dry)    the command line that does the same with the fields' values v
//   dryRun(v)          returns what would happen; the action runs only with values whose dry run was shown
//   run(v)             carries it out, and may return a note
//   keep               what run returns stays in the dialog, because it is shown only once

import { fill, h } from './dom.js';
import { adaptHint, fieldSet } from './fields.js';
import { changed } from './live.js';
import { note } from './notes.js';
import { loading, problem } from './parts.js';

const dialog = document.querySelector('dialog');
const closer = (label) => h('button', { type: 'button', onclick: () => dialog.close() }, label);
const titleOf = (text) => h('h2', { id: 'dialog-title' }, text);

function open(content) {
  dialog.replaceChildren(content);
  if (!dialog.open) dialog.showModal();
  dialog.querySelector(':is(input, select, textarea, button):enabled').focus();
  document.activeElement.select?.();
}

dialog.onclose = () => dialog.open || dialog.replaceChildren(); // no password or token stays in the page

const tell = (title, content) => open(h('form', titleOf(title), content, h('div.buttons', closer('Close'))));

// askAfter opens the dialog of an action that needs answers of the host first. prepare returns the action.
export async function askAfter(prepare) {
  const waiting = loading();
  tell('One moment', waiting);
  try {
    const action = await prepare();
    if (waiting.isConnected && dialog.open) ask(action);
  } catch (error) {
    if (waiting.isConnected && dialog.open) tell('This is not possible now', problem(error));
  }
}

// ask opens the dialog of an action. If there is nothing to type or to choose, its dry run begins at once.
export function ask(action) {
  const fields = (action.fields ?? []).filter(Boolean);
  const { values, elements } = fieldSet(fields);
  const [command, outcome, submit] = [h('code'), h('div', { role: 'alert' }), h(action.danger ? 'button.danger' : 'button.primary')];
  let tried = !action.dryRun;
  const show = () => {
    fill(command, action.command(values(), !tried));
    fill(submit, tried ? action.verb : 'Dry run');
  };
  const oninput = () => {
    tried = !action.dryRun;
    fill(outcome);
    show();
  };
  const run = async (given) => {
    const result = await action.run(given);
    changed(true);
    if (action.keep) return tell(action.title, result);
    if (form.isConnected) dialog.close();
    if (result) note(result);
  };
  const tryOut = async (given) => {
    const report = await action.dryRun(given);
    tried = JSON.stringify(given) === JSON.stringify(values());
    fill(outcome, tried && report);
  };
  const onsubmit = async (event) => {
    event?.preventDefault();
    if (submit.ariaDisabled) return;
    submit.ariaDisabled = 'true'; // a disabled button would lose the focus
    fill(outcome, h('p.muted', 'Working…'));
    await (tried ? run : tryOut)(values()).catch((error) => {
      if (!form.isConnected || !dialog.open) return note(error);
      fill(outcome, problem({ message: error.message, hint: adaptHint(error.hint, fields, command.textContent) }));
    });
    submit.ariaDisabled = null;
    show();
    outcome.scrollIntoView({ block: 'nearest' });
  };
  const form = h('form', { oninput, onsubmit }, titleOf(action.title), action.text && h('p', action.text), elements, outcome,
    h('div.command', h('span.muted', 'Equivalent command'), command), h('div.buttons', closer('Cancel'), submit));
  show();
  open(form);
  if (action.dryRun && fields.every((field) => field.type === 'checkbox')) onsubmit();
}
