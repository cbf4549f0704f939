// The ExternalAuth filter with Istio's authorization server, which implements Envoy's gRPC and HTTP protocols.
// It allows requests that have `x-ext-authz: allow`.

import assert from "node:assert/strict";

import { PORTS } from "./manifests.js";
import { NODES } from "./site.js";

const ALLOW = { "x-ext-authz": "allow" };
const RESULT = "x-ext-authz-check-result";
const PATHS = ["/grpc", "/http"];
let server;

export default {
  async "the server allows a request and sets a header that the client cannot forge"(site) {
    server = site.run("ext-authz", [`-http=${PORTS["authz-http"]}`, `-grpc=${PORTS["authz-grpc"]}`]);
    for (const path of PATHS) {
      await site.everywhere(path, 200, ALLOW);
      assert.equal((await site.request(NODES[0], path, { ...ALLOW, [RESULT]: "forged" })).seen[RESULT], "allowed", path);
    }
  },

  async "the status and body of a denial reach the client"(site) {
    for (const path of PATHS) {
      const response = await site.request(NODES[0], path);
      assert.equal(response.status, 403, path);
      assert.match(response.text, /^denied by ext_authz/, path);
    }
  },

  async "over gRPC, the server gets the method, URL and body, and a body over maxSize is refused"(site) {
    const received = (await site.request(NODES[0], "/grpc/a?b=1", ALLOW, "small")).seen["x-ext-authz-check-received"];
    for (const field of [/method:\s*"POST"/, /path:\s*"\/grpc\/a\?b=1"/, /host:\s*"shop.test/, /scheme:\s*"https"/, /body:\s*"small"/]) {
      assert.match(received, field);
    }
    assert.equal((await site.request(NODES[0], "/grpc", ALLOW, "x".repeat(101))).status, 413);
  },

  async "no request passes while the server is down"(site) {
    server.child.kill("SIGKILL");
    await server.exited;
    for (const path of PATHS) {
      const response = await site.request(NODES[0], path, ALLOW);
      assert.ok(response.status >= 400 && !response.seen, `${path}: ${response.status}`);
    }
  },
};
