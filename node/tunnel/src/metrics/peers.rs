//! The metrics about the tunnel to each peer, and their totals.
//!
//! If every gateway has series about every other, the series of a mesh grow with the square of its nodes. A large mesh
//! therefore has series only for a few peers with each kind of [`Problem`].

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_identity::NodeName;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

use crate::{Transport, TunnelStats};

/// How long the counters of a peer outlive its entry in the directory. A dead peer is removed within seconds, often
/// before its failures have been scraped.
const DEPARTED_RETENTION: Duration = Duration::from_secs(600);
/// The most departed peers whose counters are kept. Beyond that, the oldest are removed early.
const MAX_DEPARTED: usize = 256;

/// The most peers that have series in a large mesh, for each kind of problem.
const MAX_LISTED: usize = 8;
/// How long a peer keeps its series in a large mesh after a problem.
const PROBLEM_RETENTION: Duration = Duration::from_secs(600);
/// A problem that recurs within this time has not ended. The alerts have a window of the same length.
const PROBLEM_PAUSE: Duration = Duration::from_secs(120);
/// Loss is judged over this many packets.
const LOSS_SAMPLE: u64 = 200;
/// The loss that is a problem. It is below the threshold of the alert, so that the series exist when that is reached.
const LOSS_PERCENT: u64 = 3;

/// A failure of the tunnel to a peer, as opposed to one of a pod, a policy or a client.
#[derive(Clone, Copy)]
pub(crate) enum PeerFailure {
    /// A dial failed while neither UDP nor TCP reaches the peer.
    Dial,
    /// A stream found no connection.
    Unreachable,
    /// A stream broke.
    Broken,
    /// The peer or the connections to it had no room for a stream.
    Overloaded,
}

/// The `reason` label of each [`PeerFailure`].
const PEER_FAILURES: [&str; 4] = ["dial", "unreachable", "broken", "overloaded"];

/// What gives a peer series in a large mesh. Each kind has an alert, so one kind must not crowd out another.
#[derive(Clone, Copy)]
enum Problem {
    Failure,
    Fallback,
    Loss,
}

const PROBLEMS: [Problem; 3] = [Problem::Failure, Problem::Fallback, Problem::Loss];

/// The first and the latest occurrence of a problem that has not paused for [`PROBLEM_PAUSE`] in between.
#[derive(Clone, Copy, Debug)]
struct Episode {
    first: Instant,
    latest: Instant,
}

/// The connections to a peer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Connections {
    count: u64,
    streams: u64,
    /// `None` without a connection.
    path: Option<Path>,
}

#[derive(Clone, Copy, Debug)]
struct Path {
    transport: Transport,
    rtt: Duration,
    mtu: u64,
    congestion_window: u64,
}

