// The Gateways and Ingress classes: their listeners, served or not, and their findings.

import { href, isSelected } from "./address.js";
import { reportMissing } from "./banners.js";
import { h } from "./dom.js";
import { count, distinct, reference, some, whole } from "./format.js";
import { emptyText, gap, health, mesh, sourceOf, watchHealth } from "./health.js";
import { badge, card, code, filterBox, heading, objectLink } from "./parts.js";
import { findingsCard, listenerFault } from "./problems.js";
import { Table } from "./table.js";

/** @typedef {Listener & { gateway: string, addresses: string[], fault: string }} Row */

const OWN_KINDS = /^(gateway|gatewayclass|gatewayparameters|ingressclass|x?listenerset)\//;
/** Stands for the listeners of a Gateway that was rejected as a whole. @type {Listener} */
const NO_LISTENER = { name: "–", protocol: "", port: 0, hostname: "", routes: 0, sockets: [] };

/** The listeners in the selected namespace, those with a fault first. @returns {Row[]} */
export function listenerRows() {
  const gateways = mesh.gateways?.gateways.filter((gateway) => isSelected(gateway.namespace)) ?? [];
  const rows = gateways.flatMap((gateway) => (gateway.listeners.length ? gateway.listeners : [NO_LISTENER]).map((listener) =>
    ({ ...listener, gateway: reference(gateway), addresses: gateway.addresses, fault: listenerFault(listener) })));
  return rows.sort((a, b) => Number(!a.fault) - Number(!b.fault));
}

/** @param {Row} listener */
function state({ fault, sockets }) {
  const nodes = distinct(sockets.filter((socket) => !socket.error).map((socket) => socket.node)).length;
  if (fault) return [badge(nodes ? "partly down" : "down", "bad"), h("div", { class: "cause" }, fault)];
  return badge(`bound on ${count(nodes, "node")}`, gap(sourceOf("gateways")) ? "" : "good");
}

/** @param {Column<Row>[]} more */
export function listenersTable(...more) {
  /** @param {Row} row */
  const routes = (row) => h("a", { href: href("routes", "", [["namespace", ""], ["filter", `${row.gateway}(${row.name})`]]) }, whole(row.routes));
  /** @type {Column<Row>[]} */
  const columns = [
    { title: "Gateway", cell: (row) => objectLink(row.gateway) },
    { title: "Listener", cell: (row) => row.name },
    { title: "Port", cell: (row) => `${row.protocol} ${row.port || "–"}`, style: "nowrap" },
    { title: "Hostname", cell: (row) => code(row.protocol && (row.hostname || "*")) },
    { title: "State", cell: state },
    ...more,
    { title: "Routes", numeric: true, cell: (row) => (row.protocol ? routes(row) : whole(row.routes)) },
  ];
  return new Table("Listeners", columns, (row) => `${row.gateway} ${row.name}`);
}

/** @type {View} */
export function gatewaysView(root, signal) {
  const bound = (/** @type {Row} */ row) => distinct(row.sockets.filter((socket) => !socket.error).map((socket) => socket.address));
  const listeners = listenersTable({ title: "Addresses", cell: (row) => code(some(row.addresses.length ? row.addresses : bound(row), 1)) });
  const filter = filterBox("Gateway, listener, port or host", render);
  const findings = findingsCard(OWN_KINDS, filter);
  function render() {
    const rows = listenerRows().filter((row) => filter.matches(`${row.gateway} ${row.name} ${row.protocol} ${row.port} ${row.hostname}`));
    const shown = new Set(rows.map((row) => row.gateway));
    reportMissing("gateways", sourceOf("gateways").missing);
    listeners.update(rows, emptyText("gateways", "No listener matches."));
    findings.update(health.problems, shown, emptyText("findings", "No findings."));
  }
  root.append(
    heading("Gateways", "The listeners of each Gateway and Ingress class.", filter.element),
    card("Listeners", listeners.element),
    findings.element,
  );
  watchHealth(signal, render);
}
