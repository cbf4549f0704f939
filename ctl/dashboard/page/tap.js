// Requests and connections as they happen. The stream is open only from Start until Stop, or until the view is left.

import { address, setParams } from "./address.js";
import { reportMissing, warn } from "./banners.js";
import { h, patch } from "./dom.js";
import { clock, count, duration, qualified, whole } from "./format.js";
import { follow } from "./live.js";
import { badge, card, code, field, heading, input, muted, objectLink } from "./parts.js";
import { Table } from "./table.js";

/** @typedef {TapEvent & { id: number, policyName?: string, egress?: string }} Row */

/** Older events are discarded. */
const MAX_EVENTS = 500;
const FILTERS = [
  ["route", "Route", "shop/cart"],
  ["host", "Host", "*.example.com"],
  ["path", "Path prefix", "/cart"],
  ["status", "Status", "503 or 5xx"],
  ["source", "Source", "IP, namespace or pod"],
  ["destination", "Destination", "IP, namespace or Service"],
];

/** @type {Column<Row>[]} */
const COLUMNS = [
  { title: "Time", cell: (event) => clock(event.ts * 1000) },
  { title: "Result", cell: outcome },
  { title: "Request", cell: (event) => h("button", { type: "button", value: event.id, title: "Show details" }, code(request(event))), style: "request" },
  { title: "Route", cell: decidedBy },
  { title: "Source", cell: (event) => [qualified("pod", event.srcPod) || event.srcIp, " ", h("small", {}, `via ${event.node}`)] },
  { title: "Destination", cell: (event) => [destinationPod(event) || event.dst || muted("–"), " ", event.dstNode && h("small", {}, `on ${event.dstNode}`)] },
  { title: "Duration", numeric: true, cell: (event) => (event.egress ? muted("–") : duration(event.durUs / 1000)) },
];

/** A rejected request can lack its method. @param {Row} event */
const request = (event) => `${event.method || (event.kind === "http" ? "?" : event.kind.toUpperCase())} ${target(event)}`;

/** Traffic that leaves the cluster has a host only if its client has looked one up. @param {Row} event */
function target({ egress, host, path, dst }) {
  if (!egress) return host + path;
  return host ? host + dst.slice(dst.lastIndexOf(":")) : dst;
}

/** The route or, for traffic that leaves the cluster, the EgressPolicy. @param {Row} event */
function decidedBy({ egress, policyName, route, routeKind }) {
  if (egress) return objectLink(`egresspolicy/${policyName}`);
  return route && routeKind ? objectLink(`${routeKind.toLowerCase()}/${route}`) : muted(route || "–");
}

/** All that is known of one event. @param {Row} event */
function details(event) {
  const values = {
    Request: code(request(event)),
    ...Object.fromEntries(COLUMNS.filter((column) => column.title !== "Request").map((column) => [column.title, column.cell(event)])),
    Policy: event.policyName,
    Gateway: event.gateway,
    Protocol: event.protocol,
    Backend: qualified("service", event.backend),
    Endpoint: event.dst,
    Via: event.via,
    Retries: whole(event.retries),
    Bytes: `${whole(event.reqBytes)} from the client, ${whole(event.respBytes)} to it`,
  };
  return Object.entries(values).map(([name, value]) => value && [h("dt", { class: "muted" }, name), h("dd", {}, value)]);
}

/** A side panel that opens when a request in `table` is pressed. @type {(table: HTMLElement, rows: () => Row[]) => HTMLElement} */
function detailsPanel(table, rows) {
  const list = h("dl");
  const close = h("button", { type: "button" }, "Close");
  const panel = h("dialog", { "aria-label": "Event" }, close, list);
  close.addEventListener("click", () => panel.close());
  table.addEventListener("click", ({ target }) => {
    const id = target instanceof Element && target.closest("button")?.value;
    const event = rows().find((row) => String(row.id) === id);
    if (!event) return;
    patch(list, details(event));
    panel.showModal();
  });
  return panel;
}

/** @param {Row} event */
function destinationPod({ dstPod, dstWorkload, backend }) {
  return qualified("pod", dstPod, [dstWorkload, backend].find((name) => name.includes("/"))?.split("/")[0]);
}

/** @param {Row} event */
function outcome({ kind, phase, status, reason, egress }) {
  if (egress) return badge(egress, egress === "allowed" ? "good" : egress === "denied" ? "bad" : "warn");
  const why = reason !== "ok" && [" ", h("small", {}, reason)];
  if (kind !== "http") return [badge(phase === "open" ? "open" : "closed"), why];
  const tone = status >= 500 ? "bad" : status >= 400 || !status ? "warn" : "good";
  return [badge(status ? String(status) : "no response", tone), why];
}

/** The argument is a route to filter by. @type {View} */
export function tapView(root, signal, route) {
  /** @type {AbortController | undefined} */
  let running;
  /** @type {Row[]} */
  let rows = [];
  let [received, dropped] = [0, 0];
  const inputs = FILTERS.map(([name, , example]) => input(name, example));
  inputs[0].value ||= route;
  const submit = h("button", { class: "primary" }, "Start");
  const stopButton = h("button", { type: "button" }, "Stop");
  const form = h("form", { class: "tap" }, inputs.map((control, index) => field(FILTERS[index][1], control)), submit, stopButton);
  const state = h("span", { role: "status" });
  const totals = h("span", { class: "muted" });
  const table = new Table("Events", COLUMNS, (event) => String(event.id));

  /** @param {string} text @param {string} [tone] */
  function render(text, tone) {
    patch(submit, running ? "Restart" : "Start");
    stopButton.setAttribute("aria-disabled", String(!running));
    patch(state, badge(text, tone));
    patch(totals, received > 0 && count(received, "event"), dropped > 0 && `; ${whole(dropped)} more dropped by the rate limit or a slow page`);
    table.update(rows, running ? "No matching traffic yet." : "Choose filters, if any, and press Start.");
  }
  function stop() {
    running?.abort();
    running = undefined;
    reportMissing("tap", []);
    warn("tap", "");
    render("stopped");
  }
  /** @param {Streams["tap"]} message */
  function receive({ base: message, details }) {
    rows = [...message.events.map((event, index) => ({ ...event, ...details?.[index], id: received++ })).reverse(), ...rows].slice(0, MAX_EVENTS);
    dropped += message.dropped;
    warn("tap", "");
    render(`watching ${count(message.nodes, "node")}`, "good");
  }
  /** @param {string} problem @param {boolean} final */
  function failed(problem, final) {
    if (final) stop();
    else render("reconnecting", "warn");
    warn("tap", `Cannot tap: ${problem}`);
  }

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    stop();
    running = new AbortController();
    [rows, received, dropped] = [[], 0, 0];
    render("connecting");
    table.rewind();
    /** @type {Params} */
    const filters = inputs.map((control) => [control.name, control.value.trim()]);
    // The route is among the filters from here on.
    address.argument = "";
    setParams(filters);
    void follow("tap", running.signal, [...filters, ["namespace", address.namespace]], receive, failed);
  });
  stopButton.addEventListener("click", stop);
  signal.addEventListener("abort", stop);
  root.append(heading("Tap", "Requests and connections on all nodes as they happen, the newest first."), card("", form), card(["Events ", state, " ", totals], table.element));
  root.append(detailsPanel(table.element, () => rows));
  render("stopped");
}
