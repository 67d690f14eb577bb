/** Who sent how much to whom: numbers for few nodes, a picture for many. */

import { get } from "./api.js";
import { byId, element, whenSeen } from "./dom.js";
import { linkTeller } from "./link.js";
import { color, ink, onTheme, ramp } from "./paint.js";
import { bytes, number } from "./words.js";

const NUMBERS_MAX = 16; // nodes

export class Matrix {
  constructor() {
    this.host = byId("matrix").querySelector(".cells");
    this.what = byId("what");
    this.what.addEventListener("change", () => this.read());
    this.host.saved = () => {
      const { ids = [], values = [] } = this.told ?? {};
      return { kind: "matrix", what: this.what.selectedOptions[0].text, ids, values };
    };
    const link = element("output", { class: "link", hidden: true });
    this.host.after(link);
    const tell = linkTeller(link);
    this.tell = (...ends) => tell(this.run, ends.map((index) => this.ids[index]), this.run.end_s);
    this.hush = () => tell(null);
    onTheme(() => this.show());
    this.refresh = whenSeen(this.host.parentElement, () => this.read()); // it may be large
  }

  /** Mark the matrix as stale: the run has advanced or changed. */
  age(run) {
    if (run.run !== this.name) {
      this.host.replaceChildren();
      this.hush();
    }
    [this.run, this.name] = [run, run.run];
    this.refresh();
  }

  async read() {
    const { name } = this;
    const told = await get([name, "matrix"], { what: this.what.value }).catch(() => null);
    if (!told || name !== this.name || told.what !== this.what.value) return;
    const before = JSON.stringify(this.told);
    this.ids = told.ids;
    this.told = { ...told, ids: told.ids.map((id) => this.run.nameOf(id)) };
    // Drawing the same values again would take the keyboard focus and the chosen cell.
    if (!this.host.hasChildNodes() || JSON.stringify(this.told) !== before) this.show();
  }

  show() {
    if (!this.told) return;
    const { ids, values, note = "No exchanges yet." } = this.told;
    let most = 0;
    for (const row of values) for (const value of row) most = Math.max(most, value ?? 0);
    this.most = most;
    if (!ids.length) this.host.replaceChildren(element("p", { class: "quiet" }, note));
    else if (ids.length <= NUMBERS_MAX) this._showNumbers(ids, values);
    else this._showPicture(ids, values);
  }

  /** Few large values must not hide all others: colors go by the square root. */
  share(value) {
    return Math.sqrt(Math.max(0, value) / (this.most || 1));
  }

  text(value) {
    if (value === null) return "–";
    return this.told.what === "bytes" ? bytes(value) : number(value);
  }

  _showNumbers(ids, values) {
    const corner = element("td", { class: "quiet" }, "from ↓ to →");
    const heads = ids.map((id) => element("th", { scope: "col" }, id));
    const rows = values.map((row, from) => {
      const cells = row.map((value, to) => {
        const cell = element("td", {}, value ? this.text(value) : "");
        cell.addEventListener("pointerenter", () => this.tell(from, to));
        if (value) {
          const ground = ramp(this.share(value));
          Object.assign(cell.style, { background: ground, color: ink(ground) });
        }
        return cell;
      });
      return element("tr", {}, element("th", { scope: "row" }, ids[from]), ...cells);
    });
    const caption = element("caption", { class: "unseen" }, "Rows are senders, columns receivers.");
    const head = element("thead", {}, element("tr", {}, corner, ...heads));
    this.host.replaceChildren(element("table", {}, caption, head, element("tbody", {}, ...rows)));
  }

  _showPicture(ids, values) {
    const size = ids.length;
    const label = "Senders from top to bottom, receivers from left to right. Arrows move from cell to cell.";
    const canvas = element("canvas", { width: size, height: size, tabindex: "0", role: "img" });
    canvas.setAttribute("aria-label", label);
    const context = canvas.getContext("2d");
    context.fillStyle = color("--page");
    context.fillRect(0, 0, size, size);
    values.forEach((row, from) =>
      row.forEach((value, to) => {
        if (!value) return;
        context.fillStyle = ramp(this.share(value));
        context.fillRect(to, from, 1, 1);
      }),
    );
    const said = element("output", {}, `Largest value: ${this.text(this.most)}`);
    this.cell = [0, 0];
    const say = (from, to) => {
      this.cell = [from, to].map((i) => Math.min(size - 1, Math.max(0, i)));
      const value = this.text(values[this.cell[0]][this.cell[1]] ?? 0);
      said.textContent = `Node ${ids[this.cell[0]]} to node ${ids[this.cell[1]]}: ${value}`;
      this.tell(...this.cell);
    };
    canvas.addEventListener("pointermove", ({ offsetX, offsetY }) => {
      const cell = (at, room) => Math.floor((at * size) / room);
      say(cell(offsetY, canvas.clientHeight), cell(offsetX, canvas.clientWidth));
    });
    const steps = { ArrowUp: [-1, 0], ArrowDown: [1, 0], ArrowLeft: [0, -1], ArrowRight: [0, 1] };
    canvas.addEventListener("keydown", (event) => {
      const step = steps[event.key];
      if (!step) return;
      event.preventDefault();
      say(this.cell[0] + step[0], this.cell[1] + step[1]);
    });
    const axes = element("p", { class: "quiet" }, "Rows: senders. Columns: receivers.");
    this.host.replaceChildren(canvas, said, axes);
  }
}
