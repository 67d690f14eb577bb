/** The Save button of each card, and its menu. The server draws what the card shows. */

import { element } from "./dom.js";
import { nameOf, partsOf, toJson } from "./shown.js";
import { time } from "./words.js";

const FORMATS = ["svg", "pdf", "png", "csv"];

const choice = element("select", { "aria-label": "What to save" });
const buttons = FORMATS.map((format) => element("button", { type: "button", value: format }, format.toUpperCase()));
const status = element("p", { role: "status" });
const menu = element(
  "div",
  { id: "save-menu", popover: true, role: "dialog", "aria-label": "Save as" },
  choice, element("div", {}, ...buttons), status,
);
let asked = null; // the card whose menu is open, and the page of its run

/** Buttons for all cards of a run's page. */
export function addSaving(page) {
  for (const card of document.querySelectorAll("main .card:not(:has(.save))")) offer(card, page);
}

/** A button for one card; the run of `page`, if there is one, names the file. */
export function offer(card, page = {}) {
  card.querySelector("button.save")?.remove();
  if (!menu.isConnected) document.body.append(menu);
  const button = element("button", { type: "button", class: "save", popovertarget: menu.id }, "Save");
  button.addEventListener("focus", () => button.setAttribute("aria-label", `Save: ${titleOf(card)}`));
  button.addEventListener("click", (event) => {
    const isOpen = menu.matches(":popover-open");
    if (isOpen && asked.card !== card) menu.hidePopover();
    asked = { card, page };
    prepare(event.currentTarget.getBoundingClientRect());
  });
  (card.querySelector(":scope > .head") ?? card).append(button);
}

const titleOf = (card) => card.querySelector("h2")?.textContent || card.getAttribute("aria-label") || "card";

/** Fill the menu, and put it below its button. */
function prepare({ right, bottom }) {
  const names = [...new Set(partsOf(asked.card).map(nameOf))];
  choice.replaceChildren(new Option("Whole card", ""), ...names.map((name) => new Option(name, name)));
  choice.hidden = names.length < 2;
  status.textContent = "";
  menu.style.setProperty("--right", `${right + scrollX}px`);
  menu.style.top = `${bottom + scrollY + 4}px`;
}

async function save(format) {
  const { card, page: { run, matrix } } = asked;
  if (card.contains(matrix?.host)) await matrix.read(); // it is kept up to date only while in view
  const parts = partsOf(card).filter((part) => ["", nameOf(part)].includes(choice.value));
  if (!parts.length) throw new Error("this card shows nothing yet.");
  const caption = [run?.run, titleOf(card), choice.value, run && `at ${time(run.at_s)}`].filter(Boolean).join(", ");
  const body = await toJson({ format, caption, parts });
  const headers = { "Content-Type": "application/json" };
  const answer = await fetch("api/figure", { method: "POST", headers, body }).catch(() => {
    throw new Error("the server does not answer.");
  });
  if (!answer.ok) {
    const isOurs = answer.headers.get("Content-Type")?.startsWith("text/plain");
    throw new Error(isOurs ? await answer.text() : `the proxy answers ${answer.status} ${answer.statusText}`);
  }
  const href = URL.createObjectURL(await answer.blob());
  const download = `${caption.toLowerCase().replace(/[^\p{L}\p{N}]+/gu, "-").slice(-120)}.${format}`;
  element("a", { href, download }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
  return download;
}

for (const button of buttons) {
  button.addEventListener("click", async () => {
    status.textContent = "Saving…";
    status.textContent = await save(button.value).then((name) => `Saved ${name}`, (error) => `Not saved: ${error.message}`);
  });
}
