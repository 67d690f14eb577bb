/** Draws the overlay on three canvases: edges when the view changes, nodes when the run changes,
 * and flying messages in every animation frame. */

import { calm, element, isStill } from "./dom.js";
import { Faces } from "./faces.js";
import { Flights } from "./flights.js";
import { LABEL_PX, placeLabels, shortened } from "./labels.js";
import { CORNERS, color, fit, ink, onTheme, tone, trace, traceCurve } from "./paint.js";
import { Scene } from "./scene.js";
import { distanceTo, linkTeller } from "./link.js";
import { Viewport } from "./viewport.js";
import { number, stateOf, titled } from "./words.js";

const LINKS = { dead: { color: "--bad", dashes: [2, 5] }, poor: { color: "--warn", dashes: [9, 4] } };
const REACH = 6; // pixels around a node that count as a hit
const NODES_MS = 200; // least interval between redraws for new data
const CROWD = 300; // with more nodes, that interval is five times as long
const FACES_MAX = 32; // with more nodes, samples are shown only on hover
const LABELS_MAX = 60; // with more nodes in view, only notable ones get labels
const SYMBOL_RADIUS = 13; // the largest
const RIM_RADIUS = 4; // smaller nodes have no rim, which costs more than they do
const FOUR_RADIUS = 21; // smaller nodes show one sample, not four
const POINTED_MAX = 2000; // more edges lie too close to point at one
const SCORES = { fid: "FID", ms: "MS", distance: "distance" };
const UNTROUBLED = ["up", "stopped", "finished", "waiting", "unknown"];

export class OverlayMap {
  /** `choose(index)` is called for a node that is clicked, with -1 for the ground. */
  constructor(host, choose) {
    this.host = host;
    this.run = null;
    [this.width, this.height] = [0, 0];
    this.by = "status";
    this.chosen = -1;
    this.hovered = -1;
    this.font = getComputedStyle(document.body).fontFamily;
    this.view = new Viewport(host, {
      move: () => this.paint({ edges: true }),
      tap: (point) => {
        const index = this.nearest(point);
        this._pointAtLink(index < 0 ? point : null);
        choose(index);
      },
      hover: (point) => {
        this.hover(this.nearest(point));
        this._pointAtLink(this.hovered < 0 ? point : null);
      },
    });
    const [edges, flights, nodes] = [0, 1, 2].map(() => element("canvas", { class: "above" }));
    this.tip = element("div", { class: "tip", hidden: true });
    this.linkTip = element("output", { class: "link", hidden: true });
    this.tellLink = linkTeller(this.linkTip);
    host.append(edges, flights, nodes, this.tip, this.linkTip);
    host.saved = () => this.saved();
    this.faces = new Faces(() => this.paint());
    this.canvases = { edges, nodes };
    this.flights = new Flights(flights, this);
    host.addEventListener("pointerleave", ({ pointerType }) => {
      this.hover(-1);
      if (pointerType !== "touch") this._pointAtLink(null); // a finger leaves with each tap
    });
    new ResizeObserver(() => this.resize()).observe(host);
    const [often, seldom] = [1, 5].map((times) => calm(() => {
      this.paint();
      this.tellLink(this.run, this.pointed);
    }, times * NODES_MS));
    this.refresh = () => (this.run.count > CROWD ? seldom() : often());
    onTheme(() => this.paint({ edges: true }));
    isStill.addEventListener("change", () => this.flights.clear());
  }

  /** Show another state. */
  show(run) {
    if (run.run !== this.run?.run) {
      this.faces.clear();
      this.pointed = null;
    }
    this.run = run;
    this.tellLink(run, this.pointed);
    this.flights.clear();
    this.place();
  }

  /** Lay the map out again, after its nodes, edges or size have changed. */
  place() {
    this.hasFaces = this.run.count <= FACES_MAX;
    this._scene = null;
    this.paint({ edges: true });
  }

  /** Positions in pixels of the map as it is when nothing is zoomed. */
  get scene() {
    return (this._scene ??= new Scene(this.run, this.width, this.height, this.hasFaces));
  }

  resize() {
    const { clientWidth: width, clientHeight: height } = this.host;
    if (width === this.width && height === this.height) return;
    Object.assign(this, { width, height });
    this.edges = fit(this.canvases.edges, this.width, this.height);
    this.context = fit(this.canvases.nodes, this.width, this.height);
    this.flights.resize(this.width, this.height);
    if (this.run) this.place();
    this.whole();
  }

