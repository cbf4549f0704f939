// The policies of every kind: what each applies to, and whether it is in effect.

import { isSelected } from "./address.js";
import { get } from "./api.js";
import { h } from "./dom.js";
import { count, reference } from "./format.js";
import { emptyText, health, watchHealth } from "./health.js";
import { poll } from "./live.js";
import { badge, card, code, filterBox, heading, muted, objectLink, stacked } from "./parts.js";
import { findingsCard } from "./problems.js";
import { Table } from "./table.js";

const POLICIES_POLL_MS = 3000;
/** The worst first. */
const STATES = ["rejected", "inactive", "active"];

/** @type {Column<Policy>[]} */
const COLUMNS = [
  { title: "Policy", cell: reference, sort: reference },
  { title: "State", cell: state, sort: (policy) => STATES.indexOf(policy.state) },
  { title: "Targets", cell: ({ targets, pods }) => [stacked(targets, objectLink), pods !== null && muted(`matches ${count(pods, "pod")}`)] },
  { title: "Effects", cell: (policy) => stacked(policy.effects, code) },
];

/** @param {Policy} policy */
function state({ state, reason, findings }) {
  const tone = state === "rejected" ? "bad" : state === "active" && !findings.length ? "good" : "warn";
  return [badge(state, tone), h("div", { class: "cause" }, stacked([reason, ...findings.map((finding) => finding.code)], muted))];
}

/** @type {View} */
export function policiesView(root, signal) {
  /** @type {Policy[]} */
  let policies = [];
  let empty = "Loading…";
  const table = new Table("Policies", COLUMNS, reference, "State");
  const filter = filterBox("Policy, state, target or effect", render);
  const findings = findingsCard(/^\w+policy\//, filter);
  function render() {
    const rows = policies.filter((it) => isSelected(it.namespace) && filter.matches([reference(it), it.state, ...it.targets, ...it.effects].join(" ")));
    const shown = new Set(rows.map(reference));
    table.update(rows, empty);
    findings.update(health.problems, shown, emptyText("findings", "No findings."));
  }
  root.append(
    heading("Policies", "What each policy applies to, and whether it is in effect.", filter.element),
    card("", table.element),
    findings.element,
  );
  watchHealth(signal, render);
  poll("the policies", POLICIES_POLL_MS, signal, async (active) => {
    try {
      ({ policies } = await get("policies", active));
      empty = policies.length ? "No policy matches." : "There are no policies.";
      render();
    } catch (error) {
      if (active.aborted) return;
      policies = [];
      empty = "The policies are unknown.";
      throw error;
    }
  });
}
