/** The map's legend with its counts, and the run's settings and traffic totals. */

import { byId, element } from "./dom.js";
import { NETS } from "./flights.js";
import { color, glyph, onTheme, tone } from "./paint.js";
import { FATES, STATES, bytes, count, many, number } from "./words.js";

/** The networks that an algorithm's vectors carry, if not all of G, D and both. */
const CARRIED = { "md-gan": ["D"] };
const MARKS = { dead: "red dots: dead link", poor: "dashes: poor link" };

export class Legend {
  constructor(map) {
    this.map = map;
    this.range = element("span", { class: "range" });
    onTheme(() => {
      this.shown = null;
      if (this.run) this.show(this.run);
    });
  }

  /** Show the settings of a newly opened run. */
  open({ settings: { sites, ...settings } }) {
    const { algorithm, dataset, overlay, clock, edition } = settings;
    byId("facts").textContent = [algorithm, dataset, overlay, clock, edition && `edition ${edition}`].filter(Boolean).join(" · ");
    const pairs = Object.entries(settings).map(([name, value]) => {
      const text = typeof value === "string" ? value : JSON.stringify(value);
      return element("div", {}, element("dt", {}, name), element("dd", {}, text));
    });
    byId("settings").replaceChildren(...pairs);
  }

  show(run) {
    this.run = run;
    if (this.settings !== run.settings) this.open(run); // a run that starts logs them later
    this.settings = run.settings;
    this._showTotals();
    const [states, span] = [run.states(), this.map.span()];
    const kinds = [...Object.keys(run.messages ?? {}), ...(CARRIED[run.settings.algorithm] ?? ["G", "D", "GD"]), "lost"];
    this.range.replaceChildren(...scale(span));
    const marks = [...new Set(this.map.troubled?.map(([, , look]) => MARKS[look]))];
    const shown = JSON.stringify([[...states], this.map.by, kinds, marks]);
    if (shown === this.shown) return;
    this.shown = shown;
    const nets = kinds.map((kind) => NETS[kind]).map((net) => entry(net.shape, color(net.color), net.name));
    byId("legend").replaceChildren(
      element("div", {}, ...this._entries(states)),
      element("div", {}, "Exchanges: ", ...nets, ...marks.map((mark) => element("span", {}, mark))),
    );
  }

  /** Return the entries for the states in use, and the color scale if colors show a metric. */
  _entries(states) {
    const isState = this.map.by === "status";
    const entries = Object.entries(STATES)
      .filter(([status]) => states.has(status))
      .map(([status, { shape, name, color: own }]) => {
        const number = element("b", {}, count(states.get(status)));
        return entry(shape, color(isState ? own : "--text"), number, ` ${name}`);
      });
    return isState ? entries : [...entries, this.range];
  }

  _showTotals() {
    const { totals, count: nodes, edges, messages, drawing } = this.run;
    const told = Object.entries(FATES)
      .filter(([key]) => Number.isFinite(totals[key]))
      .map(([key, name]) => element("span", {}, element("b", {}, count(totals[key])), ` ${name}`));
    if (Number.isFinite(totals.bytes)) {
      told.push(element("span", {}, element("b", {}, bytes(totals.bytes))));
    }
    const others = Object.entries(messages ?? {}).map(([kind, [sent, size]]) =>
      element("span", {}, `${NETS[kind].name}: `, element("b", {}, bytes(size)), ` in\u00a0${count(sent)}\u00a0messages`),
    );
    if (others.length) {
      const sum = Object.values(messages).reduce((all, [, size]) => all + size, totals.bytes);
      told.unshift(element("span", {}, "in all: ", element("b", {}, bytes(sum))), ...others, element("span", {}, "networks:"));
    }
    if (this.run.unlogged?.size) told.unshift(element("span", {}, "In the logs here:"));
    const all = edges.length + (drawing?.left_out ?? 0);
    if (all > edges.length) told.push(element("span", {}, `${count(edges.length)} of ${many(all, "edge")} drawn`));
    byId("totals").replaceChildren(...told);
    const there = `${many(nodes, "node")} and ${many(all, "edge")}`;
    byId("map").setAttribute("aria-label", `Overlay of ${there}; the table of nodes has the same data.`);
  }
}

const entry = (shape, filled, ...text) => element("span", {}, glyph(shape, filled), ...text);

function scale(span) {
  if (!span) return ["no values yet"];
  const [best, worst] = span;
  if (best === worst) return [];
  const bar = element("i");
  bar.style.background = `linear-gradient(to right, ${tone(0)}, ${tone(0.5)}, ${tone(1)})`;
  return [bar, element("span", {}, `${number(best)} better`), element("span", {}, `worse ${number(worst)}`)];
}