  whole() {
    this.view.whole();
  }

  zoom(times) {
    this.view.move(times, this.middle);
  }

  get middle() {
    return { x: this.width / 2, y: this.height / 2 };
  }

  /** Index of the node at a point of the map; -1 if there is none. */
  nearest({ x, y }) {
    let [found, least] = [-1, Infinity];
    for (let index = 0; index < (this.run?.count ?? 0); index += 1) {
      const [at_x, at_y] = this.at(index);
      const distance = Math.hypot(at_x - x, at_y - y);
      if (distance < Math.min(least, 1.2 * this.radiusOf(index) + REACH)) [found, least] = [index, distance];
    }
    return found;
  }

  hover(index) {
    if (index === this.hovered) return;
    this.hovered = index;
    this.host.classList.toggle("points", index >= 0);
    this.paint();
  }

  /** Mark a node, and bring it into view. */
  choose(index) {
    this.chosen = index;
    if (index >= 0) {
      const [x, y] = this.at(index);
      const isSeen = x > 0 && y > 0 && x < this.width && y < this.height;
      if (!isSeen) this.view.move(1, { x, y }, this.middle);
    }
    this.paint();
  }

  /** Where a node is drawn. */
  at(index) {
    return this.zoomed(this.scene.places[index]);
  }

  /** Apply the zoom and pan to scene coordinates, given as x and y in turn. */
  zoomed(points) {
    const { zoom, x, y } = this.view;
    return zoom === 1 ? points : points.map((value, i) => value * zoom + (i % 2 ? y : x));
  }

  /** Return the radius available to a node, which its samples fill. */
  radiusOf(index) {
    const { hub, hubRadius, radius } = this.scene;
    const grown = (index === hub ? hubRadius : radius) * this.view.zoom;
    return Math.max(1, Math.min(grown, this.hasFaces ? 100 : SYMBOL_RADIUS));
  }

  /** Redraw the nodes in the next animation frame, and the edges if they changed. */
  paint({ edges = false } = {}) {
    this.areEdgesOld ||= edges;
    this.painting ??= requestAnimationFrame(() => {
      this.resize(); // the observer would tell only after this picture, and have it drawn twice
      this.painting = null;
      if (!this.run || !this.context) return;
      if (this.areEdgesOld) this._drawEdges();
      this.areEdgesOld = false;
      this._draw();
    });
  }

  /** Return the best and worst value of the color scale, ignoring 5 % of outliers at each end. */
  span() {
    const known = (this.run.nodes[this.by] ?? []).filter(Number.isFinite).sort((a, b) => a - b);
    if (this.by === "status" || !known.length) return null;
    const last = known.length - 1;
    const ends = [known[Math.floor(last / 20)], known[Math.ceil(last - last / 20)]];
    // Scores of equal generators differ by sampling noise, so the scale spans a factor of 2 at least.
    if (this.by === "fid") return [ends[0], Math.max(ends[1], 2 * ends[0])];
    return this.by === "ms" ? [ends[1], Math.min(ends[0], ends[1] / 2)] : ends;
  }

  /** The drawing in pixels, for export. */
  saved() {
    const { width, height, scene, run } = this;
    return {
      kind: "map", width, height, radius: this.radiusOf(), by: this.by in SCORES ? titled(SCORES[this.by]) : null, span: this.span(),
      nodes: this._marks().map((mark) => (
        { ...mark, corners: CORNERS[mark.shape] ?? null, hollow: mark.shape === "ring" }
      )),
      edges: scene.edges.flat().map((curve) => this.zoomed(curve)),
      links: run.edges,
    };
  }

  /** How each node looks. */
  _marks() {
    const { run } = this;
    const span = this.span();
    const marks = run.nodes.ids.map((id, index) => {
      const status = run.nodes.status[index];
      const [state, { shape, color: usual }] = [run.stateName(index), stateOf(status)];
      const own = run.left?.has(id) ? "--warn" : usual;
      const [[x, y], room] = [this.at(index), this.radiusOf(index)];
      const image = this.hasFaces ? this.faces.of(run, index, room < FOUR_RADIUS ? 1 : 2) : null;
      const value = span ? run.nodes[this.by][index] : null;
      const isDiverged = run.nodes.diverged?.[index];
      const share = isDiverged ? 1 : shareOf(value, span);
      const isTroubled = !UNTROUBLED.includes(status) || Boolean(run.left?.has(id));
      const scored = share === null ? color("--line") : tone(share);
      return {
        id, index, x, y, state, shape, image, value, share, isTroubled, label: null,
        radius: image ? room : Math.min(room, SYMBOL_RADIUS),
        fill: this.by === "status" || (isTroubled && share === null) ? color(own) : scored,
        stateColor: color(own),
        trouble: isTroubled ? state : isDiverged ? "diverged" : run.stuck?.has(id) ? "stuck" : null,
      };
    });
    this._name(marks);
    return marks;
  }

