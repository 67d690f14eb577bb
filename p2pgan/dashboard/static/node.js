/** The node panel: state, samples, peers and story. */

import { get } from "./api.js";
import { Curves } from "./curves.js";
import { byId, calm, element } from "./dom.js";
import { followMix, holdings } from "./mix.js";
import { item } from "./news.js";
import { followFilm, noSamples, sheetOf } from "./samples.js";
import { FATES, count, many, number, titled } from "./words.js";

const FACTS = {
  round: "Round", iterations: "Iterations", fid: "FID", ms: "MS", distance: "Distance",
  loss_g: "Loss G", loss_d: "Loss D", received: "Received", discarded: "Discarded", dropped: "Dropped",
};
const REFRESH_MS = 2000;

export class NodePanel {
  constructor({ seek, leave }) {
    this.seek = seek;
    this.host = byId("node");
    this.name = element("h2", { id: "node-name", tabindex: "-1" });
    const back = element("button", { type: "button", "data-testid": "back" }, "All nodes");
    back.addEventListener("click", leave);
    this.facts = element("dl", { class: "facts" });
    this.pictures = element("div", { class: "pictures" });
    this.charts = element("div");
    this.curves = new Curves(this.charts);
    this.held = element("div", { "data-testid": "held" });
    this.askFilm = followFilm((film) => this._showSamples(film));
    this.askMix = followMix((mix) => {
      this.mix = mix;
      this.held.replaceChildren(...holdings(mix, this.id, this.run));
    });
    this.peers = element("details", { class: "peers" });
    this.story = element("ol", { class: "story" });
    this.host.append(
      element("div", { class: "head" }, this.name, back),
      this.facts, this.pictures, this.held, this.charts, this.peers, this.story,
    );
    this.refresh = calm(() => this.read(), REFRESH_MS);
  }

  /** Show a node of the run, or none with -1. */
  choose(run, index) {
    const id = run?.nodes.ids[index];
    const isOther = id !== this.id || run?.run !== this.run?.run;
    [this.run, this.index, this.id] = [run, index, id];
    this.host.hidden = id === undefined;
    byId("side").classList.toggle("one", !this.host.hidden);
    if (this.host.hidden) return;
    if (isOther) {
      this.sample = null;
      for (const part of [this.pictures, this.peers, this.story]) part.replaceChildren();
      this.held.replaceChildren(...holdings(this.mix, id, run));
      this.visits = (this.visits ?? 0) + 1;
      this.curves.clear();
      this.curves.show({}, 0, false);
      this.read();
    }
    this.show();
  }

  /** Show the node's values, and its samples if they are new. */
  show() {
    if (this.host.hidden) return;
    this.askFilm(this.run, this.index, this.visits);
    this.askMix(this.run);
    this.name.textContent = this.run.titleOf(this.id);
    const state = ["State", this.run.condition(this.index)];
    const facts = Object.entries(FACTS)
      .map(([key, name]) => [titled(name), this.run.figure(key, this.index)])
      .filter(([, value]) => value !== null && value !== undefined)
      .map(([name, value]) => [name, number(value)]);
    this.facts.replaceChildren(
      ...[state, ...facts].map(([name, value]) =>
        element("div", {}, element("dt", {}, name), element("dd", {}, value)),
      ),
    );
  }

  /** Ask the server for the rest, as it was at the moment that is shown. */
  async read() {
    const { id, run } = this;
    if (id === undefined) return;
    const told = await get([run.run, "nodes", id], { at_s: run.at_s }).catch(() => null);
    if (!told || id !== this.id || run.run !== this.run.run) return;
    this.curves.show(told.curves, run.end_s, false, run);
    this._showPeers(told.peers);
    this.story.replaceChildren(...told.story.reverse().map((news) => item([news], { seek: this.seek })));
  }

  /** The latest images, and a slider to the earlier ones. */
  _showSamples(film) {
    const samples = film?.frames ?? [];
    if (!samples.length) {
      this.pictures.replaceChildren(element("p", { class: "quiet" }, noSamples(this.run)));
      return;
    }
    if (!this.pictures.querySelector("img")) this._makePicture();
    const { image, slider } = this;
    const wasLast = this.sample === null || this.sample === Number(slider.max);
    this.film = film;
    slider.max = samples.length - 1;
    slider.hidden = samples.length < 2;
    if (wasLast) this.sample = samples.length - 1;
    slider.value = this.sample = Math.min(this.sample, samples.length - 1);
    const { record, iterations, fid, count: images } = samples[this.sample];
    const text = `${many(images, "image")} after ${count(iterations)} iterations`;
    const src = sheetOf(this.run, film.node, { record, columns: images > 16 ? 8 : 4 });
    if (image.getAttribute("src") !== src) image.src = src;
    image.about = { node: film.node, iterations, fid };
    image.alt = `${text}, made by the generator of ${this.run.called(film.node)}`;
    slider.setAttribute("aria-valuetext", `after ${count(iterations)} iterations`);
    const whose = film.node === this.id ? "" : `, by ${this.run.called(film.node)}`;
    this.caption.textContent = text + (film.is_from_checkpoint ? ", made from its checkpoint" : whose);
  }

  _makePicture() {
    this.image = element("img", { "data-testid": "samples" });
    this.caption = element("figcaption");
    this.slider = element("input", { type: "range", min: "0", "aria-label": "Earlier samples" });
    this.slider.addEventListener("input", () => {
      this.sample = Number(this.slider.value);
      this._showSamples(this.film);
    });
    this.pictures.replaceChildren(element("figure", {}, this.image, this.caption, this.slider));
  }

  _showPeers(peers) {
    const heads = ["Peer", ...Object.values(FATES)].map((name) =>
      element("th", { scope: "col" }, name[0].toUpperCase() + name.slice(1)),
    );
    const rows = peers.map((peer) =>
      element(
        "tr",
        {},
        element("th", { scope: "row" }, this.run.nameOf(peer.id)),
        ...Object.keys(FATES).map((key) => element("td", {}, number(peer[key]))),
      ),
    );
    const table = element("table", {}, element("thead", {}, element("tr", {}, ...heads)));
    table.append(element("tbody", {}, ...rows));
    this.peers.hidden = peers.length === 0;
    this.peers.replaceChildren(element("summary", {}, `Exchanges with ${many(peers.length, "peer")}`), table);
  }
}

