/** The page's header, and the router that shows the view named in the URL. */

import { address, ask, poll, prefetch } from "./api.js";
import { byId, entitle } from "./dom.js";
import { go, here, keep } from "./place.js";
import { reporter } from "./trouble.js";

/** The views by the id of their element; each has `open(place)` and `close()`. */
let views = null;
let names = null; // of all runs, the newest first
let shown = null;

function viewOf(place) {
  if (place.run) return place.beside ? pair : single;
  if (place.comparison) return comparison;
  return place.runs === undefined ? null : list;
}

const onlyRun = () => (names?.length === 1 && !names[0].includes(":") ? names[0] : undefined);

/** Pick the default view: the only run, the only comparison, or else the list of runs. */
async function home() {
  if (onlyRun()) return { run: onlyRun() };
  byId("no-view").hidden = shown !== null;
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
  byId("no-view").hidden = true;
  if (view !== shown) {
    shown?.close();
    const hasFocus = byId("main").contains(document.activeElement);
    for (const [id, one] of Object.entries(views)) byId(id).hidden = one !== view;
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

/** Fill a `select`. Unchanged options are left alone, since the list may be open. */
function offer(select, known, chosen) {
  const values = [...new Set([...known, chosen])];
  if (String(values) !== String([...select.options].map(({ value }) => value))) {
    select.replaceChildren(...values.map((value) => new Option(value || "none", value)));
  }
  if (select.value !== chosen) select.value = chosen;
  select.title = chosen;
}

/** The server reads the run while the browser still loads the views. */
function prefetchState({ run, at }) {
  if (run) prefetch(address([run, "state"], at === undefined ? {} : { at_s: at }));
}

function takeRuns(runs) {
  names = runs.map(({ name }) => name);
  if (!views) return location.hash || prefetchState({ run: onlyRun() });
  if (!shown) return route();
  showHead();
  for (const player of shown.players ?? []) {
    if (runs.some(({ name, is_live }) => is_live && name === player.name)) player.revive();
  }
}

for (const id of ["runs", "beside"]) {
  byId(id).addEventListener("change", () => go({ run: byId("runs").value, beside: byId("beside").value || undefined }));
}
addEventListener("keydown", (event) => {
  const isTaken = event.defaultPrevented || (event.target.type === "search" && event.target.value);
  if (event.key === "Escape" && !isTaken && !document.querySelector(":popover-open")) shown?.escape?.();
});
prefetchState(here());
poll("api/runs", takeRuns, reporter());
const modules = await Promise.all([import("./single.js"), import("./pair.js"), import("./comparison.js"), import("./runs.js")]);
const [{ single }, { pair }, { comparison }, { list }] = modules;
views = { single, pair, comparison, list };
addEventListener("hashchange", route);
route();
