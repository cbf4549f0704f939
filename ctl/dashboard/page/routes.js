// The list of routes, with live rate, errors and latency.

import { watchRoutes } from "./catalog.js";
import { h, patch } from "./dom.js";
import { count, distinct, host, reference, some, whole } from "./format.js";
import { watchTraffic } from "./live.js";
import { badge, card, code, field, heading, input, routeLink, tile, trafficColumns, trafficTiles } from "./parts.js";
import { Table } from "./table.js";

/** @import { RouteObject } from "./catalog.js" */

/** @type {Map<string, Stats | null>} */
let traffic = new Map();

// The filter and the table outlive the view, so that they are unchanged after a look at one route.
const filter = input("filter", "Name, host, path or backend");
filter.type = "search";
filter.setAttribute("aria-keyshortcuts", "/");

/** @type {Table<RouteObject>} */
const table = new Table(
  "Routes",
  [
    { title: "Route", cell: (route) => [routeLink(route.name), state(route)], sort: (route) => route.name },
    { title: "Hosts", cell: (route) => code(some(distinct(route.lines.map(host)), 1)) },
    { title: "Paths", cell: (route) => code(some(distinct(route.lines.map((line) => line.path)).filter(Boolean), 2)) },
    ...trafficColumns((/** @type {RouteObject} */ route) => traffic.get(route.name)),
  ],
  (route) => route.name,
  "Req/s",
);

/** @param {RouteObject} route */
function state({ lines, findings }) {
  if (!lines.length) return [" ", badge("not served", "bad")];
  const tone = findings.some((finding) => finding.severity === "error") ? "bad" : "warn";
  return findings.length > 0 && [" ", badge(count(findings.length, "finding"), tone)];
}

/** @type {View} */
export function routesView(root, signal) {
  /** @type {RouteObject[] | undefined} */
  let routes;
  /** @type {Top | undefined} */
  let top;
  traffic = new Map();
  const tiles = h("dl", { class: "tiles" });
  const render = () => {
    const words = filter.value.toLowerCase().split(/\s+/);
    const matching = routes?.filter((route) => words.every((word) => route.text.includes(word)));
    const total = routes ? whole(routes.length) : "–";
    const unrouted = traffic.get("");
    patch(
      tiles,
      tile("Routes", matching && matching.length !== routes?.length ? `${whole(matching.length)} of ${total}` : total),
      trafficTiles(top?.total),
      tile("Matched no route", top ? `${unrouted?.rate.toFixed(1) ?? 0}/s` : "–"),
    );
    if (matching) table.update(matching, routes?.length ? "No route matches the filter." : "There are no routes.");
  };
  root.append(heading("Routes", "Traffic on all nodes over the last 10 seconds.", field("Filter", filter)), tiles, card("", table.element));
  render();
  filter.addEventListener("input", () => {
    render();
    table.rewind();
  }, { signal });
  watchRoutes(signal, (latest) => {
    routes = latest;
    render();
  });
  watchTraffic(signal, ["routes"], (latest) => {
    top = latest;
    traffic = new Map(top?.routes.map((route) => [reference(route), route.stats]));
    render();
  });
}
