// Whether the page tells the truth about a healthy mesh, a broken one, and one that it cannot see. These run first.

import assert from "node:assert/strict";
import fs from "node:fs";
import path from "node:path";

import { withResponses } from "./browser.js";
import { policy } from "./mesh.js";

const VIEWS = ["Gateways", "Routes", "Policies", "Nodes", "Workloads", "Edits", "Explain", "Tap"];

const isGreen = (tab) => tab.shows(".verdict.good", /^No problems found/);

export default {
  async "the page opens on an overview, which is green for a healthy mesh"({ tab }) {
    await isGreen(tab);
    await tab.shows("#problems", /^0 errors$/);
    await tab.hasRow("Listeners", /^gateway\/edge\/web \| https \| HTTPS 8443 \| shop.example \| bound on 3 nodes /);
    await tab.hasRow("Nodes", /^node-c.* \| serving \| .* \| \d+\.\d+\.\d+.* \| \d+ \(epoch \d+\)$/);
    await tab.hasRow("Certificates", /^secret\/certs\/shop-tls \| listener \| expires in /);
    await tab.isReadable("overview");
  },

  async "a missing Secret, a missing target and a broken file are counted on every view"({ tab, mesh }) {
    const secret = fs.readFileSync(path.join(mesh.source, "shop-tls.yaml"), "utf8");
    try {
      mesh.remove("shop-tls.yaml");
      mesh.put("70-orphan.yaml", [policy("RoutePolicy", "shop/orphan", { targetRefs: [{ kind: "HTTPRoute", name: "absent" }], timeouts: { request: "1s" } })]);
      await tab.shows("#problems", /^2 errors/);
      mesh.write("71-unparsable.yaml", "kind: [");
      await tab.shows(".verdict.bad", /^3 errors/);
      await tab.hasRow("Listeners", /^gateway\/edge\/web \| https \| .* \| down not served: MG\d+/);
      await tab.isReadable("overview-broken");
      for (const view of VIEWS) {
        await tab.go(view);
        await tab.shows("#problems.bad", /^3 errors/);
      }
      await tab.page.locator("#problems").click();
      await tab.hasRow("Problems", /^error MG0002 .*71-unparsable.yaml/);
      await tab.page.getByRole("link", { name: "routepolicy/shop/orphan" }).click();
      await tab.hasRow("Policies", /^routepolicy\/shop\/orphan \| rejected .*MG0382 \| httproute\/shop\/absent /);
      await tab.page.getByLabel("Filter").fill("");
      await tab.hasRow("Policies", /^routepolicy\/team-b\/login \| active \| httproute\/team-b\/portal#private \| oidc/);
      await tab.isReadable("policies-broken");
      await tab.go("Gateways");
      await tab.hasRow("Findings", /^error MG\d+ \| gateway\/edge\/web \| .*shop-tls/);
      await tab.isReadable("gateways-broken");
      await tab.go("Overview");
      await tab.page.getByLabel("Namespace").selectOption("team-b");
      await tab.shows("h2", /\d in other namespaces/);
      await tab.shows(".verdict.bad", /^3 errors/);
    } finally {
      mesh.write("shop-tls.yaml", secret);
      for (const name of ["70-orphan.yaml", "71-unparsable.yaml"]) mesh.remove(name);
      await tab.page.locator("#problems").click();
    }
    await isGreen(tab);
  },

  async "the overview is not green while it is paused, or while meshctl hangs"({ tab, dashboard }) {
    await tab.page.getByRole("button", { name: "Pause" }).click();
    await tab.shows(".verdict.warn", /Cannot tell.*paused/);
    await tab.page.getByRole("button", { name: "Resume" }).click();
    await isGreen(tab);
    dashboard.program.child.kill("SIGSTOP");
    try {
      await tab.shows(".verdict.warn", /Findings: out of date.*Live traffic: not available/);
      await tab.shows("#problems", /^Errors unknown$/);
      await tab.isReadable("overview-stale");
    } finally {
      dashboard.program.child.kill("SIGCONT");
    }
    await isGreen(tab);
  },

  async "missing data, and faults without a finding, are not green (simulated responses)"(context) {
    const now = Date.now() / 1000;
    const certificate = (notAfter) => ({ kind: "listener", name: "shop/tls", serial: "1", notBefore: 0, notAfter, nodes: [] });
    const listener = { name: "http", protocol: "HTTP", port: 80, hostname: "", routes: 0, sockets: [{ node: "node-b", address: "", error: "address in use" }] };
    const cases = [
      [{ findings: [503, { error: "no leader" }] }, /^Cannot tell.*Findings: no leader/],
      [{ gateways: [200, { gateways: [], missing: [{ node: "node-c", problem: "is slow" }] }] }, /^Cannot tell.*Listeners: node-c is slow/],
      [{ gateways: [200, { gateways: [{ kind: "Gateway", namespace: "a", name: "b", addresses: [], listeners: [listener] }], missing: [] }] }, /^1 error/],
      [{ certificates: [200, { certificates: [certificate(now - 60), certificate(now + 86400)], missing: [] }] }, /^1 error, 1 warning/],
      [{ peers: [200, { peers: [{ node: "node-b", state: "serving", version: "0.3.0", head: null, lag: 2, roles: [] }] }] }, /^1 error/],
      [{ verify: [200, { problem: "", peers: [{ node: "node-b", verdict: "same", held: ["HTTPRoute shop/cart"] }] }] }, /^1 error/],
    ];
    for (const [responses, verdict] of cases) {
      const tab = await withResponses(context, responses);
      await tab.shows(".verdict:not(.good)", verdict);
      assert.deepEqual(tab.errors, []);
      await tab.page.close();
    }
  },

  async "a route that fails without a finding is on the overview"({ tab, mesh }) {
    mesh.addFaultyRoutes();
    await tab.hasRow("Problems", /^failing \| httproute\/shop\/broken \| 100% /);
    await tab.shows(".verdict.bad", /1 failing route/);
  },
};
