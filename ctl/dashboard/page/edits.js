// The latest revisions, and how each spread to the nodes.

import { href, isSelected } from "./address.js";
import { get } from "./api.js";
import { h, patch, svg } from "./dom.js";
import { clock, compare, count, duration, namespaceOf, reference, revision, revisionKey, some } from "./format.js";
import { poll } from "./live.js";
import { badge, card, heading, muted } from "./parts.js";
import { Table } from "./table.js";

const EDITS_POLL_MS = 1000;
const MAX_CHANGES_IN_ROW = 2;
const MAX_BARS = 100;
/** The keys that the leader fetched from an identity provider. The groups are the namespace and the provider's host. */
const KEY_SET = /^keyset\/([^/]+)\/(.*)-[0-9a-f]+$/;

/** @param {Edit} edit */
const slowest = (edit) => Math.max(0, ...edit.arrivals.filter((arrival) => arrival.live).map((arrival) => arrival.afterMs));

/** @param {Edit} edit */
const isLive = (edit) => edit.arrivals.every((arrival) => arrival.live);

/** @param {Edit} edit */
function progress(edit) {
  const live = edit.arrivals.filter((arrival) => arrival.live).length;
  return badge(`live on ${live} of ${count(edit.arrivals.length, "node")}`, isLive(edit) ? "good" : "warn");
}

/** @type {(edit: Edit, most: number) => string} */
const changes = (edit, most) =>
  edit.changed.length ? some(edit.changed, most, edit.changedTotal) : count(edit.changedTotal, "resource");

/** Names a key set after the policies that use its provider. @type {(resource: string, policies: Policy[]) => string} */
function familiarName(resource, policies) {
  const [, namespace, host] = KEY_SET.exec(resource) ?? [];
  if (!namespace) return resource;
  const users = policies.filter((policy) => policy.namespace === namespace && policy.effects.some((effect) => /^(jwt|oidc)/.test(effect) && effect.includes(`//${host}`)));
  return `signing keys from ${host} for ${some(users.map(reference), MAX_CHANGES_IN_ROW) || `policies in ${namespace}`}`;
}

/** A revision that does not name all its changes may concern any namespace. @param {Edit} edit */
const concernsSelection = ({ changed, changedTotal }) =>
  !changedTotal || changed.length < changedTotal || changed.some((resource) => isSelected(namespaceOf(resource)));

/** Without an argument, the view follows the latest revision. @type {View} */
export function editsView(root, signal, chosen) {
  /** @type {Column<Edit>[]} */
  const columns = [
    { title: "Revision", cell: ({ head }) => h("a", { href: href("edits", revisionKey(head)) }, revision(head)) },
    { title: "Published", cell: (edit) => clock(edit.publishedMs) },
    { title: "Changed", cell: (edit) => changes(edit, MAX_CHANGES_IN_ROW) },
    { title: "State", cell: progress },
    { title: "Slowest node", numeric: true, cell: (edit) => (isLive(edit) ? duration(slowest(edit)) : muted("–")) },
  ];
  const table = new Table("Edits", columns, (edit) => revision(edit.head));
  const spread = card("", h("p", { class: "empty" }, "Loading…"));
  const latest = chosen && h("a", { class: "button", href: href("edits") }, "Follow the latest");
  root.append(heading("Edits", "The time from the leader's publication until each node serves a revision.", latest), spread, card("Latest revisions", table.element));
  /** @type {Policy[]} */
  let policies = [];
  let namedKeySets = "";
  poll("the edits", EDITS_POLL_MS, signal, async (active) => {
    const listed = (await get("edits", active)).edits.filter((edit) => concernsSelection(edit) || revisionKey(edit.head) === chosen);
    const keySets = listed.flatMap((edit) => edit.changed.filter((resource) => KEY_SET.test(resource))).join();
    // If the policies cannot be loaded, the name has only their namespace.
    if (keySets !== namedKeySets) ({ policies } = await get("policies", active).catch(() => ({ policies })));
    namedKeySets = keySets;
    const edits = listed.map((edit) => ({ ...edit, changed: edit.changed.map((resource) => familiarName(resource, policies)) }));
    const edit = chosen ? edits.find(({ head }) => revisionKey(head) === chosen) : edits[0];
    const none = "The current leader lists no edits here.";
    patch(spread, edit ? timeline(edit) : h("p", { class: "empty" }, chosen ? "The leader no longer lists this revision." : none));
    table.update(edits, none);
  });
}

/** @param {Edit} edit */
function timeline(edit) {
  const scale = slowest(edit) || 1;
  // Nodes that hold the edit up come first.
  const arrivals = edit.arrivals.toSorted((a, b) => Number(a.live) - Number(b.live) || b.afterMs - a.afterMs || compare(a.node, b.node));
  const bars = arrivals.slice(0, MAX_BARS).map(({ node, live, afterMs }) => {
    const bar = svg("rect", { class: live ? "done" : "waiting", height: "100%", rx: 3, width: `${live ? Math.max(0.5, (100 * afterMs) / scale) : 100}%` });
    return h("li", {}, h("span", {}, node), svg("svg", { "aria-hidden": "true" }, bar), h("span", { class: "number" }, live ? duration(afterMs) : badge("waiting", "warn")));
  });
  return [
    h("h2", {}, `Revision ${revision(edit.head)} `, progress(edit)),
    h("p", { class: "text" }, `Published at ${clock(edit.publishedMs)}. Changed ${changes(edit, edit.changed.length)}.`),
    h("ul", { class: "bars", "aria-label": "Time until live on each node" }, bars),
    bars.length < arrivals.length && h("p", { class: "muted" }, `Showing the ${MAX_BARS} slowest of ${count(arrivals.length, "node")}.`),
  ];
}
