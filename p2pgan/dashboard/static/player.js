/** Controls which moment of a run is shown: live, playing back, or paused. */

import { Trouble, address, get } from "./api.js";

const CATCH_UP = 16; // the speed at which a live stream catches up from the state just read
const RETRY_MS = 2000;

export class Player {
  /**
   * Handlers: `state(state)` for a whole moment, `frame(frame)` for what changed since,
   * `mode(mode)` for `live`, `playing` or `paused`, `trouble(trouble)` with `null` when it is over.
   */
  constructor(handlers) {
    this.on = handlers;
    this.mode = "paused";
    this.speed = 1;
    this.wanted = null; // moment to read next
    this.reading = null;
    this.loads = 0; // states that are still being read
    this.turn = 0; // counts opened runs and seeks, so that late answers to earlier ones are ignored
    this.stops = 0; // counts commands, so that a pending one can tell it was superseded
    // A browser has six connections for all tabs: hidden ones give up their streams.
    document.addEventListener("visibilitychange", () => {
      if (this.mode === "live") document.hidden ? this.stop() : this.live();
      else if (this.mode === "playing") this.pause();
    });
  }

  /** The moment shown, in seconds; `undefined` for the latest. While loading, the one asked for. */
  get moment() {
    if (Number.isNaN(this.at_s)) return this.opened_s ?? undefined;
    const isLatest = this.mode === "live" || (!this.is_live && this.at_s >= this.end_s);
    return isLatest ? undefined : this.at_s;
  }

  /** Show a moment of a run. Without one, follow the run if it is live, else show its end. */
  async open(name, at_s = null) {
    this.close();
    this.name = name;
    this.opened_s = at_s;
    if (await this.load(at_s)) this.settle(at_s === null);
  }

  settle(isLatest) {
    if (isLatest && this.is_live) this.follow("live", CATCH_UP);
    else this.change("paused");
  }

  close() {
    this.turn += 1;
    this.name = this.wanted = this.is_live = this.opened_s = null;
    this.at_s = NaN;
    this.mode = "paused";
    this.stop();
    this.on.trouble(null);
  }

  /** Reopen a run that had ended and is writing again, because it was resumed. */
  revive() {
    if (this.is_live === false && this.mode === "paused") this.open(this.name, this.moment);
  }

  /** Read the state at a moment, or now. False if that did not work or came too late. */
  async load(at_s = null) {
    const turn = this.turn;
    let state;
    this.loads += 1;
    try {
      state = await get([this.name, "state"], at_s === null ? {} : { at_s });
    } catch (trouble) {
      if (!(trouble instanceof Trouble)) throw trouble;
      if (turn === this.turn) this.retry(trouble, at_s);
      return false;
    } finally {
      this.loads -= 1;
    }
    if (turn !== this.turn) return false;
    this.on.trouble(null);
    this.is_live = state.is_live;
    [this.at_s, this.end_s] = [state.at_s, state.end_s];
    this.on.state(state);
    return true;
  }

  async live() {
    this.stop();
    this.wanted = null;
    const stops = this.stops;
    await this.reading; // an earlier moment must not be shown after this one
    if (stops === this.stops && (await this.load())) this.settle(true);
  }

  /** Play from the moment shown, or from the start if that is a finished run's end. */
  async play() {
    if (Number.isNaN(this.at_s)) return; // the run is still being read
    if (this.at_s >= this.end_s) {
      if (this.is_live) return this.live();
      if (!(await this.load(0))) return;
    }
    this.follow("playing", this.speed);
  }

  pause() {
    this.stop();
    this.change("paused");
  }

  /** Show another moment. While one is read, only the last that is asked for is kept. */
  seek(at_s) {
    this.stop();
    this.wanted = at_s;
    if (!this.reading) this.turn += 1;
    this.reading ??= this.readWanted().finally(() => (this.reading = null));
    return this.reading;
  }

  async readWanted() {
    while (this.wanted !== null) {
      const at_s = this.wanted;
      this.wanted = null;
      await this.load(at_s);
    }
  }

  stop() {
    this.stops += 1;
    this.source?.close();
    this.source = null;
  }

  change(mode) {
    this.mode = mode;
    this.on.mode(mode);
  }

  /** Open the stream from the moment that is shown. */
  follow(mode, speed) {
    this.stop();
    this.change(mode);
    if (document.hidden) return;
    const source = new EventSource(
      address([this.name, "events"], { from_s: this.at_s, speed }),
    );
    this.source = source;
    source.addEventListener("open", () => this.on.trouble(null));
    source.addEventListener("frame", (event) => {
      const frame = JSON.parse(event.data);
      [this.at_s, this.end_s] = [frame.at_s, frame.end_s];
      this.on.frame(frame);
    });
    source.addEventListener("end", () => {
      this.open(this.name); // the last state says how it ended
    });
    source.addEventListener("replaced", () => location.reload());
    source.addEventListener("error", () => this.broken(source));
  }

  /** Reload the state after a broken stream: a restarted server may number records differently. */
  broken(source) {
    if (source !== this.source) return;
    this.stop();
    this.retry(new Trouble("broken"), this.mode === "live" ? null : this.at_s);
  }

  retry(trouble, at_s) {
    this.on.trouble(trouble);
    const stops = this.stops;
    setTimeout(async () => {
      if (stops !== this.stops || !(await this.load(at_s))) return;
      if (this.mode === "playing") this.follow("playing", this.speed);
      else this.settle(at_s === null);
    }, RETRY_MS);
  }
}
