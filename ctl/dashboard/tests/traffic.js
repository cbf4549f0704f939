// What became of the traffic: status classes, refusals, backends, encryption and denials.

import assert from "node:assert/strict";

import { withResponses } from "./browser.js";
import { policy } from "./mesh.js";

export default {
  async "refused requests have a column, and are no errors"({ tab, mesh }) {
    const spec = { targetRefs: [{ kind: "HTTPRoute", name: "storefront" }], addresses: { allow: ["10.0.0.0/8"] } };
    mesh.put("85-refuse.yaml", [policy("RoutePolicy", "shop/closed", spec)]);
    await tab.visit("#/routes");
    await tab.hasRow("Routes", /^httproute\/shop\/storefront .* \| 0% \| 100% \|/);
    await tab.shows('[data-key="httproute/shop/storefront"] .statuses', /^4xx 100%$/);
    await tab.shows('[data-key="httproute/shop/storefront"] .sparkline', /^Up to [\d.]+ requests per second/);
    await tab.isReadable("routes-refused");
    await tab.go("Overview");
    await tab.hasRow("Problems", /^refusing \| httproute\/shop\/storefront /);
    mesh.remove("85-refuse.yaml");
  },

  async "each backend of a split has its own figures"({ tab }) {
    await tab.visit("#/routes/httproute/shop/checkout-canary");
    await tab.hasRow("Backends", /^service\/shop\/checkout:80 \| #1 \| [5-9]\d\.\d% .* m?s$/);
    await tab.hasRow("Backends", /^service\/shop\/checkout-canary:80 \| #1 \| [1-4]?\d\.\d% .* m?s$/);
    await tab.isReadable("route-split");
  },

  async "the graph shows encryption, and the denials of pods and Gateways"({ tab, mesh }) {
    const rule = (path) => ({ networkAttributes: { ports: [8080, 9080] }, httpAttributes: { paths: [{ value: path }] } });
    const deny = (name, target, path) => policy("AuthorizationPolicy", name, { action: "DENY", targetRefs: [target], rules: [rule(path)] });
    const metadata = { name: "cart-b", namespace: "shop", labels: { app: "cart" } };
    await tab.go("Workloads");
    await tab.shows("g:has(> .mark.good) > .line", /→ service\/shop\/cart: .*, encrypted/);
    try {
      mesh.put("86-deny.yaml", [
        deny("edge/checkout", { kind: "Gateway", name: "web" }, "/checkout"),
        deny("shop/cart", { kind: "Pod", selector: { matchLabels: metadata.labels } }, "/cart"),
        { apiVersion: "v1", kind: "Pod", metadata, spec: { nodeName: "node-b", serviceAccountName: "cart" }, status: { phase: "Running", podIP: "127.2.0.12" } },
      ]);
      await tab.shows(".line.denied", /any client → denied on entry/);
      await tab.shows(".line.denied", /gateway\/edge\/web → \w+\/shop\/cart: .*% denied/);
      await tab.isReadable("workloads-denied");
    } finally {
      mesh.remove("86-deny.yaml");
    }
  },

  async "the graph shows enrollment, and traffic outside the tunnel (simulated responses)"(context) {
    const pod = (name, capture) => ({ namespace: "shop", name, serviceAccount: name, node: "node-a", mode: "strict", capture, problem: "" });
    const stats = { count: 10, errors: 0, rate: 1, p50Ms: 1, p99Ms: 2 };
    const call = (name) => ({ source: "serviceaccount/shop/web", destination: `serviceaccount/shop/${name}`, stats });
    const sent = (direct) => ({ known: 10, successes: 10, redirects: 0, clientErrors: 0, serverErrors: 0, refused: 0, denied: 0, local: 0, tunneled: 10 - direct, direct });
    const base = { total: null, routes: [], rules: [], links: [], calls: [call("cart"), call("legacy")], missing: [] };
    const pods = [pod("web", "captured"), pod("cart", "failed")];
    const tab = await withResponses(context, { pods: [200, { pods }], "top-details": [200, { base, calls: [sent(0), sent(4)] }] });
    await tab.hasRow("Problems", /^error \| pod\/shop\/cart /);
    await tab.go("Workloads");
    await tab.shows(".enrollment", /^mesh: strict\n0 of 1 captured\nnot enrolled$/);
    await tab.shows("g:has(> .mark.warn) > .line", /^[^\n]*legacy.*40.0% outside the tunnel$/);
    await tab.isReadable("workloads-ambient");
    await tab.page.close();
  },

  async "with an older peer, what it cannot tell is unknown and not zero (simulated refusals)"(context) {
    const names = ["top-details", "tap-details", "explain-details", "policies", "namespaces", "nodes"];
    const tab = await withResponses(context, Object.fromEntries(names.map((name) => [name, [501, { error: "an older version" }]])));
    await tab.go("Routes");
    await tab.hasRow("Routes", /^httproute\/shop\/cart .*% \| \? \| \? \| /);
    await tab.page.getByLabel("Namespace").selectOption("legacy");
    await tab.go("Policies");
    await tab.hasRow("Policies", /unknown/);
    await tab.visit("#/explain?url=shop.example/cart");
    await tab.hasRow("Rules tried", /^taken \| httproute\/shop\/cart/);
    await tab.visit("#/tap/shop/cart");
    await tab.page.getByRole("button", { name: "Start" }).click();
    await tab.hasRow("Events", /httproute\/shop\/cart/);
    assert.deepEqual(tab.errors, []);
    await tab.page.close();
  },

  async "a connection that leaves the cluster has its verdict, server and policy (simulated events)"(context) {
    const event = { ts: 1, kind: "tcp", method: "", path: "", backend: "", dstPod: "", dstWorkload: "", srcPod: "shop/cart-1", node: "a", dst: "192.0.2.1:443" };
    const base = { events: [{ ...event, host: "api.example" }, { ...event, host: "" }], dropped: 0, missing: [], nodes: 1 };
    const details = ["allowed", "denied"].map((egress) => ({ egress, policyName: "shop/cart" }));
    const tab = await withResponses(context, { "tap-details": [200, { base, details }] });
    await tab.visit("#/tap");
    await tab.page.getByRole("button", { name: "Start" }).click();
    await tab.hasRow("Events", /allowed \| TCP api\.example:443 \| egresspolicy\/shop\/cart/);
    await tab.hasRow("Events", /denied \| TCP 192\.0\.2\.1:443 \| egresspolicy\/shop\/cart/);
    assert.deepEqual(tab.errors, []);
    await tab.page.close();
  },

  async "a sparkline keeps its size, a spike and a gap over a day"({ tab }) {
    const { label, line } = await tab.page.evaluate(async () => {
      // The query makes a module with a history of its own.
      const { record, sparkline } = await import("/history.js?own");
      for (let minute = 0; minute < 1440; minute++) {
        if (minute < 600 || minute > 900) record(new Map([["a", { rate: minute === 7 ? 500 : 1, count: 1, errors: 0 }]]), minute * 60000);
      }
      return { label: sparkline("a").textContent, line: sparkline("a").querySelector("path").getAttribute("d") };
    });
    assert.match(label, /^Up to 500 .* 24 hours$/);
    assert.equal(line.match(/M/g).length, 2);
    assert.ok(line.match(/L/g).length < 48);
  },
};
