// Traffic figures as tiles and as columns of a table.

import { address } from "./address.js";
import { h, svg } from "./dom.js";
import { decimal, duration, errorShare, percent } from "./format.js";
import { sparkline } from "./history.js";
import { badge, muted, tile } from "./parts.js";
import { selectedTotal, totalSeries } from "./traffic.js";

/** From this share of errors on, traffic is marked as failing rather than degraded. */
const FAILING_SHARE = 0.05;

/** @type {{ field: keyof Outcomes, name: string, style: string }[]} */
const CLASSES = [
  { field: "successes", name: "2xx", style: "good" },
  { field: "redirects", name: "3xx", style: "accent" },
  { field: "clientErrors", name: "4xx", style: "warn" },
  { field: "serverErrors", name: "5xx", style: "bad" },
];

/** @param {Stats | null | undefined} stats */
export const tone = (stats) => (errorShare(stats) >= FAILING_SHARE ? "bad" : stats?.errors ? "warn" : "");

/** @param {Stats | null | undefined} stats */
export const refusedShare = (stats) => (stats?.known ? stats.refused / stats.known : 0);

/** The classes that occurred, each with its share of the responses. @param {Stats | null | undefined} stats */
function statusClasses(stats) {
  if (!stats) return [];
  const total = CLASSES.reduce((sum, { field }) => sum + stats[field], 0);
  return CLASSES.filter(({ field }) => stats[field]).map(({ field, name, style }) => {
    const share = stats[field] / total;
    return { style, share, text: `${name} ${percent(share)}` };
  });
}

/** @param {Stats | null | undefined} stats */
function statusBar(stats) {
  const classes = statusClasses(stats);
  if (!classes.length) return muted(stats?.count && !stats.known ? "?" : "–");
  const label = classes.map(({ text }) => text).join(", ");
  let end = 0;
  const parts = classes.map(({ style, share }) => {
    end += share;
    return svg("rect", { class: style, x: `${100 * (end - share)}%`, width: `${100 * share}%`, height: "100%" });
  });
  return svg("svg", { class: "statuses", role: "img", "aria-label": label }, svg("title", {}, label), parts);
}

/**
 * `stats` is `undefined` if traffic is unknown, and `null` if there is none.
 * @type {(stats: Stats | null | undefined, series: string, latencyLabel?: string) => HTMLElement[]}
 */
export const trafficTiles = (stats, series, latencyLabel = "P99 latency") => [
  tile("Requests per second", stats === undefined ? "–" : decimal(stats?.rate ?? 0), "", sparkline(series)),
  tile("Errors", stats?.count ? percent(errorShare(stats)) : "–", tone(stats), "5xx or aborted"),
  tile("Refused", stats?.known ? percent(refusedShare(stats)) : stats?.count ? "?" : "–", stats?.refused ? "warn" : "", "by meshgate"),
  tile(latencyLabel, stats?.count ? duration(stats.p99Ms) : "–", "", stats?.count ? `median ${duration(stats.p50Ms)}` : ""),
  tile("Status classes", statusBar(stats), "", statusClasses(stats).map(({ style, text }) => [h("span", { class: style }, text), " "])),
];

/** The tiles of the selected namespace. @param {Top | undefined} top */
export const totalTiles = (top) =>
  trafficTiles(top && selectedTotal(top), totalSeries(address.namespace), address.namespace ? "P99, slowest route" : undefined);

/** @type {<Row>(of: (row: Row) => Stats | null | undefined, options?: { outcomes: boolean }) => Column<Row>[]} */
export const trafficColumns = (of, { outcomes } = { outcomes: true }) => {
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
  const details = [
    column("Refused", refusedShare, (share, stats) => (share ? badge(percent(share), "warn") : stats.known ? "0%" : muted("?"))),
    column("Status", (stats) => (stats.clientErrors + stats.serverErrors) / stats.count, (_, stats) => statusBar(stats)),
  ];
  return [
    column("Req/s", (stats) => stats.rate, decimal),
    column("Errors", errorShare, (share, stats) => (share ? badge(percent(share), tone(stats)) : "0%")),
    ...(outcomes ? details : []),
    column("P50", (stats) => stats.p50Ms, duration),
    column("P99", (stats) => stats.p99Ms, duration),
  ];
};
