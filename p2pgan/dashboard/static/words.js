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
  const step = Math.min(units.length - 1, Math.floor(Math.log10(Math.max(1, value)) / 3));
  return `${plain.format(value / 1000 ** step)} ${units[step]}`;
}

/** `12.3 s`, from a minute on `2:05` or `1:02:05`. */
export function time(at_s) {
  if (at_s < 60) return `${at_s.toFixed(1)} s`;
  const two = (part) => String(part).padStart(2, "0");
  const seconds = Math.floor(at_s);
  const minutes = Math.floor(seconds / 60);
  const rest = two(seconds % 60);
  if (minutes < 60) return `${minutes}:${rest}`;
  return `${Math.floor(minutes / 60)}:${two(minutes % 60)}:${rest}`;
}

/** What became of vectors, in the words of `p2pgan logs summary`. */
export const FATES = {
  sent: "sent", received: "received", dropped: "dropped", mixed: "mixed", discarded: "of no use",
};

/** What each state of a node is called, its shape and its color in the theme. */
export const STATES = {
  up: { name: "up", shape: "circle", color: "--series-1" },
  waiting: { name: "not heard of yet", shape: "ring", color: "--quiet" },
  degraded: { name: "degraded", shape: "diamond", color: "--warn" },
  suspect: { name: "suspect", shape: "triangle", color: "--warn" },
  dead: { name: "dead", shape: "cross", color: "--bad" },
  stopped: { name: "stopped", shape: "square", color: "--quiet" },
};

export const stateOf = (status) => STATES[status] ?? STATES.waiting;

const OF_SINGLE = { FID: "test loss", MS: "accuracy" };
let isSingle = false;

/** Take the names of scores from the runs that are shown, whole or as rows of a list; `null`: from none. */
export function nameScoresBy(...runs) {
  isSingle = runs.length > 0 && runs.every((run) => run?.is_single ?? run?.settings?.scorer?.startsWith("loss"));
  for (const place of document.querySelectorAll("[data-title]")) place.textContent = titled(place.dataset.title);
}

/** What a score is, beside its number, where the column's name does not say so. */
export const kindOf = (run, name) => (run?.is_single && !isSingle ? OF_SINGLE[name] : "");

/** A text of ours, with the names that scores have in a run of a single network if one is shown. */
export const titled = (text) => (isSingle ? text.replace(/\b(FID|MS)\b/g, (name) => OF_SINGLE[name]) : text);
