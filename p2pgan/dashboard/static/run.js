/** A run at one moment: the server's state, kept up to date by its frames. */

import { stateOf } from "./words.js";

const COLUMNS = [
  "status", "round", "fid", "ms", "distance", "loss_d", "loss_g", "received", "told",
  "discarded", "dropped", "diverged", "iterations", "scored", "pictured", "sampled",
];
const NEWS_MAX = 200;

export class Run extends EventTarget {
  constructor(state) {
    super();
    Object.assign(this, state);
  }

  get count() {
    return this.nodes.ids.length;
  }

  /** Index of a node by its id or its site's name; -1 if there is none. */
  indexOf(id) {
    const index = this.nodes.ids.indexOf(id);
    return index < 0 ? this.nodes.ids.findIndex((one) => this._siteOf(one) === id) : index;
  }

  /** The name of a node's site, or else its id. */
  nameOf(id) {
    return this._siteOf(id) ?? id;
  }

  /** A node within a sentence: `north`, `node 3`, `the coordinator`. */
  called(id) {
    return this._siteOf(id) ?? (id === "coordinator" ? "the coordinator" : `node ${id}`);
  }

  /** A node as a heading: `north`, `Node 3`, `Coordinator`. */
  titleOf(id) {
    return this._siteOf(id) ?? (id === "coordinator" ? "Coordinator" : `Node ${id}`);
  }

  _siteOf(id) {
    const { sites = {} } = this.settings ?? {};
    return Object.hasOwn(sites, id) ? sites[id] : null;
  }

  /** Apply a frame's changes. */
  apply(frame) {
    this.at_s = frame.at_s ?? this.at_s;
    this.end_s = Math.max(this.end_s, frame.end_s ?? 0, this.at_s);
    if (frame.joined) this._join(frame.joined);
    for (const [index, changed] of Object.entries(frame.nodes ?? {})) {
      for (const [column, value] of Object.entries(changed)) {
        if (this.nodes[column] && index < this.count) this.nodes[column][index] = value;
      }
    }
    this.settings = frame.settings ?? this.settings;
    this.edges = frame.edges ?? this.edges;
    this.drawing = frame.drawing ?? this.drawing;
    this.messages = frame.messages ?? this.messages;
    Object.assign(this.totals, frame.totals);
    for (const [name, points] of Object.entries(frame.points ?? {})) {
      (this.curves[name] ??= []).push(...points);
    }
    if (frame.news?.length) this.news = [...this.news, ...frame.news].slice(-NEWS_MAX - 2 * this.count);
  }

  /** Store the facts that only the status strip fetches, and fire `noted` if they changed. */
  note({ troubles: { stuck = [], stopped = [] }, unlogged = [], real_fid, unranked }) {
    const key = JSON.stringify([stuck, stopped, unlogged, real_fid, unranked]);
    if (key === this.noted) return;
    Object.assign(this, { noted: key, stuck: new Set(stuck), left: new Set(stopped), unlogged: new Set(unlogged), real_fid, unranked });
    this.dispatchEvent(new Event("noted"));
  }

  /** Keep the times of the faults or cuts that the curves shade. */
  shade(faults) {
    if (String(faults) === String(this.faults ?? [])) return;
    this.faults = faults;
    this.dispatchEvent(new Event("noted"));
  }

  /** A node's state in the words of the strip. */
  condition(index) {
    const { ids, status, diverged } = this.nodes;
    if (status[index] === "dead") return "dead";
    if (diverged?.[index]) return "diverged";
    return this.stuck?.has(ids[index]) ? "stuck" : this.stateName(index);
  }

  /** A node's figure. Without its log, only its accounts tell any, and the others are `null`. */
  figure(key, index) {
    const value = this.nodes[key]?.[index];
    if (key === "ids" || !this.unlogged?.has(this.nodes.ids[index])) return value;
    if (key === "received") return this.nodes.told?.[index] ?? null;
    return (["round", "iterations"].includes(key) && value) || null;
  }

  stateName(index) {
    return stateOf(this.nodes.status[index]).name;
  }

  _join({ ids, x, y }) {
    this.nodes.ids.push(...ids);
    this.nodes.x.push(...x);
    this.nodes.y.push(...y);
    for (const column of COLUMNS) {
      const empty = column === "status" ? "unknown" : null;
      this.nodes[column]?.push(...ids.map(() => empty));
    }
  }

  /** How many nodes are in each state, as `Map` from state to count. */
  states() {
    const counted = new Map();
    for (const status of this.nodes.status) counted.set(status, (counted.get(status) ?? 0) + 1);
    return counted;
  }
}
