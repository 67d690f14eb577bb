/** The server's drawing of an overlay, fitted to the pixels of a map that is not zoomed. */

const STRETCH = 1.8; // the most that one axis is stretched relative to the other
const SHORT = 60; // pixels between two nodes; a label would hide most of a shorter edge
const SIDES = [2, 6, 0, 4, 1, 3, 7, 5].map((eighths) => (eighths * Math.PI) / 4);
const RADIUS_MAX = { face: 40, symbol: 13 };
const PLAIN = { form: "free", node_share: 0.25, bends: [] };

export class Scene {
  constructor({ nodes, edges, drawing = PLAIN }, width, height, hasFaces) {
    const { form, bends, node_share } = drawing;
    const shares = nodes.x.map((x, index) => [x, nodes.y[index]]);
    const outline = [...shares, ...bends.filter((bend) => bend.length === 2).flat()];
    const most = hasFaces ? RADIUS_MAX.face : RADIUS_MAX.symbol;
    const share = node_share * (hasFaces ? 1.1 : 1); // no corner of a face sticks out, as a triangle's does
    const margins = [Math.min(60, 0.07 * width), 18]; // for the labels of the outermost nodes
    this.isRound = form === "circle" || form === "star";
    let project;
    const radiusWithin = (border) => {
      const room = [width, height].map((side, i) => Math.max(1, side - 2 * (margins[i] + border)));
      project = projection(outline, room, [width / 2, height / 2], this.isRound);
      this.places = shares.map(project);
      return Math.min(most, (form === "star" ? 0.1 : 0.13) * Math.min(...room), share * gap(this.places));
    };
    // The nodes' size depends on the room, and the room on their size.
    this.radius = radiusWithin(radiusWithin(0));
    this.hub = form === "star" ? shares.findIndex(([x, y]) => x === 0.5 && y === 0.5) : -1;
    const hub = this.places[this.hub];
    const spokes = hub ? this.places.filter((place) => place !== hub).map((place) => apart(place, hub)) : [];
    this.hubRadius = Math.max(this.radius, Math.min(most, 0.3 * Math.min(...spokes)));
    /** Edge indices by node and peer. */
    this.neighbors = shares.map(() => new Map());
    /** The curves of each edge: start, control point and end, x and y in turn. */
    this.edges = edges.map(([one, other], edge) => {
      this.neighbors[one].set(other, edge);
      this.neighbors[other].set(one, edge);
      const [a, b] = [this.places[one], this.places[other]];
      const bend = (bends[edge] ?? []).map(project);
      return bend.length === 2 ? [curve(a, bend[0]), curve(bend[1], b)] : [curve(a, b, bend[0])];
    });
    this.pairs = edges;
    this.center = project([0.5, 0.5]);
    const isShort = ([ax, ay, , , bx, by]) => Math.hypot(bx - ax, by - ay) < SHORT + 2 * this.radius;
    /** Points of edges that labels leave free. Around a circle, labels stand clear of all edges. */
    this.spared = form === "circle" ? [] : this.edges.flat().filter(isShort).flatMap((piece) => [0.3, 0.4, 0.5, 0.6, 0.7, 0.85].map((t) => along(piece, t)));
  }

  /** The pieces from one node to another: their edge, or without one an arc that avoids the hub. */
  way(from, to) {
    const edge = this.neighbors[from].get(to);
    if (edge === undefined) {
      const [a, b] = [this.places[from], this.places[to]];
      const [dx, dy] = [b[0] - a[0], b[1] - a[1]];
      const [hx, hy] = this.places[this.hub] ?? a;
      const bow = dx * (hy - a[1]) > dy * (hx - a[0]) ? -0.25 : 0.25;
      return [curve(a, b, [a[0] + dx / 2 - bow * dy, a[1] + dy / 2 + bow * dx])];
    }
    if (this.pairs[edge][0] === from) return this.edges[edge];
    return this.edges[edge].map(([ax, ay, cx, cy, bx, by]) => [bx, by, cx, cy, ax, ay]).reverse();
  }

  /** Angles at which a node's label may stand: outward, or those farthest from its edges first. */
  sides(index) {
    const [x, y] = this.places[index];
    if (this.isRound && index !== this.hub) {
      const outward = Math.atan2(y - this.center[1], x - this.center[0]);
      return [0, 0.3, -0.3, 0.6, -0.6, 1, -1].map((turn) => outward + turn);
    }
    const leaving = [...this.neighbors[index].keys()].map((peer) => {
      const [[, , cx, cy]] = this.way(index, peer);
      return Math.atan2(cy - y, cx - x);
    });
    const near = new Map(SIDES.map((side, rank) => (
      [side, 0.04 * rank + Math.max(-1, ...leaving.map((angle) => Math.cos(angle - side)))]
    )));
    return [...SIDES].sort((a, b) => near.get(a) - near.get(b));
  }
}

/** The point at a share of a curve. */
export function along([ax, ay, cx, cy, bx, by], t) {
  const [a, c, b] = [(1 - t) ** 2, 2 * t * (1 - t), t * t];
  return [a * ax + c * cx + b * bx, a * ay + c * cy + b * by];
}

const curve = (a, b, c = [(a[0] + b[0]) / 2, (a[1] + b[1]) / 2]) => [a[0], a[1], c[0], c[1], b[0], b[1]];

const apart = (a, b) => Math.max(Math.abs(a[0] - b[0]), Math.abs(a[1] - b[1]));

/** Side of the largest squares around the places that do not overlap. */
function gap(places) {
  const sorted = [...places].sort((a, b) => a[0] - b[0]);
  let least = Infinity;
  sorted.forEach((place, i) => {
    for (let j = i + 1; j < sorted.length && sorted[j][0] - place[0] < least; j += 1) {
      least = Math.min(least, apart(place, sorted[j]));
    }
  });
  return least;
}

/** From the unit square to pixels, so that the outline fills the room around a middle. */
function projection(outline, room, middle, isRound) {
  // Angles shift so that nodes stay evenly apart on a circle that becomes an ellipse.
  const aspect = Math.min(STRETCH, Math.max(1 / STRETCH, room[0] / room[1]));
  const shift = (0.35 * (aspect - 1)) / (aspect + 1);
  const turned = (point) => {
    if (!isRound) return point;
    const [x, y] = [point[0] - 0.5, point[1] - 0.5];
    const turn = (shift * 2 * x * y) / (x * x + y * y || 1);
    return [x * Math.cos(turn) - y * Math.sin(turn), x * Math.sin(turn) + y * Math.cos(turn)];
  };
  const points = outline.map(turned);
  const [low, high] = [Math.min, Math.max].map((pick) => [0, 1].map((i) => pick(...points.map((p) => p[i]))));
  const full = room.map((side, i) => side / Math.max(1e-3, high[i] - low[i]));
  const scale = full.map((own, i) => Math.min(own, STRETCH * full[1 - i]));
  return (point) => turned(point).map((value, i) => middle[i] + (value - (low[i] + high[i]) / 2) * scale[i]);
}
