// Loads the state of the mesh for all views, and knows which parts of it are missing or out of date.

import { describe, get, isOlderPeer } from "./api.js";
import { warn } from "./banners.js";
import { some, whole } from "./format.js";
import { isPaused, poll, pollSlowdown, setMeshSize } from "./live.js";
import { findProblems } from "./problems.js";

const TICK_MS = 1000;
/** The interval after a failure, and after a change of the findings or of a peer's state. */
const SOON_MS = 3000;
/** Data is out of date when it is this much older than its interval. */
const GRACE_MS = 10000;

/** @type {(name: keyof Mesh, subject: string, ms: number) => Source} */
const source = (name, subject, ms) => ({ name, subject, ms, loadedAt: 0, isDue: false, error: undefined, missing: [] });

/** Those with longer intervals make work for every peer. */
const SOURCES = [
  source("status", "The connected peer", 0),
  source("peers", "Peers", 0),
  source("findings", "Findings", SOON_MS),
  source("gateways", "Listeners", 5000),
  source("failures", "Failing routes", 5000),
  source("pods", "Enrolled pods", 15000),
  source("certificates", "Certificates", 30000),
  source("nodes", "Ambient nodes", 30000),
  source("verify", "Agreement of the peers", 60000),
];

/** The latest responses. Views read them instead of asking again. @type {Mesh} */
export const mesh = {};

export const health = {
  /** Errors first. @type {Problem[]} */
  problems: [],
  /** Why there may be others. @type {string[]} */
  gaps: [],
  isLoading: true,
};

const updates = new EventTarget();

/** Calls `changed` now and after each update. @type {(signal: AbortSignal, changed: () => void) => void} */
export function watchHealth(signal, changed) {
  updates.addEventListener("change", changed, { signal });
  changed();
}

/** @param {keyof Mesh} name */
export const sourceOf = (name) => /** @type {Source} */ (SOURCES.find((it) => it.name === name));

/** Why a response cannot be relied on, or an empty string. @param {Source} source */
export function gap({ error, loadedAt, ms, missing }) {
  if (error) return describe(error);
  if (!loadedAt) return "not loaded yet";
  if (isPaused() || Date.now() - loadedAt > (ms + GRACE_MS) * pollSlowdown()) return "out of date";
  return some(missing.map(({ node, problem }) => `${node} ${problem}`), 3);
}

/** The text of a table without rows. It claims that there is nothing only if that is known. @type {(name: keyof Mesh, none: string) => string} */
export const emptyText = (name, none) => (gap(sourceOf(name)) ? `Unknown: ${gap(sourceOf(name))}` : none);

export function assess() {
  const peers = mesh.peers?.peers.length ?? 0;
  setMeshSize(peers);
  warn("pace", pollSlowdown() > 1 ? `With ${whole(peers)} peers, the page is updated ${pollSlowdown()} times less often than usual.` : "");
  health.problems = findProblems(mesh);
  health.gaps = isPaused() ? ["Updates are paused"] : SOURCES.filter(gap).map((it) => `${it.subject}: ${gap(it)}`);
  health.isLoading = SOURCES.some((it) => !it.loadedAt && !it.error);
  updates.dispatchEvent(new Event("change"));
}

const peerStates = () => mesh.peers?.peers.map((peer) => peer.state).join();

/** @type {(source: Source, signal: AbortSignal) => Promise<void>} */
async function load(source, signal) {
  const age = Date.now() - source.loadedAt;
  if (age >= 0 && age < (source.isDue ? Math.min(source.ms, SOON_MS) : source.ms) * pollSlowdown()) return;
  const isFirst = !source.loadedAt;
  try {
    const response = await get(source.name, signal);
    const states = peerStates();
    // An equal response keeps its identity, so that views can skip their work.
    const differs = JSON.stringify(response) !== JSON.stringify(mesh[source.name]);
    if (differs) Object.assign(mesh, { [source.name]: response });
    // In a large mesh, some peer is nearly always starting or stopping.
    const peersDiffer = pollSlowdown() === 1 && states !== peerStates();
    if (!isFirst && ((differs && source.name === "findings") || peersDiffer)) SOURCES.forEach((it) => (it.isDue = true));
    Object.assign(source, { error: undefined, isDue: false, missing: "missing" in response ? response.missing : [] });
  } catch (error) {
    if (signal.aborted) return;
    Object.assign(source, { error, isDue: !isOlderPeer(error) });
  }
  source.loadedAt = Date.now();
  if (isFirst) assess();
}

/** @param {AbortSignal} signal */
export function startHealth(signal) {
  for (const it of SOURCES) poll(it.subject, TICK_MS, signal, (active) => load(it, active));
  // On a timer, because data also grows old while a request hangs.
  setInterval(() => document.hidden || assess(), TICK_MS);
  document.addEventListener("visibilitychange", assess);
}
