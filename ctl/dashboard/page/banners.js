// Banners that say what the page cannot show, and why.

import { find, h, patch } from "./dom.js";
import { distinct, groupBy, some } from "./format.js";

const MAX_NAMED_NODES = 8;

/** @type {Map<string, string>} */
const warnings = new Map();
/** @type {Map<string, MissingNode[]>} */
const missing = new Map();
let outage = "";

/** Shows a warning, or removes it if `text` is empty. @type {(source: string, text: string) => void} */
export function warn(source, text) {
  if (text) warnings.set(source, text);
  else warnings.delete(source);
  render();
}

/** Names the nodes that a response lacks. @type {(source: string, nodes: MissingNode[]) => void} */
export function reportMissing(source, nodes) {
  missing.set(source, nodes);
  render();
}

/** Says that nothing can be loaded, in place of all other banners. @param {string} text */
export function reportOutage(text) {
  outage = text;
  document.body.classList.toggle("stale", Boolean(text));
  render();
}

/** Removes the banners of the view that is being left. */
export function clearBanners() {
  warnings.clear();
  missing.clear();
  render();
}

function render() {
  const byNode = new Map([...missing.values()].flat().map((entry) => [entry.node, entry]));
  const partial = [...groupBy([...byNode.values()], (entry) => entry.problem)].map(([problem, entries]) => {
    const names = some(entries.map((entry) => entry.node).sort(), MAX_NAMED_NODES);
    return entries.length === 1 ? `Partial data: ${names} ${problem}.` : `Partial data: each of ${names} ${problem}.`;
  });
  const texts = outage ? [outage] : distinct([...partial, ...warnings.values()]);
  patch(find("#banners"), texts.map((text) => h("p", { class: outage ? "banner bad" : "banner warn" }, text)));
}
