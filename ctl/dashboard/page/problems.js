// Decides what is wrong with the mesh, and lists the findings of a view.

import { isSelected } from "./address.js";
import { age, distinct, groupBy, namespaceOf, reference, revision, some, whole } from "./format.js";
import { card, problemsTable } from "./parts.js";

const DAY = 86400;
/** The notice before a certificate expires, in seconds. It is at most a sixth of the lifetime, as in `meshctl doctor`. */
const NOTICE = 14 * DAY;
const CA_NOTICE = 90 * DAY;
/** How long a peer may stay at one revision while there is a newer one. */
const CATCH_UP_MS = 10000;

/** When each lagging peer was first seen at its revision. @type {Map<string, number>} */
let behindSince = new Map();

/** @type {(severity: string, object: string, message: string) => Problem} */
export const problem = (severity, object, message) => ({ severity, object, message, namespace: namespaceOf(object), code: "", place: "" });

/** @type {(finding: Finding) => Problem} */
export const fromFinding = (finding) => ({
  ...finding,
  object: reference(finding),
  place: [finding.field, finding.origin].filter(Boolean).join(" in "),
});

/** @param {{ severity: string }} problem */
export const isError = ({ severity }) => severity === "error";

/** A file that cannot be read may declare anything. @param {{ severity: string, code: string }} problem */
const isFileError = ({ severity, code }) => severity === "error" && ["MG0001", "MG0002", "MG0003"].includes(code);

/** @param {Problem[]} problems */
export const errorsFirst = (problems) => problems.toSorted((a, b) => Number(isError(b)) - Number(isError(a)));

/**
 * The card of findings below a list of objects.
 * @param {RegExp} kinds Matches the objects that belong in the list.
 * @param {{ matches: (text: string) => boolean }} filter The list's filter.
 */
export function findingsCard(kinds, filter) {
  const table = problemsTable("Findings");
  /** @type {(problems: Problem[], shown: Set<string>, empty: string) => void} */
  const update = (problems, shown, empty) => {
    const each = problems.flatMap((it) => [{ ...it, effects: [] }, ...(it.effects ?? [])]);
    const own = each.filter((it) => it.code && (isFileError(it) || kinds.test(it.object)) && isSelected(it.namespace));
    table.update(own.filter((it) => shown.has(it.object) || filter.matches(it.object)), empty);
  };
  return { element: card("Findings", table.element), update };
}

/** @param {Mesh} mesh */
export function findProblems(mesh) {
  const certificates = mesh.certificates?.certificates ?? [];
  const findings = mesh.findings?.findings ?? [];
  const errorCodes = distinct(findings.filter(isError).map((finding) => finding.code));
  return errorsFirst([
    ...peerProblems(mesh),
    ...stuckPeers(mesh.peers?.peers ?? []),
    ...(mesh.gateways?.gateways ?? []).flatMap((gateway) => gateway.listeners.flatMap((listener) => {
      const fault = listenerFault(listener);
      // A listener that was rejected has a finding, which must not count twice.
      const hasFinding = isRejected(listener) && errorCodes.some((code) => fault.includes(code));
      return fault && !hasFinding ? [problem("error", reference(gateway), `The listener ${listener.name} is ${fault}`)] : [];
    })),
    ...certificates.flatMap((certificate) => {
      const { severity, text } = validity(certificate, certificates);
      return severity ? [problem(severity, certificateObject(certificate), `The ${certificate.kind} certificate ${text}`)] : [];
    }),
    ...fileProblems(findings.filter(isFileError)),
    ...byCause(findings, mesh.findings?.causes ?? []).filter((it) => !isFileError(it)),
    ...failureProblems(mesh).filter((it) => it.severity === "failing"),
    ...ambientProblems(mesh),
  ]);
}

/** One problem for each mistake. It is an error if one of its effects is. @type {(findings: Finding[], causes: number[]) => Problem[]} */
function byCause(findings, causes) {
  const all = findings.map((finding) => ({ ...fromFinding(finding), effects: /** @type {Problem[]} */ ([]) }));
  const isCause = (/** @type {number} */ index) => (causes[index] ?? index) === index;
  all.forEach((effect, index) => isCause(index) || all[causes[index]].effects.push(effect));
  return all.filter((_, index) => isCause(index)).map((it) => (it.effects.some(isError) ? { ...it, severity: "error" } : it));
}

/** The rules whose latest requests have failed. It is only a warning while those are few. @param {Mesh} mesh */
export const failureProblems = ({ failures }) => (failures?.failures ?? []).map((it) => {
  const error = [it.status || "", it.reason === "ok" ? "from the backend" : it.reason].join(" ").trim();
  const backend = it.backend && ` (${it.backend})`;
  const message = `The last error is ${error}${backend}, ${age(it.ageMs / 1000)} ago; ${whole(it.count)} in a row on ${some(it.nodes, 3)}`;
  return { ...problem(it.isFailing ? "failing" : "warning", reference(it), message), place: `rule #${it.rule}` };
});

