// The charts of a VM or a host.

import { timeChart } from '../chart.js';
import { h } from '../dom.js';
import { redraw } from '../live.js';
import { card, choice, loading } from '../parts.js';
import { bytes, duration, rate } from '../text.js';

let span = 'hour';

const short = (n) => String(Number(n.toPrecision(2)));
const time = (ms) => (ms < 1 ? `${short(ms)}\u00a0ms` : duration(ms));

const kinds = (size, isHost) => [
  { title: 'Processors', lines: [['Busy', 'cpus']], format: (n) => (size.cpus ? `${short(100 * n / size.cpus)}\u00a0%` : short(n)), top: size.cpus || 1 },
  { title: 'Memory', lines: [['In use', 'memory_bytes']], format: bytes, binary: true, top: size.memory_bytes || 1024 },
  { title: 'Disk throughput', lines: [['Read', 'read_bytes_per_second'], ['Written', 'written_bytes_per_second']], format: rate, binary: true, top: 1024 },
  { title: 'Disk latency', lines: [['Mean', 'latency_ms']], format: time, empty: 'No disk request of a VM was measured in this period.' },
  { title: isHost ? 'Network to other hosts' : 'Network', lines: [['Sent', 'sent_bytes_per_second'], ['Received', 'received_bytes_per_second']], format: rate, binary: true, top: 1024 },
  { title: 'Replication lag', lines: [['Peak', 'lag_ms']], format: time, top: 1000, empty: 'No replication was measured in this period.' },
  isHost && { title: 'Space', lines: [['Used', 'used_bytes'], ['Available', 'available_bytes']], format: bytes, binary: true, top: 1024 },
].filter(Boolean);

// charts takes a function that returns the answer of the API for a span, and the size of the subject: {cpus, memory_bytes}.
export function charts(answerFor, size, isHost) {
  const chart = answerFor(span);
  const measured = ({ lines }) => chart.points.some((p) => lines.some(([, field]) => p[field] != null));
  return h('div', { 'data-key': 'charts' },
    h('div.heading', choice([['hour', 'Last hour'], ['day', 'Last day'], ['week', 'Last week']], span, (chosen) => { span = chosen; redraw(); }),
      chart && h('span.muted', `Each point covers ${duration(chart.step_ms)}.`)),
    h('div', chart?.silent && h('div.alert.warn', h('p', `The measurements of ${chart.silent.join(', ')} are missing, because there was no answer.`))),
    !chart ? loading() : !chart.points.length ? !chart.silent && h('p.card.muted', 'Nothing has been measured in this period yet. A VM is measured only while it runs.')
      : h('div.columns.charts', kinds(size, isHost).map((kind) => card(kind.title, measured(kind) ? timeChart({ ...kind, chart }) : h('p.muted', kind.empty ?? 'Not measured yet.')))));
}
