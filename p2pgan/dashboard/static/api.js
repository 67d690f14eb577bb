/** Requests to the server, and their failures. */

export class Trouble extends Error {
  /** `kind` is `token`, `gone` (no answer) or `missing` (not found, or the error in `said`). */
  constructor(kind, said = "") {
    super(kind);
    Object.assign(this, { kind, said });
  }
}

function gone() {
  throw new Trouble("gone");
}

const prefetched = new Map();

/** Send a request now; the next `ask` for its path takes the answer. */
export function prefetch(path) {
  prefetched.set(path, fetch(path));
  prefetched.get(path).catch(() => prefetched.delete(path));
}

/** Fetch JSON from a path relative to the page. Failures throw a `Trouble`. */
export async function ask(path, options = {}) {
  const request = prefetched.get(path) ?? fetch(path, options);
  prefetched.delete(path);
  const answer = await request.catch(gone);
  if (answer.ok) return answer.json().catch(gone);
  if (answer.status === 401 || answer.status === 403) throw new Trouble("token");
  const isProxys = answer.status > 500 || !answer.headers.get("Content-Type")?.startsWith("text/plain");
  if (isProxys) gone();
  throw new Trouble("missing", answer.status === 404 ? "" : await answer.text().catch(gone));
}

/** Fetch JSON from a path below `/api/runs`; `parts` are unescaped names from the log. */
export const get = (parts = [], query = {}) => ask(address(parts, query));

export function address(parts, query = {}) {
  const path = ["api/runs", ...parts.map(encodeURIComponent)].join("/");
  const asked = new URLSearchParams(query).toString();
  return asked ? `${path}?${asked}` : path;
}

const POLL_MS = 2000;
const PATIENCE_MS = 20_000; // a broken tunnel neither answers nor refuses

/** Poll `path` while the page is visible, without a pause while an answer is not `is_whole`.
 * `report` gets each `Trouble`, or `null`. Returns a function that stops the polling. */
export function poll(path, take, report) {
  let isOn = true;
  async function next() {
    if (!isOn) return;
    const begun_ms = performance.now();
    const told = await ask(path, { signal: AbortSignal.timeout(PATIENCE_MS) }).catch((trouble) => trouble);
    if (!isOn) return;
    const rest_ms = Math.min(POLL_MS + 2 * (performance.now() - begun_ms), PATIENCE_MS);
    setTimeout(() => requestAnimationFrame(next), told.is_whole === false ? 0 : rest_ms);
    report(told instanceof Trouble ? told : null);
    if (!(told instanceof Trouble)) take(told);
  }
  next();
  return () => {
    isOn = false;
    report(null);
  };
}
