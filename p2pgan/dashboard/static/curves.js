/** Scores, consensus and losses over the iterations of a run, or over its time. */

import uPlot from "./vendor/uPlot.esm.js";
import { element } from "./dom.js";
import { color, onTheme } from "./paint.js";
import { count, number, time, titled } from "./words.js";

/** The charts, each with its curves by their names in the server's answers. */
const CHARTS = [
  { name: "FID", hint: "lower is better", curves: { fid: "" } },
  { name: "MS", hint: "higher is better", curves: { ms: "" } },
  { name: "Consensus distance", curves: { consensus_g: "G", consensus_d: "D" } },
  { name: "Loss", curves: { loss_g: "G", loss_d: "D" } },
];
/** For each curve, the curve that gives the iterations at its points. */
const AXES = { fid: "scored", ms: "scored", loss_g: "trained", loss_d: "trained", consensus_g: "compared", consensus_d: "compared" };
const COLORS = [1, 2, 3, 4, 5, 6].map((i) => `--series-${i}`);
const DASHES = [["solid", []], ["dashed", [7, 4]], ["dotted", [2, 3]]];

/** Runs differ by color, and by dashes once the colors are used up; D is dashed beside G. */
const colorOf = (run) => COLORS[run % COLORS.length];
const dashOf = (run, curve = 0) => DASHES[(Math.floor(run / COLORS.length) + curve) % DASHES.length];

const [HEIGHT_MIN, HEIGHT_MAX] = [132, 340];
const SYNC = uPlot.sync("time");

/** `iterations` or `time`, for all charts of the page. */
const chosen = Object.assign(new EventTarget(), { axis: "iterations" });

/** Convert a curve from times to iterations. Retrained iterations replace the old points. */
export function byIterations(curves, name) {
  const iterations = new Map(curves[AXES[name]]);
  const points = [];
  for (const [at_s, ...values] of curves[name] ?? []) {
    const x = iterations.get(at_s);
    if (!Number.isFinite(x)) continue;
    while (points.length && points.at(-1)[0] >= x) points.pop();
    points.push([x, ...values]);
  }
  return points;
}

export class Curves {
  /** Charts of all curves in `host`. */
  constructor(host) {
    this.host = host;
    this.charts = CHARTS.map((chart) => new Chart(chart));
    this.runs = [];
    const options = ["iterations", "time"].map((axis) => element("option", { selected: axis === chosen.axis }, axis));
    const choice = element("select", { "data-testid": "axis" }, ...options);
    choice.addEventListener("change", () => {
      chosen.axis = choice.value;
      chosen.dispatchEvent(new Event("change"));
    });
    chosen.addEventListener("change", () => {
      choice.value = chosen.axis;
      this._draw();
    });
    this.label = element("label", { class: "field" }, "Horizontal axis", choice);
    this.head = element("div", { class: "axis" }, this.label);
    host.replaceChildren(this.head, element("div", { class: "charts" }, ...this.charts.map((chart) => chart.figure)));
    onTheme(() => this.charts.forEach((chart) => chart.build()));
  }

  /** Show a run's curves up to `end_s`: lists of `[t, mean, min, max]` or `[t, value]` by name. An
   * empty chart stays visible if `areComing` or if it had points, so the page does not jump. */
  show(curves, end_s, areComing, run = {}) {
    this.compare([{ ...run, curves, end_s, is_live: areComing }]);
  }

  /** One run, or several in the same charts. */
  compare(runs) {
    this.runs = runs;
    while (this.label.nextSibling) this.label.nextSibling.remove();
    if (runs.length > 1) this.head.append(...runs.map(keyOf));
    if (runs.some(({ curves }) => curves.loss_d?.some(([, loss]) => Number.isFinite(loss)))) {
      this.head.append(element("span", { class: "quiet" }, "G: generator (solid), D: discriminator (dashed)"));
    }
    this._draw();
  }

  _draw() {
    if (this.runs.length) for (const chart of this.charts) chart.show(this.runs);
  }

  /** Reset the charts before another run is shown. */
  clear() {
    for (const chart of this.charts) chart.hadPoints = false;
  }
}

