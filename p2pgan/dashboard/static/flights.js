/** Animates exchanges in flight, and rings around nodes that join, are suspected or die. */

import { isStill } from "./dom.js";
import { color, fit, trace, traceCurve } from "./paint.js";
import { along } from "./scene.js";

const FLIGHT_MS = 700;
const SPREAD_MS = 100; // of one frame's exchanges, which did not start all at once
const RING_MS = 1600;
const TAILS_MAX = 150; // flights; more are plain dots, which cost a tenth
const LIT_MS = 1000; // with reduced motion, an edge stays lit this long

const KEYS = { name: "keys", shape: "bar", color: "--quiet" };

/** The symbol of each kind of message. Only the cross, a loss, is also a node's symbol. */
export const NETS = {
  G: { name: "generator", shape: "dart", color: "--series-2" },
  D: { name: "discriminator", shape: "tack", color: "--series-3" },
  GD: { name: "both", shape: "darts", color: "--series-4" },
  batches: { name: "images", shape: "cards", color: "--series-1" },
  feedback: { name: "feedback", shape: "arrow", color: "--series-5" },
  shares: KEYS,
  relay: { ...KEYS, name: "keys passed on" },
  lost: { name: "dropped or discarded", shape: "cross", color: "--bad" },
};

export class Flights {
  constructor(canvas, map) {
    this.canvas = canvas;
    this.map = map;
    this.flown = 0;
    this.clear();
  }

  clear() {
    this.flights = [];
    this.lit = [];
    this.rings = [];
    this.next = 0;
    this.go();
  }

  resize(width, height) {
    this.context = fit(this.canvas, width, height);
  }

  /** Animate vectors, each given as `[from, to, nets, fate]` like in the server's frames. */
  fly(flights) {
    if (document.hidden) return;
    const now = performance.now();
    flights.forEach(([from, to, nets, fate], i) => {
      const start = now + (SPREAD_MS * i) / flights.length;
      const way = this.map.scene.way(from, to);
      this.flights.push({ way, nets, is_lost: fate === "dropped", start });
    });
    this.flown += flights.length;
    this.go();
  }

  /** Draw attention to a node. */
  ring(index, variable) {
    this.rings.push({ index, variable, start: performance.now() });
    this.go();
  }

  go() {
    this.running ??= requestAnimationFrame((now) => this._step(now));
  }

  /** Draw one animation frame, and request the next while anything moves. */
  _step(now) {
    this.running = null;
    const { context } = this;
    if (!context) return;
    this.rings = this.rings.filter(({ start }) => now - start < RING_MS);
    context.clearRect(0, 0, this.map.width, this.map.height);
    if (isStill.matches) {
      if (now >= this.next) {
        [this.lit, this.flights, this.next] = [this.flights, [], now + LIT_MS];
      }
      this._light();
    } else {
      this.flights = this.flights.filter(({ start }) => now - start < FLIGHT_MS);
      if (this.flights.length) this._move(now);
    }
    this._drawRings(now);
    if (this.flights.length || this.lit.length || this.rings.length) this.go();
  }

  _move(now) {
    const { context, map } = this;
    const kinds = new Map();
    for (const flight of this.flights) {
      const share = (now - flight.start) / FLIGHT_MS;
      if (share < 0) continue;
      const gone = flight.is_lost ? Math.min(share, 0.5) : share;
      const kind = flight.is_lost && share >= 0.5 ? "lost" : flight.nets;
      const piece = Math.floor(gone * flight.way.length);
      const [curve, head] = [map.zoomed(flight.way[piece]), gone * flight.way.length - piece];
      if (!kinds.has(kind)) kinds.set(kind, []);
      kinds.get(kind).push({ curve, head });
    }
    const size = Math.min(5, Math.max(2.5, 0.5 * map.scene.radius));
    const isCrowd = this.flights.length > TAILS_MAX;
    for (const [kind, flying] of kinds) {
      const look = NETS[kind] ?? NETS.GD;
      context.fillStyle = context.strokeStyle = color(look.color);
      if (isCrowd && kind !== "lost") {
        for (const { curve, head } of flying) {
          const [x, y] = along(curve, head);
          context.fillRect(x - 1.5, y - 1.5, 3, 3);
        }
        continue;
      }
      const places = flying.map(({ curve, head }) => [...along(curve, head), ...along(curve, Math.max(0, head - 0.12))]);
      if (kind !== "lost") {
        context.globalAlpha = 0.4;
        context.lineWidth = size / 2;
        context.beginPath();
        for (const [x, y, tx, ty] of places) {
          context.moveTo(tx, ty);
          context.lineTo(x, y);
        }
        context.stroke();
        context.globalAlpha = 1;
      }
      context.beginPath();
      for (const [x, y, tx, ty] of places) {
        if (kind === "lost") trace(context, look.shape, x, y, size + 2);
        else trace(context, look.shape, x, y, size, Math.atan2(y - ty, x - tx));
      }
      context.fill();
    }
  }

  /** Without motion: the edges that were used lately, each by what it carried. */
  _light() {
    const { context, map } = this;
    context.lineWidth = 2;
    for (const { way, nets, is_lost } of this.lit) {
      context.strokeStyle = color((NETS[is_lost ? "lost" : nets] ?? NETS.GD).color);
      context.setLineDash(is_lost ? [4, 4] : []);
      context.beginPath();
      for (const curve of way) traceCurve(context, map.zoomed(curve));
      context.stroke();
    }
    context.setLineDash([]);
  }

  _drawRings(now) {
    const { context, map } = this;
    for (const { index, variable, start } of this.rings) {
      const share = isStill.matches ? 0.4 : (now - start) / RING_MS;
      context.globalAlpha = isStill.matches ? 1 : 1 - share;
      context.lineWidth = 3;
      context.strokeStyle = color(variable);
      context.beginPath();
      context.arc(...map.at(index), map.radiusOf(index) + 4 + 30 * share, 0, 2 * Math.PI);
      context.stroke();
    }
    context.globalAlpha = 1;
  }
}
