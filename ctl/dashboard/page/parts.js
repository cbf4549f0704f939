// Small parts that several views share.

import { href, nameParam, param, setParams } from "./address.js";
import { h, patch } from "./dom.js";
import { distinct, whole } from "./format.js";
import { Table } from "./table.js";

/** The most effects that are shown below their cause. */
const MAX_EFFECTS = 5;

const MAX_STACKED = 6;

/** @type {(title: string, summary: Child, ...controls: Child[]) => HTMLElement} */
export const heading = (title, summary, ...controls) =>
  h("div", { class: "heading" }, h("div", {}, h("h1", {}, title), h("p", { class: "muted" }, summary)), controls);

/** @type {(title: Child, ...content: Child[]) => HTMLElement} */
export const card = (title, ...content) => h("section", { class: "card" }, title && h("h2", {}, title), content);

/** @type {(text: string, tone?: string) => HTMLElement} */
export const badge = (text, tone = "") => h("span", { class: `badge ${tone}` }, text);

/** @param {string} text */
export const muted = (text) => h("span", { class: "muted" }, text);

/** A path, address or other literal value. @param {string} text */
export const code = (text) => (text ? h("code", {}, text) : muted("–"));

/** A link to the view that covers an object, or else its name. @param {string} name Such as `httproute/shop/cart#rule`. */
export function objectLink(name) {
  const [object] = name.split("#");
  const kind = /^(\w+)\//.exec(object)?.[1] ?? "";
  if (kind.endsWith("route") || kind === "ingress") return h("a", { href: href("routes", object) }, name);
  const view = kind.endsWith("policy") ? "policies" : (kind === "gateway" || kind === "ingressclass") && "gateways";
  return view ? h("a", { href: href(view, "", [["namespace", ""], ["filter", object]]) }, name) : name;
}

/** The first few texts, each on a line. @type {(texts: string[], show?: (text: string) => Child) => Child} */
export function stacked(texts, show = code) {
  const all = distinct(texts);
  const more = all.length > MAX_STACKED && muted(`and ${whole(all.length - MAX_STACKED)} more`);
  return [all.slice(0, MAX_STACKED).map((text) => h("div", {}, show(text))), more];
}

/** @type {(label: string, control: HTMLElement) => HTMLElement} */
export const field = (label, control) => h("label", { class: "field" }, h("span", {}, label), control);

/** It starts with the value that the address has for `name`. @type {(name: string, placeholder: string) => HTMLInputElement} */
export const input = (name, placeholder) => h("input", { name, placeholder, value: param(name), autocomplete: "off", spellcheck: "false" });

/** A search field whose text is kept in the address. @param {string} placeholder @param {() => void} changed */
export function filterBox(placeholder, changed) {
  const control = input("filter", placeholder);
  const read = () => control.value.toLowerCase().split(/\s+/).filter(Boolean);
  let words = read();
  control.type = "search";
  control.setAttribute("aria-keyshortcuts", "/");
  control.addEventListener("input", () => {
    words = read();
    changed();
    setParams([["filter", control.value]]);
  });
  return { element: field("Filter", control), matches: (/** @type {string} */ text) => words.every((word) => text.toLowerCase().includes(word)) };
}

/** @type {(label: string, value: Child, tone?: string, note?: Child) => HTMLElement} */
export const tile = (label, value, tone = "", note = "") =>
  h("div", { class: "tile" }, h("dt", {}, label), h("dd", { class: tone }, value, h("small", {}, note)));

/** @param {string} severity */
export const severityTone = (severity) => (severity === "error" || severity === "failing" ? "bad" : "warn");

/** @param {string} label */
export function problemsTable(label) {
  /** @type {Column<Problem>[]} */
  const columns = [
    { title: "Severity", cell: ({ severity, code }) => badge(`${severity} ${code}`.trim(), severityTone(severity)) },
    { title: "Object", cell: ({ object }) => objectLink(object) || muted("–") },
    { title: "Message", cell: ({ message, place, effects }) => [message, place && h("div", { class: "muted" }, code(place)), effectLines(effects ?? [])], style: "message" },
  ];
  return new Table(label, columns, (problem) => `${problem.code} ${problem.object} ${problem.place}`);
}

/** The findings that follow from a problem. @param {Problem[]} effects */
function effectLines(effects) {
  const shown = effects.slice(0, MAX_EFFECTS).map((it) => h("div", { class: "muted" }, `→ ${it.code} `, objectLink(it.object), `: ${it.message}`));
  return [shown, effects.length > MAX_EFFECTS && h("div", { class: "muted" }, `→ and ${effects.length - MAX_EFFECTS} more`)];
}

/** @type {(entries: [string | SVGElement, string][]) => HTMLElement} Pairs of a line's class or a symbol, and its meaning. */
export const legend = (entries) =>
  h("ul", { class: "legend" }, entries.map(([style, meaning]) => h("li", {}, typeof style === "string" ? h("span", { class: `swatch ${style}` }) : style, meaning)));

/**
 * The choice of one item of a diagram: by a list for the keyboard, or by a click on an element with `data-name`.
 * @param {string} label
 * @param {HTMLElement} diagram
 * @param {() => void} changed
 */
export function picker(label, diagram, changed) {
  const select = h("select", {}, h("option", { value: "" }, "All"));
  const key = label.toLowerCase();
  /** @param {string} name */
  const choose = (name) => {
    setParams([[key, name]]);
    changed();
  };
  select.addEventListener("change", () => choose(select.value));
  diagram.addEventListener("click", ({ target }) => {
    const name = (target instanceof Element && target.closest("[data-name]")?.getAttribute("data-name")) || "";
    choose(name === select.value ? "" : name);
  });
  return {
    element: field(label, select),
    /** Updates the list, and returns the chosen name or an empty string. @param {string[]} names */
    offer(names) {
      const chosen = nameParam(key);
      const all = ["", ...names, ...(chosen && !names.includes(chosen) ? [chosen] : [])];
      patch(select, all.map((name) => h("option", { value: name, "data-key": name }, name || "All")));
      if (select.value !== chosen) select.value = chosen;
      return chosen;
    },
  };
}
