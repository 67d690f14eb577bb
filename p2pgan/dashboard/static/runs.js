/** The list of runs, which can be searched and sorted, and from which two can be compared. */

import { address, poll } from "./api.js";
import { renew } from "./asking.js";
import { byId, element, fill, small, td, th } from "./dom.js";
import { go, keep, linkTo } from "./place.js";
import { offer } from "./save.js";
import { reporter } from "./trouble.js";
import { count, kindOf, many, nameScoresBy, number } from "./words.js";

const ROWS = 100; // at first, and with each "more"
const STATES = { stopped: "interrupted", killed: "ended unexpectedly", silent: "no recent records", empty: "no records", unread: "reading…" };
const date = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "short", hourCycle: "h23" });

const [host, search, report] = [byId("list"), byId("find"), reporter()];
const order = { key: "begun_s", sign: -1 };
let told = null;
let picked = [];
let most = ROWS;

export const list = {
  open(place) {
    search.value = place.runs;
    this.close?.();
    this.close = poll("api/overview", show, report);
  },
  escape() {
    picked = [];
    show();
  },
};

/** Return a run's state as a colored word. */
export function standing({ state, iterations, total }) {
  const share = state === "running" && total ? ` ${Math.floor((100 * iterations) / total)}%` : "";
  return element("span", { "data-standing": state }, STATES[state] ?? state, share);
}

function show(answer = told) {
  told = answer;
  if (!told) return;
  const { runs, comparisons, waiting = [] } = told;
  const words = search.value.toLowerCase().split(/\s+/);
  const textOf = ({ name, about, state, verdict }) => `${name} ${about} ${verdict} ${STATES[state] ?? state}`.toLowerCase();
  const found = runs.filter((run) => words.every((word) => textOf(run).includes(word))).sort(inOrder);
  const running = runs.filter(({ state }) => state === "running").length;
  picked = picked.filter((name) => runs.some((run) => run.name === name));
  nameScoresBy(...found);
  const scorers = new Set(found.filter(isByScorer).map(({ scorer }) => scorer));
  fill(host.querySelector("tbody"), found.slice(0, most).map((run) => cells(run, scorers.size > 1)));
  for (const box of host.querySelectorAll("tbody input")) box.checked = picked.includes(box.value);
  byId("list-name").textContent = many(runs.length, "run") + (running ? `, ${count(running)} running` : "");
  byId("both").disabled = picked.length < 2;
  byId("both").textContent = ["Tick two runs to compare", "Tick one more", "Show side by side"][picked.length];
  byId("rest").hidden = found.length <= most;
  byId("no-list").hidden = true;
  byId("no-run").hidden = runs.length + waiting.length > 0;
  byId("waiting").hidden = !waiting.length;
  byId("waiting").textContent = waiting.join(". ").replaceAll("`", "");
  byId("no-match").hidden = found.length > 0 || !runs.length;
  byId("comparisons").hidden = !comparisons.length;
  const links = comparisons.map((name) => element("a", { href: linkTo({ comparison: name }) }, name));
  renew(byId("comparisons"), "Comparisons:", ...links);
}

/** Unknown values sort last. */
function inOrder({ [order.key]: a }, { [order.key]: b }) {
  const rising = typeof a === "string" ? a.localeCompare(b, "en", { numeric: true }) : a - b;
  return (a === null) - (b === null) || order.sign * rising;
}

/** The run's latest samples; the file's name keeps the browser from showing older ones. */
const thumbnail = ({ name, picture }) =>
  picture ? element("img", { src: address([name, "thumbnail.png"], { picture }), alt: `Samples of ${name}`, loading: "lazy" }) : "";

const isByScorer = ({ fid, scorer, is_single }) => fid !== null && scorer && !is_single;

/** Each scorer has its own scale, so a list that mixes them names them. */
function cells(run, namesScorer) {
  const { name, iterations, total } = run;
  const box = element("input", { type: "checkbox", value: name, "aria-label": `Compare ${name}` });
  return [
    th(box, element("a", { href: linkTo({ run: name }) }, name), small(run.about)),
    td(standing(run), small(run.note)),
    td(element("span", { "data-tone": run.tone }, run.verdict), thumbnail(run)),
    td(number(run.fid), small(namesScorer && isByScorer(run) ? `by ${run.scorer}` : kindOf(run, "FID"))),
    td(number(iterations), iterations < total ? ` of ${count(total)}` : ""),
    td(number(run.nodes || null)),
    td(date.format(1000 * run.begun_s)),
  ];
}

search.addEventListener("input", () => {
  keep({ runs: search.value });
  show();
});
host.querySelector("thead").addEventListener("click", ({ target }) => {
  if (!target.value) return;
  Object.assign(order, { key: target.value, sign: order.key === target.value ? -order.sign : 1 });
  host.querySelector("[aria-sort]").removeAttribute("aria-sort");
  target.parentElement.setAttribute("aria-sort", order.sign > 0 ? "ascending" : "descending");
  show();
});
host.querySelector("tbody").addEventListener("change", ({ target }) => {
  picked = target.checked ? [...picked, target.value].slice(-2) : picked.filter((name) => name !== target.value);
  show();
});
byId("both").addEventListener("click", () => go({ run: picked[0], beside: picked[1] }));
byId("rest").addEventListener("click", () => {
  most += ROWS;
  show();
});
offer(host.querySelector(".card"));
