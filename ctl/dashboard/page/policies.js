// The RoutePolicies that cover a rule, and where each of its settings comes from.

import { h } from "./dom.js";
import { badge, code, muted, objectLink } from "./parts.js";
import { Table } from "./table.js";

/** @type {Column<AppliedPolicy>[]} */
const POLICY_COLUMNS = [
  { title: "Policy", cell: (policy) => objectLink(policy.object) },
  { title: "Scope", cell: (policy) => policy.scope },
  { title: "Restrictions, in the order in which they run", cell: restrictions },
];

/** @type {Column<AppliedSetting>[]} */
const SETTING_COLUMNS = [
  { title: "Setting", cell: (setting) => code(setting.name) },
  { title: "Value", cell: (setting) => code(setting.value) },
  { title: "From", cell: (setting) => setting.source },
  { title: "Overrides", cell: (setting) => muted(setting.overrides.join(", ") || "–") },
];

/** @param {AppliedPolicy} policy */
function restrictions({ restrictions: all, problem }) {
  if (!all.length && !problem) return muted("–");
  return [problem && h("div", {}, badge("closes the route", "bad"), ` ${problem}`), all.map((text) => h("div", {}, code(text)))];
}

/** @param {AppliedPolicies | null | undefined} applied */
export function policyTables(applied) {
  if (!applied) return [];
  const { policies, settings } = applied;
  return [
    new Table("Policies", POLICY_COLUMNS, (policy) => String(policies.indexOf(policy))).update(policies, "").element,
    settings.length > 0 && new Table("Settings", SETTING_COLUMNS, (it) => String(settings.indexOf(it))).update(settings, "").element,
  ];
}
