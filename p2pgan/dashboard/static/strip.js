/** The status strip: trend, progress, time left, and nodes in trouble. */

import { asking, nodeButton, renew } from "./asking.js";
import { coded, element } from "./dom.js";
import { count, many, number, titled } from "./words.js";

const NOISE = 1.3; // where scores have no margins, equal generators differ by up to this factor on 500 samples
const NAMED = 3; // the most nodes to name for one kind of problem
const SILENCE_MS = 5000; // a run that hangs sends no frames

export class Strip {
  constructor(host, page) {
    this.page = page;
    this.cells = Array.from({ length: 5 }, () =>
      element("div", {}, element("dt"), element("dd", { class: "big" }), element("dd", { class: "note" })),
    );
    this.warnings = element("p", { class: "warnings" });
    host.append(element("dl", { class: "glance" }, ...this.cells), this.warnings);
    this.ask = asking((glance) => {
      host.hidden = !glance;
      this.glance = glance;
      if (glance) this.run.note(glance);
      this._draw();
    });
    this.host = host;
  }

  show(run) {
    this.run = run;
    const isNow = run.is_live && run.at_s >= run.end_s;
    this.ask([run.run, "glance"], { at_s: run.at_s, ...(isNow && { live: 1 }) }, performance.now());
    clearTimeout(this.timer);
    if (isNow) this.timer = setTimeout(() => this.host.offsetParent && this.show(run), SILENCE_MS);
  }

  _draw() {
    const { glance } = this;
    if (!glance || !this.page.run) return; // an answer may arrive while another run is opened
    const time = { name: "Time and traffic", big: [glance.time], note: [[glance.time_note, glance.traffic].filter(Boolean).join(" · ")] };
    [learning(glance), progress(glance), time, this._ranks(), this._troubles()].forEach((told, i) => {
      const [name, big, note] = this.cells[i].children;
      this.cells[i].dataset.tone = told.tone ?? "";
      renew(name, told.name);
      renew(big, ...told.big);
      renew(note, ...told.note);
    });
    renew(this.warnings, ...coded(glance.outages.length ? `Simulated at this moment: ${listed(glance.outages)}` : ""));
  }

  _ranks() {
    const { best, worst, unranked, is_shared, fid, margin, trend, troubles } = this.glance;
    const name = troubles.dead ? "Worst living node" : "Worst node";
    if (is_shared) return { name: "Generator", big: ["Shared"], note: ["all nodes use the coordinator's generator"] };
    if (unranked) return { name: "Nodes", big: ["Not ranked"], note: [unranked] };
    if (best && !worst) return { name, big: ["None"], note: ["best: ", ...this._named(best)] };
    if (!worst) {
      const unscored = trend === "diverged" ? "no node has a finite score" : "no scores to compare";
      return { name, big: ["–"], note: [fid === null ? unscored : "only one node has a score"] };
    }
    if (best && !margin && worst.fid < NOISE * best.fid) return { name, big: ["None"], note: ["the scores differ only by sampling noise"] };
    return {
      name: trend === "diverged" ? "Worst of the other nodes" : name,
      big: [nodeButton(this.page, worst.id, this.page.run.titleOf(worst.id)), element("small", {}, titled(` FID ${number(worst.fid)}`))],
      note: best ? ["best: ", ...this._named(best)] : ["no other node is clearly the best"],
    };
  }

  _named({ id, fid }) {
    return [nodeButton(this.page, id, this.page.run.called(id)), titled(`, FID ${number(fid)}`)];
  }

  _troubles() {
    const { troubles, nodes, is_shared } = this.glance;
    const name = "Nodes not at work";
    const [first, ...rest] = Object.entries(troubles).map(([what, ids]) => this._trouble(what, ids));
    const hub = is_shared ? " and the coordinator" : "";
    const all = `of ${many(nodes, "node")}${hub}`;
    if (!first) return { name, big: ["None"], note: [all] };
    const note = rest.length ? rest.flatMap((parts) => [" · ", ...parts]).slice(1) : [all];
    return { name, big: first, note, tone: troubles.dead || troubles.diverged ? "bad" : "warn" };
  }

  /** `Node 2 died`, `Nodes 2, 5, 7 and 9 others stuck`, `All diverged`. */
  _trouble(what, ids) {
    const verb = what === "dead" ? " died" : ` ${what}`;
    if (ids.length === 1) return [nodeButton(this.page, ids[0], capital(this.page.run.called(ids[0]))), verb];
    if (ids.filter((id) => id !== "coordinator").length === this.glance.nodes) return ["All", verb];
    const most = ids.length > NAMED + 1 ? NAMED : ids.length; // never "and 1 other"
    const named = ids.slice(0, most).flatMap((id) => [", ", nodeButton(this.page, id)]).slice(1);
    return ["Nodes ", ...named, ids.length > most ? ` and ${count(ids.length - most)} others` : "", verb];
  }
}

function learning({ verdict, trend, tone, fid, margin, basis, first_fid, lowest_fid, real_fid }) {
  const turn = trend === "worse" && lowest_fid < first_fid ? lowest_fid : null;
  const way = [first_fid, turn, fid].filter((value) => value !== null).map(number).join(" → ");
  const none = trend === "diverged" ? "FID is not finite" : "no score";
  const real = real_fid === null ? "" : ` · real images score ${number(real_fid)}`;
  const note = [element("b", {}, titled(way ? `FID ${way}${margin && fid !== null ? ` ± ${number(margin)}` : ""}` : none)), way && basis ? ` ${basis}` : "", real];
  return { name: titled("Learning (lower FID is better)"), big: [verdict], note, tone };
}

function progress({ standing, outcome, trend, title, iterations, total, share }) {
  const state = outcome?.status && outcome.state !== "interrupted" ? outcome.state : standing;
  const bar = element("progress", { value: share.toFixed(3), "aria-label": "Progress" });
  return {
    name: title,
    big: [count(iterations), element("small", {}, `${total ? ` of ${count(total)}` : ""} iterations`)],
    note: total || share ? [bar, ` ${Math.floor(100 * share)}%`] : [],
    tone: trend === "failed" ? "bad" : { killed: "bad", silent: "warn", failed: "bad", stopped: "warn", incomplete: "warn" }[state],
  };
}

const listed = (texts) => texts.slice(0, NAMED).join("; ") + (texts.length > NAMED ? `; and ${count(texts.length - NAMED)} more` : "");

const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
