// The first view: is anything wrong? It is green only if every check is complete and recent.

import { address, isSelected } from "./address.js";
import { h, patch } from "./dom.js";
import { refusedShare, tone, totalTiles } from "./figures.js";
import { count, distinct, errorShare, namespaceOf, percent, reference } from "./format.js";
import { listenerRows, listenersTable } from "./gateways.js";
import { emptyText, health, mesh, watchHealth } from "./health.js";
import { nodesTable } from "./nodes.js";
import { badge, card, heading, problemsTable, severityTone } from "./parts.js";
import { certificateObject, errorsFirst, isError, problem, validity } from "./problems.js";
import { Table } from "./table.js";
import { watchTraffic } from "./traffic.js";

const PAGE_ROWS = 8;
const PROBLEM_ROWS = 200;
/** An older report of traffic, as after a pause, does not show that all is well. */
const FRESH_MS = 5000;
/** Some refusals are normal. From this share on, they may mean that a policy locks everyone out. */
const LOCKED_OUT_SHARE = 0.9;

/** @param {Problem} problem */
const isFailing = ({ severity }) => severity === "failing";

/** @type {View} */
export function overviewView(root, signal) {
  /** @type {Top | undefined} */
  let top;
  let reportedAt = 0;
  const answer = h("div", { role: "status" });
  const tiles = h("dl", { class: "tiles" });
  const problems = problemsTable("Problems").paged(PROBLEM_ROWS);
  const elsewhere = h("span", { class: "muted" });
  const problemCard = card(["Problems ", elsewhere], problems.element);
  const listeners = listenersTable().paged(PAGE_ROWS);
  const peers = nodesTable().paged(PAGE_ROWS);
  const certificates = certificatesTable().paged(PAGE_ROWS);
  root.append(
    heading("Overview", ""),
    answer,
    problemCard,
    tiles,
    card("Listeners", listeners.element),
    card("Peers", peers.element),
    card("Certificates", certificates.element),
  );
  const render = () => {
    const explained = new Set(health.problems.filter(isFailing).map((it) => it.object));
    const ofTraffic = top ? trafficProblems(top).filter((it) => !explained.has(it.object)) : [];
    const all = errorsFirst([...health.problems, ...ofTraffic]);
    const shown = all.filter((it) => [it, ...(it.effects ?? [])].some(({ namespace }) => isSelected(namespace)));
    patch(answer, verdict(ofTraffic, trafficGap(top, reportedAt), !reportedAt));
    patch(elsewhere, shown.length < all.length && h("a", { href: "#/overview" }, `${all.length - shown.length} in other namespaces`));
    problemCard.hidden = !all.length;
    problems.update(shown, `None is known in ${address.namespace}.`);
    patch(tiles, totalTiles(top));
    listeners.update(listenerRows(), emptyText("gateways", "No listeners."));
    peers.update(mesh.peers?.peers ?? [], emptyText("peers", "No peers."));
    const selected = mesh.certificates?.certificates.filter((it) => isSelected(namespaceOf(certificateObject(it))));
    certificates.update(selected ?? [], emptyText("certificates", "No certificates."));
  };
  watchHealth(signal, render);
  watchTraffic(signal, [], (latest) => {
    top = latest;
    reportedAt = Date.now();
    render();
  });
}

/** @type {(top: Top | undefined, reportedAt: number) => string} */
function trafficGap(top, reportedAt) {
  if (!top) return "not available";
  if (Date.now() - reportedAt > FRESH_MS) return "out of date";
  return top.missing.length || top.truncated || (top.total && top.total.known < top.total.count) ? "incomplete" : "";
}

/** @param {Top} top */
function trafficProblems(top) {
  return top.routes.flatMap(({ stats, ...route }) => {
    const traffic = route.name ? "its traffic" : "the traffic without a route";
    if (tone(stats) === "bad") return [problem("failing", reference(route), `${percent(errorShare(stats))} of ${traffic} fails`)];
    // A 404 for an unknown host is no problem, but a Gateway's policy also denies before a route is chosen.
    const share = route.name ? refusedShare(stats) : (stats?.denied ?? 0) / (top.total?.known || 1);
    const message = route.name ? `${percent(share)} of its traffic is refused` : `${percent(share)} of all traffic is denied`;
    return share >= LOCKED_OUT_SHARE ? [problem("refusing", reference(route), message)] : [];
  }).sort((a, b) => (a.severity + a.object < b.severity + b.object ? -1 : 1));
}

/** @type {(ofTraffic: Problem[], trafficGap: string, isMeasuring: boolean) => HTMLElement} */
function verdict(ofTraffic, trafficGap, isMeasuring) {
  const errors = health.problems.filter(isError).length;
  const failing = distinct([...health.problems, ...ofTraffic].filter(isFailing).map((it) => it.object)).length;
  const warnings = health.problems.filter((it) => it.severity === "warning").length;
  const numbers = { error: errors, "failing route": failing, warning: warnings, "refusing route": ofTraffic.filter((it) => !isFailing(it)).length };
  const found = Object.entries(numbers).filter(([, number]) => number).map(([noun, number]) => count(number, noun)).join(", ");
  const gaps = [...health.gaps, ...(trafficGap ? [`Live traffic: ${trafficGap}`] : [])];
  /** @type {(style: string, title: string, detail: Child) => HTMLElement} */
  const box = (style, title, detail) => h("div", { class: `verdict ${style}` }, h("strong", {}, title), detail);
  const unchecked = gaps.length > 0 && [h("p", {}, "These checks are incomplete:"), h("ul", {}, gaps.map((text) => h("li", {}, text)))];
  if (found) return box(errors || failing ? "bad" : "warn", found, !isMeasuring && unchecked);
  if (isMeasuring) return box("", "Checking…", h("p", {}, "Asking the peers."));
  if (unchecked) return box("warn", "Cannot tell whether anything is wrong", unchecked);
  return box("good", "No problems found", h("p", {}, "Checked the configuration, listeners, certificates, peers, enrolled pods and live traffic."));
}

function certificatesTable() {
  /** @param {Certificate} certificate */
  const state = (certificate) => {
    const { severity, text } = validity(certificate, mesh.certificates?.certificates ?? []);
    return severity ? badge(text, severityTone(severity)) : text;
  };
  /** @type {Column<Certificate>[]} */
  const columns = [
    { title: "Certificate", cell: certificateObject },
    { title: "Use", cell: (certificate) => certificate.kind },
    { title: "Validity", cell: state },
    { title: "Nodes", numeric: true, cell: (certificate) => String(certificate.nodes.length) },
  ];
  return new Table("Certificates", columns, (it) => `${it.kind} ${it.name} ${it.serial}`);
}
