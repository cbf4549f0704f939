// Draws calls from left to right, with each workload in the column after its first caller.

import { h, isNarrow, svg } from "./dom.js";
import { tone } from "./figures.js";
import { compare, count, decimal, distinct, errorShare, groupBy, percent, shorten } from "./format.js";

/** @typedef {{ x: number, y: number }} Point */

/** With more calls, only failing ones and the busiest are drawn. */
const MAX_CALLS = 60;
/** Longer chains of calls continue in the last column. */
const MAX_COLUMNS = 5;
const BOX_HEIGHT = 56;
const ROW = 66;
/** The sizes for each layout. On a phone two columns fit, and further ones scroll; text never shrinks. */
const WIDE = { box: 190, gap: 44, letters: 23 };
const NARROW = { box: 142, gap: 44, letters: 17 };
const sizes = () => (isNarrow() ? NARROW : WIDE);
/** Up to this many rows, short columns are spread over the height. In a taller graph they stay in view at the top. */
const MAX_SPREAD_ROWS = 10;
/** Room on the right for calls within the last column. */
const MARGIN = 32;
/** The width that the columns spread over, if they fit. */
const WIDTH = 1150;

const LOCK = "M-4.5 -1h9v6.5h-9zM-2.5 -1v-2a2.5 2.5 0 0 1 5 0v2";
const OPEN_LOCK = "M-4.5 -1h9v6.5h-9zM2 -1v-3a2.5 2.5 0 0 1 5 0v1";
const NO_ENTRY = "M-4 4a5.6 5.6 0 0 1 8 -8a5.6 5.6 0 0 1 -8 8l8 -8";

/** @type {(style: string, shape: string, at?: Point) => SVGElement} */
const mark = (style, shape, { x, y } = { x: 10, y: 10 }) =>
  svg("g", { class: `mark ${style}`, transform: `translate(${x} ${y})` }, svg("circle", { r: 9 }), svg("path", { d: shape }));

/** @type {[string | SVGElement, string][]} */
export const GRAPH_LEGEND = [
  ["busy", "No errors"],
  ["warn", "Some errors"],
  ["bad", "5% errors or more"],
  [svg("svg", {}, mark("denied", NO_ENTRY)), "Denied by a policy"],
  [svg("svg", {}, mark("good", LOCK)), "Encrypted, or on one node"],
  [svg("svg", {}, mark("warn", OPEN_LOCK)), "Outside the tunnel"],
];

/** How a call was sent. Outside the tunnel, it may still have its backend's TLS. @type {(stats: Stats | null) => Label} */
export function encryption(stats) {
  if (stats?.direct) return { text: `${percent(stats.direct / (stats.direct + stats.tunneled + stats.local))} outside the tunnel`, style: "warn" };
  if (!stats || stats.known < stats.count) return { text: "unknown", style: "" };
  if (!stats.tunneled && !stats.local) return { text: "not sent", style: "" };
  return { text: stats.tunneled ? "encrypted" : "on one node", style: "good" };
}

/** @type {(call: Call, from: Point, to: Point, weight: number) => SVGElement} */
function edge({ source, destination, stats }, from, to, weight) {
  const style = stats?.denied && stats.denied >= stats.errors ? "denied" : tone(stats) || "busy";
  const sent = encryption(stats);
  const denied = stats?.denied ? `, ${percent(stats.denied / stats.known)} denied` : "";
  const title = `${source} → ${destination}: ${decimal(stats?.rate ?? 0)}/s, ${percent(errorShare(stats))} errors${denied}, ${sent.text}`;
  const points = curve(from, to);
  const [start, ...rest] = points.map(({ x, y }) => `${x} ${y}`);
  const attributes = { class: `line ${style}`, d: `M${start}C${rest.join(" ")}`, "marker-end": `url(#arrow-${style})`, "stroke-width": 1.25 + 2.5 * weight };
  return svg(
    "g",
    {},
    svg("path", attributes, svg("title", {}, title)),
    sent.style && mark(sent.style, sent.style === "good" ? LOCK : OPEN_LOCK, along(points, 0.7)),
    denied && mark("denied", NO_ENTRY, along(points, sent.style ? 0.35 : 0.7)),
  );
}

