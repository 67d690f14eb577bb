/** Cards by the id of their section: `new Card(host, page)`, then `card.show(run, index)`. */

import { Diagnosis } from "./diagnosis.js";
import { Film } from "./film.js";
import { Mix } from "./mix.js";
import { Strip } from "./strip.js";

export const CARDS = { diagnosis: Diagnosis, strip: Strip, film: Film, mix: Mix };
