// One route: its rules and policies, its backends with their endpoints, and its findings.

import { href } from "./address.js";
import { get } from "./api.js";
import { reportMissing } from "./banners.js";
import { watchRoutes } from "./catalog.js";
import { h, patch } from "./dom.js";
import { trafficColumns, trafficTiles } from "./figures.js";
import { backends, compare, distinct, duration, groupBy, host, parent, percent, policies, qualified, reference, some, whole } from "./format.js";
import { emptyText, mesh, watchHealth } from "./health.js";
import { poll } from "./live.js";
import { badge, card, code, muted, problemsTable, stacked } from "./parts.js";
import { policyTables } from "./policies.js";
import { failureProblems, fromFinding } from "./problems.js";
import { Table } from "./table.js";
import { sum, watchTraffic } from "./traffic.js";

const ENDPOINTS_POLL_MS = 2000;
const POLICIES_POLL_MS = 500;
const MAX_LISTED = 6;
/** The states of a backend whose traffic would wait for a pod. They are no faults. */
const WITHOUT_POD = ["asleep", "waking", "closing", "waiting"];

/** @type {View} */
export function routeView(root, signal, name) {
  /** @type {Route[][]} */
  let rules = [];
  /** @type {Top | undefined} */
  let top;
  const own = (/** @type {RouteTraffic} */ traffic) => reference(traffic) === name;
  const namespaced = name.slice(name.indexOf("/") + 1);
  // The name comes from the address, so it is shown only once a route has it.
  const title = h("h1", {}, "Route");
  const summary = h("p", { class: "muted" }, "Loading…");
  const tiles = h("dl", { class: "tiles" });
  const ruleTable = rulesTable((rule) => top?.rules.find((traffic) => own(traffic) && traffic.rule === rule)?.stats);
  /** @type {Route[] | undefined} */
  let lines;
  const endpoints = endpointsTable();
  const split = backendsTable();
  /** @type {Finding[]} */
  let ownFindings = [];
  const findings = problemsTable("Findings");
  const failures = problemsTable("Recent errors");
  const failureCard = card("Recent errors", failures.element);
  const tap = h("a", { class: "button", href: href("tap", "", [["namespace", ""], ["route", namespaced]]) }, "Tap this route");
  root.append(
    h("div", { class: "heading" }, h("div", {}, h("a", { href: href("routes") }, "← All routes"), title, summary), tap),
    tiles,
    failureCard,
    card("Rules and policies", ruleTable.element),
    policyCards(signal, name, () => lines),
    card("Traffic by backend", split.element),
    card("Endpoints", endpoints.element),
    card("Findings", findings.element),
  );
  const render = () => {
    patch(tiles, trafficTiles(top && (top.routes.find(own)?.stats ?? null), name));
    ruleTable.update(rules, "No rule is served.");
    split.update(withShares(top?.backends.filter(own) ?? []), "No traffic to a backend was reported.");
    const failed = failureProblems(mesh).filter((it) => it.object === name);
    failureCard.hidden = !failed.length;
    failures.update(failed, "");
    findings.update(ownFindings.map(fromFinding), emptyText("findings", "No findings."));
  };
  watchHealth(signal, render);
  watchRoutes(signal, (routes) => {
    const route = routes.find((route) => route.name === name);
    lines = route?.lines;
    rules = [...groupBy(lines ?? [], (line) => String(line.rule)).values()].sort(([a], [b]) => a.rule - b.rule);
    patch(title, route?.name ?? "No such route");
    patch(summary, route ? attachments(route.lines) : "It may have been deleted.");
    ownFindings = route?.findings ?? [];
    render();
  });
  watchTraffic(signal, ["rules"], (latest) => {
    top = latest;
    render();
  });
  poll("the endpoints", ENDPOINTS_POLL_MS, signal, async (active) => {
    const response = await get("endpoints", active, [["route", namespaced]]);
    const empty = response.emptyBackends.map((backend) => ({ backend, address: "", pod: "", node: "", state: "no endpoints", loads: [] }));
    reportMissing("endpoints", response.missing);
    endpoints.update([...empty, ...response.endpoints], "The route has no backends.");
  });
}

/**
 * One card for each set of policies, with the rules and listeners that have it. They are loaded again when `current`
 * returns other lines.
 * @type {(signal: AbortSignal, name: string, current: () => Route[] | undefined) => HTMLElement}
 */
