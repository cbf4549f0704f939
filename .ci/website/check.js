// Tests the finished site in Chromium, from a web server below a prefix and from the disk. Start it through .ci/site --check.

import assert from "node:assert/strict";
import fs from "node:fs";
import http from "node:http";
import path from "node:path";
import { pathToFileURL } from "node:url";

import { chromium } from "playwright-core";

const FLAGS = ["--disable-gpu", "--disable-background-networking", "--disable-component-update"];
const DESKTOP = { width: 1280, height: 900 };
const PHONE = { width: 390, height: 844 };
const PREFIX = "/some/prefix/";
const TYPES = { ".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml" };
/** Each query, and the page that must be among its first results. */
const SEARCHES = {
  "rate limit": /guides\/rate-limits/,
  MG0375: /reference\/findings/,
  503: /guides\/troubleshooting/,
  "cert-manager": /guides\/tls/,
  canary: /guides\/canaries/,
  "strict mode": /guides\/strict-mode/,
};
const FIRST_RESULTS = 10;

const site = process.argv[2];
const read = (name) => fs.readFileSync(path.join(site, name), "utf8");
// Every written page, and one of those that only show a file.
const pages = [...new Set(JSON.parse(read("search.json")).items.map((item) => item.location.split("#")[0])), "LICENSE.html"];

const server = http.createServer((request, response) => {
  const { pathname } = new URL(request.url, "http://site");
  const file = path.join(site, decodeURIComponent(pathname.slice(PREFIX.length)));
  if (!pathname.startsWith(PREFIX) || !fs.statSync(file, { throwIfNoEntry: false })?.isFile()) return response.writeHead(404).end();
  response.writeHead(200, { "content-type": TYPES[path.extname(file)] ?? "application/octet-stream", "cache-control": "max-age=600" });
  response.end(fs.readFileSync(file));
});
await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
const served = `http://127.0.0.1:${server.address().port}${PREFIX}`;
const onDisk = `${pathToFileURL(site)}/`;
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });

/** Runs `test` in a new tab. It also fails if a page throws, misses a file or asks for anything outside `base`. */
async function inTab(base, options, test) {
  const tab = await browser.newPage({ baseURL: base, viewport: DESKTOP, reducedMotion: "reduce", ...options });
  tab.setDefaultTimeout(60_000);
  const faults = new Set();
  tab.on("request", (request) => request.url().startsWith(base) || /^(data|blob):/.test(request.url()) || faults.add(`loads ${request.url()}`));
  tab.on("pageerror", (error) => faults.add(`${tab.url()}: ${error.message}`));
  tab.on("console", (message) => message.type() === "error" && faults.add(`${tab.url()}: ${message.text()} (${message.location().url})`));
  try {
    await test(tab, faults);
    assert.deepEqual([...faults], []);
  } finally {
    await tab.close();
  }
}

async function screenshot(target, name) {
  if (process.env.SCREENSHOTS) await target.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name.replace(/\W+/g, "-")}.png`) });
}

async function search(tab, faults) {
  for (const [query, wanted] of Object.entries(SEARCHES)) {
    await tab.goto("docs/guides/upgrade.html");
    await tab.locator(".md-search__button").click();
    await tab.getByRole("combobox").fill(query);
    const results = tab.locator("ol a[href*='h=']");
    await results.first().waitFor();
    await screenshot(tab, `search-${query}`);
    const found = await results.evaluateAll((links) => links.map((link) => link.pathname));
    const rank = found.slice(0, FIRST_RESULTS).findIndex((page) => wanted.test(page));
    if (rank < 0) {
      faults.add(`"${query}" does not find ${wanted}, but ${found.map((page) => path.basename(page)).join(" ")}`);
      continue;
    }
    await results.nth(rank).click();
    await tab.waitForURL((url) => wanted.test(url.pathname));
  }
}

async function diagrams(tab, faults) {
  const withDiagrams = pages.filter((page) => read(page).includes('<div class="diagram"'));
  assert.ok(withDiagrams.includes("index.html") && withDiagrams.includes("docs/concepts.html"), "diagrams are missing");
  for (const page of withDiagrams) {
    await tab.goto(page);
    for (const [colorScheme, theme] of [["dark", "dark"], ["light", "default"]]) {
      await tab.emulateMedia({ colorScheme });
      await tab.locator(`.diagram:not([data-drawn=${theme}], [data-drawn=failed])`).first().waitFor({ state: "detached" });
      for (const [index, diagram] of (await tab.locator(".diagram").all()).entries()) {
        const isDrawn = await diagram.evaluate((element) => element.querySelector("svg")?.clientHeight > 50);
        if (!isDrawn) faults.add(`${page}: diagram ${index + 1} is not drawn`);
        await screenshot(diagram, `${page}-diagram-${index + 1}-${colorScheme}`);
      }
    }
  }
}

/** Runs in the page. Whether anything in the article is beyond the screen, with no way to scroll to it. */
function isTooWide() {
  const scrolls = (element) => element && (getComputedStyle(element).overflowX === "auto" || scrolls(element.parentElement));
  const article = document.querySelector("article");
  return document.documentElement.scrollWidth > innerWidth ||
    [...article.querySelectorAll("a, code, img, svg, table")].some((element) => element.getBoundingClientRect().right > innerWidth && !scrolls(element));
}

async function everyPageOnPhone(tab, faults) {
  // Each page would build the search index in a worker, which takes longer than everything else.
  await tab.addInitScript(() => (Worker = class extends EventTarget { postMessage() {} }));
  for (const page of pages) {
    await tab.goto(page);
    await tab.locator(".diagram:not([data-drawn])").first().waitFor({ state: "detached" });
    if (await tab.evaluate(isTooWide)) faults.add(`${page} is wider than ${PHONE.width} px`);
  }
}

async function menuOnPhone(tab) {
  await tab.goto("index.html");
  await screenshot(tab, "phone");
  await tab.locator(".md-header__button:visible").first().click();
  await tab.locator(".md-nav--primary").getByRole("link", { name: "Contents", exact: true }).click();
  await tab.getByRole("article").getByRole("link", { name: "Changelog" }).click();
  await tab.waitForURL("CHANGELOG.html");
}

const tests = {
  "search finds pages, below a prefix": () => inTab(served, {}, search),
  "search finds pages, from the disk": () => inTab(onDisk, {}, search),
  "every diagram is drawn in light and dark, from the disk": () => inTab(onDisk, {}, diagrams),
  [`all ${pages.length} pages fit a phone, and load only from the site`]: () => inTab(served, { viewport: PHONE }, everyPageOnPhone),
  "the menu works on a phone": () => inTab(served, { viewport: PHONE }, menuOnPhone),
};

let [passed, failed] = [0, 0];
for (const [name, test] of Object.entries(tests)) {
  const start = Date.now();
  try {
    await test();
    passed++;
    console.log(`ok   ${name} (${((Date.now() - start) / 1000).toFixed(1)} s)`);
  } catch (error) {
    failed++;
    console.log(`FAIL ${name}\n${error.message.replace(/^/gm, "     ")}`);
  }
}
await browser.close();
server.close();
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed ? 1 : 0;
