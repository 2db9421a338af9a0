// Small parts that several views use.

import { h } from './dom.js';
import { percent, sentence } from './text.js';

export const address = (view, name) => `#/${view}/${encodeURIComponent(name)}`;
export const link = (view, name) => h('a.name', { href: address(view, name) }, name);
export const badge = ({ level, text }) => h(`span.badge.${level}`, text);
export const loading = () => h('p.muted', 'Loading…');
export const card = (title, ...content) => h('section.card', { 'data-key': title }, h('h2', title), content);
export const heading = (title, ...buttons) => h('div.heading', h('h1', title), h('div.buttons', buttons));
export const problem = (error) => h('div.alert.bad', h('p', sentence(error.message)), !!error.hint && h('p.muted', sentence(error.hint)));

// facts shows the properties of an object that have a value.
export const facts = (all) => h('dl', Object.entries(all).map(([name, value]) => !!value && value.length !== 0 && [h('dt', name), h('dd', value)]));

// reasons shows verdicts, one below the other.
export const reasons = (list) => list.map(({ level, text }) => h(`div.why.${level}`, text));

// gauge shows a part of a whole, from 0 to 1. Above limit it warns.
export const gauge = (label, part, text = percent(part), limit = 0.9) =>
  h('span.gauge', h(part > limit ? 'progress.warn' : 'progress', { value: part.toFixed(3), 'aria-label': label }), text);

export const button = (label, onclick, kind = '') => h(`button.${kind}`, { type: 'button', 'data-key': label, onclick: () => onclick() }, label);

// rowButton is a small button for one item of a list. Screen readers also get the item's name.
export const rowButton = (label, item, onclick) => h('button.small', { type: 'button', 'data-key': label, 'aria-label': `${label} ${item}`, onclick: () => onclick() }, label);

// panel is a card with buttons beside its title.
export const panel = (title, buttons, ...content) => h('section.card', { 'data-key': title }, h('div.heading', h('h2', title), h('div.buttons', buttons)), content);

// item is a line of a short list, with its buttons.
export const item = (key, content, ...buttons) => h('div.item', { 'data-key': key }, h('div', content), h('div.buttons', buttons));

// choice shows pairs [value, label] of which one is chosen.
export const choice = (pairs, chosen, choose) =>
  h('div.choice', pairs.map(([value, label]) => h('button', { type: 'button', 'aria-pressed': String(value === chosen), onclick: () => choose(value) }, label)));

// stack shows parts of a whole as one bar. A part is [class, amount].
export function stack(label, parts, whole = parts.reduce((sum, [, n]) => sum + n, 0)) {
  let end = 0;
  return h('svg.stack', { viewBox: '0 0 100 1', preserveAspectRatio: 'none', role: 'img', 'aria-label': label }, parts.filter(([, n]) => n > 0).map(([kind, n]) => {
    end += n;
    return h(`rect.${kind}`, { x: 100 * (end - n) / whole, width: 100 * n / whole, height: 1 });
  }));
}

// leavePage goes to a list if the page of one of its items is open, because that item is about to disappear.
export function leavePage(view, name) {
  if (`${location.hash}/`.startsWith(`${address(view, name)}/`)) location.hash = `#/${view}`;
}
