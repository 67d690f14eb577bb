/** The page: its head, and the view that the address names. */

import { ask, poll } from "./api.js";
import { comparison } from "./comparison.js";
import { byId, entitle } from "./dom.js";
import { pair } from "./pair.js";
import { go, here, keep } from "./place.js";
import { list } from "./runs.js";
import { single } from "./single.js";
import { reporter } from "./trouble.js";

/** By the id of their element; each has `open(place)` and `close()`. */
const VIEWS = { single, pair, comparison, list };

let names = null; // of all runs, the newest first
let shown = null;

function viewOf(place) {
  if (place.run) return place.beside ? pair : single;
  if (place.comparison) return comparison;
  return place.runs === undefined ? null : list;
}

/** Without a place in the address: the only comparison, the only run, or else all runs. */
async function home() {
  if (names.length === 1 && !names[0].includes(":")) return { run: names[0] };
  const { comparisons: [only, other] = [] } = await ask("api/overview").catch(() => ({}));
  const isAll = only && !other && names.every((name) => name.startsWith(`${only}:`));
  return isAll ? { comparison: only } : { runs: "" };
}

async function route() {
  const first = !viewOf(here()) && names && (await home());
  if (first && !viewOf(here())) keep(first);
  const place = here();
  const view = viewOf(place);
  if (!view) return;
  if (view !== shown) {
    shown?.close();
    const hasFocus = byId("main").contains(document.activeElement);
    for (const [id, one] of Object.entries(VIEWS)) byId(id).hidden = one !== view;
    if (hasFocus) byId("main").focus({ preventScroll: true });
    if (view !== list) scrollTo(0, 0);
    byId("time").hidden = byId("facts").hidden = view !== single;
    shown = view;
  }
  entitle(place.run ?? place.comparison ?? "All runs", place.beside);
  showHead();
  view.open(place);
}

function showHead() {
  const { run, beside } = here();
  const others = (names ?? []).filter((name) => name !== run);
  offer(byId("runs"), names ?? [], run ?? "");
  offer(byId("beside"), ["", ...others], beside ?? "");
  byId("runs").parentElement.hidden = !run;
  byId("beside").parentElement.hidden = !run || !(others.length || beside);
}

/** Options are left alone while they are the same: the list may be open. */
function offer(select, known, chosen) {
  const values = [...new Set([...known, chosen])];
  if (String(values) !== String([...select.options].map(({ value }) => value))) {
    select.replaceChildren(...values.map((value) => new Option(value || "none", value)));
  }
  if (select.value !== chosen) select.value = chosen;
  select.title = chosen;
}

function takeRuns(runs) {
  names = runs.map(({ name }) => name);
  if (!shown) return route();
  showHead();
  for (const player of shown.players ?? []) {
    if (runs.some(({ name, is_live }) => is_live && name === player.name)) player.revive();
  }
}

for (const id of ["runs", "beside"]) {
  byId(id).addEventListener("change", () => go({ run: byId("runs").value, beside: byId("beside").value || undefined }));
}
addEventListener("hashchange", route);
addEventListener("keydown", (event) => {
  const isTaken = event.defaultPrevented || (event.target.type === "search" && event.target.value);
  if (event.key === "Escape" && !isTaken && !document.querySelector(":popover-open")) shown?.escape?.();
});
route();
poll("api/runs", takeRuns, reporter());
