// A tab in headless Chromium, with the queries that the tests share.

import assert from "node:assert/strict";
import path from "node:path";

import { chromium } from "playwright-core";

import { LIMIT_MS, eventually } from "./mesh.js";

const FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];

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
    const page = (tab.page = await browser.newPage({ viewport: { width: 1280, height: 800 } }));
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
    return this.requests.filter((url) => url.includes(`/api/${name}?`)).length;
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

  /** Checks the contrast of all text in both color schemes, and that nothing is wider than the window. */
  async isReadable(name) {
    const backgrounds = new Set();
    for (const colorScheme of ["dark", "light"]) {
      await this.page.emulateMedia({ colorScheme });
      assert.deepEqual(await this.page.evaluate(faintTexts), [], `low contrast in ${colorScheme}`);
      backgrounds.add(await this.page.evaluate(() => getComputedStyle(document.body).backgroundColor));
      const folder = process.env.SCREENSHOTS;
      if (folder) await this.page.screenshot({ path: path.join(folder, `${name}-${colorScheme}.png`) });
    }
    assert.equal(backgrounds.size, 2, "the schemes look the same");
    assert.ok(await this.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "too wide");
  }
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
