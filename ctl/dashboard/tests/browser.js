// A tab in headless Chromium, with the queries that the tests share.

import assert from "node:assert/strict";
import path from "node:path";

import { chromium } from "playwright-core";

import { LIMIT_MS, eventually } from "./mesh.js";

const FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 844 };

export const launch = () => chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });

export class Tab {
  /** The URL of every request that the page has made. */
  requests = [];
  /** The requests that have not ended. */
  pending = new Set();
  /** Exceptions, dialogs and violations of the content security policy. */
  errors = [];

  static async open(browser, url) {
    const tab = new Tab();
    const page = (tab.page = await browser.newPage({ viewport: DESKTOP }));
    page.setDefaultTimeout(LIMIT_MS);
    page.on("request", (request) => {
      tab.requests.push(request.url());
      tab.pending.add(request);
    });
    for (const end of ["requestfinished", "requestfailed"]) page.on(end, (request) => tab.pending.delete(request));
    // A reload reports no end for the requests of the old document.
    page.on("request", (request) => request.isNavigationRequest() && tab.pending.clear());
    page.on("pageerror", (error) => tab.errors.push(error.stack));
    page.on("dialog", (dialog) => tab.errors.push(`dialog: ${dialog.message()}`));
    page.on("console", (message) => /Content Security|Trusted/.test(message.text()) && tab.errors.push(message.text()));
    await page.goto(url);
    return tab;
  }

  async go(view) {
    await this.page.getByRole("navigation").getByRole("link", { name: view }).click();
    await this.page.getByRole("heading", { level: 1, name: view, exact: true }).waitFor();
  }

  /** Follows a link such as `#/routes`. */
  visit(fragment) {
    return this.page.goto(new URL(fragment, this.page.url()).href);
  }

  /** The rows of a table, each as its cells joined by ` | `. */
  rows(label) {
    return this.page.locator(`table[aria-label="${label}"] tbody tr`).evaluateAll((rows) =>
      rows.map((row) => [...row.cells].map((cell) => cell.innerText.trim().replace(/\s+/g, " ")).join(" | ")));
  }

  hasRow(label, pattern) {
    return eventually(async () => assert.match((await this.rows(label)).join("\n"), new RegExp(pattern, "m")));
  }

  shows(selector, pattern) {
    return eventually(async () => assert.match((await this.page.locator(selector).allTextContents()).join("\n"), pattern));
  }

  /** Waits until exactly these streams are open. */
  streams(...names) {
    const open = () => [...this.pending].flatMap((request) => /\/api\/(top|tap)\b/.exec(request.url())?.[1] ?? []);
    return eventually(() => assert.deepEqual(open(), names));
  }

  calls(name) {
    return this.requests.filter((url) => new RegExp(`/api/${name}\\b`).test(url)).length;
  }

  /** Waits until the page has gone through some rounds of live updates. */
  async rounds(number) {
    const wanted = this.calls("status") + number;
    await eventually(() => assert.ok(this.calls("status") >= wanted));
  }

  focused() {
    return this.page.evaluate(() => document.activeElement.getAttribute("name") ?? document.activeElement.textContent);
  }

  /** Presses Tab until the control with this text or name has the focus. */
  async tabTo(wanted) {
    for (let presses = 0; presses < 80; presses++) {
      await this.page.keyboard.press("Tab");
      if ((await this.focused()) === wanted) return;
    }
    assert.fail(`Tab does not reach ${wanted}`);
  }

  /** Checks the contrast of all text in both color schemes, and the layout on a desktop and a phone. */
  async isReadable(name) {
    const backgrounds = new Set();
    for (const colorScheme of ["dark", "light"]) {
      await this.page.emulateMedia({ colorScheme });
      assert.deepEqual(await this.page.evaluate(faintTexts), [], `low contrast in ${colorScheme}`);
      backgrounds.add(await this.page.evaluate(() => getComputedStyle(document.body).backgroundColor));
      await this.#screenshot(`${name}-${colorScheme}`);
    }
    assert.equal(backgrounds.size, 2, "the schemes look the same");
    assert.ok(await this.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "too wide");
    await this.page.setViewportSize(PHONE);
    try {
      // Diagrams adapt at their next update.
      if (await this.page.locator(".diagram").count()) await this.rounds(2);
      await this.#screenshot(`${name}-narrow`);
      assert.deepEqual(await this.page.evaluate(phoneFaults), []);
    } finally {
      await this.page.setViewportSize(DESKTOP);
    }
  }

  async #screenshot(name) {
    const folder = process.env.SCREENSHOTS;
    if (folder) await this.page.screenshot({ path: path.join(folder, `${name}.png`) });
  }
}

/** Opens a tab in which some API responses are replaced, for meshes that the demo cannot form. */
export async function withResponses({ browser, dashboard }, responses) {
  const tab = await Tab.open(browser, "about:blank");
  await tab.page.addInitScript((responses) => {
    const real = fetch;
    window.fetch = async (url, options) => {
      const [status, message] = responses[/api\/([\w-]+)/.exec(url)[1]] ?? [];
      if (!status) return real(url, options);
      const start = (body) => {
        const send = () => body.enqueue(new TextEncoder().encode(`${JSON.stringify(message)}\n`));
        send();
        if (status !== 200 || !url.includes("/top")) return body.close();
        const timer = setInterval(send, 1000);
        options.signal.addEventListener("abort", () => clearInterval(timer));
      };
      return new Response(new ReadableStream({ start }), { status });
    };
  }, responses);
  await tab.page.goto(dashboard.url);
  return tab;
}

/** Runs in the page. Lists what a phone's user cannot see or read. */
function phoneFaults() {
  const texts = (selector, isFaulty) =>
    [...document.querySelectorAll(selector)].filter((element) => element.textContent && isFaulty(element.getBoundingClientRect())).map((element) => element.textContent);
  return [
    ...texts("header", (box) => box.height > innerHeight / 10),
    ...texts("td, .tile, #problems", (box) => box.right > innerWidth),
    ...texts(".diagram text", (box) => box.height < 8),
    ...(document.documentElement.scrollWidth > innerWidth ? ["too wide"] : []),
  ];
}

/** Runs in the page. Lists the texts whose contrast is below WCAG's 4.5:1. */
function faintTexts() {
  const luminance = (color) => {
    const linear = color.match(/[\d.]+/g).map((value) => value / 255).map((c) => (c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4));
    return 0.2126 * linear[0] + 0.7152 * linear[1] + 0.0722 * linear[2] + 0.05;
  };
  const background = (element) => {
    const shape = element.matches(".symbol, .box text") && element.parentElement.querySelector("circle, rect");
    const color = shape ? getComputedStyle(shape).fill : getComputedStyle(element).backgroundColor;
    return color === "rgba(0, 0, 0, 0)" ? background(element.parentElement) : color;
  };
  const hasText = (element) => [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
  return [...document.querySelectorAll("body *:not(title, option)")].filter(hasText).filter((element) => {
    const style = getComputedStyle(element);
    const [a, b] = [luminance(element instanceof SVGElement ? style.fill : style.color), luminance(background(element))];
    return Math.max(a, b) / Math.min(a, b) < 4.5;
  }).map((element) => element.textContent);
}
