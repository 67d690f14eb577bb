/** Reads and writes the current view in the URL's fragment: `RUN`, `RUN/NODE?at=SECONDS`,
 * `RUN?beside=OTHER`, `?comparison=NAME` or `?runs=SEARCH`. */

const encode = (text) => encodeURIComponent(text).replaceAll("%3A", ":");

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // a `%` that was typed
  }
}

export function here() {
  const [path, query] = location.hash.slice(1).split("?");
  const [run, node] = path.split("/").map((part) => decode(part) || undefined);
  const { at, ...rest } = Object.fromEntries(new URLSearchParams(query));
  return { ...rest, run, node, at: at && at >= 0 && at < Infinity ? Number(at) : undefined };
}

export function linkTo({ run, node, ...rest }) {
  const path = [run, node].filter(Boolean).map(encode).join("/");
  const given = Object.entries(rest).filter(([, value]) => value !== undefined);
  const query = given.map(([key, value]) => (value === "" ? key : `${key}=${encode(value)}`)).join("&");
  return `#${path}${query && "?"}${query}`;
}

/** Show another place. */
export function go(place) {
  location.hash = linkTo(place);
}

/** The fragment that the page has followed. A browser changes the URL before it tells the page. */
let followed = location.hash;
addEventListener("hashchange", () => (followed = location.hash));

/** Write the current view into the URL, as a new history entry if `isStep`.
 * A place that the user has gone to, and that is still to be shown, is never overwritten. */
export function keep(place, isStep = false) {
  const link = linkTo(place);
  if (location.hash !== followed || link === linkTo(here())) return;
  history[isStep ? "pushState" : "replaceState"](null, "", link);
  followed = location.hash;
}
