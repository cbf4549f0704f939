// Names and numbers as text. Objects are spelled as in meshctl.

/** `httproute/shop/cart`. @param {ObjectName} object */
export const reference = ({ kind, namespace, name }) => [kind.toLowerCase(), namespace, name].filter(Boolean).join("/");

/** The Gateway, Ingress class or Service that a route is attached to. @param {Route | Explained} route */
export function parent({ gatewayKind, gatewayNamespace: namespace, gatewayName: name }) {
  return reference({ kind: namespace ? gatewayKind || "Gateway" : "IngressClass", namespace, name });
}

/** The host of a rule. A route that is attached to a Service matches any host. @param {Route} route */
export const host = (route) => (route.gatewayKind === "Service" ? parent(route) : route.host || "*");

/** The backends of a rule. An older peer sends them only without namespaces. @param {Route} route */
export const backends = (route) => route.qualifiedBackends || route.backends;

/** The filters and timeouts of a rule. @param {Route} route */
export const policies = (route) => route.qualifiedPolicies || route.policies;

/**
 * Spells a pod or a Service port, whose `name` may already start with its namespace.
 * @type {(kind: string, name: string, namespace?: string) => string}
 */
export function qualified(kind, name, namespace = "") {
  // The Service that stands for another kind of backend is spelled as that object.
  const declared = kind === "service" && /^(.+)\.(serviceimport|inferencepool)(:\d+)?$/.exec(name);
  if (declared) return qualified(declared[2] ?? kind, `${declared[1]}${declared[3] ?? ""}`, namespace);
  if (name.includes("/")) return `${kind}/${name}`;
  return name && namespace ? reference({ kind, namespace, name }) : name;
}

/** The namespace in a reference, or an empty string. @param {string} object */
export const namespaceOf = (object) => /^[a-z]+\/([^/]+)\//.exec(object)?.[1] ?? "";

/** Identifies a revision, as in an address. @param {Head | null} head */
export const revisionKey = (head) => (head ? `${head.epoch}/${head.rev}` : "none");

/** @param {Head | null} head */
export const revision = (head) => (head ? `${head.rev} (epoch ${head.epoch})` : "none");

const WHOLE = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

/** @param {number} value */
export const whole = (value) => WHOLE.format(value);

/** @param {number} value */
export const decimal = (value) => (value >= 100 ? whole(value) : value.toFixed(1));

/** @type {(number: number, noun: string) => string} */
export const count = (number, noun) => `${whole(number)} ${noun}${number === 1 ? "" : "s"}`;

/** @param {number} ms */
export const duration = (ms) => (ms >= 1000 ? `${decimal(ms / 1000)} s` : `${ms < 1 ? ms.toFixed(2) : decimal(ms)} ms`);

/** @param {Stats | null | undefined} stats */
export const errorShare = (stats) => (stats?.count ? stats.errors / stats.count : 0);

/** A share that is not zero never looks like zero. @param {number} share */
export const percent = (share) => (share > 0 && share < 0.001 ? "<0.1%" : `${share ? decimal(share * 100) : 0}%`);

/** A span of time, rounded down to one unit. @param {number} seconds */
export function age(seconds) {
  const [unit, length] = Object.entries({ day: 86400, hour: 3600, minute: 60 }).find(([, length]) => seconds >= 2 * length) ?? ["second", 1];
  return count(Math.floor(seconds / length), unit);
}

/** The local time of day. @param {number} unixMs */
export const clock = (unixMs) => new Date(unixMs).toTimeString().slice(0, 8);

/** The first few items, and how many are left out. @type {(items: string[], most: number, total?: number) => string} */
export function some(items, most, total = items.length) {
  const shown = items.slice(0, most);
  return shown.join(", ") + (total > shown.length ? ` and ${whole(total - shown.length)} more` : "");
}

/** Cuts out the middle, because names often differ only at the end. @type {(text: string, length: number) => string} */
export function shorten(text, length) {
  const half = Math.floor((length - 1) / 2);
  return text.length > length ? `${text.slice(0, half)}…${text.slice(-half)}` : text;
}

/** Orders `node-2` before `node-10`. */
export const compare = new Intl.Collator("en", { numeric: true }).compare;

/** @type {<T>(items: T[], key: (item: T) => string) => Map<string, T[]>} */
export function groupBy(items, key) {
  const groups = new Map();
  for (const item of items) {
    const name = key(item);
    if (groups.has(name)) groups.get(name).push(item);
    else groups.set(name, [item]);
  }
  return groups;
}

/** @type {(items: string[]) => string[]} */
export const distinct = (items) => [...new Set(items)];
