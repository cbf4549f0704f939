// The entry point: chooses the view from the address, and keeps the header up to date.

import { ApiError, describe, get, takeToken } from "./api.js";
import { clearBanners, reportMissing, reportOutage, warn } from "./banners.js";
import { find, h, patch } from "./dom.js";
import { editsView } from "./edits.js";
import { explainView } from "./explain.js";
import { revision } from "./format.js";
import { mesh, poll, setPaused } from "./live.js";
import { nodesView } from "./nodes.js";
import { routeView } from "./route.js";
import { routesView } from "./routes.js";
import { tapView } from "./tap.js";
import { workloadsView } from "./workloads.js";

const STATUS_POLL_MS = 1000;

/** @type {Map<string, View>} */
const VIEWS = new Map([
  ["routes", (root, signal, name) => (name ? routeView : routesView)(root, signal, name)],
  ["nodes", nodesView],
  ["workloads", workloadsView],
  ["edits", editsView],
  ["explain", explainView],
  ["tap", tapView],
]);

const main = find("main");
const pauseButton = find("#pause");
let shown = new AbortController();
let paused = false;

function navigate() {
  takeToken();
  const [, first = "", ...rest] = location.hash.split("/");
  const name = VIEWS.has(first) ? first : "routes";
  shown.abort();
  shown = new AbortController();
  pause(false);
  // These views do not update by themselves, or have their own Stop.
  pauseButton.classList.toggle("unused", name === "explain" || name === "tap");
  clearBanners();
  main.replaceChildren();
  for (const link of document.querySelectorAll("nav a")) {
    const current = link.getAttribute("href") === `#/${name}`;
    link.setAttribute("aria-current", current ? "page" : "false");
    if (current) document.title = `${link.textContent} · meshgate`;
  }
  poll("the status", STATUS_POLL_MS, shown.signal, refreshStatus);
  VIEWS.get(name)?.(main, shown.signal, decode(rest.join("/")));
}

/** @param {string} text */
function decode(text) {
  try {
    return decodeURI(text);
  } catch {
    return text;
  }
}

/** @param {boolean} value */
function pause(value) {
  paused = value;
  setPaused(paused);
  patch(pauseButton, paused ? "Resume" : "Pause");
  if (paused) showConnection("warn", "Paused");
}

/** @type {(tone: string, text: string) => void} */
function showConnection(tone, text) {
  patch(find("#connection"), h("span", { class: `dot ${tone}` }), text);
}

/** @param {AbortSignal} signal */
async function refreshStatus(signal) {
  try {
    const [status, { peers }] = await Promise.all([get("status", signal), get("peers", signal)]);
    Object.assign(mesh, { status, peers });
    const unreachable = peers.filter((peer) => peer.state === "unreachable");
    reportOutage("");
    reportMissing("peers", unreachable.map(({ node }) => ({ node, problem: "is unreachable" })));
    warn("leader", status.leader ? "" : "The mesh has no leader. Peers keep serving, but edits wait.");
    warn("ready", status.ready ? "" : `The connected peer ${status.node} is not ready: ${status.notReadyReason}`);
    showConnection("good", `Connected to ${status.node} · revision ${revision(status.head)}`);
  } catch (error) {
    if (signal.aborted) return;
    showConnection("bad", "Not connected");
    reportOutage(
      error instanceof ApiError && error.status === 401
        ? "The access token is missing or out of date. Open the whole address that meshctl or the demo printed."
        : `Connection lost, so the data below is out of date. Retrying. Cause: ${describe(error)}`,
    );
  }
}

window.addEventListener("hashchange", () => {
  navigate();
  window.scrollTo(0, 0);
  main.focus({ preventScroll: true });
});
document.addEventListener("keydown", (event) => {
  const typing = event.target instanceof Element && event.target.matches("input, textarea, select");
  const first = main.querySelector("input[required]") ?? main.querySelector("input");
  if (event.key !== "/" || typing || event.ctrlKey || event.metaKey || !(first instanceof HTMLElement)) return;
  event.preventDefault();
  first.focus();
});
pauseButton.addEventListener("click", () => pause(!paused));
find("#skip").addEventListener("click", () => main.focus());
navigate();
