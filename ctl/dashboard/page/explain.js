// Explains which route would serve a URL, as `meshctl explain` does. No request is sent to the URL.

import { describe, get } from "./api.js";
import { h } from "./dom.js";
import { backends, count, host, parent, percent, policies, qualified, reference } from "./format.js";
import { badge, card, code, field, heading, input, muted, routeLink } from "./parts.js";
import { policyTables } from "./policies.js";
import { Table } from "./table.js";

// The form outlives the view, so that it is still filled in after a look at a route.
const method = input("method", "GET");
const url = input("url", "http://shop.example/cart");
const client = input("client", "IP address, or NAMESPACE/ACCOUNT");
const headers = h("textarea", { name: "headers", rows: 2, placeholder: "name: value", spellcheck: "false" });
url.required = true;
const form = h(
  "form",
  { class: "explain" },
  field("Method", method),
  field("URL", url),
  h("button", { class: "primary" }, "Explain"),
  h("div", { class: "more" }, field("Headers, one per line (optional)", headers), field("Client (optional)", client)),
);

/** @returns {Params} */
function parameters() {
  const [address, from] = [url.value.trim(), client.value.trim()];
  /** @type {Params} */
  const lines = headers.value.split("\n").filter((line) => line.trim()).map((line) => ["header", line]);
  return [
    ["method", method.value.trim().toUpperCase() || "GET"],
    ["url", /^[a-z]+:\/\//i.test(address) ? address : `http://${address}`],
    [from.includes("/") ? "serviceAccount" : "source", from],
    ...lines,
  ];
}

/** @type {View} */
export function explainView(root, signal) {
  const summary = h("p", { role: "status" });
  const results = h("div");
  let latest = 0;
  root.append(heading("Explain", "Which route would serve a request, and why the others would not. Nothing is sent to the URL."), card("", form), summary, results);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const own = ++latest;
    const response = await get("explain", signal, parameters()).catch(describe);
    if (own !== latest) return;
    const failed = typeof response === "string";
    summary.className = failed || !response.explained.length ? "banner bad" : "muted";
    summary.textContent = failed ? `Cannot explain the request: ${response}` : summarize(response);
    results.replaceChildren(...(failed ? [] : response.explained.map(result)));
  }, { signal });
}

/** @param {Api["explain"]} response */
function summarize({ refused, reason, explained, client: assumed }) {
  if (refused) return `The request is rejected before routing: ${refused} ${reason}`;
  if (!explained.length) return "The request reaches no listener: none matches this host, scheme and port.";
  const ignored = client.value.trim() && !assumed ? " The peer runs an older version and ignored the client." : "";
  return `The request reaches ${count(explained.length, "listener")}.${assumed && ` Client: ${assumed}.`}${ignored}`;
}

/** @param {Explained} explained */
function result(explained) {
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
    { title: "Rule", cell: ({ route }) => [routeLink(reference(route)), `#${route.rule}`] },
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
    [`${parent(explained)}, port ${explained.port} `, outcome],
    others,
    rules("Rules tried", samePath),
    policyTables(explained.applied),
    endpoints.length > 0 && new Table("Endpoints", endpointColumns, (it) => `${it.backend} ${it.address}`).update(endpoints, "").element,
    otherPath.length > 0 && h("details", {}, h("summary", {}, `${count(otherPath.length, "rule")} with another path`), rules("Other rules", otherPath)),
  );
}