impl Connections {
    pub(super) fn of(stats: &TunnelStats, congestion_window: u64) -> Self {
        let path = Path { transport: stats.transport, rtt: stats.rtt, mtu: stats.mtu.into(), congestion_window };
        Connections { count: stats.connections as u64, streams: stats.streams as u64, path: Some(path) }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Packets {
    sent: u64,
    lost: u64,
}

impl Packets {
    fn add(&mut self, more: Packets) {
        self.sent += more.sent;
        self.lost += more.lost;
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    failures: [u64; PEER_FAILURES.len()],
    /// `None` before its first connection.
    packets: Option<Packets>,
    /// The packets since loss was last judged.
    sample: Packets,
    /// `None` while it is neither watched nor in use.
    connections: Option<Connections>,
    problems: [Option<Episode>; PROBLEMS.len()],
}

impl Peer {
    fn has(&mut self, problem: Problem, now: Instant) {
        let episode = &mut self.problems[problem as usize];
        let ongoing = episode.filter(|episode| now - episode.latest < PROBLEM_PAUSE);
        *episode = Some(Episode { first: ongoing.map_or(now, |episode| episode.first), latest: now });
    }

    fn path(&self) -> Option<Path> {
        self.connections?.path
    }
}

/// The peers that have counters. Only the directory adds one, so a connection that outlives its peer leaves no series.
#[derive(Debug, Default)]
pub(super) struct Peers {
    all: HashMap<Arc<str>, Peer>,
    /// The peers that have left the directory, oldest first.
    departed: VecDeque<(NodeName, Instant)>,
    packets: Packets,
    /// The most gateways, this one included, with which all peers have series.
    pub(super) full_max_nodes: Option<usize>,
}

impl Peers {
    pub(super) fn joined(&mut self, node: &NodeName) {
        self.departed.retain(|(departed, _)| departed != node);
        self.all.entry(Arc::clone(&node.0)).or_default();
    }

    pub(super) fn left(&mut self, node: &NodeName, now: Instant) {
        self.set_connections(&node.0, None, now);
        self.departed.push_back((node.clone(), now));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let old = self.departed.partition_point(|(_, left)| now - *left >= DEPARTED_RETENTION);
        let expired = old.max(self.departed.len().saturating_sub(MAX_DEPARTED));
        for (node, _) in self.departed.drain(..expired) {
            self.all.remove(&node.0);
        }
    }

    pub(super) fn failed(&mut self, node: &NodeName, failure: PeerFailure, now: Instant) {
        let Some(peer) = self.all.get_mut(&node.0) else { return };
        peer.failures[failure as usize] += 1;
        peer.has(Problem::Failure, now);
    }

    pub(super) fn add_packets(&mut self, node: &NodeName, sent: u64, lost: u64, now: Instant) {
        let more = Packets { sent, lost };
        self.packets.add(more);
        let Some(peer) = self.all.get_mut(&node.0) else { return };
        peer.packets.get_or_insert_default().add(more);
        peer.sample.add(more);
        if peer.sample.sent >= LOSS_SAMPLE {
            let sample = std::mem::take(&mut peer.sample);
            if sample.lost * 100 >= sample.sent * LOSS_PERCENT {
                peer.has(Problem::Loss, now);
            }
        }
    }

    pub(super) fn set_connections(&mut self, node: &str, connections: Option<Connections>, now: Instant) {
        let Some(peer) = self.all.get_mut(node) else { return };
        peer.connections = connections;
        if peer.path().is_some_and(|path| path.transport == Transport::Tcp) {
            peer.has(Problem::Fallback, now);
        }
    }

    /// The peers that have series. Among those with a problem, the longest ongoing ones come first, because an alert
    /// needs the same peer for minutes.
    fn listed(&self, now: Instant) -> Listed {
        let gateways = 1 + self.all.len().saturating_sub(self.departed.len());
        if self.full_max_nodes.is_none_or(|max| gateways <= max) {
            return self.all.iter().map(|(node, peer)| (Arc::clone(node), *peer)).collect();
        }
        let mut listed = Listed::new();
        for problem in PROBLEMS {
            let rank = |(node, peer): (&Arc<str>, &Peer)| {
                let episode = peer.problems[problem as usize].filter(|it| now - it.latest < PROBLEM_RETENTION)?;
                Some((now - episode.latest >= PROBLEM_PAUSE, episode.first, Arc::clone(node)))
            };
            let mut ranked = Vec::from_iter(self.all.iter().filter_map(rank));
            ranked.sort_unstable();
            let first = ranked.into_iter().take(MAX_LISTED);
            listed.extend(first.filter_map(|(_, _, node)| self.all.get(&node).map(|peer| (node, *peer))));
        }
        listed
    }
}

type Listed = BTreeMap<Arc<str>, Peer>;

/// The shared [`Peers`], which are encoded when they are scraped.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerMetrics(Arc<Mutex<Peers>>);

impl PeerMetrics {
    pub(super) fn lock(&self) -> MutexGuard<'_, Peers> {
        self.0.lock()
    }
}

impl Collector for PeerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let peers = self.lock();
        let listed = peers.listed(Instant::now());
        let paths = Vec::from_iter(peers.all.values().filter_map(Peer::path));
        let packets = peers.packets;
        drop(peers);
        encode_gauges(&mut encoder, &listed)?;
        encode_counters(&mut encoder, &listed)?;
        encode_totals(&mut encoder, &paths, packets)
    }
}

