/** DOM helpers. Text is always inserted as text, never as HTML. */

export const byId = (id) => document.getElementById(id);

/** A new element. Attributes that are `null` or `false` are left out. */
export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== null && value !== false) made.setAttribute(name, value === true ? "" : value);
  }
  made.append(...children);
  return made;
}

/** Throttle `work` to once per `wait_ms`. Calls in between cause one trailing call. */
export function calm(work, wait_ms) {
  let timer = null;
  let is_wanted = false;
  const run = () => {
    timer = is_wanted ? setTimeout(run, wait_ms) : null;
    if (is_wanted) {
      is_wanted = false;
      work();
    }
  };
  return () => {
    is_wanted = true;
    if (timer === null) run();
  };
}

/** A function that runs `work`: at once while `card` is in view, else when it comes into view. */
export function whenSeen(card, work) {
  let [isSeen, isDue] = [false, false];
  const run = () => {
    isDue = !isSeen;
    if (isSeen) work();
  };
  const aboveTimeBar = { rootMargin: "0px 0px -120px 0px" };
  new IntersectionObserver((entries) => {
    isSeen = entries.at(-1).isIntersecting;
    if (isDue) run();
  }, aboveTimeBar).observe(card);
  return run;
}

export const isStill = matchMedia("(prefers-reduced-motion: reduce)");

/** Set the title of the tab, which bookmarks and the history use too. */
export function entitle(...parts) {
  document.title = [...parts, "p2pgan"].filter(Boolean).join(" · ");
}

/** Fill a table body. Unchanged cells are kept, and with them the keyboard focus. */
export function fill(body, rows) {
  const link = body.contains(document.activeElement) && document.activeElement.href;
  while (body.rows.length > rows.length) body.lastChild.remove();
  rows.forEach((cells, i) => {
    const row = body.rows[i] ?? body.insertRow();
    cells.forEach((cell, j) => {
      if (!row.cells[j]) row.append(cell);
      else if (!row.cells[j].isEqualNode(cell)) row.cells[j].replaceWith(cell);
    });
  });
  if (link) [...body.querySelectorAll("a")].find(({ href }) => href === link)?.focus({ preventScroll: true });
}

export const td = (...children) => element("td", {}, ...children);
export const th = (...children) => element("th", { scope: "row" }, ...children);
export const small = (text) => element("small", {}, text);

/** The parts of a text, with its backtick spans as code. */
export const coded = (text) => text.split("`").map((part, i) => (i % 2 ? element("code", {}, part) : part));
