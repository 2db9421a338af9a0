// The map of the sites: the longer the round trip between two, the farther apart they are.

import { h } from '../dom.js';
import { members, silent, siteOf } from '../judge.js';
import { count, duration } from '../text.js';

const [width, height, marginX, marginY] = [560, 320, 90, 60];
const maxLabelled = 6; // with more sites only the links of this host's site have lines

// siteMap draws the sites. hosts has their round trips, and vms their machines.
export function siteMap(cluster, hosts, vms) {
  const sites = cluster.sites.filter((site) => site.hosts?.length).map(({ name }) => {
    const own = members(cluster).filter((host) => host.site === name);
    const level = own.every(silent) ? 'bad' : own.some(silent) ? 'warn' : 'good';
    const here = vms.filter((vm) => siteOf(vm.host) === name);
    const text = level === 'bad' ? 'does not answer' : own.every((host) => host.witness) ? 'witness' : `${count(own.length, 'host')}, ${count(here.length, 'VM')}`;
    return { name, level, text, moving: here.some((vm) => vm.state === 'moving') };
  });
  const links = sites.flatMap((a, i) => sites.slice(i + 1).map((b) => ({ a, b, ms: roundTrip(cluster, hosts, a.name, b.name), cut: a.level === 'bad' || b.level === 'bad' })));
  arrange(sites, links);
  const shown = links.filter(({ a, b }) => sites.length <= maxLabelled || [a.name, b.name].includes(cluster.site));
  const label = sites.map((site) => `${site.name}: ${site.text}`).concat(shown.filter((l) => l.ms && !l.cut).map((l) => `${l.a.name} to ${l.b.name}: ${duration(l.ms)}`));
  return h('svg.map', { viewBox: `0 0 ${width} ${height}`, role: 'img', 'aria-label': label.join('; ') },
    shown.map(({ a, b, cut }) => h(cut ? 'line.cut' : 'line', { x1: a.x, y1: a.y, x2: b.x, y2: b.y })),
    shown.map(({ a, b, ms, cut }) => !!ms && !cut && h('text.trip', { x: a.x + 0.45 * (b.x - a.x), y: a.y + 0.45 * (b.y - a.y) + 4 }, duration(ms))),
    sites.map((site) => {
      const y = site.y < height / 2 - 1 ? site.y - 40 : site.y + 34;
      return h(`g.${site.level}`, site.moving && h('circle.pulse', { cx: site.x, cy: site.y, r: 17 }), h('circle', { cx: site.x, cy: site.y, r: 11 }),
        h('text.site', { x: site.x, y }, site.name.length > 18 ? site.name.slice(0, 17) + '…' : site.name), h('text', { x: site.x, y: y + 19 }, site.text));
    }));
}

// roundTrip returns the shortest one between two sites in ms, or 0 if none is known.
function roundTrip(cluster, hosts, a, b) {
  const from = (x, y) => hosts.map((host) => (host.site === x ? host.site_rtt_ms?.[y] : cluster.site === x && host.site === y && host.rtt_ms));
  const known = [...from(a, b), ...from(b, a)].filter(Boolean);
  return known.length ? Math.min(...known) : 0;
}

// arrange gives each site x and y. They begin on a circle; then each link pulls like a spring of its length.
// Lengths come in steps, so that the map stays still while round trips vary a little.
function arrange(sites, links) {
  const longest = Math.max(1, ...links.map((l) => l.ms));
  sites.forEach((site, i) => Object.assign(site, { x: -Math.cos(2 * Math.PI * i / sites.length), y: -Math.sin(2 * Math.PI * i / sites.length) }));
  for (let round = 0; round < 100; round++) {
    for (const { a, b, ms } of links) {
      const [dx, dy] = [b.x - a.x, b.y - a.y];
      const now = Math.hypot(dx, dy) || 1;
      const pull = 0.1 * (now - (1 + Math.round(5 * (ms || longest) / longest) / 5)) / now;
      [a.x, a.y, b.x, b.y] = [a.x + pull * dx, a.y + pull * dy, b.x - pull * dx, b.y - pull * dy];
    }
  }
  if (links.length) turn(sites, links[0]);
  const [xs, ys] = [sites.map((s) => s.x), sites.map((s) => s.y)];
  const [span, middle] = [(v) => Math.max(0.01, Math.max(...v) - Math.min(...v)), (v) => (Math.max(...v) + Math.min(...v)) / 2];
  const scaleY = Math.min((width - 2 * marginX) / span(xs), (height - 2 * marginY) / span(ys));
  const scaleX = Math.min((width - 2 * marginX) / span(xs), 1.6 * scaleY); // names need room beside each other
  for (const s of sites) [s.x, s.y] = [Math.round(width / 2 + scaleX * (s.x - middle(xs))), Math.round(height / 2 + scaleY * (s.y - middle(ys)))];
}

// turn turns the sites until a link is level, with the others below it, so that few lines cross their names.
function turn(sites, { a, b }) {
  const angle = Math.atan2(b.y - a.y, b.x - a.x);
  const [cos, sin] = [Math.cos(angle), Math.sin(angle)];
  for (const s of sites) [s.x, s.y] = [s.x * cos + s.y * sin, s.y * cos - s.x * sin];
}
