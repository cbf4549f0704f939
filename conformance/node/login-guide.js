// The example of docs/guides/oidc-login.md, with oidc-provider's defaults: it issues a refresh token only on request, and cannot revoke one.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { urlOfSubdomain } from "./manifests.js";
import { NODES, cookiesOf, seenBy, signIn } from "./site.js";

const CART = urlOfSubdomain("cart");
/** The same example, which also asks for a refresh token. */
const OFFLINE = urlOfSubdomain("offline");
const EMAIL = "alice@shop.test";
/** In seconds. */
const SHORT_LIFETIME = 3;

const tokenExpiry = () => sleep((SHORT_LIFETIME + 1) * 1000);
const request = (site, node, origin, cookie) => site.request(node, "/orders", { host: new URL(origin).host, cookie });

async function signedIn(site, origin, lifetime = 3600) {
  await site.everywhere("/", 302, { host: new URL(origin).host, accept: "text/html" });
  site.defaultProvider.lifetime = lifetime;
  const tab = await site.newTab();
  await tab.goto(`${origin}/orders?a=1`);
  await signIn(tab, "alice", { site: origin });
  return tab;
}

export default {
  async "the guide's example leads back to the page, and its session works on every node"(site) {
    const tab = await signedIn(site, CART);
    assert.equal(tab.url(), `${CART}/orders?a=1`);
    for (const node of NODES) {
      const { seen } = await request(site, node, CART, await cookiesOf(tab, CART));
      assert.deepEqual([seen?.["x-email"], seen?.cookie], [EMAIL, undefined]);
    }
  },

  async "the policy's endpoints replace those of discovery, or discovery itself"(site) {
    for (const name of ["overridden", "manual"]) {
      const origin = urlOfSubdomain(name);
      assert.equal((await seenBy(await signedIn(site, origin)))["x-email"], EMAIL);
      const { headers } = await site.request(NODES[0], "/", { host: new URL(origin).host, accept: "text/html" });
      assert.equal(new URL(headers.location).searchParams.get("via"), name);
    }
  },

  async "without a refresh token, an expired session gets 401, and a page load renews it without a form"(site) {
    const tab = await signedIn(site, CART, SHORT_LIFETIME);
    const cookie = await cookiesOf(tab, CART);
    const before = { ...site.defaultProvider.count };
    await tokenExpiry();
    assert.equal((await request(site, NODES[2], CART, cookie)).status, 401);
    await tab.reload();
    assert.deepEqual([tab.url(), (await seenBy(tab))["x-email"]], [`${CART}/orders?a=1`, EMAIL]);
    assert.deepEqual(site.defaultProvider.count, { ...before, authorization_code: before.authorization_code + 1 });
  },

  async "with offline_access, an expired session is refreshed on another node"(site) {
    const tab = await signedIn(site, OFFLINE, SHORT_LIFETIME);
    await tokenExpiry();
    const response = await request(site, NODES[2], OFFLINE, await cookiesOf(tab, OFFLINE));
    assert.equal(response.seen?.["x-email"], EMAIL);
    assert.match(String(response.headers["set-cookie"]), /session/);
  },

  async "a logout without a revocation endpoint ends the session here and at the provider"(site) {
    for (const origin of [CART, OFFLINE]) {
      const tab = await signedIn(site, origin);
      await tab.goto(`${origin}/oauth2/logout`);
      await tab.getByRole("button", { name: "Yes, sign me out" }).click();
      await tab.locator("[name=password]").waitFor();
      assert.equal((await request(site, NODES[1], origin, await cookiesOf(tab, origin))).status, 401);
    }
  },
};
