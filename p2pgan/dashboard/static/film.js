/** Shows one generator's samples over time: the selected node's, or else the median node's. */

import { address } from "./api.js";
import { element } from "./dom.js";
import { followFilm, noSamples, sheetOf } from "./samples.js";
import { count } from "./words.js";

const FRAME_PX = 78; // at least, with its gap
const LAYOUT = { images: 6, columns: 2 };

export class Film {
  constructor(host) {
    this.title = element("h2", {}, "Samples");
    this.note = element("p", { class: "quiet" });
    this.frames = element("div", { class: "frames" });
    this.real = element("img", { alt: "Real images" });
    const real = element("figure", { class: "real", hidden: true }, this.real, element("figcaption", {}, "real"));
    this.real.addEventListener("load", () => (real.hidden = false));
    this.real.addEventListener("error", () => (real.hidden = true));
    host.append(element("div", { class: "head" }, this.title, this.note), element("div", { class: "reel" }, this.frames, real));
    this.ask = followFilm((film) => {
      this.isAsked = false;
      this.film = film && { ...film, run: this.run };
      this._draw();
    });
    new ResizeObserver(() => requestAnimationFrame(() => this._draw())).observe(this.frames);
  }

  show(run, index) {
    const ranked = candidates(run);
    const median = ranked[(ranked.length - 1) >> 1];
    // The film stays with its node while ranks change.
    if (run.run !== this.run?.run || !ranked.includes(this.usual)) this.usual = median;
    if (run.run !== this.run?.run) [this.film, this.isAsked] = [null, run.count > 0];
    if (run.run !== this.run?.run) this.real.parentElement.hidden = true;
    this.run = run;
    const before = this.median;
    this.median = ranked.length > 2 && run.nodes.fid[median] !== null ? run.nodes.ids[median] : null;
    if (run.count) this.ask(run, index >= 0 ? index : (this.usual ?? 0));
    if (!this.film || this.median !== before) this._draw();
  }

  _draw() {
    const { run, node, frames = [], is_from_checkpoint } = this.film ?? {};
    const median = node === this.median ? ", median by FID" : "";
    this.title.textContent = frames.length ? `Samples of ${run.called(node)}${median}` : "Samples";
    const how = is_from_checkpoint ? "made from its checkpoint" : "from the same noise, by iteration";
    this.note.textContent = frames.length ? how : this.film ? noSamples(this.run) : this.isAsked ? "Loading…" : "";
    const shown = spread(frames, Math.max(2, Math.floor(this.frames.clientWidth / FRAME_PX)));
    const figures = shown.map(({ iterations, record, fid }) => {
      const src = sheetOf(run, node, { record, ...LAYOUT });
      const alt = `Samples after ${count(iterations)} iterations`;
      const there = [...this.frames.children].find((figure) => figure.firstChild.getAttribute("src") === src);
      const figure = there ?? element("figure", {}, element("img", { src, alt }), element("figcaption", {}, count(iterations)));
      figure.firstChild.about = { node, iterations, fid };
      return figure;
    });
    this.frames.replaceChildren(...figures);
    const src = frames.length && address([run.run, "real.png"]);
    if (src && this.real.getAttribute("src") !== src) this.real.src = src;
  }
}

/** Return the indices of the nodes that are best suited for the film, sorted by FID. */
function candidates({ nodes }) {
  const wishes = [
    (i) => nodes.ids[i] === "coordinator",
    (i) => nodes.sampled[i],
    (i) => nodes.status[i] !== "dead",
    (i) => nodes.fid[i] !== null,
  ];
  const pictured = [...nodes.ids.keys()].filter((i) => nodes.pictured?.[i]);
  const found = wishes.reduce((left, wish) => (left.some(wish) ? left.filter(wish) : left), pictured);
  return found.sort((a, b) => nodes.fid[a] - nodes.fid[b]);
}

/** At most `most` items, evenly apart, with the first and the last. */
function spread(items, most) {
  if (items.length <= most) return items;
  return Array.from({ length: most }, (_, i) => items[Math.round((i * (items.length - 1)) / (most - 1))]);
}
