/** Where the page finds images of a node's generator. */

import { address } from "./api.js";
import { asking } from "./asking.js";

/** The newest samples of a node after `record` records: the first `images`, in `columns`. */
export const sheetOf = (run, id, query) => address([run.run, "nodes", id, "sheet.png"], query);

/** A square of `side` by `side` samples at the moment that is shown; `null` if there are none. */
export function faceOf(run, index, side = 2) {
  const record = run.nodes.pictured?.[index];
  return record ? sheetOf(run, run.nodes.ids[index], { record, images: side * side, columns: side }) : null;
}

/** A function `(run, index, version)` that hands a node's film at the moment shown to `take`. */
export function followFilm(take) {
  const ask = asking(take);
  return (run, index, version) => {
    const pictured = [index, run.indexOf("coordinator")].map((i) => run.nodes.pictured?.[i] ?? 0);
    ask([run.run, "nodes", run.nodes.ids[index], "film"], { record: Math.max(...pictured) }, version);
  };
}

/** Why a node has no samples. */
export const noSamples = (run) =>
  run.settings?.scorer?.startsWith("loss") ? "A single network makes no images." :
  run.is_live || run.at_s < run.end_s
    ? "No samples yet: they appear when the node is scored or saves a checkpoint."
    : "No samples: the run's folder has no pictures of this node, and no checkpoint of a built-in model.";
