// The fields of a dialog. A field is an object with a name, a label, and some of these:
//
//   value     what it has at first
//   type      checkbox, textarea, password, file or datetime-local; without it, a line of text
//   options   a list to choose from, of texts or of pairs [value, label]
//   optional  it may stay empty; a checkbox may unless it is required
//   help      a sentence below it
//   when      a function of all values that says whether it is shown; a hidden field is empty
//   half      it shares its row with the next one
//   more      it is among the options that are folded away
//
// Where a flag of the command has the same meaning, the field has its name.

import { h } from './dom.js';

function control({ name, value, optional, required, type, options }) {
  if (type === 'checkbox') return h('input', { name, type, checked: !!value, required });
  const common = { name, required: !optional, autocomplete: type === 'password' ? 'new-password' : 'off', autocapitalize: 'none', spellcheck: 'false' };
  if (!options) return Object.assign(type === 'textarea' ? h('textarea', { ...common, rows: 3 }) : h('input', { ...common, type }), { value: value || '' });
  const pairs = options.map((o) => (Array.isArray(o) ? o : [o, o || 'none']));
  return h('select', common, pairs.map(([key, label]) => h('option', { value: key, selected: key === value }, label)));
}

function valueOf({ type }, e) {
  if (e.disabled) return type === 'checkbox' ? false : '';
  if (type === 'checkbox') return e.checked;
  if (type === 'file') return e.files[0];
  return type === 'password' || e.matches('select') || (type === 'textarea' && e.value.trim()) ? e.value : e.value.trim();
}

// fieldSet returns the elements of fields, and a function that reads their values.
export function fieldSet(fields) {
  const rows = fields.map((field) => {
    const input = control(field);
    const help = field.help && h('small.muted', field.help);
    const label = field.type === 'checkbox' ? h('label.check', input, h('span', field.label, help)) : h('label', field.label, input, help);
    label.classList.toggle('half', !!field.half);
    return { field, input, label };
  });
  const read = () => Object.fromEntries(rows.map(({ field, input }) => [field.name, valueOf(field, input)]));
  const values = () => {
    for (const { field, input, label } of rows) if (field.when) label.hidden = input.disabled = !field.when(read());
    return read();
  };
  const part = (more) => h('div.fields', rows.filter(({ field }) => !!field.more === more).map(({ label }) => label));
  return { values, elements: [part(false), fields.some((field) => field.more) && h('details', h('summary', 'More options'), part(true))] };
}

// adaptHint fits a hint that was written for the command line to a dialog. Advice about a flag of the dialog's own command
// names the field instead, or is dropped if there is no such field. Advice to run another command stays.
export function adaptHint(hint = '', fields = [], ownCommand = '') {
  return hint.split('; ').flatMap((clause) => {
    const flags = [...clause.matchAll(/(?<![\w-])--([a-z][a-z-]*)/g)].map(([, flag]) => fields.find((field) => field.name === flag));
    const [named] = /\bscstore [a-z]+( [a-z]+)?/.exec(clause) ?? [];
    if (!flags.length || (named && !ownCommand.startsWith(named))) return [clause];
    const offered = [...new Set(flags.filter(Boolean))].map((field) => `“${field.label}”`);
    return offered.length ? [`check the ${offered.length > 1 ? 'options' : 'option'} ${offered.join(' and ')}`] : [];
  }).join('; ');
}
