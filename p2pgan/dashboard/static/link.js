/** What has crossed a link, for the map and the matrix. */

import { get } from "./api.js";
import { element } from "./dom.js";
import { along } from "./scene.js";

const PIECES = 8; // of a curve

/** Return a function that shows in `host` the link between two ids of a run, or none. */
export function linkTeller(host) {
  let shown = "";
  return async (run, ends, at_s = run?.at_s) => {
    const key = ends ? JSON.stringify([run.run, ends, at_s]) : "";
    if (key === shown) return;
    shown = key;
    const lines = ends && (await get([run.run, "link"], { one: ends[0], other: ends[1], at_s }).catch(() => null));
    if (key !== shown) return;
    host.hidden = !lines;
    host.replaceChildren(...(lines || []).map((line) => element("span", {}, line)));
  };
}

/** The distance of a point from a quadratic curve. */
export function distanceTo(curve, { x, y }) {
  let least = Infinity;
  for (let piece = 0; piece < PIECES; piece += 1) {
    const [[ax, ay], [bx, by]] = [piece, piece + 1].map((end) => along(curve, end / PIECES));
    const ahead = ((x - ax) * (bx - ax) + (y - ay) * (by - ay)) / ((bx - ax) ** 2 + (by - ay) ** 2 || 1);
    const share = Math.min(1, Math.max(0, ahead));
    least = Math.min(least, Math.hypot(ax + share * (bx - ax) - x, ay + share * (by - ay) - y));
  }
  return least;
}
