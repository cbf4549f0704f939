// The real parts that the tests run against: the demo's three peers, and `meshctl dashboard`.

import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import net from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** The longest wait for any condition. It only ends a test that has failed. */
export const LIMIT_MS = 120000;

/** Repeats `check` until it stops throwing, and returns its result. */
export async function eventually(check) {
  for (const deadline = Date.now() + LIMIT_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Sends one request and resolves with its response. */
export function request(url, options = {}) {
  return new Promise((resolve, reject) => {
    const sent = http.request(url, { agent: false, timeout: LIMIT_MS, ...options }, async (response) => {
      const body = options.keepOpen ? "" : (await response.toArray().catch(() => [])).join("");
      resolve({ status: response.statusCode, headers: response.headers, body, close: () => sent.destroy() });
    });
    sent.on("error", reject).on("timeout", () => sent.destroy(new Error("timed out"))).end();
  });
}

class Program {
  output = "";

  constructor(command, args, env) {
    this.child = spawn(command, args, { env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "pipe"] });
    this.exited = once(this.child, "exit");
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (data) => (this.output += data));
  }

  /** Waits for a pattern in the output, and returns its first group. */
  printed(pattern) {
    return eventually(() => {
      const match = pattern.exec(this.output);
      if (!match) throw new Error(`no ${pattern} in:\n${this.output}`);
      return match[1];
    });
  }

  async stop() {
    this.child.kill("SIGINT");
    return (await this.exited)[0];
  }
}

const ADDRESS = /(http:\/\/127\.0\.0\.1:\d+\/#token=\w+)\n/;

export class Mesh {
  #programs = [];
  #timer;

  constructor(bin) {
    this.bin = bin;
  }

  async start() {
    this.demo = this.#run("meshgate", ["demo"]);
    this.demoUrl = await this.demo.printed(ADDRESS);
    this.source = await this.demo.printed(/manifests {2}(\S+) /);
    const paths = ["/cart/items", "/", "/cart/items", "/checkout", "/broken"];
    let sent = 0;
    this.#timer = setInterval(() => {
      sent++;
      request(`http://127.${1 + (sent % 3)}.1.1:8080${paths[sent % paths.length]}`, { headers: { host: "shop.example" } }).catch(() => {});
    }, 140);
  }

  /** The Service `broken` has an endpoint on which nothing listens, and `absent` does not exist. */
  addFaultyRoutes() {
    this.put("80-test.yaml", [
      route("broken", "/broken", "broken"),
      route("dangling", "/dangling", "absent"),
      { apiVersion: "v1", kind: "Service", metadata: { name: "broken", namespace: "shop" }, spec: { ports: [{ name: "http", port: 80 }] } },
      {
        apiVersion: "discovery.k8s.io/v1",
        kind: "EndpointSlice",
        metadata: { name: "broken", namespace: "shop", labels: { "kubernetes.io/service-name": "broken" } },
        addressType: "IPv4",
        ports: [{ name: "http", port: 9 }],
        endpoints: [{ addresses: ["127.1.0.99"], nodeName: "node-a", targetRef: { kind: "Pod", name: "broken-a" } }],
      },
    ]);
  }

  #run(name, args, env) {
    const program = new Program(path.join(this.bin, name), args, env);
    this.#programs.push(program);
    return program;
  }

  /** Starts `meshctl dashboard`. It tries node-a first. */
  async dashboard(args = ["--no-open"], env = {}) {
    const servers = [1, 2, 3].flatMap((node) => ["--server", `127.${node}.0.1:15000`]);
    const program = this.#run("meshctl", ["dashboard", ...servers, ...args], env);
    const url = await program.printed(ADDRESS);
    return { program, url, origin: new URL(url).origin, token: url.split("=")[1] };
  }

  put(name, objects) {
    this.write(name, objects.map((object) => JSON.stringify(object)).join("\n---\n"));
  }

  remove(name) {
    fs.rmSync(path.join(this.source, name), { force: true });
  }

  /** Writes a file of manifests at once. */
  write(name, text) {
    const aside = path.join(this.source, "..", name);
    fs.writeFileSync(aside, text);
    fs.renameSync(aside, path.join(this.source, name));
  }

  /** Sends a request to the shop with exactly these bytes as its target. */
  async sendRaw(target) {
    const socket = net.connect(8080, "127.1.1.1");
    socket.write(`GET ${target} HTTP/1.1\r\nHost: shop.example\r\nConnection: close\r\n\r\n`);
    await socket.toArray();
  }

  /** Kills a peer. Without its configuration file, the demo cannot restart it. */
  kill(node) {
    const config = path.join(this.source, "..", `${node}.yaml`);
    const tasks = `/proc/${this.demo.child.pid}/task`;
    const children = fs.readdirSync(tasks).flatMap((task) => fs.readFileSync(`${tasks}/${task}/children`, "utf8").split(" "));
    const pid = children.find((child) => child && fs.readFileSync(`/proc/${child}/cmdline`, "utf8").includes(config));
    if (!pid) throw new Error(`the demo has no process for ${node}`);
    fs.rmSync(config);
    process.kill(Number(pid), "SIGKILL");
  }

  async stop() {
    clearInterval(this.#timer);
    await Promise.all(this.#programs.map((program) => program.stop()));
  }
}

/** An HTTPRoute of the shop. `match` is a path prefix, or a whole match. */
export const route = (name, match, service = "cart") => ({
  apiVersion: "gateway.networking.k8s.io/v1",
  kind: "HTTPRoute",
  metadata: { name, namespace: "shop" },
  spec: {
    parentRefs: [{ name: "web", namespace: "edge", sectionName: "http" }],
    hostnames: ["shop.example"],
    rules: [{ matches: [typeof match === "string" ? { path: { value: match } } : match], backendRefs: [{ name: service, port: 80 }] }],
  },
});

/** A policy named `NAMESPACE/NAME`. */
export function policy(kind, namespaced, spec) {
  const [namespace, name] = namespaced.split("/");
  return { apiVersion: "meshgate.dev/v1alpha1", kind, metadata: { name, namespace }, spec };
}
