// Draws calls from left to right, with each workload in the column after its first caller.

import { h, svg } from "./dom.js";
import { compare, count, decimal, distinct, errorShare, groupBy, percent, shorten } from "./format.js";
import { tone } from "./parts.js";

/** @typedef {{ x: number, y: number }} Point */

/** With more calls, only failing ones and the busiest are drawn. */
const MAX_CALLS = 60;
/** Longer chains of calls continue in the last column. */
const MAX_COLUMNS = 5;
const BOX = { width: 190, height: 42 };
const ROW = 54;
/** Up to this many rows, short columns are spread over the height. In a taller graph they stay in view at the top. */
const MAX_SPREAD_ROWS = 10;
const MARGIN = 36;
/** The width that the columns spread over, if they fit. */
const WIDTH = 1180;

/** @type {(calls: Call[], chosen: string) => Child} */
export function callGraph(calls, chosen) {
  const rate = (/** @type {Call} */ call) => call.stats?.rate ?? 0;
  const failing = (/** @type {Call} */ call) => Number(Boolean(call.stats?.errors));
  const drawn = calls.toSorted((a, b) => failing(b) - failing(a) || rate(b) - rate(a)).slice(0, MAX_CALLS);
  const columns = arrange(drawn);
  const step = Math.max(BOX.width + 56, Math.min(BOX.width + 300, (WIDTH - BOX.width) / Math.max(1, columns.length - 1)));
  const rows = Math.max(...columns.map((names) => names.length));
  const places = new Map(columns.flatMap((names, column) =>
    names.map((name, row) => [name, { x: column * step, y: (row + 0.5) * ROW * Math.max(1, Math.min(rows, MAX_SPREAD_ROWS) / names.length) }])));
  const place = (/** @type {string} */ name) => /** @type {Point} */ (places.get(name));
  const busiest = Math.max(1, ...drawn.map(rate));
  const lines = drawn.toReversed().map((call) => {
    const style = tone(call.stats) || "busy";
    const attributes = { class: `line ${style}`, d: curve(place(call.source), place(call.destination)), "marker-end": `url(#arrow-${style})` };
    const title = `${call.source} → ${call.destination}: ${decimal(rate(call))}/s, ${percent(errorShare(call.stats))} errors`;
    return svg("path", { ...attributes, "stroke-width": 1.25 + (2.5 * rate(call)) / busiest }, svg("title", {}, title));
  });
  const [incoming, outgoing] = [groupBy(drawn, (call) => call.destination), groupBy(drawn, (call) => call.source)];
  const boxes = [...places].map(([name, at]) => {
    const own = incoming.get(name) ?? outgoing.get(name) ?? [];
    return box(name, at, own.reduce((sum, call) => sum + rate(call), 0), name === chosen);
  });
  const [width, height] = [(columns.length - 1) * step + BOX.width + 2 * MARGIN, rows * ROW];
  const label = `Graph of ${count(places.size, "workload")}. The table of calls has the same data.`;
  return [
    svg("svg", { role: "img", "aria-label": label, width, height, viewBox: `${-MARGIN} 0 ${width} ${height}` }, svg("defs", {}, ["busy", "warn", "bad"].map(arrow)), svg("g", {}, lines), boxes),
    drawn.length < calls.length && h("p", { class: "muted" }, `Showing the ${MAX_CALLS} failing or busiest of ${count(calls.length, "call")}. Choose a workload to see its calls.`),
  ];
}

/** The names in each column. The order ignores rates, so that boxes stay in place. @param {Call[]} calls */
function arrange(calls) {
  const others = calls.filter((call) => call.source !== call.destination);
  const [callees, callers] = [groupBy(others, (call) => call.source), groupBy(others, (call) => call.destination)];
  const names = distinct(calls.flatMap((call) => [call.source, call.destination])).sort(compare);
  /** @type {string[][]} */
  const columns = [];
  const left = new Set(names);
  let level = names.filter((name) => !callers.has(name));
  for (let depth = 0; left.size; depth++) {
    // What remains is only called from within a cycle.
    if (!level.length) [level, depth] = [[...left].slice(0, 1), 0];
    level.forEach((name) => left.delete(name));
    (columns[Math.min(depth, MAX_COLUMNS - 1)] ??= []).push(...level);
    // Callees follow the order of their callers, which avoids most crossings.
    const called = level.flatMap((name) => (callees.get(name) ?? []).map((call) => call.destination).sort(compare));
    level = distinct(called).filter((name) => left.has(name));
  }
  return columns;
}

/** @type {(from: Point, to: Point) => string} */
function curve(from, to) {
  const right = from.x + BOX.width;
  if (to.x === from.x) return `M${right} ${from.y - 8}C${right + 44} ${from.y - 8} ${right + 44} ${to.y + 8} ${right + 2} ${to.y + 8}`;
  const [start, end, shift] = to.x > from.x ? [right, to.x - 2, 0] : [from.x, to.x + BOX.width + 2, 10];
  const middle = (start + end) / 2;
  return `M${start} ${from.y + shift}C${middle} ${from.y + shift} ${middle} ${to.y + shift} ${end} ${to.y + shift}`;
}

/** @param {string} style */
function arrow(style) {
  const size = { markerUnits: "userSpaceOnUse", markerWidth: 11, markerHeight: 11, viewBox: "0 0 10 10", refX: 8, refY: 5 };
  return svg("marker", { id: `arrow-${style}`, class: style, orient: "auto", ...size }, svg("path", { d: "M0 0L10 5L0 10z" }));
}

/** @type {(name: string, at: Point, rate: number, chosen: boolean) => SVGElement} */
function box(name, { x, y }, rate, chosen) {
  const split = name.indexOf("/") + 1;
  return svg(
    "g",
    { class: chosen ? "box chosen" : "box", transform: `translate(${x} ${y - BOX.height / 2})`, "data-name": name, "data-key": name },
    svg("title", {}, name),
    svg("rect", { ...BOX, rx: 6 }),
    svg("text", { class: "note", x: 10, y: 13 }, shorten(name.slice(0, split), 18)),
    svg("text", { class: "note", x: BOX.width - 10, y: 13, "text-anchor": "end" }, `${decimal(rate)}/s`),
    svg("text", { x: 10, y: 29 }, shorten(name.slice(split), 23)),
  );
}