  /** Label the nodes in view, notable ones first. Among many nodes, only those get labels. */
  _name(marks) {
    const { context, width, height, scene } = this;
    const seen = marks.filter(({ x, y, radius: r }) => x > -r && y > -r && x < width + r && y < height + r);
    const ranked = seen.filter(({ value }) => value !== null).sort((a, b) => a.value - b.value);
    const notable = [marks[this.chosen], ...seen.filter(({ trouble }) => trouble), marks[scene.hub], ranked.at(-1), ranked[0]];
    const isFew = seen.length <= LABELS_MAX;
    const named = new Set([...notable.filter(Boolean).slice(0, LABELS_MAX), ...(isFew ? seen : [])]);
    const wishes = [...named].map((mark) => {
      const whole = this.run.nameOf(mark.id);
      const name = shortened(whole, 16);
      const hasValue = mark.value !== null && (this.hasFaces || !isFew);
      const note = mark.trouble ?? (hasValue ? `${titled(SCORES[this.by])} ${number(mark.value)}` : null);
      const texts = [...(note ? [`${name}: ${note}`] : []), name, shortened(whole, 8), shortened(whole, 3)];
      return { mark, texts, sides: scene.sides(mark.index), isHub: mark.index === scene.hub };
    });
    context.font = `${LABEL_PX}px ${this.font}`;
    const spared = scene.spared.map((point) => this.zoomed(point));
    placeLabels(wishes, seen, { width, height, spared }, (text) => context.measureText(text).width);
  }

  /** Mark links, each given as the ids of its ends and `dead` or `poor`. */
  markLinks(links) {
    if (String(links) === String(this.troubled ?? [])) return;
    this.troubled = links;
    if (this.scene) this.paint({ edges: true });
  }

  /** The look of each marked edge, by its index. */
  _looks() {
    const edgeOf = (one, other) => this.scene.neighbors[this.run.indexOf(one)]?.get(this.run.indexOf(other));
    const looks = new Map((this.troubled ?? []).map(([one, other, look]) => [edgeOf(one, other), LINKS[look]]));
    looks.delete(undefined);
    return looks;
  }

  /** Tell what has crossed the link at a point of the map, if there is one. */
  _pointAtLink(point) {
    let [found, least] = [null, REACH];
    const edges = point && this.scene?.edges.length <= POINTED_MAX ? this.scene.edges : [];
    edges.forEach((curves, edge) => {
      const distance = Math.min(...curves.map((curve) => distanceTo(this.zoomed(curve), point)));
      if (distance < least) [found, least] = [this.run.edges[edge], distance];
    });
    this.pointed = found?.map((index) => this.run.nodes.ids[index]);
    this.tellLink(this.run, this.pointed);
  }

  _drawEdges() {
    const { edges: context } = this;
    const looks = this._looks();
    const curves = this.scene.edges.filter((_, edge) => !looks.has(edge)).flat().map((curve) => this.zoomed(curve));
    context.clearRect(0, 0, this.width, this.height);
    context.beginPath();
    let length = 0;
    for (const curve of curves) {
      traceCurve(context, curve);
      length += Math.hypot(curve[4] - curve[0], curve[5] - curve[1]);
    }
    // Edges fade as they cover more of the map.
    const ground = this.width * this.height * this.view.zoom ** 2;
    context.globalAlpha = Math.max(0.06, 1 / (1 + (3 * length) / ground));
    context.strokeStyle = color("--edge");
    context.stroke();
    context.save();
    for (const [edge, look] of looks) {
      Object.assign(context, { globalAlpha: 1, lineWidth: 2, strokeStyle: color(look.color) });
      context.setLineDash(look.dashes);
      context.beginPath();
      for (const curve of this.scene.edges[edge]) traceCurve(context, this.zoomed(curve));
      context.stroke();
    }
    context.restore();
  }

