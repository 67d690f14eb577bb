/** Numbers, times and states in words. */

const plain = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const small = new Intl.NumberFormat("en", { notation: "scientific", maximumSignificantDigits: 2 });

/** Three digits of a measured value; whole numbers from 1,000 on. */
export function number(value) {
  if (value === null || value === undefined) return "–";
  const size = Math.abs(value);
  if (size >= 1e7 || (size > 0 && size < 1e-3)) return small.format(value);
  return (size >= 1000 ? whole : plain).format(value);
}

export const count = (value) => whole.format(value);

/** `3 nodes`, `1 node`. */
export const many = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export function bytes(value) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const rounded = Number(Math.max(1, value).toPrecision(3));
  const step = Math.min(units.length - 1, Math.floor(Math.log10(rounded) / 3));
  return `${plain.format(value / 1000 ** step)} ${units[step]}`;
}

/** Format seconds like the server does: `12.3 s`, `2 min 5 s` or `1 h 2 min`. */
export function time(at_s) {
  if (at_s < 100) return `${at_s.toFixed(1)} s`;
  const minutes = Math.floor(at_s / 60);
  if (minutes < 60) return `${minutes} min ${Math.floor(at_s % 60)} s`;
  return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** The label of each outcome of a vector, as in `p2pgan logs summary`. */
export const FATES = {
  sent: "sent", received: "received", dropped: "dropped", mixed: "mixed", discarded: "discarded",
};

/** The label, shape and theme color of each node state. */
export const STATES = {
  up: { name: "up", shape: "circle", color: "--series-1" },
  unknown: { name: "unknown", shape: "ring", color: "--quiet" },
  waiting: { name: "waiting", shape: "ring", color: "--series-1" },
  paused: { name: "paused", shape: "square", color: "--warn" },
  asleep: { name: "asleep", shape: "ring", color: "--warn" },
  degraded: { name: "degraded", shape: "diamond", color: "--warn" },
  suspect: { name: "suspect", shape: "triangle", color: "--warn" },
  dead: { name: "dead", shape: "cross", color: "--bad" },
  stopped: { name: "stopped", shape: "square", color: "--quiet" },
  finished: { name: "finished", shape: "square", color: "--quiet" },
};

export const stateOf = (status) => STATES[status] ?? STATES.unknown;

const OF_SINGLE = { FID: "test loss", MS: "accuracy" };
let isSingle = false;

/** Name the metrics after the runs shown, which may be states or list rows; `null` resets. */
export function nameScoresBy(...runs) {
  isSingle = runs.length > 0 && runs.every((run) => run?.is_single ?? run?.settings?.scorer?.startsWith("loss"));
  OF_SINGLE.FID = (runs.length === 1 && runs[0]?.settings?.metric) || "test loss";
  for (const place of document.querySelectorAll("[data-title]")) place.textContent = titled(place.dataset.title);
}

/** Return the metric's name to show beside a number, if the column's title does not fit it. */
export const kindOf = (run, name) => (run?.is_single && !isSingle ? OF_SINGLE[name] : "");

/** Replace FID and MS in a label with test loss and accuracy, if a single network is shown. */
export const titled = (text) => (isSingle ? text.replace(/\b(FID|MS)\b/g, (name) => OF_SINGLE[name]) : text);
