/** Shows two runs side by side, with shared charts and the settings that differ. */

import { get } from "./api.js";
import { CARDS } from "./cards.js";
import { Curves } from "./curves.js";
import { byId, calm, element, fill, td, th } from "./dom.js";
import { OverlayMap } from "./map.js";
import { go, here, linkTo } from "./place.js";
import { Player } from "./player.js";
import { Run } from "./run.js";
import { offer } from "./save.js";
import { reporter } from "./trouble.js";
import { nameScoresBy } from "./words.js";

const CALM_MS = 700;
/** Settings that set the scale of FID and MS. */
const SCALE = ["dataset", "score.scorer", "score.samples"];

const caution = element("p", { class: "warnings" });
byId("pair-curves").after(caution);

let [halves, curves] = [null, null];

export const pair = {
  open({ run, beside }) {
    halves ??= [...byId("pair").querySelectorAll(".half")].map((host) => new Half(host));
    curves ??= new Curves(byId("pair-curves"));
    curves.clear();
    this.players = halves.map(({ player }) => player);
    [run, beside].forEach((name, i) => halves[i].open(name));
    showBoth();
  },
  close() {
    for (const player of this.players) player.close();
  },
  escape: () => go({ run: here().run }),
};

class Half {
  constructor(host) {
    host.append(byId("half").content.cloneNode(true));
    this.host = host;
    this.cards = ["strip", "film"].map((name) => new CARDS[name](host.querySelector(`.${name}`), this));
    this.map = new OverlayMap(host.querySelector(".graph"), (index) => this.choose(index));
    for (const card of host.querySelectorAll(".card")) offer(card, this);
    this.show = calm(() => this._show(), CALM_MS);
    this.player = new Player({
      state: (state) => this._take(state),
      frame: (frame) => this._apply(frame),
      mode: this.show,
      trouble: reporter(),
    });
  }

  open(name) {
    this.run = this.settings = null;
    this.host.ariaLabel = name;
    this.host.ariaBusy = "true";
    Object.assign(this.host.querySelector("a"), { href: linkTo({ run: name }), textContent: name });
    this.player.open(name);
  }

  choose(index) {
    if (index >= 0) go({ run: this.run.run, node: this.run.nodes.ids[index] });
  }

  _take(state) {
    this.run = new Run(state);
    this.run.addEventListener("noted", () => this.map.refresh());
    this.host.ariaBusy = null;
    this.map.show(this.run);
    this.show();
  }

  _apply(frame) {
    this.run.apply(frame);
    if (frame.joined || frame.edges) this.map.place();
    if (frame.flights?.length) this.map.flights.fly(frame.flights);
    this.show();
  }

  async _show() {
    const { run } = this;
    if (!run) return;
    this.map.by = run.nodes.fid.some(Number.isFinite) ? "fid" : "status";
    this.map.refresh();
    nameScoresBy(run); // each half uses its own metric names; the shared charts use those of both
    for (const card of this.cards) card.show(run, -1);
    nameScoresBy(...halves.map((half) => half.run));
    const settings = this.settings ?? (await get([run.run, "settings"]).catch(() => ({})));
    if (run === this.run && Object.keys(settings).length) this.settings = settings;
    showBoth();
  }
}

/** A run without its scores, since those of two scorers share no axis. */
const unscored = (run) => ({ ...run, curves: { ...run.curves, fid: [], ms: [] } });

function showBoth() {
  const runs = halves.map(({ run }) => run);
  const [one, other] = halves.map(({ settings, run }) => settings && { ...settings, "score.scorer": run.settings.scorer });
  byId("pair-curves").parentElement.hidden = runs.includes(null);
  if (!runs.includes(null)) curves.compare(runs[0].settings.scorer === runs[1].settings.scorer ? runs : runs.map(unscored));
  const card = byId("differences");
  card.hidden = !one || !other;
  caution.textContent = "";
  if (card.hidden) return;
  const said = (value) => (typeof value === "string" ? value : JSON.stringify(value ?? undefined) ?? "–");
  const keys = Object.keys({ ...one, ...other }).filter((key) => said(one[key]) !== said(other[key]));
  const unlike = SCALE.filter((key) => keys.includes(key) && key in one && key in other).join(" and ");
  if (unlike) caution.textContent = `The scores are not comparable: the runs differ in ${unlike}.`;
  const heads = ["Setting", ...runs.map(({ run }) => run)].map((name) => element("th", { scope: "col" }, name));
  card.querySelector("h2").textContent = keys.length ? "Settings that differ" : "The settings are the same";
  card.querySelector("table").hidden = !keys.length;
  fill(card.querySelector("thead"), [heads]);
  fill(card.querySelector("tbody"), keys.map((key) => [th(key), td(said(one[key])), td(said(other[key]))]));
}

for (const card of byId("pair").querySelectorAll(".card")) offer(card);
