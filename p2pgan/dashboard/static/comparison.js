/** The view of a `p2pgan compare` folder, including its unfinished runs. */

import { poll } from "./api.js";
import { Curves } from "./curves.js";
import { byId, element, fill, small, td, th } from "./dom.js";
import { linkTo } from "./place.js";
import { standing } from "./runs.js";
import { offer } from "./save.js";
import { reporter } from "./trouble.js";
import { bytes, count, many, nameScoresBy, number, time } from "./words.js";

const LINES = 6; // methods that are drawn until the user ticks others

const [host, report] = [byId("comparison"), reporter()];
const ticked = new Map();
let curves = null;
let groups = [];

export const comparison = {
  open({ comparison: name }) {
    curves ??= new Curves(byId("method-curves"));
    curves.clear();
    ticked.clear();
    byId("comparison-name").textContent = name;
    show({ groups: [] });
    this.close?.();
    this.close = poll(`api/comparisons/${encodeURIComponent(name)}`, show, report);
  },
};

const varied = ({ nodes, vary }) =>
  [many(nodes, "node"), ...Object.entries(vary).map(([key, value]) => `${key} ${value}`)].join(", ");
const nameOf = (group) => `${group.method}, ${varied(group)}`;
const isDrawn = (group, i) => ticked.get(nameOf(group)) ?? i < LINES;

function show(told) {
  groups = told.groups;
  const trained = groups.filter(({ is_pool }) => !is_pool);
  const states = trained.flatMap(({ runs }) => runs.map(({ run }) => run?.state));
  const are = (...wanted) => states.filter((state) => wanted.includes(state)).length;
  const [done, running] = [are("finished", "diverged"), are("running")];
  Object.assign(host.querySelector("progress"), { max: states.length || 1, value: done });
  byId("done").textContent = `${count(done)} of ${many(states.length, "run")} done${running ? `, ${running} running` : ""}`;
  nameScoresBy(...groups.flatMap(({ runs }) => runs.flatMap(({ run }) => run ?? [])));
  fill(host.querySelector("tbody"), groups.map(cells));
  host.querySelectorAll("tbody input").forEach((box, i) => (box.checked = !groups[i].is_pool && isDrawn(groups[i], i)));
  const lines = groups.filter((group, i) => !group.is_pool && isDrawn(group, i)).map((group) => ({
    run: nameOf(group), curves: group.curves, end_s: group.curves.scored?.at(-1)[0] ?? 0,
  }));
  byId("method-curves").parentElement.hidden = !lines.some((line) => line.curves.fid);
  curves.compare(lines);
}

function cells(group) {
  const box = element("input", { type: "checkbox", value: nameOf(group), "aria-label": `Draw ${nameOf(group)}` });
  box.disabled = group.is_pool; // pooled samples are scored only at the end
  const seeds = group.runs.map(({ seed, run }) =>
    run
      ? element("a", { href: linkTo({ run: run.name }), title: run.note }, `${seed}: `, standing(run))
      : element("span", { class: "quiet" }, `${seed}: not started`),
  );
  return [
    th(box, element("b", {}, group.method), small(varied(group))),
    td(element("div", { class: "links" }, ...seeds)),
    median(group.fid, number, group.is_winner, group.copies),
    median(group.ms, number),
    median(group.bytes, bytes),
    median(group.time_s, time),
  ];
}

function median(found, said, isBest = false, copies = null) {
  if (!found) return td("–");
  const range = found.min < found.max ? `(${said(found.min)} to ${said(found.max)})` : "";
  const copied = copies ? ` ${number(100 * copies.median)}% copies` : "";
  return td(element(isBest ? "strong" : "span", {}, said(found.median)), small(range + copied));
}

host.querySelector("tbody").addEventListener("change", ({ target }) => {
  ticked.set(target.value, target.checked);
  show({ groups });
});
for (const card of host.querySelectorAll(".card")) offer(card);