/** The first chart alone, for the first screen. */
export function leadChart(host) {
  const chart = new Chart(CHARTS[0]);
  host.append(chart.figure);
  onTheme(() => chart.build());
  chosen.addEventListener("change", () => chart.runs && chart.show(chart.runs));
  return (run) => {
    chart.hadPoints &&= chart.runs?.[0] === run;
    chart.show((chart.runs = [run]));
    host.hidden = chart.figure.hidden;
  };
}

class Chart {
  constructor({ name, hint, curves }) {
    this.curves = curves;
    this.values = element("span", { class: "value" });
    const title = hint ? `${name}, ${hint}` : name;
    this.title = element("figcaption", {}, element("b", { "data-title": title }, titled(title)), this.values);
    this.place = element("div", { role: "img", "aria-label": name });
    this.figure = element("figure", { class: "chart" }, this.title, this.place);
    this.figure.saved = () => ({
      kind: "chart",
      x: chosen.axis === "time" ? "time, s" : "iterations",
      y: titled(name),
      log: false,
      series: this.lines.map(({ name, points }) => ({ name, points })),
      faults: this.faults,
      levels: this.real ? { "real images": this.real } : {},
    });
    this.name = name;
    this.data = null;
    new ResizeObserver(() => requestAnimationFrame(() => this.fit())).observe(this.place);
  }

  show(runs) {
    const [isTime, isOne, drawn] = [chosen.axis === "time", runs.length === 1, this.lines?.length];
    this.lines = runs.flatMap((run, r) =>
      Object.entries(this.curves).map(([key, label], i) => ({
        label,
        name: isOne ? label : `${run.run} ${label}`.trim(),
        stroke: colorOf(isOne ? i : r),
        dash: dashOf(r, i)[1],
        points: (isTime ? (run.curves[key] ?? []) : byIterations(run.curves, key))
          .filter(([, value]) => Number.isFinite(value))
          .map(([x, value, least, greatest]) => [x, value, least ?? value, greatest ?? value]),
      })),
    );
    this.data = uPlot.join(this.lines.map(({ points }) => [0, 1, 2, 3].map((i) => points.map((point) => point[i]))));
    const planned = (run) => (run.is_live || run.at_s < run.end_s) && Number(run.settings?.iterations);
    this.end = Math.max(this.data[0].at(-1) ?? 0, ...runs.map((run) => (isTime ? run.end_s : planned(run) || 1)));
    this.real = "fid" in this.curves && isOne ? runs[0].real_fid : null;
    const toX = isTime ? (at_s) => at_s : (at_s) => runs[0].curves.trained?.findLast(([when]) => when <= at_s)?.[1] ?? 0;
    this.faults = ((isOne && runs[0].faults) || []).map(([from_s, to_s]) => [toX(from_s), toX(to_s)]);
    this.hadPoints ||= this.data[0].length > 0;
    this.figure.hidden = !this.hadPoints && !runs.some((run) => run.is_live);
    if (this.figure.hidden) return;
    this.place.classList.toggle("none", this.data[0].length === 0);
    if (this.plot && drawn === this.lines.length) this.plot.setData(this.data);
    else this.build();
    this.say(this.plot.cursor.idx);
  }

