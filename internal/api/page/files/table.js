// A table that can be filtered, sorted and saved. It shows one page of rows at a time.

import { h } from './dom.js';
import { redraw } from './live.js';
import { count, csv } from './text.js';

const pageRows = 50;
const states = new Map(); // by the table's name
const collator = new Intl.Collator('en', { numeric: true });
export const compare = (a, b) => (typeof a === 'number' || typeof b === 'number' ? (a ?? -1) - (b ?? -1) : collator.compare(a ?? '', b ?? ''));

// table shows rows, which are called nouns, in their order until a person chooses a column. A column is
// {title, value(row), show(row), unit, wide}. value is a text or a number of units; phones leave out wide ones.
export function table(noun, rows, columns, empty = `There are no ${noun}s.`) {
  if (!rows.length) return h('p.muted', empty);
  if (!states.has(noun)) states.set(noun, { filter: '', page: 0 });
  const state = states.get(noun);
  const set = (change) => {
    Object.assign(state, change);
    redraw();
  };
  const chosen = select(rows, columns, state);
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
    h('table', { 'aria-label': `${noun}s` },
      h('thead', h('tr', columns.map(head))),
      h('tbody', chosen.slice(page * pageRows, (page + 1) * pageRows).map((row) =>
        h('tr', { 'data-key': columns[0].value(row) }, columns.map((c) => h(c.wide ? 'td.wide' : 'td', (c.show ?? c.value)(row))))))));
}

function select(rows, columns, { filter, by, down }) {
  const words = filter.toLowerCase().split(/\s+/).filter(Boolean);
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
