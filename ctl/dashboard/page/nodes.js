// The nodes and the tunnels between them, as a map and as tables.

import { get } from "./api.js";
import { reportMissing, warn } from "./banners.js";
import { h, patch } from "./dom.js";
import { trafficColumns } from "./figures.js";
import { compare, duration, percent, revision, whole } from "./format.js";
import { mesh, watchHealth } from "./health.js";
import { poll } from "./live.js";
import { MAP_LEGEND, nodeMap, nodeTone } from "./node-map.js";
import { badge, card, heading, legend, muted, picker } from "./parts.js";
import { Table } from "./table.js";
import { watchTraffic } from "./traffic.js";

/** @import { Link } from "./node-map.js" */

/** Every peer is asked for its tunnels, so this is slower than other polls. */
const TUNNELS_POLL_MS = 3000;
/** With more gateways, peers list only some tunnels, and the traffic of all pairs is too much to ask for. */
const MAX_COMPLETE_GATEWAYS = 100;

/** @type {View} */
export function nodesView(root, signal) {
  /** @type {TunnelInfo[]} */
  let tunnels = [];
  /** @type {Call[]} */
  let traffic = [];
  const diagram = h("div", { class: "diagram" });
  const [nodeTable, tunnelTable] = [nodesTable(), tunnelsTable()];
  const choice = picker("Node", diagram, render);
  function render() {
    const peers = (mesh.peers?.peers ?? []).toSorted((a, b) => compare(a.node, b.node));
    const chosen = choice.offer(peers.map((peer) => peer.node));
    const stats = new Map(traffic.map((call) => [`${call.source} ${call.destination}`, call.stats]));
    const links = tunnels
      .filter(({ from, to }) => !chosen || from === chosen || to === chosen)
      .map((info) => ({ ...info, stats: stats.get(`${info.from} ${info.to}`) ?? null }));
    patch(diagram, nodeMap(peers, links, chosen));
    nodeTable.update(peers, "Loading…");
    tunnelTable.update(links, "No tunnels.");
  }
  root.append(
    heading("Nodes", "Peers, and the tunnels that carry traffic between them.", choice.element),
    h("div", { class: "split" }, card("Map", diagram, legend(MAP_LEGEND)), card("Nodes", nodeTable.element)),
    card("Tunnels", tunnelTable.element),
  );
  watchHealth(signal, render);
  poll("the tunnels", TUNNELS_POLL_MS, signal, async (active) => {
    try {
      const response = await get("tunnels", active);
      reportMissing("tunnels", response.missing);
      tunnels = response.tunnels;
    } finally {
      render();
    }
  });
  watchLinks(signal, (links) => {
    traffic = links;
    render();
  });
}

/** Reports the traffic between nodes, unless the mesh is large. @type {(signal: AbortSignal, receive: (links: Call[]) => void) => void} */
function watchLinks(signal, receive) {
  let isDecided = false;
  watchHealth(signal, () => {
    if (isDecided || !mesh.peers) return;
    isDecided = true;
    if (mesh.peers.peers.filter((peer) => peer.roles.includes("gateway")).length <= MAX_COMPLETE_GATEWAYS) {
      watchTraffic(signal, ["links"], (top) => receive(top?.links ?? []));
    } else {
      warn("links", `With more than ${MAX_COMPLETE_GATEWAYS} gateways, only the worst connected tunnels of each node are listed, without their traffic.`);
    }
  });
}

export function nodesTable() {
  /** @type {Column<Peer>[]} */
  const columns = [
    { title: "Node", cell: (peer) => [peer.node, peer.leader && [" ", badge("leader", "accent")]], sort: (peer) => peer.node },
    { title: "State", cell: (peer) => badge(peer.state, nodeTone(peer)), sort: (peer) => peer.state },
    { title: "Roles", cell: (peer) => peer.roles.join(", ") },
    { title: "Version", cell: (peer) => peer.version, sort: (peer) => peer.version },
    { title: "Revision", numeric: true, cell: (peer) => [peer.lag > 0 && [badge(`${peer.lag} behind`, "warn"), " "], revision(peer.head)] },
  ];
  return new Table("Nodes", columns, (peer) => peer.node, "Node");
}

function tunnelsTable() {
  /** @type {(title: string, value: (tunnel: Tunnel) => number, show: (value: number) => string) => Column<Link>} */
  const measured = (title, value, show) => ({
    title,
    numeric: true,
    cell: ({ tunnel }) => (tunnel && tunnel.transport !== "none" ? show(value(tunnel)) : muted("–")),
    sort: ({ tunnel }) => (tunnel ? value(tunnel) : -1),
  });
  const transport = (/** @type {Link} */ link) => link.tunnel?.transport ?? "none";
  /** @type {Record<string, [string, string] | undefined>} */
  const labels = { quic: ["QUIC", "good"], tcp: ["TCP fallback", "warn"] };
  /** @type {Column<Link>[]} */
  const columns = [
    { title: "From", cell: (link) => link.from, sort: (link) => link.from },
    { title: "To", cell: (link) => link.to, sort: (link) => link.to },
    { title: "Transport", cell: (link) => badge(...(labels[transport(link)] ?? ["not connected", ""])), sort: transport },
    measured("RTT", (tunnel) => tunnel.rttMs, duration),
    measured("Loss", (tunnel) => tunnel.lossPercent / 100, percent),
    measured("MTU", (tunnel) => tunnel.mtu, whole),
    ...trafficColumns((/** @type {Link} */ link) => link.stats, { outcomes: false }),
  ];
  return new Table("Tunnels", columns, (link) => `${link.from} ${link.to}`, "From");
}
