// A table that can be filtered, sorted and saved. It shows one page of rows at a time.

import { h } from './dom.js';
import { redraw } from './live.js';
import { count, csv } from './text.js';

const pageRows = 50;
const states = new Map(); // by the table's name
const collator = new Intl.Collator('en', { numeric: true });
export const compare = (a, b) => (typeof a === 'number' || typeof b === 'number' ? (a ?? -1) - (b ?? -1) : collator.compare(a ?? '', b ?? ''));

function stateOf(noun) {
  if (!states.has(noun)) states.set(noun, { filter: '', page: 0, marked: new Set() });
  return states.get(noun);
}

// presetFilter sets the filter of a table before its view is opened.
export const presetFilter = (noun, filter) => Object.assign(stateOf(noun), { filter, page: 0 });

// marking returns the checkboxes of a table, and the buttons for the marked rows. Rows that the filter hides never count.
function marking(noun, shown, { marked }, { may, buttons }) {
  const allowed = shown.filter(may);
  const rows = allowed.filter((row) => marked.has(row.id));
  const box = (label, some, checked) => h('input', { type: 'checkbox', 'aria-label': label, checked, onchange(event) {
    for (const row of some) marked[event.target.checked ? 'add' : 'delete'](row.id);
    redraw();
  } });
  return {
    head: h('th.mark', box(`Select all ${count(allowed.length, noun)}`, allowed, rows.length > 0 && rows.length === allowed.length)),
    cell: (row) => h('td.mark', may(row) && box(`Select ${row.name}`, [row], marked.has(row.id))),
    bar: rows.length > 0 && h('div.buttons.marked', h('strong', `${rows.length} selected`), buttons(rows)),
  };
}

// table shows rows, which are called nouns, in their order until a person chooses a column. A column is
// {title, value(row), show(row), unit, wide}. value is a text or a number of units; phones leave out wide ones.
// The options are empty, a text for a table without rows; actions(row), the buttons of a row; and several, which is
// {may(row), buttons(rows)} for a table in which rows with an id and a name can be selected. Tables with the
// same noun need different keys, under which their filter and order are kept.
export function table(noun, rows, columns, { empty = `There are no ${noun}s.`, actions, several, key = noun } = {}) {
  if (!rows.length) return h('p.muted', empty);
  const state = stateOf(key);
  const set = (change) => {
    Object.assign(state, change);
    redraw();
  };
  const chosen = select(rows, columns, state);
  const marks = several ? marking(noun, chosen, state, several) : {};
  const pages = Math.max(1, Math.ceil(chosen.length / pageRows));
  const page = Math.min(state.page, pages - 1);
  const step = (label, to) => pages > 1 && h('button', { type: 'button', onclick: () => set({ page: (to + pages) % pages }) }, label);
  const head = (c) => h(c.wide ? 'th.wide' : 'th', { scope: 'col', 'aria-sort': state.by === c.title && (state.down ? 'descending' : 'ascending') },
    h('button', { type: 'button', onclick: () => set({ by: c.title, down: state.by === c.title ? !state.down : !!c.unit }) }, c.title));
  return h('div.table', { 'data-key': noun },
    h('div.tools',
      h('input', { type: 'search', value: state.filter, placeholder: 'Filter', 'aria-label': `Filter the ${noun}s`, oninput: (e) => set({ filter: e.target.value, page: 0 }) }),
      h('span.muted', count(chosen.length, noun), pages > 1 && `, page ${page + 1} of ${pages}`),
      step('Previous', page - 1), step('Next', page + 1),
      h('button', { type: 'button', onclick: () => save(noun, chosen, columns) }, 'Save as CSV')),
    h('div', marks.bar),
    h('table', { 'aria-label': `${noun}s` },
      h('thead', h('tr', marks.head, columns.map(head), actions && h('td'))),
      h('tbody', chosen.slice(page * pageRows, (page + 1) * pageRows).map((row) =>
        h('tr', { 'data-key': row.id ?? columns[0].value(row) }, marks.cell?.(row), columns.map((c) => h(`td.${c.wide ? 'wide' : ''}.${c.unit ? 'figure' : ''}`, (c.show ?? c.value)(row))),
          actions && h('td', h('div.buttons', actions(row))))))));
}

function select(rows, columns, { filter, by, down }) {
  const words = [...filter.toLowerCase().matchAll(/"([^"]+)"|\S+/g)].map(([word, phrase]) => phrase ?? word);
  const has = (row, word) => columns.some((c) => !c.unit && String(c.value(row) ?? '').toLowerCase().includes(word));
  const chosen = rows.filter((row) => words.every((word) => has(row, word)));
  const key = columns.find((c) => c.title === by)?.value;
  return key ? chosen.sort((a, b) => compare(key(a), key(b)) * (down ? -1 : 1)) : chosen;
}

function save(noun, rows, columns) {
  const text = csv([columns.map((c) => (c.unit ? `${c.title} (${c.unit})` : c.title)), ...rows.map((row) => columns.map((c) => c.value(row)))]);
  const href = URL.createObjectURL(new Blob([text], { type: 'text/csv' }));
  h('a', { href, download: `${noun}s.csv` }).click();
  URL.revokeObjectURL(href);
}
