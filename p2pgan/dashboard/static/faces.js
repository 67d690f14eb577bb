/** Loads the samples that the map draws nodes as. A picture stays until the next has loaded. */

import { element } from "./dom.js";
import { faceOf } from "./samples.js";

const LOADING_MAX = 3; // a browser has six connections to a server, and the page needs the others

export class Faces {
  /** `changed()` is called when a request has ended; the map then asks for what it still lacks. */
  constructor(changed) {
    this.changed = changed;
    this.loading = 0;
    this.clear();
  }

  clear() {
    this.known = new Map();
  }

  /** The picture of `side` by `side` samples of a node; null while there is none. */
  of(run, index, side) {
    const [url, key] = [faceOf(run, index, side), `${index} ${side}`];
    if (!url) return null;
    if (!this.known.has(key)) this.known.set(key, { image: null });
    const face = this.known.get(key);
    if (face.url !== url && !face.isLoading && this.loading < LOADING_MAX) this._load(face, url);
    return face.image;
  }

  async _load(face, url) {
    Object.assign(face, { url, isLoading: true });
    this.loading += 1;
    const image = element("img", { src: url, alt: "" });
    face.image = await image.decode().then(() => image, () => null);
    face.isLoading = false;
    this.loading -= 1;
    this.changed();
  }
}