/** The leader repeats a file's error for each object that it holds back. @param {Finding[]} findings */
function* fileProblems(findings) {
  for (const copies of groupBy(findings, (it) => `${it.code} ${it.origin} ${it.message}`).values()) {
    const merged = copies.length > 1 ? { object: "", message: `${copies[0].message}; this affects ${copies.length} objects` } : {};
    yield { ...fromFinding(copies[0]), namespace: "", ...merged };
  }
}

/** @param {Mesh} mesh */
function* peerProblems({ status, peers, verify }) {
  if (status && !status.leader) yield problem("error", "", "The mesh has no leader, so edits have no effect");
  for (const { node, state } of peers?.peers ?? []) {
    if (state !== "serving") yield problem(state === "unreachable" ? "error" : "warning", `peer/${node}`, `The peer is ${state}`);
  }
  const versions = distinct((peers?.peers ?? []).filter((peer) => peer.state !== "unreachable").map((peer) => peer.version));
  if (versions.length > 1) yield problem("warning", "", `The peers run different builds: ${some(versions, 3)}`);
  if (verify?.problem) yield problem("error", "", `The configuration cannot be verified: ${verify.problem}`);
  for (const { node, verdict, held } of verify?.peers ?? []) {
    if (verdict === "divergent") yield problem("error", `peer/${node}`, "The peer serves other content under the same revision");
    if (held.length) yield problem("error", `peer/${node}`, `The peer could not apply ${some(held, 3)}`);
  }
}

/** @param {Peer[]} peers */
function* stuckPeers(peers) {
  const earlier = behindSince;
  behindSince = new Map();
  for (const { node, head } of peers.filter((peer) => peer.lag > 0 && peer.state === "serving")) {
    const key = `${node} ${revision(head)}`;
    const since = earlier.get(key) ?? Date.now();
    behindSince.set(key, since);
    if (Date.now() - since > CATCH_UP_MS) yield problem("error", `peer/${node}`, `The peer still serves the old revision ${revision(head)}`);
  }
}

/** @param {Mesh} mesh */
function* ambientProblems({ pods, nodes }) {
  for (const pod of pods?.pods ?? []) {
    const object = `pod/${pod.namespace}/${pod.name}`;
    if (pod.capture === "unknown") yield problem("warning", object, `The pod may be outside the mesh: ${pod.problem}`);
    else if (pod.capture !== "captured") yield problem("error", object, `The pod is outside the mesh: ${pod.problem}`);
  }
  for (const { node, plugin, pluginDetail, kernelProblem } of nodes?.nodes ?? []) {
    if (kernelProblem) yield problem("error", `peer/${node}`, `No pod can be captured: ${kernelProblem}`);
    if (plugin === "missing") yield problem("error", `peer/${node}`, `New pods start unprotected: ${pluginDetail}`);
  }
}

/** @param {{ sockets: Socket[] }} listener */
const isRejected = ({ sockets }) => sockets[0]?.node === "";

/** Why a listener does not work everywhere, or an empty string. @param {Listener} listener */
export function listenerFault({ sockets }) {
  if (!sockets.length) return "not served by any node that responded";
  if (isRejected({ sockets })) return `not served: ${sockets[0].error}`;
  const byError = groupBy(sockets.filter((socket) => socket.error), (socket) => socket.error);
  return some([...byError].map(([error, failed]) => `not bound on ${some(distinct(failed.map((socket) => socket.node)), 3)}: ${error}`), 2);
}

/** The object that a certificate belongs to or comes from. @param {Certificate} certificate */
export function certificateObject({ kind, name }) {
  const owner = { node: "peer", leader: "peer", workload: "serviceaccount", listener: "secret", backend_client: "secret" }[kind];
  return owner ? `${owner}/${name}` : name;
}

/** The severity is empty if the certificate needs no attention. @type {(certificate: Certificate, all: Certificate[]) => { severity: string, text: string }} */
export function validity({ kind, name, notBefore, notAfter }, all) {
  const now = Date.now() / 1000;
  if (kind === "leader") return { severity: "", text: "valid for the leader's term" };
  if (notBefore <= now && now < notAfter) {
    const notice = Math.min(kind === "mesh_ca" ? CA_NOTICE : NOTICE, (notAfter - notBefore) / 6);
    return { severity: notAfter - now < notice ? "warning" : "", text: `expires in ${age(notAfter - now)}` };
  }
  // A bundle still works for the clients of its other CAs.
  const hasValidSibling = kind.endsWith("_ca") && all.some((it) => it.kind === kind && it.name === name && it.notBefore <= now && now < it.notAfter);
  const text = notAfter <= now ? `expired ${age(now - notAfter)} ago` : `is not valid for another ${age(notBefore - now)}`;
  return { severity: hasValidSibling ? "warning" : "error", text };
}
