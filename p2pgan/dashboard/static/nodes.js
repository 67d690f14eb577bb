/** The sortable, searchable table of nodes beside the overlay. */

import { byId, element } from "./dom.js";
import { many, number, titled } from "./words.js";

const ROWS = 50; // at first, and with each "more": a thousand at once are slow to lay out
const COLUMNS = [
  { key: "ids", name: "Node" },
  { key: "status", name: "State" },
  { key: "round", name: "Round" },
  { key: "fid", name: "FID" },
  { key: "received", name: "Received" },
];

export class Nodes {
  /** `choose(index)` is called for the node whose name is clicked. */
  constructor(choose) {
    this.choose = choose;
    this.rows_max = ROWS;
    this.key = null;
    this.sign = 1;
    this.search = byId("search");
    this.body = element("tbody");
    this.heads = COLUMNS.map((column) => this._head(column));
    this.rest = element("button", { type: "button", class: "more" });
    this.none = element("p", { class: "quiet", hidden: true }, "No node matches this search.");
    const table = element("table", {}, element("thead", {}, element("tr", {}, ...this.heads)), this.body);
    table.saved = () => ({
      kind: "table",
      head: COLUMNS.map(({ name }) => titled(name)),
      rows: this.found.map((index) => COLUMNS.map(({ key }) => this._value(key, index))),
    });
    byId("nodes").querySelector(".rows").append(table, this.none, this.rest);
    this.search.addEventListener("input", () => this.show(this.run));
    this.search.addEventListener("keydown", (event) => {
      if (event.key === "Enter" && this.found?.length) choose(this.found[0]);
    });
    this.rest.addEventListener("click", () => {
      this.rows_max += ROWS;
      this.show(this.run);
    });
  }

  _head({ key, name }) {
    const button = element("button", { "data-title": name, type: "button" }, name);
    const head = element("th", { scope: "col" }, button);
    button.addEventListener("click", () => {
      this.sign = this.key === key ? -this.sign : 1;
      this.key = key;
      for (const other of this.heads) other.removeAttribute("aria-sort");
      head.setAttribute("aria-sort", this.sign > 0 ? "ascending" : "descending");
      this.show(this.run);
    });
    return head;
  }

  show(run) {
    this.run = run;
    if (!run) return;
    this.found = this._found();
    const shown = this.found.slice(0, this.rows_max);
    while (this.body.rows.length > shown.length) this.body.lastChild.remove();
    while (this.body.rows.length < shown.length) this.body.append(this._row());
    shown.forEach((index, row) => this._fill(this.body.rows[row], index));
    const left = this.found.length - shown.length;
    this.rest.hidden = left === 0;
    this.rest.textContent = `Show more (${many(left, "node")} left)`;
    this.none.hidden = this.found.length > 0 || run.count === 0;
  }

  /** Indices of the nodes that are searched for, in order. */
  _found() {
    const { ids } = this.run.nodes;
    const wanted = this.search.value.trim().toLowerCase();
    const isWanted = (id) => [id, this.run.nameOf(id)].some((name) => name.toLowerCase().includes(wanted));
    const found = [...ids.keys()].filter((index) => isWanted(ids[index]));
    if (wanted) found.sort((a, b) => ids[a].length - ids[b].length);
    if (this.key === null) return found;
    const column = ids.map((_, index) => this._value(this.key, index));
    const order = (a, b) => (typeof a === "string" ? a.localeCompare(b, "en", { numeric: true }) : a - b);
    const isKnown = (index) => column[index] !== null && column[index] !== undefined;
    return found.sort(
      (a, b) => isKnown(b) - isKnown(a) || (isKnown(a) && this.sign * order(column[a], column[b])),
    );
  }

  _row() {
    const button = element("button", { type: "button", class: "name cut" });
    const row = element("tr", {}, element("th", { scope: "row" }, button));
    row.append(...COLUMNS.slice(1).map(() => element("td")));
    button.addEventListener("click", () => this.choose(Number(row.dataset.index)));
    return row;
  }

  _value(key, index) {
    if (key === "round" && this.run.nodes.ids[index] === "coordinator") {
      return this.run.nodes.round[index] || null; // a simulated coordinator logs no rounds
    }
    return key === "status" ? this.run.condition(index) : this.run.figure(key, index);
  }

  _fill(row, index) {
    row.dataset.index = index;
    row.dataset.state = this.run.condition(index);
    row.cells[0].title = this.run.nodes.ids[index];
    const texts = COLUMNS.map(({ key }) => {
      const value = this._value(key, index);
      return typeof value === "string" ? value : number(value);
    });
    const name = this.run.nameOf(texts[0]);
    if (name !== texts[0]) texts[0] += ` (${name})`;
    texts.forEach((text, i) => {
      const cell = i === 0 ? row.cells[0].firstChild : row.cells[i];
      if (cell.textContent !== text) cell.textContent = text;
    });
  }
}
