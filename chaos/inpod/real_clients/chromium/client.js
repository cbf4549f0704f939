// The Chromium client of chaos/clients. driver.py describes its input and output. Each connection is a browser profile with one page.
//
// Usage: client.js CERTIFICATE HOST CHROMIUM_FLAG...
import { X509Certificate, createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Browser } from "./browser.js";

const [certificate, host, ...flags] = process.argv.slice(2);
const key = new X509Certificate(readFileSync(certificate)).publicKey.export({ type: "spki", format: "der" });
const trust = `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`;
const pageScript = readFileSync(new URL("page.js", import.meta.url), "utf8");
const emit = (event) => console.log(JSON.stringify(event));
// Chromium's sandbox refuses to run as root.
const browser = new Browser(["--no-sandbox", "--disable-gpu", trust, ...flags]);
browser.on("Runtime.bindingCalled", ({ payload }) => console.log(payload));

class Connection {
  #profile = browser.call("Target.createBrowserContext");
  #session;
  #queued = [];

  constructor(command) {
    this.#session = this.#open(command);
    // The calls of the connection report the error.
    this.#session.catch(() => {});
  }

  async #open({ target, transport }) {
    const { targetId } = await browser.call("Target.createTarget", { url: "about:blank", ...(await this.#profile) });
    const { sessionId } = await browser.call("Target.attachToTarget", { targetId, flatten: true });
    // Chromium accepts the certificate for QUIC only under the host name, so Alt-Svc does not move HTTP/2 scripts to HTTP/3.
    const origins = { "http/1.1": `http://${target}`, h2: `https://${target}`, h3: `https://${host}:${target.split(":")[1]}` };
    const { errorText } = await browser.call("Page.navigate", { url: origins[transport] }, sessionId);
    if (errorText) throw new Error(errorText);
    await browser.call("Runtime.enable", {}, sessionId);
    await browser.call("Runtime.addBinding", { name: "printLines" }, sessionId);
    const loaded = await browser.evaluate(`${pageScript}\ndescribeLoad()`, sessionId);
    if (loaded !== `${transport} 200`) throw new Error(`the page was loaded with ${loaded}`);
    return sessionId;
  }

  /** Commands that arrive together reach the page together, so that a burst stays one. */
  async send(command) {
    if (this.#queued.push(command) > 1) return;
    await new Promise(setImmediate);
    const commands = this.#queued.splice(0);
    try {
      await browser.evaluate(`${JSON.stringify(commands)}.forEach(execute)`, await this.#session);
    } catch (error) {
      for (const { call } of commands) emit({ call, result: { status: "no page", reason: error.message } });
    }
  }

  async close() {
    await browser.call("Target.disposeBrowserContext", await this.#profile);
  }
}

const connections = new Map();
await browser.call("Browser.getVersion");
emit({ ready: true });
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.do === "connect") {
    connections.set(command.connection, new Connection(command));
  } else if (command.do === "disconnect") {
    connections.get(command.connection).close();
    connections.delete(command.connection);
  } else {
    connections.get(command.connection).send(command);
  }
}
await browser.call("Browser.close");
