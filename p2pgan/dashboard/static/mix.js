/** Shows each node's images by class, for all nodes and in a node's panel. */

import { asking, nodeButton } from "./asking.js";
import { element, whenSeen } from "./dom.js";
import { count, many } from "./words.js";

/** Paul Tol's light scheme and one more: dark text reads on all of them. */
const COLORS = ["#77aadd", "#ee8866", "#eedd88", "#ffaabb", "#99ddff", "#44bb99", "#bbcc33", "#c3a6e8", "#aaaa00", "#c8c8c8"];
const ROWS_MAX = 60; // more nodes are the columns of one picture
const HEIGHT = 160;

/** Return a function `(run)` that passes the class mix to `take`, again when nodes join. */
export function followMix(take) {
  const ask = asking(take);
  return (run) => ask([run.run, "mix"], {}, run.is_live && run.count - (run.states().get("unknown") ?? 0));
}

export class Mix {
  constructor(host, page) {
    this.page = page;
    this.note = element("p", { class: "quiet" });
    this.body = element("div", { class: "bars" });
    host.hidden = true;
    host.append(element("div", { class: "head" }, element("h2", {}, "Training images by node and class"), this.note), this.body);
    const draw = whenSeen(host, () => this._draw(this.mix));
    this.show = followMix((mix) => {
      host.hidden = !mix?.shards.length;
      if (host.hidden) return;
      this.mix = mix;
      this.body.saved = saver(mix.classes, mix.shards, page.run);
      draw();
    });
  }

  _draw({ classes, shards, is_uneven }) {
    const hidden = shards.filter((shard) => shard.is_private).length;
    this.note.textContent = [
      shards.length - hidden > 1 && (is_uneven ? "The shards are uneven." : "The shards are similar."),
      hidden && `Counts are private at ${many(hidden, "node")}; set site.share_classes to show them.`,
    ].filter(Boolean).join(" ");
    const most = Math.max(1, ...shards.map((shard) => shard.images));
    const key = classes.map((name, i) => element("span", {}, piece(i), name));
    const all = shards.length > ROWS_MAX
      ? this._columns(classes, shards, most)
      : [element("div", { class: "shards" }, ...shards.map((shard) => this._row(classes, shard, most)))];
    this.body.replaceChildren(element("p", { class: "classes" }, key.length ? "Class" : "", ...key), ...all);
  }

  _row(classes, shard, most) {
    const pieces = parts(shard).flatMap((images, i) => {
      if (!images) return [];
      const made = piece(shard.counts ? i : -1, images / most);
      if (shard.counts) {
        made.title = `Class ${classes[i]}: ${many(images, "image")}`;
        made.append(element("span", {}, classes[i]));
      }
      return [made];
    });
    const bar = element("div", { class: "stack", role: "img", "aria-label": inWords(classes, shard) }, ...pieces);
    return element("div", {}, nodeButton(this.page, shard.id, this.page.run.titleOf(shard.id)), bar, element("span", {}, size(shard)));
  }

  _columns(classes, shards, most) {
    const usual = "A column for each node. A node's panel has its numbers.";
    const canvas = element("canvas", { width: shards.length, height: HEIGHT, role: "img", "aria-label": usual });
    const context = canvas.getContext("2d");
    shards.forEach((shard, x) => {
      let below = 0;
      parts(shard).forEach((images, i) => {
        const [from, to] = [below, (below += images)].map((sum) => Math.round(HEIGHT * (1 - sum / most)));
        context.fillStyle = colorOf(shard.counts ? i : -1);
        context.fillRect(x, to, 1, from - to);
      });
    });
    const told = element("p", { class: "quiet cut" }, usual);
    const at = ({ offsetX }) => shards[Math.floor((Math.max(0, offsetX) / (canvas.clientWidth + 1)) * shards.length)];
    canvas.addEventListener("pointermove", (event) => {
      told.textContent = `${this.page.run.titleOf(at(event).id)}: ${inWords(classes, at(event))}`;
    });
    canvas.addEventListener("click", (event) => this.page.choose(this.page.run.indexOf(at(event).id)));
    return [canvas, told];
  }
}

/** Return the class bars for a node's panel, or nothing if the log has no counts. */
export function holdings(mix, id, run) {
  const shard = mix?.shards.find((one) => one.id === id);
  if (!shard) return [];
  const title = element("h3", {}, shard.images === null ? "Training images" : `It holds ${size(shard)}${shard.counts ? ", by class" : ""}`);
  if (!shard.counts) {
    return [title, element("p", { class: "quiet" }, shard.is_private ? "It keeps its classes private." : "Its images have no classes.")];
  }
  const most = Math.max(1, ...shard.counts);
  const rows = shard.counts.map((images, i) =>
    element(
      "div",
      {},
      element("span", { class: "cut", title: mix.classes[i] }, mix.classes[i]),
      element("div", { class: "stack" }, piece(i, images / most)),
      element("span", {}, count(images)),
    ),
  );
  const bars = element("div", { class: "shards" }, ...rows);
  bars.saved = saver(mix.classes, [shard], run);
  return [title, bars];
}

const colorOf = (i) => COLORS.at(i % COLORS.length);
const parts = (shard) => shard.counts ?? [shard.images ?? 0];
const size = ({ images, is_private }) => (images === null ? "private" : `${is_private ? "about " : ""}${many(images, "image")}`);

function piece(i, share) {
  const made = element("i");
  made.style.background = colorOf(i);
  if (share !== undefined) made.style.width = `${100 * share}%`;
  return made;
}

function inWords(classes, shard) {
  const held = (shard.counts ?? []).flatMap((images, i) => (images ? `${count(images)} of class ${classes[i]}` : []));
  return [size(shard), ...held].join(", ");
}

/** Return a function that describes the card for export. */
function saver(classes, shards, run) {
  const told = shards.filter((shard) => shard.counts);
  if (!told.length) {
    return () => ({ kind: "table", name: "Class mix", head: ["Node", "Holds"], rows: shards.map((one) => [run.nameOf(one.id), size(one)]) });
  }
  return () => ({ kind: "classes", classes, nodes: told.map((one) => run.nameOf(one.id)), counts: told.map((one) => one.counts) });
}
