// The element time-chart draws lines over time, with the library uPlot. Its property source is a function that returns
// {chart, title, lines, format, binary, top}: an answer of the API, pairs of a label and a field of its points, a function
// that writes a value, whether the axis goes in powers of two, and the least top of the axis.

import { fill, h } from './dom.js';
import { moment } from './text.js';
import Plot from './uplot/uPlot.esm.js';

const height = 170;
const minSteps = 15;
const font = '12px system-ui, sans-serif';
const minuteTicks = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440].map((n) => n * 6e4);
const dayTicks = [1, 2, 4].map((n) => n * 864e5);
const powersOfTwo = Array.from({ length: 60 }, (_, i) => 2 ** i);

// columns returns a column of times and one for each line. A step without a measurement is null, which is drawn as a gap.
function columns({ chart, lines }) {
  const points = new Map(chart.points.map((p) => [Date.parse(p.at), p]));
  const times = [];
  const first = Math.min(Date.parse(chart.points[0].at), Date.parse(chart.to) - minSteps * chart.step_ms); // a young chart fills its width
  for (let t = first; t <= Date.parse(chart.to); t += chart.step_ms) times.push(t);
  return [times, ...lines.map(([, field]) => times.map((t) => points.get(t)?.[field] ?? null))];
}

// isolated returns the indexes of the values without a neighbour, which a line alone would not show.
const isolated = (values) => [...values.keys()].filter((i) => values[i] != null && values[i - 1] == null && values[i + 1] == null);

class TimeChart extends HTMLElement {
  #spec;
  #plot;
  #legend = h('div.legend');
  #resized = new ResizeObserver(() => this.#plot?.setSize({ width: this.clientWidth, height }));

  set source(f) {
    if (!f || f().chart === this.#spec?.chart) return;
    this.#spec = f();
    if (this.isConnected) this.draw();
  }

  connectedCallback() {
    this.append(this.#legend);
    this.draw();
    this.#resized.observe(this);
  }

  disconnectedCallback() {
    this.#resized.disconnect();
    this.#plot.destroy();
    this.#plot = null;
  }

  // #describe shows the values under the pointer, or else the newest ones.
  #describe([times, ...values], pointed) {
    const i = pointed ?? times.findLastIndex((_, at) => values.some((line) => line[at] != null));
    fill(this.#legend,
      this.#spec.lines.map(([label], n) => h('span', h(`span.swatch.series${n}`), `${label} `, h('strong', values[n][i] == null ? 'not measured' : this.#spec.format(values[n][i])))),
      h('span.muted', moment(times[i])));
  }

  draw() {
    const { format, binary, top = 1, title } = this.#spec;
    const data = columns(this.#spec);
    this.#describe(data);
    const { color, borderColor } = getComputedStyle(this);
    const axis = { stroke: color, font, grid: { stroke: borderColor, width: 1 }, ticks: { show: false } };
    const line = (swatch) => {
      const stroke = getComputedStyle(swatch).backgroundColor;
      return { stroke, width: 1.5, fill: `color-mix(in srgb, ${stroke} 10%, transparent)`, points: { show: true, size: 4, fill: stroke, filter: (_, n) => isolated(data[n]) } };
    };
    const days = data[0].at(-1) - data[0][0] > 2 * 864e5;
    this.#plot?.destroy();
    this.#plot = new Plot({
      width: this.clientWidth, height, ms: 1, legend: { show: false }, cursor: { y: false, drag: { x: false } },
      series: [{}, ...[...this.querySelectorAll('.swatch')].map(line)],
      scales: { y: { range: (_plot, _min, max) => [0, max > top ? 1.05 * max : top] } },
      axes: [
        { ...axis, size: 26, space: 60, incrs: days ? dayTicks : minuteTicks, values: (_, ticks) => ticks.map((t) => moment(t).slice(...(days ? [5, 10] : [11, 16]))) },
        { ...axis, size: 72, space: 26, ...(binary && { incrs: powersOfTwo }), values: (_, ticks) => ticks.map(format) },
      ],
      hooks: { setCursor: [(plot) => this.#describe(data, plot.cursor.idx)] },
    }, data, this);
    Object.assign(this.#plot.root, { role: 'img', ariaLabel: `${title}: the highest value is ${format(Math.max(...data.slice(1).flat()))}` });
  }
}

customElements.define('time-chart', TimeChart);

// A canvas does not follow the theme by itself.
const drawAll = () => document.querySelectorAll('time-chart').forEach((chart) => chart.draw());
new MutationObserver(drawAll).observe(document.documentElement, { attributeFilter: ['data-theme'] });
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', drawAll);

export const timeChart = (spec) => h('time-chart', { source: () => spec });
