/** What the server answers, and what it means when it does not. */

export class Trouble extends Error {
  /** `token`, `gone` (nobody answers) or `missing` (nothing at this address, or an error there). */
  constructor(kind) {
    super(kind);
    this.kind = kind;
  }
}

/** JSON of a path below `/api/runs`; its parts are names as they stand in the log. */
export async function get(parts = [], query = {}) {
  const answer = await fetch(address(parts, query)).catch(() => {
    throw new Trouble("gone");
  });
  if (answer.status === 401 || answer.status === 403) throw new Trouble("token");
  if (!answer.ok) throw new Trouble("missing");
  return answer.json();
}

export function address(parts, query = {}) {
  const path = ["api/runs", ...parts.map(encodeURIComponent)].join("/");
  const asked = new URLSearchParams(query).toString();
  return asked ? `${path}?${asked}` : path;
}
