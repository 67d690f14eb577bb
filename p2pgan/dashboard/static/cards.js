/** Cards by the id of their section: `new Card(host, page)`, then `card.show(run, index)`. */

import { Film } from "./film.js";
import { Mix } from "./mix.js";
import { Strip } from "./strip.js";

export const CARDS = { strip: Strip, film: Film, mix: Mix };
