/** The line that says why the page is not up to date. */

import { byId } from "./dom.js";

/** In order of priority. */
const TROUBLES = {
  token: "The token is not valid here. Open the whole address that “p2pgan dashboard” printed last.",
  gone: "The server does not answer: “p2pgan dashboard” has ended, or the connection is broken. What you see may be out of date. Trying again…",
  missing: "The server has no run or comparison of this name. Trying again…",
  broken: "The connection broke. Reconnecting…",
  node: "At this moment, the run has no node of the name in this link.",
};

const current = new Map();

/** Return a function that reports one component's `Trouble`, or `null` once it is over. */
export function reporter() {
  return function report(trouble) {
    current.set(report, trouble);
    const all = [...current.values()];
    const [first] = Object.keys(TROUBLES).flatMap((kind) => all.filter((one) => one?.kind === kind));
    const text = first?.said ? `Cannot read the run: ${first.said}` : (TROUBLES[first?.kind] ?? "");
    const line = byId("trouble");
    line.hidden = !first;
    if (line.textContent !== text) line.textContent = text;
    document.body.dataset.trouble = first?.kind ?? "";
  };
}
