// Draws nodes on a circle, with a line for the tunnels between each pair.

import { h, isNarrow, svg } from "./dom.js";
import { count, decimal, groupBy, shorten } from "./format.js";

/** @typedef {TunnelInfo & { stats: Stats | null }} Link */
/** @typedef {{ x: number, y: number, degrees: number }} Place */

/** With more nodes, labels point outward and lines have none. */
const MAX_ROOMY_NODES = 6;
/** With more nodes, the ends of lines and the chosen node come first, and then those with problems. */
const MAX_NODES = 150;
/** With more pairs, only those with problems or the most traffic are drawn. */
const MAX_LINES = 70;
/** From this packet loss on, a tunnel is marked as degraded. */
const LOSSY_PERCENT = 1;

/** @type {[string, string][]} */
export const MAP_LEGEND = [["busy", "Traffic"], ["idle", "Idle"], ["warn", "TCP or loss"], ["bad", "Unreachable"], ["closed", "Not connected"]];
/** The styles of lines, the least important first. */
const IMPORTANCE = ["closed", "idle", "busy", "bad", "warn"];

/** @param {Peer} peer */
export const nodeTone = ({ state }) => (state === "serving" ? "good" : state === "unreachable" ? "bad" : "warn");

/** @type {(peers: Peer[], links: Link[], chosen: string) => Child} */
export function nodeMap(allPeers, links, chosen) {
  const known = new Set(allPeers.map((peer) => peer.node));
  const pairs = pairUp(allPeers, links.filter((link) => known.has(link.from) && known.has(link.to)));
  const drawn = pairs.slice(-MAX_LINES);
  const peers = peersToDraw(allPeers, new Set([chosen, ...drawn.flatMap(({ from, to }) => [from, to])]));
  const roomy = peers.length <= MAX_ROOMY_NODES;
  const radius = roomy ? (isNarrow() ? 100 : 135) : Math.max(150, peers.length * 3.4);
  const places = new Map(peers.map((peer, index) => {
    const degrees = (index * 360) / peers.length - 90;
    const angle = (degrees * Math.PI) / 180;
    return [peer.node, { x: radius * Math.cos(angle), y: radius * Math.sin(angle), degrees }];
  }));
  const place = (/** @type {string} */ node) => /** @type {Place} */ (places.get(node));
  const busiest = Math.max(1, ...drawn.map((pair) => pair.rate));
  const lines = drawn.map(({ from, to, rate, style }) => {
    const [a, b] = [place(from), place(to)];
    const path = roomy ? `M${a.x} ${a.y}L${b.x} ${b.y}` : `M${a.x} ${a.y}Q${(a.x + b.x) / 5} ${(a.y + b.y) / 5} ${b.x} ${b.y}`;
    return svg("path", { class: `line ${style}`, d: path, "stroke-width": 1.25 + (roomy ? 3 : 1.5) * (rate / busiest) });
  });
  const labels = roomy && drawn.filter((pair) => pair.rate > 0).map(({ from, to, rate }) => {
    const [a, b] = [place(from), place(to)];
    // Off the middle, where the diagonals cross.
    const along = peers.length > 3 ? 0.4 : 0.5;
    return svg("text", { class: "line-label", x: a.x + (b.x - a.x) * along, y: a.y + (b.y - a.y) * along }, `${decimal(rate)}/s`);
  });
  const nodes = peers.map((peer) => node(peer, place(peer.node), roomy, peer.node === chosen));
  const margin = roomy ? 58 : 125;
  const bottom = roomy ? Math.max(0, ...[...places.values()].map(({ y }) => y)) : radius;
  const width = 2 * (radius + (roomy && isNarrow() ? 78 : 125));
  const height = radius + bottom + 2 * margin;
  const label = `Map of ${count(peers.length, "node")}. The tables of nodes and tunnels have the same data.`;
  return [
    svg("svg", { class: !roomy && !chosen && "crowded", role: "img", "aria-label": label, width, height, viewBox: `${-width / 2} ${-radius - margin} ${width} ${height}` }, lines, labels, nodes),
    drawn.length < pairs.length && h("p", { class: "muted" }, `Showing the ${MAX_LINES} most troubled or busiest of ${count(pairs.length, "pair")}. Choose a node to see its tunnels.`),
    peers.length < allPeers.length && h("p", { class: "muted" }, `Showing ${MAX_NODES} of ${count(allPeers.length, "node")}.`),
  ];
}

/** The peers that fit on the map, in their given order. @type {(peers: Peer[], needed: Set<string>) => Peer[]} */
function peersToDraw(peers, needed) {
  const rank = (/** @type {Peer} */ peer) => (needed.has(peer.node) ? 0 : peer.state !== "serving" || peer.leader ? 1 : 2);
  const kept = new Set(peers.toSorted((a, b) => rank(a) - rank(b)).slice(0, MAX_NODES));
  return peers.filter((peer) => kept.has(peer));
}

/** Merges the two directions between each pair of nodes, the least important pair first. @param {Peer[]} peers @param {Link[]} links */
function pairUp(peers, links) {
  const unreachable = new Set(peers.filter((peer) => peer.state === "unreachable").map((peer) => peer.node));
  const pairs = [...groupBy(links, (link) => [link.from, link.to].sort().join(" ")).values()].map((both) => {
    const { from, to } = both[0];
    const rate = both.reduce((sum, link) => sum + (link.stats?.rate ?? 0), 0);
    const open = both.flatMap(({ tunnel }) => (tunnel && tunnel.transport !== "none" ? [tunnel] : []));
    let style = rate ? "busy" : open.length ? "idle" : "closed";
    if (open.some((tunnel) => tunnel.transport === "tcp" || tunnel.lossPercent >= LOSSY_PERCENT)) style = "warn";
    if (unreachable.has(from) || unreachable.has(to)) style = "bad";
    return { from, to, rate, style };
  });
  return pairs.sort((a, b) => IMPORTANCE.indexOf(a.style) - IMPORTANCE.indexOf(b.style) || a.rate - b.rate);
}

/** @type {(peer: Peer, place: Place, roomy: boolean, chosen: boolean) => SVGElement} */
function node(peer, { x, y, degrees }, roomy, chosen) {
  const note = peer.state !== "serving" ? peer.state : peer.leader ? "leader" : "";
  const size = roomy ? 16 : 7;
  let text;
  if (roomy) {
    const above = y < -1;
    text = [
      svg("text", { y: above ? -27 : 33, "text-anchor": "middle" }, shorten(peer.node, 24)),
      svg("text", { class: "note", y: above ? -43 : 49, "text-anchor": "middle" }, note),
    ];
  } else {
    const left = degrees > 90;
    const transform = `rotate(${left ? degrees - 180 : degrees})`;
    text = svg("text", { class: "small", transform, x: left ? -13 : 13, "text-anchor": left ? "end" : "start" }, shorten(peer.node, 17));
  }
  // A symbol, so that the state does not depend on color alone.
  const symbol = svg("text", { class: roomy ? "symbol" : "symbol tiny" }, peer.state !== "serving" ? "!" : peer.leader ? "★" : "");
  const attributes = { class: `node ${nodeTone(peer)}${chosen ? " chosen" : ""}`, transform: `translate(${x} ${y})`, "data-name": peer.node, "data-key": peer.node };
  return svg("g", attributes, svg("title", {}, `${peer.node} ${note}`), svg("circle", { r: size }), symbol, text);
}
