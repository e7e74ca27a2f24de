// The last hour of the cluster's samples, drawn with uPlot.

import * as format from "./format.js";

const HOUR = 3600;
const WINDOW_MIN = 60;
const HEIGHT = 165;
const COLOURS = ["#3b82f6", "#e8830c", "#16a34a", "#a855f7", "#e5484d", "#0d9aa8", "#a3860a", "#db4f9e"];
const MEMORY = "memory of node ";
const BYTE_STEPS = Array.from({ length: 50 }, (_, power) => 2 ** power);

const CHARTS = [
  { title: "Throughput", note: "commands per second", unit: format.rate, lines: () => ({ commands: "all nodes" }) },
  { title: "Latency", note: "from request to reply", unit: format.milliseconds, lines: () => ({ p50_ms: "p50", p99_ms: "p99" }) },
  { title: "Memory", note: "resident, per node", unit: format.bytes, steps: BYTE_STEPS, lines: memoryLines },
  { title: "Watermark lag", note: "age of what is final", unit: format.milliseconds, lines: () => ({ watermark_lag_ms: "slowest shard" }) },
  { title: "Cross-shard retries", note: "per second", unit: format.rate, lines: () => ({ retries: "all nodes" }) },
];

const memoryNames = columns => columns.filter(name => name.startsWith(MEMORY));

function memoryLines(columns) {
  return Object.fromEntries(memoryNames(columns).map(name => [name, "node " + name.slice(MEMORY.length)]));
}

/** The number of nodes that a sample was made of. */
const nodeCount = row => memoryNames(Object.keys(row)).length;

export class Charts {
  #rows = new Map();
  #columns = [];
  #panels;

  constructor(figures) {
    this.#panels = CHARTS.map(chart => ({ ...chart, box: figures(chart.title, chart.note), plot: null, names: "" }));
    const resized = new ResizeObserver(() => {
      for (const { plot, box } of this.#panels) plot?.setSize({ width: box.clientWidth, height: HEIGHT });
    });
    for (const { box } of this.#panels) resized.observe(box);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
      for (const { plot } of this.#panels) plot?.redraw(false, true);
    });
  }

  /** The time of the newest sample, in Unix seconds; 0 without one. */
  get end() {
    return Math.max(0, ...this.#rows.keys());
  }

  /** A column's value in the newest sample. */
  latest(column) {
    return this.#rows.get(this.end)?.[column];
  }

  /** The nodes whose share some sample lacks. */
  get missingNodes() {
    return [...new Set([...this.#rows.values()].flatMap(row => row.missing))].sort((a, b) => a - b);
  }

  /** Adds the server's columns. A server that has restarted or hung knows less than the page, so the fuller sample stays. */
  add({ time, memory_bytes, ...columns }, now) {
    for (const [node, values] of Object.entries(memory_bytes)) columns[MEMORY + node] = values;
    time.forEach((at, index) => {
      const fresh = Object.entries(columns).map(([name, values]) => [name, values[index]]).filter(([, value]) => value != null);
      const row = Object.fromEntries(fresh), old = this.#rows.get(at) ?? {};
      if (nodeCount(row) >= nodeCount(old)) this.#rows.set(at, row);
    });
    for (const at of this.#rows.keys()) if (at < now - HOUR || at > now + WINDOW_MIN) this.#rows.delete(at);
    this.#columns = [...new Set([...this.#rows.values()].flatMap(Object.keys))].sort();
    const times = [...this.#rows.keys()].sort((a, b) => a - b);
    for (const panel of this.#panels) this.#draw(panel, times);
  }

  #draw(panel, times) {
    const lines = panel.lines(this.#columns), names = Object.keys(lines);
    const data = [times, ...names.map(name => times.map(at => this.#rows.get(at)[name] ?? null))];
    if (panel.names !== names.join()) {
      panel.plot?.destroy();
      panel.plot = new uPlot(options(panel, Object.values(lines), at => this.#rows.get(at)?.missing.length), data, panel.box);
      panel.names = names.join();
    }
    panel.plot.setData(data);
  }
}

function options({ box, unit, steps }, labels, isPartial) {
  const colour = name => () => getComputedStyle(box).getPropertyValue(name);
  const line = { stroke: colour("--line"), width: 1 };
  const axis = { stroke: colour("--muted"), font: "11px system-ui, sans-serif", grid: line, ticks: { ...line, size: 4 } };
  // Without a cursor on the chart, the legend shows the newest sample.
  const legend = text => (plot, value, series, index) => text(index == null ? plot.data[series].at(-1) : value);
  const tick = step => at => format.clock(at).slice(0, step < 60 ? 8 : 5);
  return {
    width: box.clientWidth,
    height: HEIGHT,
    padding: [10, 22, 0, 0],
    hooks: { drawClear: [plot => shade(plot, isPartial, colour("--line")())] },
    cursor: { y: false, drag: { x: false }, sync: { key: "console" } },
    scales: {
      x: { range: (plot, low, high) => [Math.min(low, plot.data[0].at(-1) - WINDOW_MIN), plot.data[0].at(-1)] },
      y: { range: (plot, low, high) => [0, high > 0 ? high * 1.15 : 1] },
    },
    axes: [
      { ...axis, size: 26, space: 70, values: (plot, ticks, index, space, step) => ticks.map(tick(step)) },
      { ...axis, size: 66, space: 28, values: (plot, ticks) => ticks.map(unit), ...(steps && { incrs: steps }) },
    ],
    series: [
      { label: "at", value: legend(format.clock) },
      ...labels.map((label, index) => ({
        label,
        value: legend(unit),
        stroke: COLOURS[index % COLOURS.length],
        fill: labels.length === 1 ? COLOURS[0] + "22" : undefined,
        width: 1.5,
        points: { show: false, size: 4, filter: isolated },
      })),
    ],
  };
}

/** Paints the background of each partial sample. */
function shade(plot, isPartial, colour) {
  const times = plot.data[0], x = at => plot.valToPos(at, "x", true);
  plot.ctx.fillStyle = colour;
  times.forEach((at, index) => {
    const left = x(times[index - 1] ?? at);
    if (isPartial(at)) plot.ctx.fillRect(left, plot.bbox.top, x(at) - left, plot.bbox.height);
  });
}

/** Samples between two gaps, which a line would not show. */
function isolated(plot, series) {
  const values = plot.data[series];
  const found = [...values.keys()].filter(at => values[at] != null && values[at - 1] == null && values[at + 1] == null);
  return found.length ? found : null;
}
