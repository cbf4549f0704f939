// Each view with live traffic, and the use of the keyboard.

import assert from "node:assert/strict";

import { eventually, policy, route } from "./mesh.js";

export default {
  async "routes show rate, errors and latency"({ tab }) {
    await tab.go("Routes");
    await tab.hasRow("Routes", /^httproute\/shop\/cart \| shop.example \| .*\/cart.* \| [\d.]+ \| [\d.]+% \| 0% \| .* \| [\d.]+ m?s \| [\d.]+ m?s$/);
    await tab.hasRow("Routes", /^httproute\/shop\/broken .* \| 100% \|/);
    await tab.hasRow("Routes", /^httproute\/shop\/dangling 1 finding /);
    await tab.hasRow("Routes", /^ingress\/legacy\/intranet /);
    await tab.isReadable("routes");
  },

  async "routes can be sorted and filtered"({ tab }) {
    await tab.page.getByRole("button", { name: "Errors" }).click();
    assert.match((await tab.rows("Routes"))[0], /shop\/broken/);
    await tab.page.getByLabel("Filter").fill("shop.example/CHECKOUT");
    assert.deepEqual((await tab.rows("Routes")).map((row) => row.split(" ")[0]), ["httproute/shop/checkout-canary"]);
    await tab.page.getByLabel("Filter").fill("");
  },

  async "a route opens to its rules, policies, backends and findings"({ tab }) {
    await tab.page.getByRole("link", { name: "httproute/shop/cart" }).click();
    await tab.hasRow("Rules", /^#1 cart \| shop.example \| \/cart\S* \| service\/shop\/cart:80 \| .*10s.* \| [\d.]+ \| /);
    await tab.hasRow("Endpoints", /^service\/shop\/cart:80 \| 127.2.0.\d+:9080 \| pod\/shop\/cart-b \| node-b \| ready /);
    await tab.isReadable("route");
    await tab.page.goBack();
    await tab.page.getByRole("link", { name: "httproute/shop/dangling" }).click();
    await tab.hasRow("Findings", /MG\d+ .*absent/);
  },

  async "a route shows that its backend waits for a pod, and that its standby is in use"({ tab, mesh }) {
    const metadata = { name: "reports", namespace: "shop", annotations: { "meshgate.dev/wait-for-endpoints": "1m" } };
    const reports = route("reports", "/reports", "reports");
    reports.spec.rules[0].backendRefs.push({ name: "cart", port: 80, weight: 0 });
    mesh.put("81-standby.yaml", [
      reports,
      { apiVersion: "v1", kind: "Service", metadata, spec: { ports: [{ port: 80 }] } },
      policy("RoutePolicy", "shop/reports", { targetRefs: [{ kind: "HTTPRoute", name: "reports" }], backend: { standby: [{ name: "cart" }] } }),
    ]);
    try {
      await tab.go("Routes");
      await tab.page.getByRole("link", { name: "httproute/shop/reports" }).click();
      await tab.hasRow("Rules", /service\/shop\/cart:80 standby/);
      await tab.hasRow("Endpoints", /^service\/shop\/reports:80 .*\| waiting /);
      await mesh.sendRaw("/reports");
      await tab.hasRow("Findings", /MG0515 .*shop\/cart:80/);
    } finally {
      mesh.remove("81-standby.yaml");
    }
  },

  async "the map shows nodes, tunnels and their traffic"({ tab }) {
    await tab.go("Nodes");
    await tab.hasRow("Nodes", /^node-\w leader \| serving /);
    await tab.hasRow("Tunnels", /^node-a \| node-b \| QUIC \| [\d.]+ ms \| .* \| [\d.]+ m?s$/);
    await tab.shows("svg .line-label", /\d\/s/);
    assert.equal(await tab.page.locator("svg .node").count(), 3);
    await tab.isReadable("nodes");
    // The map keeps its size for phones until its next update, which would move the node away from the click.
    await tab.rounds(2);
    // Forced, because the leader's star covers the middle of its circle. A click on either selects the node.
    await tab.page.locator('[data-name="node-c"] circle').click({ force: true });
    assert.ok((await tab.rows("Tunnels")).every((row) => row.includes("node-c")));
  },

  async "the graph shows which workload calls which"({ tab }) {
    await tab.go("Workloads");
    await tab.hasRow("Calls", /^gateway\/edge\/web \| service\/shop\/cart \| encrypted \| – \| [\d.]+ /);
    await tab.shows("svg .line.bad title", /gateway\/edge\/web → service\/shop\/broken/);
    await tab.isReadable("workloads");
    await tab.page.getByRole("combobox", { name: "Workload" }).selectOption("service/shop/cart");
    assert.equal(await tab.page.locator("svg .box").count(), 2);
  },

  async "an edit is seen to reach every node"({ tab, mesh }) {
    await tab.go("Edits");
    await tab.streams();
    mesh.put("81-edit.yaml", [route("fresh", "/fresh")]);
    await tab.hasRow("Edits", /httproute\/shop\/fresh.* \| live on 3 of 3 nodes \| [\d.]+ m?s$/);
    for (const node of ["a", "b", "c"]) await tab.shows(".bars li", new RegExp(`node-${node}[\\d.]+ m?s`));
    await tab.hasRow("Edits", /^\d+ \(epoch \d+\) .*signing keys from 127.1.0.20 for routepolicy\/team-b\/login/);
    await tab.isReadable("edits");
  },

  async "a URL is explained"({ tab }) {
    await tab.go("Explain");
    const explain = async (url, headers = "") => {
      await tab.page.getByLabel("Headers").fill(headers);
      await tab.page.getByLabel("URL").fill(url);
      await tab.page.keyboard.press("Enter");
    };
    await explain("shop.example/checkout");
    await tab.hasRow("Rules tried", /^no: header x-canary \| httproute\/shop\/checkout-canary#0 /);
    await tab.isReadable("explain");
    await explain("shop.example/checkout", "x-canary: always");
    await tab.hasRow("Rules tried", /^taken \| httproute\/shop\/checkout-canary#0 /);
    await explain("shop.example/old/hats");
    await tab.shows(".text", /Redirects to http:\/\/shop.example.*\/hats/);
    await explain("shop.example/", "no colon");
    await tab.shows("main .banner", /`no colon` is not `name: value`/);
    await explain("https://nobody.example:1/");
    await tab.shows("main .banner", /reaches no listener/);
  },

  async "policies and the sources of settings are shown, as text"({ tab, mesh }) {
    const covering = (name, spec) => policy("RoutePolicy", `shop/${name}`, { targetRefs: [{ kind: "HTTPRoute", name: "covered" }], ...spec });
    const responseHeaders = { set: [{ name: "x-note", value: "<b>bold</b>" }] };
    const first = covering("first", { addresses: { allow: ["10.0.0.0/8"] }, timeouts: { request: "5s" }, responseHeaders });
    const objects = [route("covered", "/covered"), first, covering("second", { timeouts: { request: "9s" } })];
    const shown = async () => {
      await tab.hasRow("Policies", /^routepolicy\/shop\/first \| route \| addresses: allow 10.0.0.0\/8$/);
      await tab.hasRow("Settings", /^timeouts.request \| 5s \| routepolicy\/shop\/first \| routepolicy\/shop\/second/);
      await tab.hasRow("Settings", /^responseHeaders\[x-note\] \| <b>bold<\/b> /);
    };
    mesh.put("83-policies.yaml", objects);
    await tab.go("Routes");
    await tab.page.getByRole("link", { name: "httproute/shop/covered" }).click();
    await shown();
    await tab.isReadable("route-policies");
    mesh.put("83-policies.yaml", [...objects, covering("third", { basicAuth: { secretRef: { name: "absent" } } })]);
    await tab.hasRow("Policies", /^routepolicy\/shop\/third \| route \| closes the route /);
    await tab.go("Explain");
    await tab.page.getByLabel("URL").fill("shop.example/covered");
    await tab.page.keyboard.press("Enter");
    await tab.shows("h2", /500 rule_broken/);
    await shown();
    await tab.isReadable("explain-policies");
    mesh.remove("83-policies.yaml");
  },

  async "tap runs only from Start to Stop, and filters"({ tab }) {
    await tab.go("Tap");
    assert.equal(tab.calls("tap"), 0);
    await tab.page.getByRole("button", { name: "Start" }).click();
    await tab.hasRow("Events", /200.* \| GET shop.example\/cart\/items \| httproute\/shop\/cart \| .* \| pod\/shop\/cart-b on node-b /);
    await tab.hasRow("Events", /\/broken/);
    await tab.isReadable("tap");
    await tab.page.getByLabel("Status").fill("5xx");
    await tab.page.keyboard.press("Enter");
    await eventually(async () => assert.ok((await tab.rows("Events")).length > 2));
    assert.deepEqual((await tab.rows("Events")).filter((row) => !/ \| 5\d\d /.test(row)), []);
    await tab.streams("tap");
    await tab.page.getByRole("button", { name: "Stop" }).click();
    await tab.streams();
    await tab.page.getByLabel("Status").fill("teapot");
    await tab.page.keyboard.press("Enter");
    await tab.shows("#banners", /Cannot tap: .*status/);
    await tab.shows("h2", /stopped/);
  },

  async "a long path takes one line in Tap, and a panel has all of it"({ tab, mesh }) {
    const target = `/long/${"segment/".repeat(24)}end`;
    await tab.visit("#/tap?path=/long");
    await tab.page.getByRole("button", { name: "Start" }).click();
    await tab.shows("h2", /watching 3 nodes/);
    await mesh.sendRaw(target);
    await tab.hasRow("Events", /segment/);
    assert.ok((await tab.page.locator("tbody tr").boundingBox()).height < 60);
    await tab.isReadable("tap-long");
    await tab.page.locator(".request button").click();
    await tab.shows("dialog[open]", new RegExp(`${target}.*service/shop/storefront`));
    await tab.isReadable("tap-details");
    await tab.page.keyboard.press("Escape");
  },

  async "the namespace, filter, order and Explain's input survive a reload"({ tab }) {
    await tab.visit("#/routes");
    await tab.page.getByLabel("Namespace").selectOption("team-b");
    await tab.page.getByLabel("Filter").fill("httproute");
    for (let presses = 0; presses < 2; presses++) await tab.page.getByRole("button", { name: "Route" }).click();
    await tab.page.reload();
    await tab.shows("tbody a", /^httproute\/team-b\/portal\nhttproute\/team-b\/echo$/);
    assert.equal(await tab.page.getByLabel("Filter").inputValue(), "httproute");
    await tab.go("Gateways");
    await tab.hasRow("Listeners", /team-b\/api/);
    assert.doesNotMatch((await tab.rows("Listeners")).join(), /edge\/web/);
    await tab.page.locator('[data-key="gateway/team-b/api http"] .number a').click();
    await tab.shows("tbody a", /^httproute\/team-b\/echo$/);
    await tab.go("Explain");
    await tab.page.getByLabel("Headers").fill("x-canary: always\nAuthorization: Bearer private");
    await tab.page.getByLabel("URL").fill("shop.example/checkout?a=1&b=2");
    await tab.page.keyboard.press("Enter");
    await tab.page.reload();
    await tab.hasRow("Rules tried", /^taken \| httproute\/shop\/checkout-canary#0 /);
    assert.doesNotMatch(tab.page.url(), /private/);
  },

  async "live traffic stops while the tab is hidden or paused"({ tab }) {
    // A headless tab is never hidden.
    const hide = (value) => tab.page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, value);
    await tab.go("Routes");
    await tab.streams("top");
    await hide(true);
    await tab.streams();
    await hide(false);
    await tab.streams("top");
    await tab.page.getByRole("button", { name: "Pause" }).click();
    await tab.streams();
    await tab.page.getByRole("button", { name: "Resume" }).click();
    await tab.streams("top");
  },

  async "the keyboard reaches a route and its tap, and updates keep the focus"({ tab, mesh }) {
    const { keyboard } = tab.page;
    await tab.page.reload();
    await tab.hasRow("Routes", /shop\/cart /);
    await keyboard.press("/");
    assert.equal(await tab.focused(), "filter");
    await keyboard.type("cart");
    await tab.tabTo("httproute/shop/cart");
    mesh.put("82-keyboard.yaml", [route("a-cart", "/a-cart")]);
    await tab.hasRow("Routes", /shop\/a-cart /);
    await tab.hasRow("Routes", /shop\/cart .* m?s$/);
    assert.equal(await tab.focused(), "httproute/shop/cart");
    assert.notEqual(await tab.page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle), "none");
    await keyboard.press("Enter");
    await tab.shows("h1", /httproute\/shop\/cart/);
    await tab.tabTo("Tap this route");
    await keyboard.press("Enter");
    await tab.shows("h1", /Tap/);
    await tab.tabTo("Start");
    await keyboard.press("Enter");
    await tab.hasRow("Events", /httproute\/shop\/cart/);
    assert.equal(await tab.focused(), "Restart");
    assert.ok((await tab.rows("Events")).every((row) => row.includes("httproute/shop/cart")));
    await tab.tabTo("Nodes");
    await keyboard.press("Enter");
    await tab.hasRow("Tunnels", /^node-b \| node-c /);
    await tab.streams("top");
    await keyboard.press("Tab");
    await keyboard.press("ArrowDown");
    await tab.shows("svg .chosen title", /node-a/);
  },
};
