// The routes and their findings, shared by the list and the page of one route.

import { get } from "./api.js";
import { backends, compare, distinct, groupBy, host, namespaceOf, parent, reference, revisionKey } from "./format.js";
import { mesh, watchHealth } from "./health.js";
import { poll } from "./live.js";

const ROUTES_POLL_MS = 1000;

/**
 * @typedef {object} RouteObject
 * @property {string} name Such as `httproute/shop/cart`.
 * @property {string} namespace
 * @property {Route[]} lines One for each match on each listener; none if the route is not served.
 * @property {Finding[]} findings
 * @property {string} text What the filter searches.
 */

/** @type {Map<string, Route[]> | undefined} */
let served;
/** @type {Finding[]} */
let findings = [];
/** The revisions that `served` is good for. The status can lag behind the list. @type {string[]} */
let fetchedAt = [];
/** @type {RouteObject[] | undefined} */
let objects;
/** @type {string[]} */
export let routeNamespaces = [];

/** Calls `changed` with all routes in the order of their names. @type {(signal: AbortSignal, changed: (routes: RouteObject[]) => void) => void} */
export function watchRoutes(signal, changed) {
  const rebuild = () => {
    if (served) changed((objects = combine(served, findings)));
  };
  if (objects) changed(objects);
  poll("the routes", ROUTES_POLL_MS, signal, async (active) => {
    const current = revisionKey(mesh.status?.head ?? null);
    if (fetchedAt.includes(current)) return;
    const { head, routes } = await get("routes", active);
    served = groupBy(routes, reference);
    routeNamespaces = distinct(routes.map((route) => route.namespace));
    fetchedAt = [current, revisionKey(head)];
    rebuild();
  });
  watchHealth(signal, () => {
    const latest = mesh.findings?.findings ?? findings;
    if (latest === findings) return;
    findings = latest;
    rebuild();
  });
}

/** @type {(routes: Map<string, Route[]>, all: Finding[]) => RouteObject[]} */
function combine(routes, all) {
  const byRoute = groupBy(all.filter(({ kind }) => kind.endsWith("Route") || kind === "Ingress"), reference);
  return distinct([...routes.keys(), ...byRoute.keys()]).sort(compare).map((name) => {
    const lines = routes.get(name) ?? [];
    const text = [name, ...lines.map((line) => `${host(line)}${line.path} ${backends(line)} ${parent(line)}(${line.listener})`)].join(" ");
    return { name, namespace: namespaceOf(name), lines, findings: byRoute.get(name) ?? [], text };
  });
}
