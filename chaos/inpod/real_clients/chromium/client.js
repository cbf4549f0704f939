// The Chromium client of chaos/clients. driver.py describes its input and output. Each connection is a browser profile with one page.
//
// Usage: client.js CERTIFICATE HOST CHROMIUM_FLAG...
import { X509Certificate, createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

const QUIC_HANDSHAKE_IDLE_MS = 4000;
const [certificate, host, ...flags] = process.argv.slice(2);
const key = new X509Certificate(readFileSync(certificate)).publicKey.export({ type: "spki", format: "der" });
const trust = `--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`;
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-gpu", trust, ...flags], timeout: 0 });
const emit = (event) => console.log(JSON.stringify(event));

async function newPage() {
  const page = await browser.newPage();
  await page.exposeFunction("emit", (events) => JSON.parse(events).forEach(emit));
  await page.addInitScript({ path: "page.js" });
  return page;
}

/** On a stalled machine, Chromium gives up a QUIC handshake. It would then use TCP, but HTTP/3 is forced, so this tries again. */
async function load(page, url) {
  for (let attempt = 1; ; attempt++) {
    const started = performance.now();
    const loaded = new Promise((resolve) => page.once("load", resolve));
    try {
      return await page.goto(url, { timeout: 0 });
    } catch (error) {
      if (attempt === 3 || !error.message.includes("ERR_QUIC_") || performance.now() - started < QUIC_HANDSHAKE_IDLE_MS) throw error;
      console.error(error.message);
      // Chromium's error page would interrupt the next load.
      await loaded;
    }
  }
}

class Connection {
  #blankPage = newPage();
  #page;
  #queued = [];

  constructor(command) {
    this.#page = this.#open(command);
    // The calls of the connection report the error.
    this.#page.catch(() => {});
  }

  async #open({ target, transport }) {
    const page = await this.#blankPage;
    // Chromium accepts the certificate for QUIC only under the host name, so Alt-Svc does not move HTTP/2 scripts to HTTP/3.
    const origins = { "http/1.1": `http://${target}`, h2: `https://${target}`, h3: `https://${host}:${target.split(":")[1]}` };
    await load(page, origins[transport]);
    const protocol = await page.evaluate(() => performance.getEntriesByType("navigation")[0].nextHopProtocol);
    if (protocol !== transport) throw new Error(`the page was loaded with ${protocol}`);
    return page;
  }

  /** Commands that arrive together reach the page together, so that a burst stays one. */
  async send(command) {
    if (this.#queued.push(command) > 1) return;
    await new Promise(setImmediate);
    const commands = this.#queued.splice(0);
    try {
      await (await this.#page).evaluate((text) => JSON.parse(text).forEach(globalThis.execute), JSON.stringify(commands));
    } catch (error) {
      for (const { call } of commands) emit({ call, result: { status: "no page", reason: error.message } });
    }
  }

  async close() {
    await (await this.#blankPage).close();
  }
}

const connections = new Map();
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
await browser.close();
