/** One run, the moment of it that is shown, and everything that draws it. */

import { CARDS } from "./cards.js";
import { Curves, leadChart } from "./curves.js";
import { byId, calm, entitle } from "./dom.js";
import { Legend } from "./legend.js";
import { OverlayMap } from "./map.js";
import { Matrix } from "./matrix.js";
import { News, announcement } from "./news.js";
import { NodePanel } from "./node.js";
import { Nodes } from "./nodes.js";
import { go, here, keep } from "./place.js";
import { Player } from "./player.js";
import { Run } from "./run.js";
import { addSaving } from "./save.js";
import { Timeline } from "./timeline.js";
import { reporter } from "./trouble.js";
import { nameScoresBy } from "./words.js";

const WORDS_MS = 400; // tables and numbers change no faster than one reads
const CURVES_MS = 1000;
const MATRIX_MS = 10_000;
const RINGS = { dead: "--bad", suspect: "--warn", degraded: "--warn", up: "--series-1" };

/** Counters for tests and benchmarks: whether the page is drawn, and how much data has arrived. */
const counters = { ready: false, ready_ms: null, frames: 0, flights: 0, exchanges: 0, mode: null };
window.__p2pgan = counters;

let run = null;
let index = -1; // of the chosen node
let isColorChosen = false;

const reportNode = reporter();
const player = new Player({ state: showState, frame: showFrame, mode: showMode, trouble: reporter() });
const map = new OverlayMap(byId("map"), choose);
const curves = new Curves(byId("curves"));
const nodes = new Nodes(chooseByName);
const news = new News({ seek, choose: (id) => chooseByName(run.indexOf(id)) });
const panel = new NodePanel({ seek, leave });
const matrix = new Matrix();
const legend = new Legend(map);
const timeline = new Timeline(player, (at, isStep) => keep({ ...here(), at }, isStep));
const page = {
  seek, choose: chooseByName, map, legend, curves, matrix, cards: {},
  get run() { return run; },
  get index() { return index; },
};
for (const [id, Card] of Object.entries(CARDS)) page.cards[id] = new Card(byId(id), page);
addSaving(page);

const showCards = () => Object.values(page.cards).forEach((card) => card.show(run, index));
const showWords = calm(() => {
  showColor();
  showCards();
  nodes.show(run);
  news.show(run);
  panel.show();
  legend.show(run);
}, WORDS_MS);
const showLead = leadChart(byId("lead"));
const showCurves = calm(() => {
  curves.show(run.curves, run.end_s, run.is_live, run);
  showLead(run);
}, CURVES_MS);
const ageMatrix = calm(() => matrix.age(run), MATRIX_MS);

export const single = {
  players: [player],
  open({ run: name, at }) {
    if (name === run?.run) nameScoresBy(run);
    if (isShown() && name === run.run && at === player.moment && !player.loads) return showNode();
    if (name !== run?.run) {
      byId("single").ariaBusy = "true"; // a long log takes a while
      byId("empty").textContent = "Reading the run…";
      byId("empty").hidden = false;
    }
    player.open(name, at);
  },
  close() {
    player.close();
    reportNode(null);
    nameScoresBy(null);
  },
  escape: () => (here().node === undefined ? map.whole() : leave()),
};

function seek(at_s) {
  go({ run: run.run, node: here().node, at: at_s });
}

function showState(state) {
  const isOther = run?.run !== state.run;
  run = new Run(state);
  nameScoresBy(run);
  run.addEventListener("noted", () => {
    showColor();
    nodes.show(run);
    legend.show(run);
    panel.show();
    showCurves();
    map.refresh();
  });
  if (isOther) {
    timeline.open(run.end_s);
    curves.clear();
    map.whole();
    legend.open(run);
    matrix.age(run);
  }
  map.chosen = -1;
  map.show(run);
  showNode();
  panel.refresh();
  showEmpty();
  showWords();
  showCurves();
  ageMatrix();
  timeline.show(run);
  if (!counters.ready) requestAnimationFrame(() => {
    Object.assign(counters, { ready: true, ready_ms: performance.now() });
  });
}

function showFrame(frame) {
  const before = run.nodes.status.slice();
  run.apply(frame);
  if (frame.joined || frame.edges) map.place();
  if (frame.joined) showNode();
  const { ids, status: states } = run.nodes;
  const changed = Object.keys(frame.nodes ?? {})
    .filter((i) => states[i] !== before[i] && RINGS[states[i]])
    .map((i) => ({ i: Number(i), id: ids[i], status: states[i] }));
  for (const { i, status } of changed) map.flights.ring(i, RINGS[status]);
  if (changed.length) byId("said").textContent = announcement(changed, run);
  if (frame.nodes) map.refresh();
  if (frame.flights?.length) map.flights.fly(frame.flights);
  if (frame.nodes?.[index]) panel.refresh();
  counters.frames += 1;
  counters.flights = map.flights.flown;
  counters.exchanges += frame.flown ?? 0;
  showEmpty();
  showWords();
  showCurves();
  ageMatrix();
  timeline.show(run);
}

function showMode(mode) {
  counters.mode = mode;
  timeline.mode(mode, player.is_live);
  if (!isShown()) return;
  showWords();
  keep({ ...here(), at: player.moment });
}

const isShown = () => run !== null && run.run === player.name;

/** Color the map by FID as soon as that ranks the nodes, unless the user has chosen a color. */
function showColor() {
  if (!isColorChosen) byId("color").value = run.nodes.fid.some(Number.isFinite) && !run.unranked ? "fid" : "status";
  if (map.by === byId("color").value) return;
  map.by = byId("color").value;
  map.refresh();
}

function showEmpty() {
  byId("single").ariaBusy = null;
  const place = byId("empty");
  place.hidden = run.count > 0;
  const next = run.is_live ? " It appears here as soon as its first node writes." : "";
  place.textContent = place.hidden ? "" : `This run has no records yet.${next}`;
}

/** Select the node named in the URL, if the run has it at this moment. */
function showNode() {
  const { node } = here();
  index = run.indexOf(node);
  reportNode(node !== undefined && index < 0 ? { kind: "node" } : null);
  map.choose(index);
  panel.choose(run, index);
  byId("chosen").hidden = index < 0;
  byId("chosen").textContent = `More about ${run.called(node)}`;
  entitle(run.run, node && run.called(node));
  showCards();
}

/** Show one node; -1 for none. */
function choose(chosen) {
  if (!isShown()) return;
  keep({ run: run.run, node: run.nodes.ids[chosen], at: player.moment }, true);
  showNode();
}

/** Select a node from the table, and move the keyboard focus to its panel. */
function chooseByName(chosen) {
  choose(chosen);
  panel.name.focus();
}

function leave() {
  const left = index;
  choose(-1);
  const row = byId("nodes").querySelector(`tr[data-index="${left}"] button`);
  (row ?? nodes.search).focus({ preventScroll: true });
}

byId("chosen").addEventListener("click", () => panel.name.focus());
byId("color").addEventListener("change", () => {
  isColorChosen = true;
  if (!run) return;
  showColor();
  showWords();
});
byId("closer").addEventListener("click", () => map.zoom(1.5));
byId("farther").addEventListener("click", () => map.zoom(1 / 1.5));
byId("whole").addEventListener("click", () => map.whole());
