// Large meshes and failures. These run last, because they do not undo their changes.

import assert from "node:assert/strict";

import { Tab, withResponses } from "./browser.js";
import { eventually, route } from "./mesh.js";

export default {
  async "50 nodes and 50 workloads stay readable (simulated responses)"(context) {
    const range = [...Array(50).keys()];
    const stats = (n) => ({ count: 100, errors: n % 17 ? 0 : 9, rate: 1 + ((n * 37) % 90), p50Ms: 1, p95Ms: 2, p99Ms: 3 });
    const node = (n) => `ip-10-0-${n}-17`;
    const workload = (n) => `serviceaccount/shop/app-${n}`;
    const pairs = range.flatMap((a) => range.filter((b) => b !== a).map((b) => [a, b]));
    const peers = range.map((n) => ({ node: node(n), state: "serving", version: "0.1.0", head: null, lag: 0, leader: n === 3, roles: ["gateway"] }));
    const tunnels = pairs.map(([a, b]) => ({ from: node(a), to: node(b), tunnel: { transport: a === 7 && b === 30 ? "tcp" : "quic", rttMs: 0.4, lossPercent: 0, mtu: 1452 } }));
    const links = pairs.map(([a, b]) => ({ source: node(a), destination: node(b), stats: stats(a * 7 + b * b) }));
    const calls = range.map((n) => ({ source: workload(Math.floor(n / 4)), destination: workload((n + 1) % 50), stats: stats(n) }));
    const missing = [{ node: node(9), problem: "runs an older version" }];
    const top = { total: null, routes: [], rules: [], links, calls, missing };
    const tab = await withResponses(context, { peers: [200, { peers }], tunnels: [200, { tunnels, missing }], "top-details": [200, { base: top }] });
    await tab.go("Nodes");
    await tab.shows(".pager", /1–50 of 2,450/);
    await eventually(async () => assert.equal(await tab.page.locator("svg .node").count(), 50));
    await tab.shows("#banners", /^Partial data: ip-10-0-9-17 runs an older version.$/);
    assert.equal(await tab.page.locator("svg .line").count(), 70);
    assert.equal(await tab.page.locator("svg .line.warn").count(), 1);
    await tab.isReadable("nodes-50");
    await tab.go("Workloads");
    await tab.shows("svg .box", /app-49/);
    const boxes = await tab.page.locator("svg .box rect").evaluateAll((all) => all.map((box) => box.getBoundingClientRect().toJSON()));
    const overlaps = (a, b) => a !== b && a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;
    assert.equal(boxes.length, 50);
    assert.ok(!boxes.some((a) => boxes.some((b) => overlaps(a, b))));
    await tab.isReadable("workloads-50");
    assert.deepEqual(tab.errors, []);
    await tab.page.close();
  },

  async "5,000 nodes are drawn in part, and asked less often (simulated responses)"(context) {
    const range = [...Array(5000).keys()];
    const node = (n) => `node-${n}`;
    const peers = range.map((n) => ({ node: node(n), state: n === 4998 ? "unreachable" : "serving", version: "0.4.0", head: null, lag: 0, roles: ["gateway"] }));
    const tunnel = (n, step) => ({ from: node(n), to: node((n + step) % 5000), tunnel: { transport: n === 4000 ? "tcp" : "quic", rttMs: 0.4, lossPercent: 0, mtu: 1452 } });
    const tunnels = range.flatMap((n) => [1, 2, 3, 4].map((step) => tunnel(n, step)));
    const edits = [{ head: { epoch: 1, rev: 9 }, publishedMs: 0, changed: [], changedTotal: 0, arrivals: range.map((n) => ({ node: node(n), live: true, afterMs: n })) }];
    const tab = await withResponses(context, { peers: [200, { peers }], tunnels: [200, { tunnels, missing: [] }], edits: [200, { edits }] });
    await tab.shows("#banners", /With 5,000 peers, the page is updated 20 times less often/);
    await tab.go("Nodes");
    await tab.shows("#banners", /only the worst connected tunnels of each node are listed/);
    await eventually(async () => assert.equal(await tab.page.locator("svg .line.warn").count(), 4));
    assert.equal(await tab.page.locator("svg .node").count(), 150);
    assert.equal(await tab.page.locator("svg .node.bad").count(), 1);
    await tab.go("Edits");
    await tab.shows("p.muted", /Showing the 100 slowest of 5,000 nodes/);
    assert.equal(await tab.page.locator(".bars li").count(), 100);
    const polls = tab.calls("status");
    await tab.page.waitForTimeout(4000);
    assert.ok(tab.calls("status") <= polls + 1);
    assert.deepEqual(tab.errors, []);
    await tab.page.close();
  },

  async "without the admin socket, routes are listed and a banner says why traffic is not (simulated response)"(context) {
    const tab = await withResponses(context, { "top-details": [503, { error: "cannot reach the admin socket" }] });
    await tab.go("Routes");
    await tab.shows("#banners", /Live traffic is not available: cannot reach the admin socket/);
    await tab.hasRow("Routes", /^httproute\/shop\/cart .* \| –$/);
    await tab.page.close();
  },

  async "when the connected peer is killed, meshctl and the demo move to another"({ tab, mesh, browser }) {
    const demo = await Tab.open(browser, mesh.demoUrl);
    await tab.go("Nodes");
    await demo.go("Nodes");
    for (const each of [tab, demo]) await each.shows("#connection", /Connected to node-a/);
    mesh.kill("node-a");
    for (const each of [tab, demo]) {
      await each.shows("#connection", /Connected to node-b/);
      await each.shows("#banners", /Partial data: node-a is unreachable/);
      await each.hasRow("Nodes", /^node-a \| unreachable /);
      await each.hasRow("Tunnels", /^node-c \| node-b \| QUIC \| .* m?s$/);
    }
    await tab.isReadable("killed");
    await tab.go("Overview");
    await tab.hasRow("Problems", /^error \| peer\/node-a \| The peer is unreachable/);
    await tab.isReadable("overview-killed");
    assert.deepEqual(demo.errors, []);
    await demo.page.close();
  },

  async "5,000 routes are paged, and fetched once for each revision"({ tab, mesh }) {
    await tab.go("Routes");
    await tab.page.getByLabel("Filter").fill("bulk");
    mesh.put("84-bulk.yaml", [...Array(5000).keys()].map((n) => route(`bulk-${n}`, `/bulk/${n}`)));
    await tab.shows(".pager", /^1–50 of 5,000/);
    assert.equal((await tab.rows("Routes")).length, 50);
    await tab.page.getByRole("button", { name: "Next" }).click();
    assert.match((await tab.rows("Routes"))[0], /shop\/bulk-50 /);
    await tab.page.getByLabel("Filter").fill("bulk-4999");
    assert.match((await tab.rows("Routes")).join("\n"), /^httproute\/shop\/bulk-4999 [^\n]*$/);
    await eventually(async () => {
      const fetched = tab.calls("routes");
      await tab.rounds(3);
      assert.equal(tab.calls("routes"), fetched);
    });
    await tab.page.getByLabel("Filter").fill("");
    await tab.isReadable("routes-5000");
  },

  async "the page made no outside request and had no error"({ tab, dashboard }) {
    assert.ok(tab.requests.length > 0);
    assert.deepEqual(tab.requests.filter((url) => !url.startsWith(`${dashboard.origin}/`)), []);
    assert.deepEqual(tab.errors, []);
  },
};
