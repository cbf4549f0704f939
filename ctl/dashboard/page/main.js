// The entry point: chooses the view from the address.

import { address, readAddress, setParams } from "./address.js";
import { takeToken } from "./api.js";
import { clearBanners } from "./banners.js";
import { find, patch } from "./dom.js";
import { editsView } from "./edits.js";
import { explainView } from "./explain.js";
import { gatewaysView } from "./gateways.js";
import { namespaceSelector, startHeader } from "./header.js";
import { assess, startHealth } from "./health.js";
import { isPaused, setPaused } from "./live.js";
import { nodesView } from "./nodes.js";
import { overviewView } from "./overview.js";
import { policiesView } from "./policy-list.js";
import { routeView } from "./route.js";
import { routesView } from "./routes.js";
import { tapView } from "./tap.js";
import { workloadsView } from "./workloads.js";

/** @type {Map<string, View>} */
const VIEWS = new Map([
  ["overview", overviewView],
  ["gateways", gatewaysView],
  ["routes", (root, signal, name) => (name ? routeView : routesView)(root, signal, name)],
  ["policies", policiesView],
  ["nodes", nodesView],
  ["workloads", workloadsView],
  ["edits", editsView],
  ["explain", explainView],
  ["tap", tapView],
]);

const main = find("main");
const pauseButton = find("#pause");
let shown = new AbortController();

function navigate() {
  takeToken();
  readAddress([...VIEWS.keys()]);
  shown.abort();
  shown = new AbortController();
  clearBanners();
  pause(false);
  // These views do not update by themselves, or have their own Stop.
  pauseButton.classList.toggle("unused", address.view === "explain" || address.view === "tap");
  const nav = find("nav");
  nav.scrollLeft = find("nav [aria-current=page]").offsetLeft - nav.clientWidth / 2;
  main.replaceChildren();
  VIEWS.get(address.view)?.(main, shown.signal, address.argument);
}

/** @param {boolean} paused */
function pause(paused) {
  setPaused(paused);
  patch(pauseButton, paused ? "Resume" : "Pause");
  assess();
}

namespaceSelector.addEventListener("change", () => {
  setParams([["namespace", namespaceSelector.value]]);
  navigate();
});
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
pauseButton.addEventListener("click", () => pause(!isPaused()));
find("#skip").addEventListener("click", () => main.focus());
navigate();
const { signal: forever } = new AbortController();
startHealth(forever);
startHeader(forever);
