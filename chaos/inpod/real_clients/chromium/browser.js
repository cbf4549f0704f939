// Controls Chromium with the DevTools protocol. Automation libraries turn off some of its features and inspect every request.
import { spawn } from "node:child_process";
import { EventEmitter } from "node:events";

/** Emits each event of the protocol under its name. This process exits when Chromium does. */
export class Browser extends EventEmitter {
  #input;
  #pending = new Map();
  #lastId = 0;

  constructor(flags) {
    super();
    const child = spawn("chromium-headless-shell", ["--remote-debugging-pipe", ...flags], { stdio: ["ignore", 2, 2, "pipe", "pipe"] });
    child.on("exit", (code) => process.exit(code ?? 1));
    this.#input = child.stdio[3];
    let rest = "";
    child.stdio[4].setEncoding("utf8").on("data", (chunk) => {
      const messages = (rest + chunk).split("\0");
      rest = messages.pop();
      for (const message of messages) this.#receive(JSON.parse(message));
    });
  }

  #receive({ id, result, error, method, params }) {
    if (method) this.emit(method, params);
    else if (error) this.#pending.get(id).reject(new Error(error.message));
    else this.#pending.get(id).resolve(result);
    this.#pending.delete(id);
  }

  /** Calls a method of the browser, or of the page that has this session. */
  call(method, params, sessionId) {
    const id = ++this.#lastId;
    this.#input.write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    return new Promise((resolve, reject) => this.#pending.set(id, { resolve, reject }));
  }

  async evaluate(expression, sessionId) {
    const { result, exceptionDetails } = await this.call("Runtime.evaluate", { expression }, sessionId);
    if (exceptionDetails) throw new Error(result.description);
    return result.value;
  }
}
