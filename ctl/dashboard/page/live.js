// Polling and streams. They stop while the tab is hidden or paused, so that peers do no work for nobody.

import { ApiError, describe, stream } from "./api.js";
import { reportMissing, warn } from "./banners.js";

/** The first and the longest wait before a failed stream is opened again. */
const RETRY_MS = 1000;
const MAX_RETRY_MS = 15000;

/** Each time that the mesh grows by this many peers, polls take one more of their intervals. */
const PEERS_FOR_EACH_INTERVAL = 250;

let slowdown = 1;

/** How many times longer than usual the intervals of polls are. Most polls make work for every peer. */
export const pollSlowdown = () => slowdown;

/** @param {number} peers */
export function setMeshSize(peers) {
  slowdown = Math.max(1, Math.ceil(peers / PEERS_FOR_EACH_INTERVAL));
}

const activity = new EventTarget();
let paused = false;
document.addEventListener("visibilitychange", () => activity.dispatchEvent(new Event("change")));

export const isPaused = () => paused;

/** @param {boolean} value */
export function setPaused(value) {
  if (paused === value) return;
  paused = value;
  activity.dispatchEvent(new Event("change"));
}

/** Starts `run` whenever the page becomes active. @type {(signal: AbortSignal, run: (active: AbortSignal) => Promise<void>) => void} */
export function whileActive(signal, run) {
  let current = new AbortController();
  const restart = () => {
    current.abort();
    current = new AbortController();
    if (!paused && !document.hidden && !signal.aborted) void run(current.signal);
  };
  activity.addEventListener("change", restart, { signal });
  signal.addEventListener("abort", restart);
  restart();
}

/** @type {(ms: number) => Promise<void>} */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Repeats `load`, with `ms` between one's end and the next, or more in a large mesh. A failure shows a banner about `subject`.
 * @type {(subject: string, ms: number, signal: AbortSignal, load: (active: AbortSignal) => Promise<void>) => void}
 */
export function poll(subject, ms, signal, load) {
  whileActive(signal, async (active) => {
    while (!active.aborted) {
      const problem = await load(active).then(() => "", describe);
      if (!active.aborted) warn(subject, problem && `Cannot load ${subject}: ${problem}`);
      await sleep(ms * slowdown);
    }
  });
}

/**
 * Keeps a stream open until `signal` is aborted. `failed` is told of each failure, and of whether it is final.
 * @type {<K extends keyof Streams>(name: K, signal: AbortSignal, params: Params, receive: (message: Streams[K]) => void,
 *   failed: (problem: string, final: boolean) => void) => Promise<void>}
 */
export const follow = async (name, signal, params, receive, failed) => {
  let wait = RETRY_MS;
  while (!signal.aborted) {
    try {
      await stream(name, signal, params, (message) => {
        wait = RETRY_MS;
        reportMissing(name, message.base.missing);
        receive(message);
      });
    } catch (error) {
      if (signal.aborted) return;
      const final = error instanceof ApiError && error.status === 400;
      reportMissing(name, []);
      failed(describe(error), final);
      if (final) return;
    }
    await sleep(wait);
    wait = Math.min(wait * 2, MAX_RETRY_MS);
  }
};
