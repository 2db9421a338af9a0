// Elements from values. A string only ever becomes a text node or an attribute.

import { visible } from './text.js';

const svgTags = new Set(['svg', 'g', 'line', 'circle', 'rect', 'text']);

// h returns an element: h('a.name', {href}, 'text'). The attributes may be left out; functions among them are
// handlers. Children may be nested in arrays; null, undefined and booleans are left out.
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const e = svgTags.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  e.handlers = {};
  for (const [name, value] of Object.entries({ class: classes.filter(Boolean).join(' ') || null, ...attributes })) {
    if (typeof value === 'function') e[name] = e.handlers[name] = value;
    else if (value != null && value !== false) e.setAttribute(name, value === true ? '' : value);
  }
  for (const child of children.flat(Infinity)) {
    if (child instanceof Node) e.append(child);
    else if (child != null && typeof child !== 'boolean') e.append(visible(String(child)));
  }
  return e;
}

// fill makes the children of an element like new ones. It changes only what differs, so that the focus, a selection
// and typed text stay. An element whose data-key differs is replaced: a button never turns into another one.
export function fill(parent, ...children) {
  patch(parent, h('div', children));
}

function patch(old, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((child, i) => {
    const present = old.childNodes[i];
    if (!present) old.append(child);
    else if (present.nodeName !== child.nodeName || present.dataset?.key !== child.dataset?.key) present.replaceWith(child);
    else if (child.nodeType !== Node.TEXT_NODE) patchElement(present, child);
    else if (present.data !== child.data) present.data = child.data;
  });
  while (old.childNodes.length > children.length) old.lastChild.remove();
}

function patchElement(old, wanted) {
  for (const { name } of [...old.attributes]) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name in old.handlers) old[name] = null;
  Object.assign(old, wanted.handlers, { handlers: wanted.handlers });
  if (old.type === 'checkbox') old.checked = wanted.checked;
  if (!old.localName.includes('-')) patch(old, wanted); // a custom element makes its own children
}
