// Explains which route would serve a URL, as `meshctl explain` does. No request is sent to the URL.

import { param, setParams } from "./address.js";
import { describe, get, isOlderPeer } from "./api.js";
import { h } from "./dom.js";
import { backends, count, host, parent, percent, policies, qualified, reference } from "./format.js";
import { badge, card, code, field, heading, input, muted, objectLink } from "./parts.js";
import { policyTables } from "./policies.js";
import { Table } from "./table.js";

function requestForm() {
  const url = input("url", "http://shop.example/cart");
  const headers = h("textarea", { name: "headers", rows: 2, placeholder: "name: value", spellcheck: "false" }, param("headers"));
  url.required = true;
  return h(
    "form",
    { class: "explain" },
    field("Method", input("method", "GET")),
    field("URL", url),
    h("button", { class: "primary" }, "Explain"),
    h("div", { class: "more" }, field("Headers, one per line (optional)", headers), field("Client (optional)", input("client", "IP address, or NAMESPACE/ACCOUNT"))),
  );
}

/** @type {(entered: Record<string, string>, signal: AbortSignal) => Promise<Api["explain-details"]>} */
function explain({ method, url, client, headers }, signal) {
  /** @type {Params} */
  const params = headers.split("\n").filter((line) => line.trim()).map((line) => ["header", line]);
  params.push(
    ["method", method.toUpperCase() || "GET"],
    ["url", /^[a-z]+:\/\//i.test(url) ? url : `http://${url}`],
    [client.includes("/") ? "serviceAccount" : "source", client],
  );
  return get("explain-details", signal, params).catch(async (error) => {
    if (!isOlderPeer(error)) throw error;
    return { response: await get("explain", signal, params), details: [] };
  });
}

/** Addresses are shared and stay in the browser's history, so they omit the values of such headers. */
const CREDENTIAL = /^([^:\n]*(?:auth|cookie|key|token|secret|password)[^:\n]*):.*$/gim;

/** @type {View} */
export function explainView(root, signal) {
  const form = requestForm();
  const summary = h("p", { role: "status" });
  const results = h("div");
  let latest = 0;
  root.append(heading("Explain", "Which route would serve a request, and why the others would not. Nothing is sent to the URL."), card("", form), summary, results);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const own = ++latest;
    const entered = Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));
    setParams(Object.entries({ ...entered, headers: entered.headers.replace(CREDENTIAL, "$1: omitted") }));
    const reply = await explain(entered, signal).catch(describe);
    if (own !== latest) return;
    const failed = typeof reply === "string";
    summary.className = failed || !reply.response.explained.length ? "banner bad" : "muted";
    summary.textContent = failed ? `Cannot explain the request: ${reply}` : summarize(reply.response);
    const cards = failed ? [] : reply.response.explained.map((explained, index) => result(explained, reply.details[index]));
    // An older peer sends no details, and does not put the most specific host first.
    const others = failed || !reply.details.length ? [] : cards.splice(1);
    results.replaceChildren(...cards);
    if (others.length) results.append(h("details", { class: "others" }, h("summary", {}, count(others.length, "other listener")), others));
  });
  if (param("url")) form.requestSubmit();
}

/** @param {Api["explain"]} response */
function summarize({ refused, reason, explained, client: assumed }) {
  if (refused) return `The request is rejected before routing: ${refused} ${reason}`;
  if (!explained.length) return "The request reaches no listener: none that is served matches this host, scheme and port. The Gateways view lists those that are down.";
  const ignored = param("client") && !assumed ? " The peer runs an older version and ignored the client." : "";
  return `The request reaches ${count(explained.length, "listener")}.${assumed && ` Client: ${assumed}.`}${ignored}`;
}

/** @param {Explained} explained @param {ExplainedDetails} [details] */
function result(explained, details) {
  const { status, reason, tried, endpoints, possible } = explained;
  const outcome = status ? badge(`${status} ${reason}`, status >= 400 ? "bad" : "accent") : badge("reaches a pod", "good");
  const others = possible.map((reply) =>
    h("p", { class: "text" }, "Or ", badge(`${reply.status} ${reply.reason}`, "warn"), ` ${reply.condition}`, reply.percent > 0 && ` (${percent(reply.percent / 100)} of requests)`));
  const rows = tried.flatMap(({ route, ...rest }, index) => (route ? [{ route, index, ...rest }] : []));
  // A host can have thousands of rules, so those with another path are folded away.
  const [samePath, otherPath] = [rows.filter((row) => row.lacks !== "path"), rows.filter((row) => row.lacks === "path")];
  /** @type {Column<(typeof rows)[number]>[]} */
  const ruleColumns = [
    { title: "Result", cell: ({ verdict, lacks }) => (verdict === "taken" ? badge("taken", "good") : muted(lacks ? `no: ${lacks}` : "lower precedence")) },
    { title: "Rule", cell: ({ route }) => [objectLink(reference(route)), `#${route.rule}`] },
    { title: "Host", cell: ({ route }) => code(host(route)) },
    { title: "Matches", cell: ({ route }) => code(`${route.path} ${route.matches}`.trim()) },
    { title: "Backends", cell: ({ route }) => code(backends(route)) },
    { title: "Policies", cell: ({ route }) => code(policies(route)) },
  ];
  /** @type {Column<Endpoint>[]} */
  const endpointColumns = [
    { title: "Backend", cell: (endpoint) => qualified("service", endpoint.backend, endpoint.namespace) },
    { title: "Endpoint", cell: (endpoint) => code(endpoint.address) },
    { title: "Pod", cell: (endpoint) => qualified("pod", endpoint.pod, endpoint.namespace) },
    { title: "Node", cell: (endpoint) => endpoint.node },
  ];
  /** @type {(label: string, shown: typeof rows) => HTMLElement} */
  const rules = (label, shown) => new Table(label, ruleColumns, (row) => String(row.index)).update(shown, "No rule has this host and path.").element;
  return card(
    [`${parent(explained)}, port ${explained.port} `, details?.bindError ? badge("not listening", "bad") : outcome],
    details?.bindError && h("p", { class: "text bad" }, details.bindError),
    details?.location && h("p", { class: "text" }, "Redirects to ", code(details.location)),
    details?.rewrites.map((it) => h("p", { class: "text" }, `${it.backend} gets `, code(it.host + it.path))),
    others,
    rules("Rules tried", samePath),
    policyTables(explained.applied),
    endpoints.length > 0 && new Table("Endpoints", endpointColumns, (it) => `${it.backend} ${it.address}`).update(endpoints, "").element,
    otherPath.length > 0 && h("details", {}, h("summary", {}, `${count(otherPath.length, "rule")} with another path`), rules("Other rules", otherPath)),
  );
}
