/** The news feed, latest first. Each line links to its moment. */

import { byId, coded, element } from "./dom.js";
import { stateOf, time } from "./words.js";

const MARKS = { warning: "!", news: "•", progress: "·" };
const NAMES_MAX = 3; // most nodes named in one line
const WARNINGS_S = 0.1; // most time between the warnings of one line
const OTHERS_S = 2; // the same for other news

/** Build one line for a group of equal news. `seek(at_s)` jumps to its moment, and `choose(id)`
 * selects a node, which `nameOf(id)` names. Without `choose`, node names are left out. */
export function item(group, { seek, choose, nameOf }) {
  const { at_s, weight, text, predicate } = group[0];
  const title = "Jump to this moment";
  const moment = element("button", { type: "button", class: "moment", title }, time(at_s));
  moment.addEventListener("click", () => seek(at_s));
  const mark = element("span", { class: "mark", "aria-hidden": "true" }, MARKS[weight] ?? "·");
  const said = element("span", { class: "text" });
  if (weight === "warning") said.append(element("span", { class: "unseen" }, "Warning: "));
  if (choose) said.append(...names(group, choose, nameOf));
  said.append(...coded((choose && predicate) || text));
  return element("li", { class: weight }, moment, mark, said);
}

const natural = new Intl.Collator("en", { numeric: true }).compare;

function names(group, choose, nameOf) {
  const ids = [...new Set(group.map(({ node, about }) => about || node).filter(Boolean))].sort(natural);
  if (!ids.length) return [];
  const named = ids.length > NAMES_MAX + 1 ? NAMES_MAX : ids.length; // never "and 1 other"
  const parts = ids.slice(0, named).flatMap((id, i) => {
    const name = element("button", { type: "button", class: "who" }, nameOf(id));
    name.addEventListener("click", () => choose(id));
    return i === 0 ? [name] : [", ", name];
  });
  const left = ids.length - named;
  const noun = ids.length > 1 ? "Nodes " : ids[0] === "coordinator" ? "The " : "Node ";
  return [noun, ...parts, left > 0 ? ` and ${left} others` : "", group[0].about ? " " : ": "];
}

/** Merge adjacent lines with the same text and about the same time. */
function grouped(news) {
  const groups = [];
  const said = ({ predicate, text }) => predicate || text;
  for (const one of news) {
    const last = groups.at(-1);
    const near_s = one.weight === "warning" ? WARNINGS_S : OTHERS_S;
    if (last && said(last[0]) === said(one) && last[0].at_s - one.at_s <= near_s) last.push(one);
    else groups.push([one]);
  }
  return groups;
}

export class News {
  constructor(actions) {
    this.actions = actions;
    this.list = byId("news").querySelector("ol");
    this.only = byId("warnings");
    this.only.addEventListener("change", () => this.show(this.run));
  }

  show(run) {
    this.run = run;
    if (!run) return;
    const shown = run.news.filter((news) => !this.only.checked || news.weight === "warning");
    const state = `${shown.length} ${shown.at(-1)?.id} ${run.run}`;
    if (state === this.state) return; // the list keeps its place and the focus in it
    this.state = state;
    const items = grouped(shown.reverse()).map((group) => item(group, { ...this.actions, nameOf: (id) => run.nameOf(id) }));
    this.list.replaceChildren(...items);
    if (!items.length) this.list.append(element("li", { class: "quiet" }, "Nothing yet."));
  }
}

/** Return a text for screen readers that names the first nodes whose state has changed. */
export function announcement(changed, run) {
  const said = changed.slice(0, NAMES_MAX).map(({ id, status }) => `${run.titleOf(id)} is ${stateOf(status).name}.`);
  const left = changed.length - NAMES_MAX;
  return [...said, ...(left > 0 ? [`And ${left} more.`] : [])].join(" ");
}
