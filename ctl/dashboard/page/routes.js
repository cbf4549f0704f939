// The list of routes, with live rate, errors and latency.

import { address, isSelected } from "./address.js";
import { watchRoutes } from "./catalog.js";
import { h, patch } from "./dom.js";
import { totalTiles, trafficColumns } from "./figures.js";
import { count, decimal, distinct, host, reference, some, whole } from "./format.js";
import { health } from "./health.js";
import { sparkline } from "./history.js";
import { badge, card, code, filterBox, heading, objectLink, tile } from "./parts.js";
import { Table } from "./table.js";
import { watchTraffic } from "./traffic.js";

/** @import { RouteObject } from "./catalog.js" */

/** @param {(route: RouteObject) => Stats | null | undefined} traffic */
function routesTable(traffic) {
  /** @type {Column<RouteObject>[]} */
  const columns = [
    { title: "Route", cell: (route) => [objectLink(route.name), state(route)], sort: (route) => route.name },
    { title: "Hosts", cell: (route) => code(some(distinct(route.lines.map(host)), 1)), style: "wide-only" },
    { title: "Paths", cell: (route) => code(some(distinct(route.lines.map((line) => line.path)).filter(Boolean), 1)), style: "wide-only" },
    { title: "Trend", cell: (route) => sparkline(route.name), style: "trend" },
    ...trafficColumns(traffic),
  ];
  return new Table("Routes", columns, (route) => route.name, "Req/s");
}

/** @param {RouteObject} route */
function state({ name, lines, findings }) {
  if (!lines.length) return [" ", badge("not served", "bad")];
  if (health.problems.some((it) => it.severity === "failing" && it.object === name)) return [" ", badge("failing", "bad")];
  const tone = findings.some((finding) => finding.severity === "error") ? "bad" : "warn";
  return findings.length > 0 && [" ", badge(count(findings.length, "finding"), tone)];
}

/** @type {View} */
export function routesView(root, signal) {
  /** @type {RouteObject[] | undefined} */
  let routes;
  /** @type {Top | undefined} */
  let top;
  /** @type {Map<string, Stats | null>} */
  let traffic = new Map();
  const table = routesTable((route) => traffic.get(route.name));
  const tiles = h("dl", { class: "tiles" });
  const filter = filterBox("Name, host, path, backend or Gateway", () => {
    render();
    table.rewind();
  });
  function render() {
    const matching = routes?.filter((route) => isSelected(route.namespace) && filter.matches(route.text));
    const total = routes ? whole(routes.length) : "–";
    const unrouted = top && !address.namespace && `${decimal(traffic.get("")?.rate ?? 0)}/s match none`;
    const shown = matching && matching.length !== routes?.length ? `${whole(matching.length)} of ${total}` : total;
    patch(tiles, tile("Routes", shown, "", unrouted), totalTiles(top));
    if (matching) table.update(matching, routes?.length ? "No route matches the filter and the namespace." : "There are no routes.");
  }
  root.append(heading("Routes", "Traffic on all nodes over the last 10 seconds.", filter.element), tiles, card("", table.element));
  render();
  watchRoutes(signal, (latest) => {
    routes = latest;
    render();
  });
  watchTraffic(signal, [], (latest) => {
    top = latest;
    traffic = new Map(top?.routes.map((route) => [reference(route), route.stats]));
    render();
  });
}
