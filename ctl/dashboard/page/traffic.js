// The stream of traffic figures, and sums of them.

import { address } from "./address.js";
import { warn } from "./banners.js";
import { groupBy, reference } from "./format.js";
import { record } from "./history.js";
import { follow, whileActive } from "./live.js";

/** Peers report every second. After this long without a report, the figures are withdrawn. */
const SILENCE_MS = 12000;

/** @type {Outcomes} */
const NO_OUTCOMES = { known: 0, successes: 0, redirects: 0, clientErrors: 0, serverErrors: 0, refused: 0, denied: 0, tunneled: 0, local: 0, direct: 0 };
const ADDITIVE = /** @type {(keyof Stats)[]} */ (["count", "errors", "rate", ...Object.keys(NO_OUTCOMES)]);

/** Percentiles cannot be added, so the sum has the highest. @type {(rows: { stats: Stats | null }[]) => Stats} */
export function sum(rows) {
  const total = { ...NO_OUTCOMES, count: 0, errors: 0, rate: 0, p50Ms: 0, p99Ms: 0 };
  for (const { stats } of rows) {
    if (!stats) continue;
    for (const name of ADDITIVE) total[name] += stats[name];
    total.p50Ms = Math.max(total.p50Ms, stats.p50Ms);
    total.p99Ms = Math.max(total.p99Ms, stats.p99Ms);
  }
  return total;
}

/** The traffic of the selected namespace's routes, or all traffic. @param {Top} top */
export const selectedTotal = (top) => (address.namespace ? sum(top.routes.filter((route) => route.namespace === address.namespace)) : top.total);

/** The name of the history of a namespace's traffic, or of all traffic. @param {string} namespace */
export const totalSeries = (namespace) => `total ${namespace}`;

/** Moves the outcomes into the rows that they belong to. @type {(message: Streams["top"]) => Top} */
function merge({ base, total, routes, rules, calls, backends = [] }) {
  /** @type {(stats: Stats | null, outcomes?: Outcomes) => Stats | null} */
  const joined = (stats, outcomes) => stats && { ...stats, ...(outcomes ?? NO_OUTCOMES) };
  /** @type {<Row extends { stats: Stats | null }>(rows: Row[], outcomes?: Outcomes[]) => Row[]} */
  const zip = (rows, outcomes) => rows.map((row, index) => ({ ...row, stats: joined(row.stats, outcomes?.[index]) }));
  return {
    ...base,
    total: joined(base.total, total),
    routes: zip(base.routes, routes),
    rules: zip(base.rules, rules),
    calls: zip(base.calls, calls),
    backends: backends.map(({ rule, backend, outcomes }) => ({ ...rule, backend, stats: joined(rule.stats, outcomes) })),
  };
}

/** @param {Top} top */
function remember(top) {
  const series = new Map(top.routes.map((route) => [reference(route), route.stats]));
  for (const [namespace, routes] of groupBy(top.routes, (route) => route.namespace)) series.set(totalSeries(namespace), sum(routes));
  record(series.set(totalSeries(""), top.total), performance.now());
}

/**
 * Reports live traffic by route and by the given groupings every second, and `undefined` when it becomes unavailable.
 * @type {(signal: AbortSignal, groupings: string[], receive: (top: Top | undefined) => void) => void}
 */
export function watchTraffic(signal, groupings, receive) {
  /** @type {Params} */
  const params = ["routes", ...groupings].map((grouping) => ["by", grouping]);
  let silence = 0;
  /** @param {string} problem */
  const failed = (problem) => {
    clearTimeout(silence);
    warn("top", `Live traffic is not available: ${problem}`);
    receive(undefined);
  };
  const awaitReport = () => {
    clearTimeout(silence);
    silence = setTimeout(failed, SILENCE_MS, "no report has arrived");
  };
  /** @param {Streams["top"]} message */
  const received = (message) => {
    const top = merge(message);
    const lacksOutcomes = top.total && top.total.known < top.total.count;
    warn("top", top.truncated ? "There is more traffic than can be listed; some of it is only in the totals." : "");
    warn("outcomes", lacksOutcomes ? "Peers of an older version do not report status classes, refusals, encryption or backends." : "");
    awaitReport();
    remember(top);
    receive(top);
  };
  whileActive(signal, (active) => {
    active.addEventListener("abort", () => clearTimeout(silence));
    awaitReport();
    return follow("top", active, params, received, failed);
  });
}
