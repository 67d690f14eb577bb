/** Helpers that the cards share: requests that follow the playback, and node buttons. */

import { get } from "./api.js";
import { element } from "./dom.js";

/** Return a function `(parts, query, version)` that passes the server's answer to `take`, or `null`
 * if there is none. One request runs at a time, and repeats are skipped. */
export function asking(take) {
  let [wanted, asked, isBusy] = [null, null, false];
  return async (parts, query = {}, version = null) => {
    wanted = { parts, query, key: JSON.stringify([parts, query, version]) };
    if (isBusy) return;
    isBusy = true;
    try {
      while (asked?.key !== wanted.key) {
        asked = wanted;
        const answer = await get(asked.parts, asked.query).catch((trouble) => {
          if (trouble.kind === "missing") return null;
          asked = null; // the server is lost: what is shown stays
        });
        if (!asked) return;
        if (String(asked.parts) === String(wanted.parts)) take(answer);
      }
    } finally {
      isBusy = false;
    }
  };
}

/** A button that opens a node's panel. */
export function nodeButton(page, id, text = page.run.nameOf(id)) {
  const button = element("button", { type: "button", class: "to-node", title: `Show ${page.run.called(id)}` }, text);
  button.addEventListener("click", () => page.choose(page.run.indexOf(id)));
  return button;
}

/** Replace the children of `host` only if they differ, so that the keyboard focus stays. */
export function renew(host, ...children) {
  const fresh = host.cloneNode();
  fresh.append(...children);
  if (!fresh.isEqualNode(host)) host.replaceChildren(...fresh.childNodes);
}
