// The notes at the foot of the page, which say how an action is going and how it has ended.

import { fill, h } from './dom.js';
import { adaptHint } from './fields.js';
import { changed } from './live.js';
import { problem } from './parts.js';

const noteTime = 8000; // ms
const notes = document.getElementById('notes');

// show adds a note, and scrolls on by its height if it would hide the end of the view, where many buttons are.
function show(e) {
  const sawEnd = document.querySelector('main').getBoundingClientRect().bottom <= notes.getBoundingClientRect().top + 1;
  notes.prepend(e);
  if (sawEnd) scrollTo(0, document.documentElement.scrollHeight);
}

// note shows a sentence for a while, and an error or an element until it is closed.
export function note(what) {
  const lasting = what instanceof Error ? problem({ message: what.message, hint: adaptHint(what.hint) }) : what instanceof Node && what;
  const e = h('div.note', lasting || h('div.alert.good', h('p', what)), h('button', { type: 'button', onclick: () => e.remove() }, 'Close'));
  show(e);
  if (!lasting) setTimeout(() => e.remove(), noteTime);
  changed(true);
}

// withProgress shows work that this tab carries out, and then its result. work gets a function that reports a fraction and
// a text, and a signal that the user wants it to end. The browser asks before it closes the tab meanwhile.
export function withProgress(title, work) {
  const [cancelled, state] = [new AbortController(), h('div.alert.idle')];
  const e = h('div.note', state, h('button', { type: 'button', onclick: () => cancelled.abort() }, 'Cancel'));
  const report = (part, text) => fill(state, h('p', title), h('progress', { value: part, 'aria-label': title }), h('p.muted', text, ' Keep this tab open.'));
  const warn = (event) => event.preventDefault();
  report(0, '');
  show(e);
  addEventListener('beforeunload', warn);
  work(report, cancelled.signal).then(note, note).finally(() => {
    removeEventListener('beforeunload', warn);
    e.remove();
  });
}
