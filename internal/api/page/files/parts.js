// Small parts that several views use.

import { h } from './dom.js';
import { percent } from './text.js';

export const address = (view, name) => `#/${view}/${encodeURIComponent(name)}`;
export const link = (view, name) => h('a.name', { href: address(view, name) }, name);
export const badge = ({ level, text }) => h(`span.badge.${level}`, text);
export const loading = () => h('p.muted', 'Loading…');
export const card = (title, ...content) => h('section.card', { 'data-key': title }, h('h2', title), content);
export const heading = (title, ...buttons) => h('div.heading', h('h1', title), h('div.buttons', buttons));
export const problem = (error) => h('div.alert.bad', h('p', error.message), error.hint && h('p.muted', error.hint));

// facts shows the properties of an object that have a value.
export const facts = (all) => h('dl', Object.entries(all).map(([name, value]) => !!value && value.length !== 0 && [h('dt', name), h('dd', value)]));

// reasons shows verdicts, one below the other.
export const reasons = (list) => list.map(({ level, text }) => h(`div.why.${level}`, text));

// gauge shows a part of a whole, from 0 to 1. Above limit it warns.
export const gauge = (label, part, text = percent(part), limit = 0.9) =>
  h('span.gauge', h(part > limit ? 'progress.warn' : 'progress', { value: part.toFixed(3), 'aria-label': label }), text);

// button returns nothing for people who may only read.
export const button = (label, onclick, kind = '') =>
  document.body.dataset.acts === 'true' && h(`button.${kind}`, { type: 'button', 'data-key': label, onclick }, label);
