// Rates since the page was opened, drawn as sparklines. When the slots are full, pairs merge and keep their peak.

import { svg } from "./dom.js";
import { age, decimal } from "./format.js";

/** @typedef {{ rate: number, errors: number }} Sample Both are per second. */

const MAX_SLOTS = 48;
const WIDTH = 96;
const HEIGHT = 20;

/** A slot is unset if nothing was measured during it. @type {(Map<string, Sample> | undefined)[]} */
let slots = [];
let slotMs = 2000;
/** @type {number | undefined} */
let start;

/** @type {(index: number, name: string, sample: Sample) => void} */
function keepPeak(index, name, { rate, errors }) {
  const slot = (slots[index] ??= new Map());
  const old = slot.get(name);
  slot.set(name, { rate: Math.max(rate, old?.rate ?? 0), errors: Math.max(errors, old?.errors ?? 0) });
}

/** @type {(series: Map<string, Stats | null>, nowMs: number) => void} */
export function record(series, nowMs) {
  start ??= nowMs;
  while (nowMs - start >= MAX_SLOTS * slotMs) {
    const old = slots;
    slots = [];
    slotMs *= 2;
    old.forEach((slot, index) => slot?.forEach((sample, name) => keepPeak(index >> 1, name, sample)));
  }
  for (const [name, stats] of series) {
    const sample = { rate: stats?.rate ?? 0, errors: stats?.count ? (stats.rate * stats.errors) / stats.count : 0 };
    keepPeak(Math.floor((nowMs - start) / slotMs), name, sample);
  }
}

/** The rate of a series, with its errors in red. It has gaps where nothing was measured. @param {string} name */
export function sparkline(name) {
  const samples = Array.from(slots, (slot) => slot && (slot.get(name) ?? { rate: 0, errors: 0 }));
  const peak = Math.max(0, ...samples.map((sample) => sample?.rate ?? 0));
  if (!peak) return undefined;
  const x = (/** @type {number} */ index) => ((index * WIDTH) / samples.length).toFixed(1);
  /** @type {(value: keyof Sample, style: string) => SVGElement} */
  const area = (value, style) => {
    const points = samples.map((sample, index) => {
      if (!sample) return "";
      const y = (HEIGHT * (1 - sample[value] / peak)).toFixed(1);
      const rise = samples[index - 1] ? "" : `M${x(index)} ${HEIGHT}V${y}`;
      const fall = samples[index + 1] ? "" : `H${x(index + 1)}V${HEIGHT}z`;
      return `${rise}L${x(index + 0.5)} ${y}${fall}`;
    });
    return svg("path", { class: style, d: points.join("") });
  };
  const label = `Up to ${decimal(peak)} requests per second in the last ${age((samples.length * slotMs) / 1000)}`;
  const attributes = { class: "sparkline", role: "img", "aria-label": label, viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none" };
  return svg("svg", attributes, svg("title", {}, label), area("rate", "accent"), samples.some((sample) => sample?.errors) && area("errors", "bad"));
}