  /** Build the chart: at first, and when the theme changes, since a canvas has no CSS variables. */
  build() {
    if (!this.data || this.figure.hidden) return;
    this.plot?.destroy();
    const axis = {
      stroke: color("--quiet"),
      grid: { stroke: color("--line"), width: 1 },
      ticks: { show: false },
      font: `11px ${getComputedStyle(document.body).fontFamily}`,
    };
    const series = this.lines.flatMap(({ stroke, dash }) => {
      const points = { size: 5, show: () => this.data[0].length < 3 }; // too few for a line
      const line = { stroke: color(stroke), dash, width: 2, spanGaps: true, points };
      const edge = { ...line, width: 0, points: { show: false } };
      return [line, edge, edge];
    });
    const bands = this.lines.map(({ stroke }, i) => ({
      series: [3 * i + 3, 3 * i + 2],
      fill: `${color(stroke)}2e`,
    }));
    const x = { ...axis, size: 24, space: 70, values: (_, ticks) => ticks.map(chosen.axis === "time" ? short : number) };
    const y = { ...axis, size: 42, space: 28, values: tickTexts };
    const options = {
      ...this.size(),
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: SYNC.key }, points: { size: 7 } },
      scales: {
        x: { time: false, range: () => [0, Math.max(this.end, 1e-3)] },
        y: { range: (_, least, greatest) => uPlot.rangeNum(this.real ? 0 : (least ?? 0), greatest ?? 1, 0.1, true) },
      },
      axes: [x, y],
      series: [{}, ...series],
      bands,
      hooks: { setCursor: [(plot) => this.say(plot.cursor.idx)], drawClear: [(plot) => this.drawFaults(plot)], draw: [(plot) => this.drawReal(plot)] },
    };
    this.plot = new uPlot(options, this.data, this.place);
  }

  /** Shade the times of faults and cuts. */
  drawFaults(plot) {
    const { ctx, bbox } = plot;
    ctx.save();
    ctx.fillStyle = `${color("--warn")}22`;
    for (const span of this.faults) {
      const [left, right] = span.map((x) => plot.valToPos(Math.min(x, this.end), "x", true));
      ctx.fillRect(left, bbox.top, right - left, bbox.height);
    }
    ctx.restore();
  }

  /** Draw the score of real images as a dotted line. */
  drawReal(plot) {
    const { ctx, bbox } = plot;
    const [y, px] = [plot.valToPos(this.real, "y", true), uPlot.pxRatio];
    if (!this.real || y < bbox.top) return;
    ctx.save();
    Object.assign(ctx, { fillStyle: color("--good"), textAlign: "left", textBaseline: "bottom" });
    for (let x = 0; x < bbox.width; x += 5 * px) ctx.fillRect(bbox.left + x, y, 2 * px, px);
    ctx.fillText("real images", bbox.left + 4 * px, y - px);
    ctx.restore();
  }

  size() {
    const width = Math.max(120, this.place.clientWidth);
    return { width, height: Math.min(HEIGHT_MAX, Math.max(HEIGHT_MIN, width >> 1)) };
  }

  fit() {
    this.plot?.setSize(this.size());
  }

  /** Show the values under the pointer, or the latest ones if it is elsewhere. */
  say(index) {
    if (!this.data[0].length) {
      this.values.textContent = "no values";
      return;
    }
    const at = index ?? this.data[0].length - 1;
    const said = this.lines.map(({ label }, i) => {
      const [mean, least, greatest] = [1, 2, 3].map((column) => before(this.data[3 * i + column], at));
      const [low, high] = [number(least), number(greatest)];
      const spread = low === high || this.lines.length > 1 ? "" : ` (${low} to ${high})`;
      return `${label} ${number(mean)}${spread}`.trim();
    });
    const x = this.data[0][index];
    const when = x === undefined ? "" : ` at ${chosen.axis === "time" ? time(x) : count(x)}`;
    const perRun = Object.keys(this.curves).length;
    const joined = said.map((text, i) => (i ? (i % perRun ? ", " : " vs. ") : "") + text).join("");
    this.values.textContent = joined + when;
    this.place.setAttribute("aria-label", `${titled(this.name)} over ${chosen.axis}: ${this.values.textContent}`);
  }
}

function keyOf({ run }, index) {
  const line = element("i");
  line.style.borderTop = `2px ${dashOf(index)[0]} var(${colorOf(index)})`;
  return element("span", {}, line, run);
}

/** The last value that is known at a row; curves of a chart need not have the same moments. */
function before(column, row) {
  while (row > 0 && (column[row] === null || column[row] === undefined)) row -= 1;
  return column[row];
}

/** Format ticks with enough digits to tell them apart: a curve may move by a thousandth. */
function tickTexts(_plot, ticks, _axis, _space, step) {
  const digits = 1 - Math.floor(Math.log10(step)); // steps are 1, 2, 2.5 or 5 times a power of ten
  if (digits > 5 || step >= 1e5) return ticks.map(number);
  const exact = new Intl.NumberFormat("en", { maximumFractionDigits: Math.max(0, digits) });
  return ticks.map((tick) => exact.format(tick));
}

const short = (at_s) => (at_s < 100 ? `${Number(at_s.toPrecision(3))} s` : time(at_s));
