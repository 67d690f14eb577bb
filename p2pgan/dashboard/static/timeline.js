/** The playback bar at the bottom of the page: the moment shown, and the speed. */

import { byId, element } from "./dom.js";
import { count, time } from "./words.js";

const SPEEDS = [0.25, 1, 4, 16, 64, 256];
const PLAY_S = 45; // about the duration of a playback at the default speed
const MARKS_MAX = 500; // the latest warnings
const STEP_MS = 1000; // moves of the slider that follow each other sooner are one step
const SHAPES = {
  play: "M7 4v16l13-8z",
  pause: "M6 4h4v16H6zM14 4h4v16h-4z",
};

export class Timeline {
  /** `keep(at_s, isStep)` is called with the moment the user goes to, and whether that is a new
   * history entry. */
  constructor(player, keep) {
    this.player = player;
    this.at = byId("at");
    this.clock = byId("clock");
    this.play = byId("play");
    this.live = byId("live");
    this.speed = byId("speed");
    this.marks = byId("marks");
    this.wasMoving = null; // before the slider was taken hold of
    this.moved_ms = -Infinity;
    for (const speed of SPEEDS) this.speed.append(element("option", { value: speed }, `${speed}×`));
    this.play.addEventListener("click", () => (this.isMoving ? player.pause() : player.play()));
    this.live.addEventListener("click", () => {
      keep(undefined, true);
      player.live();
    });
    this.speed.addEventListener("change", () => {
      player.speed = Number(this.speed.value);
      if (player.mode === "playing") player.play();
    });
    this.at.addEventListener("input", () => {
      this.wasMoving ??= this.isMoving;
      player.seek(this.wanted_s);
    });
    this.at.addEventListener("change", async ({ timeStamp }) => {
      const wasMoving = this.wasMoving;
      this.wasMoving = null;
      keep(this.wanted_s, timeStamp - this.moved_ms > STEP_MS);
      this.moved_ms = timeStamp;
      const reading = player.seek(this.wanted_s);
      const stops = player.stops;
      await reading;
      if (stops !== player.stops) return; // meanwhile something else was asked for
      if (wasMoving && player.at_s < player.end_s) player.play();
      else player.pause();
    });
  }

  /** The slider's last step is the end, regardless of rounding. */
  get wanted_s() {
    const [value, max, step] = [this.at.value, this.at.max, this.at.step].map(Number);
    return value > max - step / 2 ? max : Number(value.toPrecision(5));
  }

  get isMoving() {
    return this.player.mode !== "paused";
  }

  /** Reset the marks for another run, and pick a speed that plays it within a minute. */
  open(end_s) {
    this.warned = new Map();
    this.marked_s = null; // end of the run when the marks were put where they are
    this.marks.replaceChildren();
    const wanted = SPEEDS.find((speed) => speed >= 1 && end_s / speed <= PLAY_S);
    this.player.speed = wanted ?? SPEEDS.at(-1);
    this.speed.value = String(this.player.speed);
  }

  show(run) {
    const { at_s, end_s } = run;
    if (this.wasMoving === null) {
      this.at.max = end_s;
      this.at.step = end_s > 0 ? end_s / 500.001 : 1;
      this.at.value = at_s;
    }
    const isNow = run.is_live && at_s >= end_s;
    const round = run.nodes.round.reduce((most, one) => Math.max(most, one), 0);
    const moment = isNow ? `${time(at_s)} so far` : `${time(at_s)} of ${time(end_s)}`;
    this.clock.textContent = round ? `${moment} · round ${count(round)}` : moment;
    this.at.setAttribute("aria-valuetext", this.clock.textContent);
    this.mark(run.news, end_s);
  }

  /** A line on the track for each warning, those after the moment that is shown included. */
  mark(news, end_s) {
    for (const { id, at_s, weight } of news) {
      if (weight !== "warning" || this.warned.has(id)) continue;
      this.warned.set(id, { at_s, line: this.marks.appendChild(element("i")) });
      this.marked_s = null;
    }
    for (const [id, { line }] of this.warned) {
      if (this.warned.size <= MARKS_MAX) break;
      line.remove();
      this.warned.delete(id);
    }
    const isMoved = this.marked_s === null || Math.abs(end_s - this.marked_s) > end_s / 500;
    if (!isMoved) return;
    this.marked_s = end_s;
    for (const { at_s, line } of this.warned.values()) {
      line.style.left = `${(100 * at_s) / (end_s || 1)}%`;
    }
  }

  /** `live`, `playing` or `paused`; a run that has ended has no live moment. */
  mode(mode, is_live) {
    const shape = mode === "paused" ? "play" : "pause";
    const name = mode === "paused" ? "Play" : "Pause";
    if (this.play.getAttribute("aria-label") !== name) {
      const space = "http://www.w3.org/2000/svg";
      const icon = document.createElementNS(space, "svg");
      const path = icon.appendChild(document.createElementNS(space, "path"));
      icon.setAttribute("viewBox", "0 0 24 24");
      path.setAttribute("d", SHAPES[shape]);
      this.play.setAttribute("aria-label", name);
      this.play.replaceChildren(icon);
    }
    this.live.hidden = !is_live;
    this.live.setAttribute("aria-pressed", String(mode === "live"));
  }
}
