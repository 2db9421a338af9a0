// The timeline of restore points. Each bar covers the same length of time, and is as high as the bytes that changed in it,
// so a burst of writes stands out. A person picks a point with the pointer, with the arrow keys, or by its time.

import { h } from '../dom.js';
import { redraw } from '../live.js';
import { badge, button, choice, item } from '../parts.js';
import { bytes, count, moment } from '../text.js';

const bars = 90;
const spans = [[6e5, '10 min'], [36e5, 'Hour'], [864e5, 'Day'], [Infinity, 'All']];
const timeOf = (point) => Date.parse(point.at);

// The state of the timeline that was shown last. Without a picked point or a miss, the newest point is the chosen one.
let state = {};

function set(change) {
  Object.assign(state, change);
  redraw();
}

const pick = (point) => point && set({ picked: point, miss: '' });

// pickAt never picks a point after the time, because that one may already have the damage.
function pickAt(points, time) {
  const point = points.findLast((p) => timeOf(p) <= time);
  set({ picked: point, miss: point ? '' : `There is no restore point from ${moment(time)} or earlier.` });
}

// changesByBar spreads the bytes of each point over the time in which they were written. Older points cover more time,
// so without this, steady writing would look like bursts in the past. position turns a time into a fraction of bars.
function changesByBar(points, position) {
  const sums = new Array(bars).fill(0);
  for (const point of points) {
    const end = position(timeOf(point));
    const start = position(timeOf(point) - Math.max(1, point.changed_within_ms));
    for (let bar = Math.max(0, Math.floor(start)); bar < end; bar++) sums[bar] += point.changed_bytes * (Math.min(end, bar + 1) - Math.max(start, bar)) / (end - start);
  }
  return sums;
}

function drawing(points, chosen, step) {
  const to = timeOf(points.at(-1));
  const from = Math.min(Math.max(timeOf(points[0]), to - state.span), to - bars * 1000);
  const position = (time) => bars * (time - from) / (to - from);
  const barOf = (point) => Math.min(bars - 1, Math.floor(position(timeOf(point))));
  const shown = points.filter((p) => timeOf(p) >= from);
  const sums = changesByBar(points, position);
  const most = Math.max(...sums);
  const onclick = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    pick(shown.findLast((p) => barOf(p) <= bars * (event.clientX - box.left) / box.width) ?? shown[0]);
  };
  const onkeydown = (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1, Home: -points.length, End: points.length }[event.key];
    if (!by) return;
    event.preventDefault();
    step(by);
  };
  const slider = { role: 'slider', tabindex: 0, 'aria-label': 'Timeline of restore points', 'aria-valuemax': points.length, 'aria-valuenow': points.indexOf(chosen) + 1, 'aria-valuetext': chosen && moment(chosen.at) };
  return [
    h('div.scale', h('span', `Bytes changed; the highest bar is ${bytes(most)}`), h('span', `${count(shown.length, 'restore point')}, marked below the bars`)),
    h('svg.timeline', { viewBox: `0 0 ${bars} 100`, preserveAspectRatio: 'none', onclick, onkeydown, ...slider },
      chosen && h('rect.column', { x: barOf(chosen), width: 1, height: 100 }),
      sums.map((sum, bar) => sum > 0 && h('rect', { x: bar + 0.1, width: 0.8, y: 88 - 88 * sum / most, height: 88 * sum / most })),
      [...new Set(shown.map(barOf))].map((bar) => h(chosen && bar === barOf(chosen) ? 'rect.chosen' : 'rect.point', { x: bar + 0.25, width: 0.5, y: 92, height: 8 }))),
    h('div.scale', h('span', moment(from)), h('span', moment(to))),
  ];
}

const describe = (point) => [
  h('p', h('strong', moment(point.at)), ' ', point.before_rollback && badge({ level: 'info', text: 'before a rollback' })),
  h('p.muted', `${bytes(point.changed_bytes)} changed since the point before. `, point.hosts.length ? `Stored at ${point.hosts.join(', ')}.` : 'No host has all of it.'),
];

// timeline shows at least one point, the oldest first. buttons returns the actions for the chosen one.
export function timeline(key, points, buttons) {
  if (state.key !== key) state = { key, span: Infinity };
  const chosen = state.picked || state.miss ? points.find((p) => p.name === state.picked?.name) : points.at(-1);
  const step = (by) => {
    const at = state.picked ? points.findLastIndex((p) => timeOf(p) <= timeOf(state.picked)) : state.miss ? -1 : points.length - 1;
    pick(points[Math.max(0, Math.min(points.length - 1, at + by))]);
  };
  const onchange = ({ target }) => { if (target.value) pickAt(points, new Date(target.value).getTime()); };
  return h('div', drawing(points, chosen, step),
    h('div.heading.picker',
      h('div.buttons', button('Earlier', () => step(-1)), button('Later', () => step(1)), h('label', 'Go to a time', h('input', { type: 'datetime-local', step: 1, onchange }))),
      choice(spans, state.span, (span) => set({ span }))),
    chosen ? item('point', describe(chosen), buttons(chosen))
      : h('div.alert.warn', h('p', state.miss || `The restore point of ${moment(state.picked.at)} has expired, because older points are thinned out. Pick another one.`)));
}
