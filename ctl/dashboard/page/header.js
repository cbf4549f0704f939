// The header of every view: the number of errors, the namespace selector and the connected peer.

import { address } from "./address.js";
import { ApiError, describe, get } from "./api.js";
import { reportMissing, reportOutage, warn } from "./banners.js";
import { routeNamespaces } from "./catalog.js";
import { find, h, patch } from "./dom.js";
import { compare, count, distinct } from "./format.js";
import { gap, health, mesh, sourceOf, watchHealth } from "./health.js";
import { isPaused, poll } from "./live.js";

const NAMESPACES_POLL_MS = 15000;

export const namespaceSelector = /** @type {HTMLSelectElement} */ (find("#namespace"));
/** @type {string[]} */
let declared = [];
let offered = "";

/** @param {AbortSignal} signal */
export function startHeader(signal) {
  watchHealth(signal, () => {
    showCount();
    showConnection();
    offerNamespaces();
  });
  poll("the namespaces", NAMESPACES_POLL_MS, signal, async (active) => {
    // Without a leader, or with an older one, the other responses still name most namespaces.
    const response = await get("namespaces", active).catch(() => undefined);
    declared = response?.objects.map((object) => object.slice(object.indexOf("/") + 1)) ?? declared;
  });
}

/** It is never green, because only the overview also judges traffic. */
function showCount() {
  const errors = health.problems.filter((it) => it.severity !== "warning").length;
  const warnings = health.problems.length - errors;
  const isPartial = health.gaps.length > 0;
  const link = find("#problems");
  link.className = `badge ${errors ? "bad" : warnings || (isPartial && !health.isLoading) ? "warn" : ""}`;
  link.title = health.gaps.join("\n");
  const more = isPartial ? " or more" : !errors && warnings > 0 && `, ${count(warnings, "warning")}`;
  patch(link, isPartial && !errors ? "Errors unknown" : [count(errors, "error"), h("span", { class: "wide-only" }, more)]);
  document.title = `${errors ? `(${errors}) ` : ""}${find("nav [aria-current=page]").textContent} · meshgate`;
}

function showConnection() {
  const source = sourceOf("status");
  const { status, peers } = mesh;
  let outage = "";
  if (source.error instanceof ApiError && source.error.status === 401) {
    outage = "The access token is missing or out of date. Open the whole address that meshctl or the demo printed.";
  } else if (source.error) {
    outage = `Connection lost, so the data below is out of date. Retrying. Cause: ${describe(source.error)}`;
  } else if (status && !isPaused() && gap(source)) {
    outage = "The data below is out of date. Waiting for a response.";
  }
  reportOutage(outage);
  patch(find("#connection"), isPaused() ? "Paused" : status && !outage ? `Connected to ${status.node}` : "Not connected");
  if (!status) return;
  const unreachable = peers?.peers.filter((peer) => peer.state === "unreachable") ?? [];
  reportMissing("peers", unreachable.map(({ node }) => ({ node, problem: "is unreachable" })));
  warn("leader", status.leader ? "" : "The mesh has no leader. Peers keep serving, but edits wait.");
  warn("ready", status.ready ? "" : `The connected peer ${status.node} is not ready: ${status.notReadyReason}`);
  const { error } = sourceOf("findings");
  warn("findings", error && status.leader ? `Cannot load the findings: ${describe(error)}` : "");
}

function offerNamespaces() {
  const objects = [...(mesh.gateways?.gateways ?? []), ...(mesh.pods?.pods ?? []), ...health.problems];
  const known = distinct(["", ...declared, ...routeNamespaces, ...objects.map((object) => object.namespace)]);
  warn("namespace", declared.length && !known.includes(address.namespace) ? `No object is known in the namespace ${address.namespace}.` : "");
  const names = distinct([...known, address.namespace]).sort(compare);
  if (offered !== JSON.stringify(names)) {
    offered = JSON.stringify(names);
    patch(namespaceSelector, names.map((name) => h("option", { value: name, "data-key": name }, name || "All namespaces")));
  }
  if (namespaceSelector.value !== address.namespace) namespaceSelector.value = address.namespace;
}
