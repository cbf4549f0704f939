// Which workload calls which, as a graph and as a table.

import { address, isSelected } from "./address.js";
import { GRAPH_LEGEND, callGraph, encryption } from "./call-graph.js";
import { h, patch } from "./dom.js";
import { trafficColumns } from "./figures.js";
import { compare, distinct, groupBy, namespaceOf, percent } from "./format.js";
import { emptyText, gap, mesh, sourceOf, watchHealth } from "./health.js";
import { badge, card, heading, legend, muted, picker } from "./parts.js";
import { Table } from "./table.js";
import { sum, watchTraffic } from "./traffic.js";

/** @param {Call} call */
const deniedShare = ({ stats }) => (stats?.known ? stats.denied / stats.known : 0);

/** @type {Column<Call>[]} */
const CALL_COLUMNS = [
  { title: "Source", cell: (call) => call.source, sort: (call) => call.source },
  { title: "Destination", cell: (call) => call.destination, sort: (call) => call.destination },
  { title: "Encryption", cell: (call) => encryption(call.stats).text, sort: (call) => encryption(call.stats).text },
  { title: "Denied", numeric: true, cell: (call) => (deniedShare(call) ? badge(percent(deniedShare(call)), "denied") : muted("–")), sort: deniedShare },
  ...trafficColumns((/** @type {Call} */ call) => call.stats),
];

/** @param {Pod} pod */
const workload = (pod) => `serviceaccount/${pod.namespace}/${pod.serviceAccount}`;

/** @type {Column<Pod>[]} */
const POD_COLUMNS = [
  { title: "Pod", cell: (pod) => `pod/${pod.namespace}/${pod.name}`, sort: (pod) => `${pod.namespace}/${pod.name}` },
  { title: "Workload", cell: workload },
  { title: "Node", cell: (pod) => pod.node },
  { title: "Mode", cell: (pod) => pod.mode },
  { title: "State", cell: (pod) => [badge(pod.capture, pod.capture === "captured" ? "good" : "bad"), ` ${pod.problem}`], sort: (pod) => Number(pod.capture === "captured") },
];

/** The state of a workload in the ambient mesh. @type {(name: string, pods?: Pod[]) => Label} */
function enrollment(name, pods) {
  if (!name.startsWith("serviceaccount/")) return { text: "", style: "" };
  if (gap(sourceOf("pods"))) return { text: "enrollment unknown", style: "warn" };
  if (!pods) return { text: "not enrolled", style: "muted" };
  const captured = pods.filter((pod) => pod.capture === "captured").length;
  if (captured < pods.length) return { text: `${captured} of ${pods.length} captured`, style: "bad" };
  return { text: `mesh: ${pods.every((pod) => pod.mode === "strict") ? "strict" : "permissive"}`, style: "good" };
}

/** A Gateway's policy denies before a backend is chosen, so those requests are in no call. @type {(top: Top) => Call[]} */
function earlyDenials({ total, calls, seconds, truncated }) {
  const denied = (total?.denied ?? 0) - sum(calls).denied;
  if (denied <= 0 || truncated) return [];
  return [{ source: "any client", destination: "denied on entry", stats: { ...sum([]), count: denied, known: denied, denied, rate: denied / seconds } }];
}

/** @type {View} */
export function workloadsView(root, signal) {
  /** @type {Call[]} */
  let calls = [];
  /** @type {Call[]} */
  let denials = [];
  let empty = "Measuring…";
  const table = new Table("Calls", CALL_COLUMNS, (call) => `${call.source} ${call.destination}`, "Req/s");
  const podTable = new Table("Pods", POD_COLUMNS, (pod) => `${pod.namespace}/${pod.name}`, "State");
  const diagram = h("div", { class: "diagram" });
  const choice = picker("Workload", diagram, render);
  function render() {
    const chosen = choice.offer(distinct(calls.flatMap((call) => [call.source, call.destination])).sort(compare));
    const isShown = (/** @type {Call} */ call) => !chosen || call.source === chosen || call.destination === chosen;
    const drawn = [...calls, ...denials].filter(isShown);
    const pods = mesh.pods?.pods ?? [];
    const byWorkload = groupBy(pods, workload);
    patch(diagram, drawn.length ? callGraph(drawn, chosen, (name) => enrollment(name, byWorkload.get(name))) : h("p", { class: "empty" }, empty));
    table.update(calls.filter(isShown), empty);
    podTable.update(pods.filter((pod) => isSelected(pod.namespace) && (!chosen || workload(pod) === chosen)), emptyText("pods", "No enrolled pods."));
  }
  root.append(
    heading("Workloads", "Which workload called which over the last 10 seconds.", choice.element),
    card("Graph", diagram, legend(GRAPH_LEGEND)),
    card("Calls", table.element),
    card("Pods in the ambient mesh", podTable.element),
  );
  watchHealth(signal, render);
  watchTraffic(signal, ["calls"], (top) => {
    const touchesSelection = (/** @type {Call} */ call) => !address.namespace || [call.source, call.destination].map(namespaceOf).includes(address.namespace);
    // Traffic that a peer responds to itself, such as a redirect, calls nothing.
    calls = top?.calls.filter((call) => call.source && call.destination && touchesSelection(call)) ?? [];
    denials = top ? earlyDenials(top) : [];
    empty = top ? "No calls in the last 10 seconds." : "Live traffic is not available.";
    render();
  });
}