/// A metric with one series for each peer that has a value.
struct PeerFamily<'a> {
    name: &'a str,
    help: &'a str,
    unit: Option<Unit>,
}

impl<'a> PeerFamily<'a> {
    fn new(name: &'a str, help: &'a str) -> Self {
        PeerFamily { name, help, unit: None }
    }

    fn with_unit(self, unit: Unit) -> Self {
        PeerFamily { unit: Some(unit), ..self }
    }

    fn encode<M: EncodeMetric>(
        self,
        encoder: &mut DescriptorEncoder<'_>,
        listed: &Listed,
        value: fn(&Peer) -> Option<M>,
    ) -> fmt::Result {
        let mut series = listed.iter().filter_map(|(node, peer)| Some((&**node, value(peer)?))).peekable();
        let Some(kind) = series.peek().map(|(_, metric)| metric.metric_type()) else { return Ok(()) };
        let mut family = encoder.encode_descriptor(self.name, self.help, self.unit.as_ref(), kind)?;
        series.try_for_each(|(node, metric)| metric.encode(family.encode_family(&[("peer", node)])?))
    }
}

fn encode_gauges(encoder: &mut DescriptorEncoder<'_>, listed: &Listed) -> fmt::Result {
    // metrics.md#tunnel: gauge by peer
    let family = PeerFamily::new("meshgate_tunnel_connections", "Open tunnel connections to a peer");
    family.encode(encoder, listed, |peer| Some(ConstGauge::new(peer.connections?.count)))?;
    // metrics.md#tunnel: gauge by peer
    let help = "Streams in use to a peer";
    let family = PeerFamily::new("meshgate_tunnel_streams_active", help);
    family.encode(encoder, listed, |peer| Some(ConstGauge::new(peer.connections?.streams)))?;
    // metrics.md#tunnel: gauge by peer
    let help = "Smoothed round-trip time to a peer";
    let family = PeerFamily::new("meshgate_tunnel_rtt", help).with_unit(Unit::Seconds);
    family.encode(encoder, listed, |peer| Some(ConstGauge::new(peer.path()?.rtt.as_secs_f64())))?;
    // metrics.md#tunnel: gauge by peer
    let family = PeerFamily::new("meshgate_tunnel_path_mtu", "Path MTU to a peer").with_unit(Unit::Bytes);
    family.encode(encoder, listed, |peer| Some(ConstGauge::new(peer.path()?.mtu)))?;
    // metrics.md#tunnel: gauge by peer
    let help = "1 if the tunnel to a peer uses TCP because UDP is blocked";
    let family = PeerFamily::new("meshgate_tunnel_fallback", help);
    family
        .encode(encoder, listed, |peer| Some(ConstGauge::new(u64::from(peer.path()?.transport == Transport::Tcp))))?;
    // metrics.md#tunnel: gauge by peer
    let help = "Congestion window of the tunnel to a peer";
    let family = PeerFamily::new("meshgate_tunnel_cwnd", help).with_unit(Unit::Bytes);
    family.encode(encoder, listed, |peer| Some(ConstGauge::new(peer.path()?.congestion_window)))
}

fn encode_counters(encoder: &mut DescriptorEncoder<'_>, listed: &Listed) -> fmt::Result {
    // metrics.md#tunnel: counter by peer
    let help = "Packets sent to a peer, without gossip";
    let family = PeerFamily::new("meshgate_tunnel_sent_packets", help);
    family.encode(encoder, listed, |peer| Some(ConstCounter::new(peer.packets?.sent)))?;
    // metrics.md#tunnel: counter by peer
    let help = "Packets to a peer that were lost, without gossip. Starts at 0 with the first connection";
    let family = PeerFamily::new("meshgate_tunnel_lost_packets", help);
    family.encode(encoder, listed, |peer| Some(ConstCounter::new(peer.packets?.lost)))?;
    // metrics.md#tunnel: counter by peer, reason
    let help = "Failures of the tunnel to a peer, by reason. Starts at 0";
    let mut family = encoder.encode_descriptor("meshgate_tunnel_peer_failures", help, None, MetricType::Counter)?;
    for (node, peer) in listed {
        for (reason, count) in PEER_FAILURES.into_iter().zip(peer.failures) {
            ConstCounter::new(count).encode(family.encode_family(&[("peer", &**node), ("reason", reason)])?)?;
        }
    }
    Ok(())
}