function policyCards(signal, name, current) {
  const element = h("div");
  /** @type {Route[] | undefined} */
  let loadedFor;
  let shown = "";
  poll("the policies", POLICIES_POLL_MS, signal, async (active) => {
    const lines = current();
    if (lines === loadedFor) return;
    const first = lines?.[0];
    const routes = first ? (await get("route", active, [["namespace", first.namespace], ["name", first.name]])).routes : [];
    const covered = routes.filter((line) => reference(line) === name && line.applied);
    loadedFor = lines;
    // Every revision brings new lines, and most change nothing here.
    if (shown === JSON.stringify(covered)) return;
    shown = JSON.stringify(covered);
    element.replaceChildren(...[...groupBy(covered, (line) => JSON.stringify(line.applied)).values()].map((group) => {
      const rules = distinct(group.map((line) => `#${line.rule}`)).sort(compare);
      const listeners = distinct(group.map((line) => `${parent(line)} (${line.listener})`));
      const title = `Policies of ${rules.length > 1 ? "rules" : "rule"} ${some(rules, MAX_LISTED)} `;
      return card([title, muted(`on ${some(listeners, MAX_LISTED)}`)], policyTables(group[0].applied));
    }));
  });
  return element;
}

/** @param {Route[]} lines */
function attachments(lines) {
  const parents = [...groupBy(lines, parent)].map(([name, attached]) => {
    const ports = distinct(attached.map((line) => `${line.protocol} ${line.port}`)).join(", ");
    return `${name} (${ports})${attached[0].clients && ` for clients in ${attached[0].clients}`}`;
  });
  return lines.length ? `Attached to ${some(parents, MAX_LISTED)}` : "Not served; the findings say why.";
}

/** @type {(traffic: (rule: number) => Stats | null | undefined) => Table<Route[]>} */
function rulesTable(traffic) {
  /** @type {Column<Route[]>[]} */
  const columns = [
    { title: "Rule", cell: ([first]) => [`#${first.rule} `, muted(first.ruleName)] },
    { title: "Hosts", cell: (lines) => stacked(lines.map(host)) },
    { title: "Matches", cell: (lines) => stacked(lines.map((line) => `${line.path} ${line.matches}`.trim())) },
    { title: "Backends", cell: (lines) => stacked(lines.flatMap((line) => backends(line).split(", "))) },
    { title: "Policies", cell: (lines) => stacked(lines.map(policies)) },
    ...trafficColumns((/** @type {Route[]} */ [first]) => traffic(first.rule)),
  ];
  return new Table("Rules", columns, ([first]) => String(first.rule));
}

function endpointsTable() {
  /** @param {EndpointInfo} endpoint */
  const state = ({ state, address, loads }) => {
    const ejecting = loads.filter((load) => load.ejected).map((load) => load.node);
    if (ejecting.length) return badge(`ejected by ${some(ejecting, 3)}`, "bad");
    if (WITHOUT_POD.includes(state)) return badge(state, "");
    return badge(state, state === "ready" ? "good" : address && state === "terminating" ? "warn" : "bad");
  };
  /** @param {EndpointInfo} endpoint */
  const latency = ({ loads }) => {
    const slowest = Math.max(0, ...loads.map((load) => load.latencyMs));
    return slowest ? duration(slowest) : muted("–");
  };
  /** @type {Column<EndpointInfo>[]} */
  const columns = [
    { title: "Backend", cell: (endpoint) => qualified("service", endpoint.backend) },
    { title: "Endpoint", cell: (endpoint) => code(endpoint.address) },
    { title: "Pod", cell: (endpoint) => qualified("pod", endpoint.pod, endpoint.backend.split("/")[0]) },
    { title: "Node", cell: (endpoint) => endpoint.node },
    { title: "State", cell: state },
    { title: "In flight", numeric: true, cell: ({ loads }) => whole(loads.reduce((sum, load) => sum + load.inFlight, 0)) },
    { title: "Latency (slowest node)", numeric: true, cell: latency },
  ];
  return new Table("Endpoints", columns, (endpoint) => `${endpoint.backend} ${endpoint.address}`);
}

/** Adds each backend's share of its rule's traffic. @param {BackendTraffic[]} rows */
function withShares(rows) {
  const sorted = rows.toSorted((a, b) => a.rule - b.rule || compare(a.backend, b.backend));
  return sorted.map((row) => ({ ...row, share: (row.stats?.count ?? 0) / (sum(rows.filter(({ rule }) => rule === row.rule)).count || 1) }));
}

function backendsTable() {
  /** @type {Column<BackendTraffic & { share: number }>[]} */
  const columns = [
    { title: "Backend", cell: (row) => qualified("service", row.backend) },
    { title: "Rule", cell: (row) => `#${row.rule}` },
    { title: "Share", numeric: true, cell: (row) => percent(row.share) },
    ...trafficColumns((/** @type {BackendTraffic} */ row) => row.stats),
  ];
  return new Table("Backends", columns, (row) => `${row.rule} ${row.backend}`);
}
