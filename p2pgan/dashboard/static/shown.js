/**
 * What a card shows, as the parts of `dashboard/cards/saving.py`.
 * Tables, lists and pictures are read from the page;
 * a picture may have `about`: its node, iterations and FID;
 * any other element has a function `saved` that returns its part.
 */

const NAMES = { map: "Overlay", samples: "Samples", classes: "Class mix", matrix: "Matrix", table: "Table" };
const WHOLE = /^(0|[1-9]\d{0,2}(,\d{3}){0,4})$/;

export const nameOf = (part) => part.name ?? part.y ?? NAMES[part.kind];

/** The parts in the order of the page; pictures that follow each other are one. */
export function partsOf(card) {
  const parts = [];
  for (const part of read(card)) {
    if (!part || (part.rows ?? part.nodes ?? part.ids)?.length === 0) continue;
    if (part.sheets && parts.at(-1)?.sheets) parts.at(-1).sheets.push(...part.sheets);
    else parts.push(part);
  }
  return parts;
}

function read(shown) {
  if (shown.hidden) return [];
  const own = shown.saved ?? READERS[shown.localName];
  return own ? [own(shown)] : [...shown.children].flatMap(read);
}

const text = (shown) => (shown?.innerText || shown?.textContent || "").replace(/\s+/g, " ").trim();
const all = (shown, selector) => [...shown.querySelectorAll(selector)].filter((one) => !one.closest("[hidden]"));

/** The small print of a cell, and what it says besides. */
const note = (cell) => text(cell.querySelector("small"));

function value(cell) {
  const said = text(cell).slice(0, -note(cell).length || undefined).trim();
  if (["", "–"].includes(said)) return null;
  // Fractions stay text: they keep the digits that are shown.
  return cell.localName === "td" && WHOLE.test(said) ? Number(said.replaceAll(",", "")) : said;
}

const READERS = {
  table: (table) => ({
    kind: "table",
    head: all(table, "thead tr > *").map(text),
    rows: all(table, "tbody tr").map((row) => all(row, "th, td").map(value)),
    notes: all(table, "tbody tr").map((row) => all(row, "th, td").map(note)),
  }),
  dl: (list) => ({
    kind: "table",
    name: "Values",
    rows: all(list, "dt").map((name) => [text(name), all(name.parentElement, "dd").map(text).filter(Boolean).join("; ")]),
  }),
  ol: (list) => ({
    kind: "table",
    name: "News",
    head: ["Time", "News"],
    rows: all(list, "li:has(.moment)").map((line) => all(line, ".moment, .text").map(text)),
  }),
  p: (line) => line.matches(".warnings:not(:empty)") && { kind: "table", name: "Values", rows: [["Faults", text(line)]] },
  img: (image) => image.src && !image.closest(".real") && {
    kind: "samples",
    sheets: [{ image, ...image.about, label: text(image.closest("figure")?.querySelector("figcaption")) }],
  },
};

/** A card as JSON, its pictures as PNG files in Base64. */
export async function toJson(card) {
  const sheets = card.parts.flatMap((part) => part.sheets ?? []);
  await Promise.all(sheets.map(({ image }) => Object.assign(image, { loading: "eager" }).decode?.()));
  return JSON.stringify(card, (key, held) => (key === "image" && held ? base64(held) : held));
}

function base64(image) {
  const size = { width: image.naturalWidth ?? image.width, height: image.naturalHeight ?? image.height };
  const canvas = Object.assign(document.createElement("canvas"), size);
  canvas.getContext("2d").drawImage(image, 0, 0);
  return canvas.toDataURL().split(",")[1] || null;
}
