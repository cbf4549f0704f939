// Small parts that several views share.

import { h, patch } from "./dom.js";
import { decimal, duration, errorShare, percent } from "./format.js";

/** From this share of errors on, traffic is marked as failing rather than degraded. */
const FAILING_SHARE = 0.05;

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

/** @param {string} name A reference such as `httproute/shop/cart`. */
export const routeLink = (name) => h("a", { href: `#/routes/${encodeURI(name)}` }, name);

/** @type {(label: string, control: HTMLElement) => HTMLElement} */
export const field = (label, control) => h("label", { class: "field" }, h("span", {}, label), control);

/** @type {(name: string, placeholder: string) => HTMLInputElement} */
export const input = (name, placeholder) => h("input", { name, placeholder, autocomplete: "off", spellcheck: "false" });

/** @param {Stats | null | undefined} stats */
export const tone = (stats) => (errorShare(stats) >= FAILING_SHARE ? "bad" : stats?.errors ? "warn" : "");

/** @type {(label: string, value: string, tone?: string) => HTMLElement} */
export const tile = (label, value, tone = "") => h("div", { class: "tile" }, h("dt", {}, label), h("dd", { class: tone }, value));

/** `stats` is `undefined` if traffic is unknown, and `null` if there is none. @param {Stats | null | undefined} stats */
export const trafficTiles = (stats) => [
  tile("Requests per second", stats === undefined ? "–" : decimal(stats?.rate ?? 0)),
  tile("Errors", stats?.count ? percent(errorShare(stats)) : "–", tone(stats)),
  tile("Median latency", stats?.count ? duration(stats.p50Ms) : "–"),
  tile("P99 latency", stats?.count ? duration(stats.p99Ms) : "–"),
];

/** @type {<Row>(of: (row: Row) => Stats | null | undefined) => Column<Row>[]} */
export const trafficColumns = (of) => {
  /** @type {(title: string, value: (stats: Stats) => number, show: (value: number, stats: Stats) => Child) => Column<Parameters<typeof of>[0]>} */
  const column = (title, value, show) => ({
    title,
    numeric: true,
    cell(row) {
      const stats = of(row);
      return stats?.count ? show(value(stats), stats) : muted("–");
    },
    sort(row) {
      const stats = of(row);
      return stats?.count ? value(stats) : -1;
    },
  });
  return [
    column("Req/s", (stats) => stats.rate, decimal),
    column("Errors", errorShare, (share, stats) => (share ? badge(percent(share), tone(stats)) : "0%")),
    column("P50", (stats) => stats.p50Ms, duration),
    column("P99", (stats) => stats.p99Ms, duration),
  ];
};

/** @type {(entries: [string, string][]) => HTMLElement} Pairs of a line's class and its meaning. */
export const legend = (entries) =>
  h("ul", { class: "legend" }, entries.map(([style, meaning]) => h("li", {}, h("span", { class: `swatch ${style}` }), meaning)));

/**
 * The choice of one item of a diagram: by a list for the keyboard, or by a click on an element with `data-name`.
 * @param {string} label
 * @param {HTMLElement} diagram
 * @param {() => void} changed
 */
export function picker(label, diagram, changed) {
  const select = h("select", {}, h("option", { value: "" }, "All"));
  select.addEventListener("change", changed);
  diagram.addEventListener("click", ({ target }) => {
    const name = (target instanceof Element && target.closest("[data-name]")?.getAttribute("data-name")) || "";
    select.value = name === select.value ? "" : name;
    changed();
  });
  return {
    element: field(label, select),
    /** Updates the list, and returns the chosen name or an empty string. @param {string[]} names */
    offer(names) {
      const chosen = select.value;
      const all = ["", ...names, ...(chosen && !names.includes(chosen) ? [chosen] : [])];
      patch(select, all.map((name) => h("option", { value: name, "data-key": name }, name || "All")));
      if (select.value !== chosen) select.value = chosen;
      return chosen;
    },
  };
}