fn encode_totals(encoder: &mut DescriptorEncoder<'_>, paths: &[Path], packets: Packets) -> fmt::Result {
    // metrics.md#tunnel: gauge by transport
    let help = "Peers to which there is a tunnel: `quic` or `tcp`";
    let mut family = encoder.encode_descriptor("meshgate_tunnel_connected_peers", help, None, MetricType::Gauge)?;
    let over_tcp = paths.iter().filter(|path| path.transport == Transport::Tcp).count();
    for (transport, count) in [("quic", paths.len() - over_tcp), ("tcp", over_tcp)] {
        ConstGauge::new(count as u64).encode(family.encode_family(&[("transport", transport)])?)?;
    }
    // metrics.md#tunnel: counter by result
    let help = "Packets to all peers: `sent`, and those of them that were `lost`. Starts at 0";
    let mut family = encoder.encode_descriptor("meshgate_tunnel_packets", help, None, MetricType::Counter)?;
    for (result, count) in [("sent", packets.sent), ("lost", packets.lost)] {
        ConstCounter::new(count).encode(family.encode_family(&[("result", result)])?)?;
    }
    let slowest = paths.iter().map(|path| path.rtt).max().unwrap_or_default();
    // metrics.md#tunnel: gauge
    let help = "The longest round-trip time of any tunnel, or 0 without one";
    let gauge = encoder.encode_descriptor("meshgate_tunnel_max_rtt", help, Some(&Unit::Seconds), MetricType::Gauge)?;
    ConstGauge::new(slowest.as_secs_f64()).encode(gauge)?;
    let narrowest = paths.iter().map(|path| path.mtu).filter(|mtu| *mtu > 0).min().unwrap_or_default();
    // metrics.md#tunnel: gauge
    let help = "The smallest path MTU of any tunnel, or 0 without one";
    let gauge =
        encoder.encode_descriptor("meshgate_tunnel_min_path_mtu", help, Some(&Unit::Bytes), MetricType::Gauge)?;
    ConstGauge::new(narrowest).encode(gauge)
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn node(number: usize) -> NodeName {
        format!("n{number}").as_str().into()
    }

    fn connected(transport: Transport) -> Option<Connections> {
        let path = Path { transport, rtt: Duration::from_millis(2), mtu: 1452, congestion_window: 12_000 };
        Some(Connections { count: 1, streams: 0, path: Some(path) })
    }

    /// A gateway with healthy tunnels to all others.
    fn mesh(gateways: usize, now: Instant) -> PeerMetrics {
        let metrics = PeerMetrics::default();
        let mut peers = metrics.lock();
        peers.full_max_nodes = Some(100);
        for node in (1..gateways).map(node) {
            peers.joined(&node);
            peers.set_connections(&node.0, connected(Transport::Quic), now);
            peers.add_packets(&node, 1000, 1, now);
        }
        drop(peers);
        metrics
    }

    fn series(metrics: &PeerMetrics) -> Vec<String> {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(metrics.clone()));
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn each_peer_has_its_series_up_to_the_limit() {
        let all = series(&mesh(100, Instant::now()));
        assert_eq!(all.len(), 99 * 12 + 6);
        let expected = [
            r#"meshgate_tunnel_connections{peer="n7"} 1"#,
            r#"meshgate_tunnel_streams_active{peer="n7"} 0"#,
            r#"meshgate_tunnel_rtt_seconds{peer="n7"} 0.002"#,
            r#"meshgate_tunnel_path_mtu_bytes{peer="n7"} 1452"#,
            r#"meshgate_tunnel_fallback{peer="n7"} 0"#,
            r#"meshgate_tunnel_cwnd_bytes{peer="n7"} 12000"#,
            r#"meshgate_tunnel_sent_packets_total{peer="n7"} 1000"#,
            r#"meshgate_tunnel_lost_packets_total{peer="n7"} 1"#,
            r#"meshgate_tunnel_peer_failures_total{peer="n7",reason="dial"} 0"#,
        ];
        assert_eq!(Vec::from_iter(all.iter().filter(|line| line.contains("\"n7\"")).take(9)), expected);
    }

    #[test]
    fn a_healthy_gateway_of_a_large_mesh_has_only_totals() {
        assert_eq!(series(&mesh(101, Instant::now())).len(), 6);
        let expected = [
            r#"meshgate_tunnel_connected_peers{transport="quic"} 4999"#,
            r#"meshgate_tunnel_connected_peers{transport="tcp"} 0"#,
            r#"meshgate_tunnel_packets_total{result="sent"} 4999000"#,
            r#"meshgate_tunnel_packets_total{result="lost"} 4999"#,
            "meshgate_tunnel_max_rtt_seconds 0.002",
            "meshgate_tunnel_min_path_mtu_bytes 1452",
        ];
        assert_eq!(series(&mesh(5000, Instant::now())), expected);
    }

    #[test]
    fn thousands_of_tunnels_with_one_problem_have_few_series_and_hide_no_other_problem() {
        let now = Instant::now();
        let metrics = mesh(5000, now);
        let mut peers = metrics.lock();
        (1..4000).for_each(|number| peers.set_connections(&node(number).0, connected(Transport::Tcp), now));
        peers.failed(&node(4998), PeerFailure::Broken, now);
        peers.add_packets(&node(4999), 1000, 50, now);
        drop(peers);
        let all = series(&metrics);
        assert_eq!(all.len(), (MAX_LISTED + 2) * 12 + 6);
        for line in [
            r#"meshgate_tunnel_peer_failures_total{peer="n4998",reason="broken"} 1"#,
            r#"meshgate_tunnel_lost_packets_total{peer="n4999"} 51"#,
            r#"meshgate_tunnel_connected_peers{transport="tcp"} 3999"#,
        ] {
            assert!(all.contains(&line.to_owned()), "{line}");
        }
    }

    #[test]
    fn a_peer_that_keeps_failing_keeps_its_series_while_others_fail_once() {
        let start = Instant::now();
        let metrics = mesh(5000, start);
        let mut peers = metrics.lock();
        for minute in 0..20 {
            let now = start + MINUTE * minute;
            (1..=100).for_each(|n| peers.failed(&node(100 * minute as usize + n), PeerFailure::Dial, now));
            if minute >= 5 {
                peers.failed(&node(4999), PeerFailure::Dial, now);
            }
            let listed = peers.listed(now);
            assert_eq!(listed.len(), MAX_LISTED);
            assert!(minute < 7 || listed.contains_key("n4999"), "minute {minute}");
        }
        assert!(peers.listed(start + 20 * MINUTE + PROBLEM_RETENTION).is_empty());
    }

    #[test]
    fn counters_continue_when_a_peer_returns_and_are_removed_when_it_does_not() {
        let (mut peers, peer, start) = (Peers::default(), node(1), Instant::now());
        peers.joined(&peer);
        peers.add_packets(&peer, 10, 2, start);
        peers.left(&peer, start);
        peers.expire(start + DEPARTED_RETENTION / 2);
        peers.joined(&peer);
        peers.expire(start + DEPARTED_RETENTION);
        peers.add_packets(&peer, 10, 1, start);
        assert_eq!(peers.listed(start)["n1"].packets.unwrap().lost, 3);

        peers.left(&peer, start);
        peers.expire(start + DEPARTED_RETENTION);
        peers.add_packets(&peer, 10, 1, start);
        peers.failed(&peer, PeerFailure::Broken, start);
        assert!(peers.listed(start).is_empty());
    }

    #[test]
    fn departed_peers_are_bounded() {
        let (mut peers, now) = (Peers::default(), Instant::now());
        for peer in (0..=MAX_DEPARTED).map(node) {
            peers.joined(&peer);
            peers.left(&peer, now);
        }
        peers.expire(now);
        assert_eq!(["n0", "n1"].map(|name| peers.listed(now).contains_key(name)), [false, true]);
    }
}