/** @type {(calls: Call[], chosen: string, enrollment: (name: string) => Label) => Child} */
export function callGraph(calls, chosen, enrollment) {
  const { box: boxWidth, gap } = sizes();
  const rate = (/** @type {Call} */ call) => call.stats?.rate ?? 0;
  const failing = (/** @type {Call} */ call) => Number(Boolean(call.stats?.errors || call.stats?.denied));
  const drawn = calls.toSorted((a, b) => failing(b) - failing(a) || rate(b) - rate(a)).slice(0, MAX_CALLS);
  const columns = arrange(drawn);
  const room = Math.min(WIDTH, innerWidth - 130) - boxWidth;
  const step = Math.max(boxWidth + gap, Math.min(boxWidth + 300, room / Math.max(1, columns.length - 1)));
  const rows = Math.max(...columns.map((names) => names.length));
  const places = new Map(columns.flatMap((names, column) =>
    names.map((name, row) => [name, { x: column * step, y: (row + 0.5) * ROW * Math.max(1, Math.min(rows, MAX_SPREAD_ROWS) / names.length) }])));
  const place = (/** @type {string} */ name) => /** @type {Point} */ (places.get(name));
  const busiest = Math.max(1, ...drawn.map(rate));
  const lines = drawn.toReversed().map((call) => edge(call, place(call.source), place(call.destination), rate(call) / busiest));
  const [incoming, outgoing] = [groupBy(drawn, (call) => call.destination), groupBy(drawn, (call) => call.source)];
  const boxes = [...places].map(([name, at]) => {
    const own = incoming.get(name) ?? outgoing.get(name) ?? [];
    return box(name, at, own.reduce((sum, call) => sum + rate(call), 0), name === chosen, enrollment(name));
  });
  const width = (columns.length - 1) * step + boxWidth + MARGIN;
  const height = rows * ROW;
  const label = `Graph of ${count(places.size, "workload")}. The table of calls has the same data.`;
  return [
    svg("svg", { role: "img", "aria-label": label, width, height, viewBox: `-2 0 ${width} ${height}` }, svg("defs", {}, ["busy", "warn", "bad", "denied"].map(arrow)), svg("g", {}, lines), boxes),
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

/** The four points of a cubic Bézier curve between two boxes. @type {(from: Point, to: Point) => Point[]} */
function curve(from, to) {
  const right = from.x + sizes().box;
  if (to.x === from.x) return [{ x: right, y: from.y - 12 }, { x: right + 32, y: from.y - 12 }, { x: right + 32, y: to.y + 12 }, { x: right + 2, y: to.y + 12 }];
  const start = to.x > from.x ? { x: right, y: from.y } : { x: from.x, y: from.y + 10 };
  const end = to.x > from.x ? { x: to.x - 2, y: to.y } : { x: to.x + sizes().box + 2, y: to.y + 10 };
  const middle = (start.x + end.x) / 2;
  return [start, { x: middle, y: start.y }, { x: middle, y: end.y }, end];
}

/** The point of a Bézier curve at `t`, from 0 to 1. @type {(points: Point[], t: number) => Point} */
function along(points, t) {
  if (points.length === 1) return points[0];
  return along(points.slice(1).map(({ x, y }, index) => ({ x: points[index].x * (1 - t) + x * t, y: points[index].y * (1 - t) + y * t })), t);
}

/** @param {string} style */
function arrow(style) {
  const size = { markerUnits: "userSpaceOnUse", markerWidth: 11, markerHeight: 11, viewBox: "0 0 10 10", refX: 8, refY: 5 };
  return svg("marker", { id: `arrow-${style}`, class: style, orient: "auto", ...size }, svg("path", { d: "M0 0L10 5L0 10z" }));
}

/** @type {(name: string, at: Point, rate: number, chosen: boolean, enrollment: Label) => SVGElement} */
function box(name, { x, y }, rate, chosen, enrollment) {
  const { box: width, letters } = sizes();
  const split = name.indexOf("/") + 1;
  return svg(
    "g",
    { class: chosen ? "box chosen" : "box", transform: `translate(${x} ${y - BOX_HEIGHT / 2})`, "data-name": name, "data-key": name },
    svg("title", {}, name),
    svg("rect", { width, height: BOX_HEIGHT, rx: 6 }),
    svg("text", { class: "note", x: 8, y: 12 }, shorten(name.slice(0, split).replace("serviceaccount", "account"), letters - 4)),
    svg("text", { class: "note", x: width - 8, y: 12, "text-anchor": "end" }, `${decimal(rate)}/s`),
    svg("text", { x: 8, y: enrollment.text ? 28 : 35 }, shorten(name.slice(split), letters)),
    svg("text", { class: `small enrollment ${enrollment.style}`, x: 8, y: 44 }, enrollment.text),
  );
}
