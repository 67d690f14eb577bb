/** What holds the run back, which opens the page, any simulated faults, and each site's time. */

import { asking, renew } from "./asking.js";
import { byId, calm, coded, element, td, th } from "./dom.js";

const ASK_MS = 2000;

export class Diagnosis {
  constructor(host, page) {
    this.host = host;
    this.page = page;
    const ask = asking((answer) => this._draw(answer));
    this.ask = () => ask([this.run.run, "diagnosis"], {}, `${this.run.end_s} ${this.run.is_live}`);
    this.askCalmly = calm(this.ask, ASK_MS);
  }

  show(run) {
    const isOther = run.run !== this.run?.run;
    this.run = run;
    const isPast = run.at_s < run.end_s;
    this.host.querySelector("h2").textContent = `What holds the run back${isPast ? ", in the whole run" : ""}`;
    if (!isOther) return this.askCalmly();
    this._draw(null);
    this.ask();
  }

  _draw(answer) {
    const { findings = [], note = "", table = [], links = [], outages = [], shaded = [] } = answer ?? {};
    const [head = [], ...rows] = table;
    this.host.hidden = !findings.length;
    renew(this.host.querySelector("ul"), ...findings.map(item));
    this.host.querySelector("ul").saved = () => (
      { kind: "table", head: ["Finding", "Cost", "Remedy"], rows: findings.map(({ what, cost, remedy }) => [what, cost, remedy]) }
    );
    const sites = byId("sites");
    sites.hidden = !rows.length;
    renew(sites.querySelector("p"), ...(note ? sentence(note) : []));
    renew(sites.querySelector("thead"), element("tr", {}, ...head.map((name) => element("th", { scope: "col" }, name))));
    renew(sites.querySelector("tbody"), ...rows.map(row));
    const faults = byId("faults");
    faults.hidden = !outages.length;
    renew(faults.querySelector("ul"), ...outages.map(fault));
    faults.querySelector("ul").saved = () => (
      { kind: "table", head: ["Fault", "Nodes", "From, s", "To, s"], rows: outages.map((one) => [one.fault, one.nodes.join(" "), one.from_s, one.to_s]) }
    );
    this.run.shade(shaded);
    this.page.map.markLinks(links);
    this.page.legend.show(this.run);
  }
}

const fault = ({ text, nodes }) => {
  const all = element("details", {}, element("summary", {}, `All ${nodes.length}`), nodes.join(", "));
  return element("li", {}, ...sentence(text), nodes.length > 4 ? all : "");
};

const row = ([site, ...cells]) => element("tr", {}, th(site), ...cells.map((cell) => td(cell)));

const item = ({ what, cost, remedy }) =>
  element("li", {}, element("b", {}, ...sentence(what)), ...(cost ? sentence(` Cost: ${cost}`) : []), ...(remedy ? sentence(` Remedy: ${remedy}`) : []));

const sentence = (text) => coded(`${text.charAt(0).toUpperCase()}${text.slice(1)}.`);
