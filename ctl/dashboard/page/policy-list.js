// The policies of every kind: what each applies to, and whether it is in effect.

import { isSelected } from "./address.js";
import { get } from "./api.js";
import { h } from "./dom.js";
import { count, reference } from "./format.js";
import { emptyText, health, watchHealth } from "./health.js";
import { poll } from "./live.js";
import { badge, card, code, filterBox, heading, muted, objectLink, problemsTable, stacked } from "./parts.js";
import { isFileError } from "./problems.js";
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
  const findings = problemsTable("Findings");
  const filter = filterBox("Policy, state, target or effect", render);
  function render() {
    const rows = policies.filter((it) => isSelected(it.namespace) && filter.matches([reference(it), it.state, ...it.targets, ...it.effects].join(" ")));
    const shown = new Set(rows.map(reference));
    const own = health.problems.filter((it) => (isFileError(it) || /^\w+policy\//.test(it.object)) && isSelected(it.namespace));
    table.update(rows, empty);
    findings.update(own.filter((it) => shown.has(it.object) || filter.matches(it.object)), emptyText("findings", "No findings."));
  }
  root.append(
    heading("Policies", "What each policy applies to, and whether it is in effect.", filter.element),
    card("", table.element),
    card("Findings", findings.element),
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
