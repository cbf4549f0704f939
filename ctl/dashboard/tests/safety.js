// Bad input, and who may use the server.

import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";

import { Tab } from "./browser.js";
import { eventually, request, route } from "./mesh.js";

const MARKUP = "<img src=x onerror=alert(1)>";

async function isAllText(tab) {
  assert.equal(await tab.page.locator("main img, main script").count(), 0);
  assert.doesNotMatch(await tab.page.locator("body").textContent(), /[^\P{Cc}\n]|\p{Bidi_Control}/u);
}

export default {
  async "markup, escapes and bidirectional controls in objects stay text"({ tab, mesh }) {
    mesh.put("83-text.yaml", [
      route("odd-path", { path: { type: "RegularExpression", value: `/${MARKUP}\u202e\u001b` } }),
      route("odd-backend", "/odd-backend", `${MARKUP}\u202e`),
    ]);
    await tab.go("Routes");
    await tab.page.getByLabel("Filter").fill("odd");
    await tab.hasRow("Routes", /odd-path .*\/<img src=x onerror=alert\(1\)>\\u\{202e\}\\u\{1b\}/);
    await isAllText(tab);
    await tab.isReadable("text");
    await tab.page.getByRole("link", { name: "odd-backend" }).click();
    await tab.hasRow("Findings", /<img src=x onerror=alert\(1\)>\\u\{202e\}/);
    await isAllText(tab);
    await tab.go("Overview");
    await tab.hasRow("Problems", /<img src=x/);
    await isAllText(tab);
  },

  async "markup and controls in the address stay text"({ tab }) {
    for (const text of [`${MARKUP}\u202e`, MARKUP]) {
      await tab.visit(`#/workloads/%zz?${new URLSearchParams({ namespace: text, workload: text, "sort-calls": text })}`);
      await tab.rounds(2);
      await isAllText(tab);
    }
    await tab.shows("#banners", /No object is known in the namespace <img/);
    await tab.page.getByLabel("Namespace").selectOption("");
  },

  async "markup and controls in a request's path stay text"({ tab, mesh }) {
    await tab.go("Tap");
    await tab.page.getByLabel("Path prefix").fill("/odd");
    await tab.page.keyboard.press("Enter");
    await tab.shows("h2", /watching 3 nodes/);
    await mesh.sendRaw("/odd/<script>alert(1)</script>/\u202egnp.exe/%1b[31m");
    await tab.hasRow("Events", /\/odd\/(<|%3C)script.*(\\u\{202e\}|%E2%80%AE)gnp.exe/);
    await isAllText(tab);
  },

  async "foreign Host and Origin headers, other sites and other methods are refused"({ dashboard }) {
    const status = async (target, headers, method = "GET") =>
      (await request(dashboard.origin + target, { method, headers: { authorization: `Bearer ${dashboard.token}`, ...headers } })).status;
    for (const target of ["/", "/main.js", "/api/status"]) {
      assert.equal(await status(target, { origin: dashboard.origin }), 200);
      assert.equal(await status(target, { host: `other.example:${new URL(dashboard.origin).port}` }), 403);
      assert.equal(await status(target, { origin: "http://other.example" }), 403);
      assert.equal(await status(target, { "sec-fetch-site": "cross-site" }), 403);
      assert.equal(await status(target, {}, "POST"), 405);
    }
    assert.equal(await status("/%2e%2e/Cargo.toml", {}), 404);
    assert.match((await request(dashboard.origin)).headers["content-security-policy"], /default-src 'none'; script-src 'self';/);
    await assert.rejects(request(dashboard.origin.replace("127.0.0.1", "127.0.0.2")), { code: "ECONNREFUSED" });
  },

  async "without the token there is no data"({ dashboard, browser }) {
    for (const name of ["status", "routes", "policies", "top", "tap", "tap-details"]) {
      for (const headers of [{}, { authorization: `Bearer ${"0".repeat(32)}` }]) {
        assert.equal((await request(`${dashboard.origin}/api/${name}`, { headers })).status, 401);
      }
    }
    const stranger = await Tab.open(browser, dashboard.origin);
    await stranger.shows("#banners", /token is missing/);
    assert.doesNotMatch(await stranger.page.locator("main").textContent(), /shop/);
    await stranger.page.close();
  },

  async "streams are limited, and closing one frees its place"({ tab, dashboard }) {
    await tab.go("Explain");
    const open = () => request(`${dashboard.origin}/api/tap`, { keepOpen: true, headers: { authorization: `Bearer ${dashboard.token}` } });
    const accepted = async () => {
      const stream = await open();
      assert.equal(stream.status, 200);
      return stream;
    };
    const streams = [];
    try {
      while (streams.length < 8) streams.push(await eventually(accepted));
      assert.equal((await open()).status, 429);
      streams.pop().close();
      streams.push(await eventually(accepted));
    } finally {
      streams.forEach((stream) => stream.close());
    }
  },

  async "the browser is opened without the token in a command line"({ mesh, browser }) {
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), "opener-"));
    try {
      fs.writeFileSync(`${folder}/xdg-open`, '#!/bin/sh\necho "$@" >"$0.new" && mv "$0.new" "$0.args"\n', { mode: 0o755 });
      const { program, token } = await mesh.dashboard([], { PATH: `${folder}:${process.env.PATH}` });
      const file = await eventually(() => fs.readFileSync(`${folder}/xdg-open.args`, "utf8").trim());
      assert.ok(!file.includes(token));
      assert.equal(fs.statSync(file).mode & 0o777, 0o600);
      const opened = await Tab.open(browser, `file://${file}`);
      await opened.hasRow("Listeners", /edge\/web/);
      assert.ok(!opened.page.url().includes(token));
      assert.equal(await program.stop(), 0);
      assert.ok(!fs.existsSync(file));
      await opened.shows("#banners", /Connection lost.*still running/);
      await opened.isReadable("lost");
      await opened.page.close();
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
  },
};
