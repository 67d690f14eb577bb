/** The part of a map that is seen, and the gestures that move it: drag, wheel and pinch. */

const ZOOM_MAX = 30;
const TAP_PX = 8; // a pointer that moves farther drags
const WHEEL_PX = 30; // of one event at most: a wheel's notch is far larger than a touchpad's step

/** A point of the whole map is seen at `point * zoom + [x, y]`. */
export class Viewport {
  /** Handlers: `move()` after each change of the view; `tap` and `hover` get `{ x, y }` in the host. */
  constructor(host, handlers) {
    Object.assign(this, { host, on: handlers, zoom: 1, x: 0, y: 0 });
    this.pointers = new Map(); // the places of those that are down
    this.isTap = false;
    host.style.touchAction = "pan-y";
    host.addEventListener("pointerdown", (event) => this._press(event));
    host.addEventListener("pointermove", (event) => this._drag(event));
    host.addEventListener("pointerup", (event) => {
      if (this.pointers.delete(event.pointerId) && this.isTap) this.on.tap(this._placeOf(event));
    });
    for (const kind of ["pointercancel", "lostpointercapture"]) {
      host.addEventListener(kind, (event) => this.pointers.delete(event.pointerId));
    }
    host.addEventListener("wheel", (event) => this._turn(event), { passive: false });
    host.addEventListener("touchmove", (event) => {
      if (this.pointers.size > 1 && event.cancelable) event.preventDefault(); // a pinch never scrolls
    }, { passive: false });
  }

  /** Zoom by a factor, and bring what is seen at `from` to `to`, as far as the map reaches. */
  move(times, from, to = from) {
    const zoom = within(1, this.zoom * times, ZOOM_MAX);
    for (const [axis, side] of [["x", this.host.clientWidth], ["y", this.host.clientHeight]]) {
      this[axis] = within(side * (1 - zoom), to[axis] - ((from[axis] - this[axis]) * zoom) / this.zoom, 0);
    }
    if (zoom === 1 && this.zoom === 1) return;
    this.zoom = zoom;
    // One finger scrolls the page as long as the whole map is seen.
    this.host.style.touchAction = zoom > 1 ? "none" : "pan-y";
    this.on.move();
  }

  whole() {
    if (this.zoom > 1) this.move(0, { x: 0, y: 0 });
  }

  _placeOf({ clientX, clientY }) {
    const { left, top } = this.host.getBoundingClientRect();
    return { x: clientX - left, y: clientY - top };
  }

  _press(event) {
    if (event.button !== 0) return;
    event.preventDefault(); // a drag selects no text
    this.host.setPointerCapture(event.pointerId);
    this.pointers.set(event.pointerId, this._placeOf(event));
    this.isTap = this.pointers.size === 1;
  }

  _drag(event) {
    const [from, to] = [this.pointers.get(event.pointerId), this._placeOf(event)];
    if (!from) return this.on.hover(to);
    this.isTap &&= apart(from, to) <= TAP_PX;
    if (this.isTap) return;
    const other = [...this.pointers.values()].find((place) => place !== from);
    this.pointers.set(event.pointerId, to);
    if (other) this.move(apart(to, other) / apart(from, other), between(from, other), between(to, other));
    else this.move(1, from, to);
  }

  /** The plain wheel scrolls the page. A pinch on a touchpad comes as the wheel with Ctrl. */
  _turn(event) {
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    const pixels = event.deltaY * (event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : WHEEL_PX);
    this.move(Math.exp(-within(-WHEEL_PX, pixels, WHEEL_PX) / 100), this._placeOf(event));
  }
}

const within = (least, value, most) => Math.min(most, Math.max(least, value));
const apart = (a, b) => Math.max(1, Math.hypot(a.x - b.x, a.y - b.y));
const between = (a, b) => ({ x: (a.x + b.x) / 2, y: (a.y + b.y) / 2 });
