// Which workload calls which, as a graph and as a table.

import { callGraph } from "./call-graph.js";
import { h, patch } from "./dom.js";
import { compare, distinct } from "./format.js";
import { watchTraffic } from "./live.js";
import { card, heading, legend, picker, trafficColumns } from "./parts.js";
import { Table } from "./table.js";

/** @type {View} */
export function workloadsView(root, signal) {
  /** @type {Call[]} */
  let calls = [];
  let empty = "Measuring…";
  /** @type {Column<Call>[]} */
  const columns = [
    { title: "Source", cell: (call) => call.source, sort: (call) => call.source },
    { title: "Destination", cell: (call) => call.destination, sort: (call) => call.destination },
    ...trafficColumns((/** @type {Call} */ call) => call.stats),
  ];
  const table = new Table("Calls", columns, (call) => `${call.source} ${call.destination}`, "Req/s");
  const diagram = h("div", { class: "diagram" });
  const choice = picker("Workload", diagram, render);
  function render() {
    const chosen = choice.offer(distinct(calls.flatMap((call) => [call.source, call.destination])).sort(compare));
    const shown = calls.filter((call) => !chosen || call.source === chosen || call.destination === chosen);
    patch(diagram, shown.length ? callGraph(shown, chosen) : h("p", { class: "empty" }, empty));
    table.update(shown, empty);
  }
  root.append(
    heading("Workloads", "Which workload called which over the last 10 seconds.", choice.element),
    card("Graph", diagram, legend([["busy", "No errors"], ["warn", "Some errors"], ["bad", "5% errors or more"]])),
    card("Calls", table.element),
  );
  render();
  watchTraffic(signal, ["calls"], (top) => {
    // Traffic that a peer responds to itself, such as a redirect, calls nothing.
    calls = top?.calls.filter((call) => call.source && call.destination) ?? [];
    empty = top ? "No calls in the last 10 seconds." : "Live traffic is not available.";
    render();
  });
}