  _draw() {
    const { context } = this;
    const marks = this._marks();
    context.clearRect(0, 0, this.width, this.height);
    context.lineJoin = context.lineCap = "round";
    for (const index of new Set([this.hovered, this.chosen])) if (marks[index]) this._highlight(marks[index]);
    for (const mark of marks) {
      if (mark.image) this._drawFace(mark);
      else this._drawSymbol(mark);
    }
    for (const mark of marks) if (mark.label) this._drawLabel(mark);
    this._showTip(marks[this.hovered]);
  }

  _stroke(drawn, width) {
    this.context.strokeStyle = drawn;
    this.context.lineWidth = width;
    this.context.stroke();
  }

  _fill(filled) {
    this.context.fillStyle = filled;
    this.context.fill();
  }

  _square(x, y, radius) {
    this.context.beginPath();
    this.context.roundRect(x - radius, y - radius, 2 * radius, 2 * radius, radius / 5);
  }

  _drawSymbol({ shape, x, y, radius, fill }) {
    this.context.beginPath();
    trace(this.context, shape, x, y, radius);
    this._fill(shape === "ring" ? color("--surface") : fill);
    if (shape === "ring") this._stroke(fill, Math.min(2, radius / 2));
    else if (radius >= RIM_RADIUS) this._stroke(color("--quiet"), 0.75);
  }

  /** Draw samples in a frame of the node's color, faded behind a symbol if it has a problem. */
  _drawFace(mark) {
    const { context } = this;
    const { x, y, radius, image, fill } = mark;
    const inner = radius - Math.min(4, radius / 6);
    this._square(x, y, radius);
    this._fill(fill);
    context.save();
    this._square(x, y, inner);
    context.clip();
    context.imageSmoothingQuality = "high";
    context.drawImage(image, x - inner, y - inner, 2 * inner, 2 * inner);
    context.globalAlpha = 0.75;
    if (mark.isTroubled) this._fill(color("--surface"));
    context.restore();
    if (mark.isTroubled) this._drawSymbol({ ...mark, radius: 0.55 * radius, fill: mark.stateColor });
  }

  /** A node's edges, and a line around it. */
  _highlight({ index, x, y, radius, image }) {
    const { context, scene } = this;
    const own = [...scene.neighbors[index].keys()].flatMap((peer) => scene.way(index, peer));
    context.beginPath();
    for (const curve of own) traceCurve(context, this.zoomed(curve));
    this._stroke(color("--accent"), own.length > 20 ? 0.75 : 2);
    context.beginPath();
    if (image) this._square(x, y, radius + 2);
    else trace(context, "circle", x, y, 1.2 * radius + 2);
    this._stroke(color("--text"), 2);
  }

  _drawLabel({ label: { text, x, y, inside }, fill, trouble }) {
    const { context } = this;
    Object.assign(context, { textAlign: "center", lineWidth: 3, strokeStyle: color("--surface") });
    context.fillStyle = inside ? ink(fill) : color(trouble ? "--bad" : "--text");
    if (!inside) context.strokeText(text, x, y + 4);
    context.fillText(text, x, y + 4);
  }

  /** Samples, name, state and score of the node under the pointer. */
  _showTip(mark) {
    const { tip, run } = this;
    tip.hidden = !mark;
    if (!mark) return tip.replaceChildren();
    const by = this.by in SCORES ? this.by : "fid";
    const [image, value] = [this.faces.of(run, mark.index, 2), run.nodes[by][mark.index]];
    tip.replaceChildren(
      image ?? "",
      element("b", {}, run.titleOf(mark.id)),
      element("span", {}, mark.trouble ?? mark.state),
      value === null ? "" : `${titled(SCORES[by])} ${number(value)}`,
    );
    const [away, wide, high] = [mark.radius + 10, tip.offsetWidth, tip.offsetHeight];
    const left = mark.x + away + wide > this.width ? mark.x - away - wide : mark.x + away;
    tip.style.left = `${Math.max(0, left)}px`;
    tip.style.top = `${Math.max(0, Math.min(this.height - high, mark.y - high / 2))}px`;
  }
}

/** Where a value lies from the best, 0, to the worst, 1. */
function shareOf(value, span) {
  if (value === null) return null;
  const [best, worst] = span;
  return best === worst ? 0 : Math.min(1, Math.max(0, (value - best) / (worst - best)));
}
