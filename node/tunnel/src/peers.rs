//! The connection pool: known peers, their outgoing connections, dial backoff, and the choice between UDP and TCP.
//!
//! Only the runner changes the pool. Handles on any thread read it and ask the runner to dial.

mod distant;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use meshgate_identity::NodeName;
use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::watch;

use super::class::{Class, Demand, IDLE_TICKS};
use super::endpoint::{CLOSE_NORMAL, Underlay};
use super::flow::Flows;
use super::metrics::{PeerLabel, TunnelMetrics};
use super::window::{MAX_STREAMS, Window};
use super::{ConnectionName, Transport, TunnelStats};
use crate::liveness::{LivenessMonitor, SILENT_TICKS, SUSPECT_TICKS, TICK};
use crate::principals::ProvenAccounts;

/// Head start of a UDP dial, in ticks, before TCP is dialled in parallel.
const LATE_TICKS: u32 = 2;
/// Maximum connections of one class to one peer, enough for 4,096 concurrent streams.
const MAX_LINKS: usize = 16;
/// Another connection is dialled when even the least loaded one has this many streams.
const GROW_AT: usize = (MAX_STREAMS as usize / 4) * 3;
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// All peers. The map is replaced atomically when the directory changes.
pub(super) struct Peers {
    all: ArcSwap<HashMap<NodeName, Arc<Peer>>>,
    replaced: watch::Sender<u64>,
}

/// One peer and the connections to it.
pub(super) struct Peer {
    pub node: NodeName,
    pub address: SocketAddr,
    links: ArcSwap<Vec<Arc<Link>>>,
    /// Incremented when a dial succeeds or fails.
    pub dialled: watch::Sender<u64>,
    demand: Demand,
    udp: Dialling,
    tcp: Dialling,
    /// Whether new streams use the TCP fallback.
    on_tcp: AtomicBool,
    /// Whether the round-trip time calls for large windows.
    distant: AtomicBool,
}

/// The state of dialling a peer over one transport.
#[derive(Default)]
struct Dialling {
    backoff: ArcSwap<Backoff>,
    in_progress: AtomicBool,
    /// Ticks since the current attempt began.
    ticks: AtomicU32,
}

#[derive(Clone, Default)]
struct Backoff {
    failures: u32,
    not_before: Option<Instant>,
    error: String,
}

/// One connection that this node dialled.
pub(super) struct Link {
    pub connection: Connection,
    pub name: ConnectionName,
    /// UDP flows on it.
    pub flows: Flows,
    /// The service accounts that this node has proven on it.
    pub proven: ProvenAccounts,
    class: Class,
    window: Window,
    underlay: Underlay,
    streams: AtomicUsize,
    liveness: Mutex<LivenessMonitor>,
    lost: AtomicUsize,
    silent_ticks: AtomicU32,
    idle_ticks: AtomicU32,
    closed: AtomicBool,
    /// Whether the process at the other end has been replaced. The connection is then used only if there is no other.
    retired: Arc<AtomicBool>,
}

/// Counts one stream against a connection until it is dropped.
pub(super) struct Slot(Arc<Link>);

impl Slot {
    pub(super) fn link(&self) -> &Arc<Link> {
        &self.0
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Peers {
    pub(super) fn new() -> Self {
        Peers { all: ArcSwap::default(), replaced: watch::channel(0).0 }
    }

    /// Subscribes to replacements of the peer map.
    pub(super) fn replaced(&self) -> watch::Receiver<u64> {
        self.replaced.subscribe()
    }

    pub(super) fn get(&self, node: &NodeName) -> Option<Arc<Peer>> {
        self.all.load().get(node).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Peer>> {
        self.all.load().values().cloned().collect()
    }

    /// Applies a new directory. A peer whose address changed counts as a new peer. Its open streams finish on the old
    /// connections, which close after the last of them.
    pub(super) fn replace(&self, me: &NodeName, directory: &HashMap<NodeName, SocketAddr>, metrics: &TunnelMetrics) {
        let old = self.all.load_full();
        let mut new = HashMap::with_capacity(directory.len());
        for (node, address) in directory.iter().filter(|(node, _)| *node != me) {
            let peer = match old.get(node) {
                Some(peer) if peer.address == *address => peer.clone(),
                _ => Arc::new(Peer::new(node.clone(), *address)),
            };
            new.insert(node.clone(), peer);
        }
        for node in old.keys().filter(|node| !new.contains_key(*node)) {
            metrics.forget(&node.0);
        }
        self.all.store(Arc::new(new));
        self.replaced.send_modify(|count| *count += 1);
    }
}

impl Peer {
    fn new(node: NodeName, address: SocketAddr) -> Self {
        Peer {
            node,
            address,
            links: ArcSwap::default(),
            dialled: watch::channel(0).0,
            demand: Demand::default(),
            udp: Dialling::default(),
            tcp: Dialling::default(),
            on_tcp: AtomicBool::new(false),
            distant: AtomicBool::new(false),
        }
    }

    /// Takes a slot on the least loaded live connection of the class, preferring UDP and then the best window. Also
    /// records the demand, so that the runner keeps a connection of this class open.
    pub(super) fn slot(&self, class: Class) -> Option<Slot> {
        self.demand.record(class);
        let links = self.links.load();
        let usable = links.iter().filter(|link| link.takes(class));
        let best = self.best_window(class);
        let link =
            usable.min_by_key(|link| (link.rank(), link.window != best, link.streams.load(Ordering::Relaxed)))?;
        link.streams.fetch_add(1, Ordering::Relaxed);
        // A short stream may start and end between two ticks.
        link.idle_ticks.store(0, Ordering::Relaxed);
        Some(Slot(link.clone()))
    }

    /// All connections to the peer.
    pub(super) fn links(&self) -> Vec<Arc<Link>> {
        Vec::clone(&self.links.load())
    }

    /// The number of connections of a class.
    pub(super) fn connections(&self, class: Class) -> usize {
        self.links.load().iter().filter(|link| link.class == class).count()
    }

    /// Resolves once the class has more than `links` connections.
    pub(super) async fn grows_beyond(&self, class: Class, links: usize) {
        let mut dialled = self.dialled.subscribe();
        // `changed` cannot fail, because `self` owns the sender.
        while self.connections(class) <= links && dialled.changed().await.is_ok() {}
    }

    /// Whether the class has an open, live connection.
    pub(super) fn has_usable(&self, class: Class) -> bool {
        self.links.load().iter().any(|link| link.takes(class))
    }

    /// Whether all connections of a class are so full that another one should be dialled.
    pub(super) fn wants_more(&self, class: Class) -> bool {
        self.lacks(class, Underlay::Udp) && (!self.on_tcp.load(Ordering::Relaxed) || self.lacks(class, Underlay::Tcp))
    }

    fn lacks(&self, class: Class, below: Underlay) -> bool {
        let links = self.links.load();
        let small = || links.iter().filter(|link| (link.underlay, link.window) == (below, Window::Small));
        let usable = || small().filter(|link| link.takes(class) && !link.is_retired());
        usable().count() < MAX_LINKS && usable().all(|link| link.streams.load(Ordering::Relaxed) >= GROW_AT)
    }

    /// Whether UDP seems blocked for a class: no UDP connection is healthy, and one is going silent or a dial has
    /// failed or is late.
    fn udp_seems_blocked(&self, class: Class) -> bool {
        let links = self.links.load();
        let by_udp = || links.iter().filter(|link| (link.class, link.underlay) == (class, Underlay::Udp));
        let well = by_udp().any(|link| link.usable() && !link.is_suspect());
        let doubtful = by_udp().next().is_some();
        !well && (doubtful || self.udp.failures() > 0 || self.udp.ticks.load(Ordering::Relaxed) >= LATE_TICKS)
    }

    fn dialling(&self, below: Underlay) -> &Dialling {
        match below {
            Underlay::Udp => &self.udp,
            Underlay::Tcp => &self.tcp,
        }
    }

    /// Returns the dial errors if the peer counts as unreachable: the last dials over UDP and TCP both failed, and no
    /// existing HTTP connection has recovered.
    pub(super) fn unreachable(&self) -> Option<String> {
        let failed = self.udp.failures() > 0 && self.tcp.failures() > 0 && !self.has_usable(Class::Http);
        failed.then(|| format!("{}; {}", self.udp.backoff.load().error, self.tcp.backoff.load().error))
    }

    /// Returns the class and window that the runner should dial now, if any, and marks the dial as started.
    pub(super) fn begin_dial(&self, below: Underlay) -> Option<(Class, Window)> {
        let window = |class| match below {
            Underlay::Udp => self.window_to_dial(class),
            Underlay::Tcp => (self.lacks(class, below) && self.udp_seems_blocked(class)).then_some(Window::Small),
        };
        let kind = self.demand.classes().find_map(|class| Some((class, window(class)?)))?;
        let dialling = self.dialling(below);
        let begins = !dialling.backing_off() && !dialling.in_progress.swap(true, Ordering::Relaxed);
        if begins {
            dialling.ticks.store(0, Ordering::Relaxed);
        }
        begins.then_some(kind)
    }

    /// Records the result of a dial. Returns the flag that retires the new connection.
    pub(super) fn end_dial(
        &self,
        kind: (Class, Window),
        below: Underlay,
        result: Result<(Connection, Flows), String>,
    ) -> Arc<AtomicBool> {
        let (dialling, retired) = (self.dialling(below), Arc::default());
        match result {
            Ok(connection) => {
                let link = Arc::new(Link::new(connection, kind, below, Arc::clone(&retired)));
                let mut links = Vec::clone(&self.links.load());
                links.push(link);
                self.links.store(Arc::new(links));
                dialling.backoff.store(Arc::default());
            }
            Err(error) => dialling.failed(error),
        }
        dialling.in_progress.store(false, Ordering::Relaxed);
        dialling.ticks.store(0, Ordering::Relaxed);
        self.dialled.send_modify(|count| *count += 1);
        self.record_transport();
        retired
    }

    /// Records which transport new streams use, and logs a change.
    fn record_transport(&self) {
        let (node, links) = (&self.node, self.links.load());
        let Some(best) = links.iter().filter(|link| link.usable() && !link.is_retired()).map(|link| link.rank()).min()
        else {
            return;
        };
        let tcp = best == Link::TCP_RANK;
        match (self.on_tcp.swap(tcp, Ordering::Relaxed), tcp) {
            (false, true) => tracing::warn!(%node, "UDP to the peer is blocked; the tunnel falls back to TCP"),
            (true, false) => tracing::info!(%node, "UDP to the peer works again; the tunnel is back on QUIC"),
            _ => {}
        }
    }

    /// Checks every connection, and removes those that are closed or idle. Called by the runner.
    pub(super) fn tick(&self, metrics: &TunnelMetrics) {
        self.demand.tick();
        self.udp.tick();
        self.tcp.tick();
        let links = self.links.load_full();
        // Dial the successor of a replaced process now, or the next stream would still go to the old one.
        links.iter().filter(|link| link.is_retired()).for_each(|link| self.demand.record(link.class));
        let silent = |links: &[Arc<Link>]| !links.is_empty() && links.iter().all(|link| !link.usable());
        let silent_before = silent(&links);
        let mut keep: Vec<Arc<Link>> = links.iter().filter(|link| link.tick(&self.node, metrics)).cloned().collect();
        let silent_now = silent(&keep);
        self.measure_distance(&keep);
        let best = |kind| keep.iter().filter(|link| (link.class, link.window) == kind).min_by_key(|link| link.rank());
        let kinds = self.demand.classes().flat_map(|class| [(class, Window::Small), (class, self.best_window(class))]);
        let best: Vec<Arc<Link>> = kinds.filter_map(best).cloned().collect();
        for spare in keep.extract_if(.., |link| link.is_idle() && !best.iter().any(|best| Arc::ptr_eq(best, link))) {
            // Dropping it would not close it, because the datagram reader holds a reference too.
            spare.connection.close(CLOSE_NORMAL, b"spare");
        }
        if keep.len() != links.len() {
            self.links.store(Arc::new(keep));
        }
        if silent_now && !silent_before {
            // Count silence as a failed dial, so that requests fail fast instead of waiting for this peer.
            self.udp.lost();
            self.tcp.lost();
        }
        self.record_transport();
    }

    pub(super) fn stats(&self, gso: bool) -> Option<TunnelStats> {
        let links = self.links.load();
        let first =
            links.iter().filter(|link| link.usable()).min_by_key(|link| link.rank()).or_else(|| links.first())?;
        let transport = match first.underlay {
            Underlay::Udp => Transport::Quic,
            Underlay::Tcp => Transport::Tcp,
        };
        let sum = |of: fn(&quinn::ConnectionStats) -> u64| -> u64 {
            links.iter().map(|link| of(&link.connection.stats())).sum()
        };
        let (lost, sent) = (sum(|stats| stats.path.lost_packets), sum(|stats| stats.path.sent_packets));
        let path = first.connection.stats().path;
        Some(TunnelStats {
            transport,
            rtt: path.rtt,
            lost_percent: if sent == 0 { 0.0 } else { lost as f64 * 100.0 / sent as f64 },
            mtu: path.current_mtu,
            connections: links.len(),
            streams: links.iter().map(|link| link.streams.load(Ordering::Relaxed)).sum(),
            gso: gso && first.underlay == Underlay::Udp,
            silent_for: TICK * first.silent_ticks.load(Ordering::Relaxed),
        })
    }
}

impl Dialling {
    fn failures(&self) -> u32 {
        self.backoff.load().failures
    }

    fn backing_off(&self) -> bool {
        self.backoff.load().not_before.is_some_and(|at| Instant::now() < at)
    }

    fn failed(&self, error: String) {
        let failures = self.failures().saturating_add(1);
        let wait = FIRST_BACKOFF.saturating_mul(1 << (failures - 1).min(8)).min(MAX_BACKOFF);
        let not_before = Some(Instant::now() + wait);
        self.backoff.store(Arc::new(Backoff { failures, not_before, error }));
    }

    /// Marks the transport as failed because the peer went silent. No backoff applies, so a dial may start at once.
    fn lost(&self) {
        if self.failures() == 0 {
            let error = "the peer is not responding".to_owned();
            self.backoff.store(Arc::new(Backoff { failures: 1, not_before: None, error }));
        }
    }

    fn tick(&self) {
        if self.in_progress.load(Ordering::Relaxed) {
            self.ticks.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Link {
    const TCP_RANK: u8 = 1;

    fn new(
        (connection, flows): (Connection, Flows),
        (class, window): (Class, Window),
        below: Underlay,
        retired: Arc<AtomicBool>,
    ) -> Self {
        Link {
            name: ConnectionName::of(&connection),
            connection,
            flows,
            proven: ProvenAccounts::default(),
            class,
            window,
            underlay: below,
            streams: AtomicUsize::new(0),
            liveness: Mutex::default(),
            lost: AtomicUsize::new(0),
            silent_ticks: AtomicU32::new(0),
            idle_ticks: AtomicU32::new(0),
            closed: AtomicBool::new(false),
            retired,
        }
    }

    /// Preference for new streams. Lower is better.
    fn rank(&self) -> u8 {
        match self.underlay {
            _ if self.is_retired() => 3,
            Underlay::Udp if !self.is_suspect() => 0,
            Underlay::Tcp => Link::TCP_RANK,
            Underlay::Udp => 2,
        }
    }

    fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Relaxed)
    }

    fn is_suspect(&self) -> bool {
        self.silent_ticks.load(Ordering::Relaxed) >= SUSPECT_TICKS
    }

    fn takes(&self, class: Class) -> bool {
        self.class == class && self.usable() && self.has_room()
    }

    fn usable(&self) -> bool {
        !self.closed.load(Ordering::Relaxed) && !self.silent()
    }

    /// Whether the connection has been silent for too long to be used.
    pub(super) fn silent(&self) -> bool {
        self.silent_ticks.load(Ordering::Relaxed) >= SILENT_TICKS
    }

    /// Takes the connection out of use, after a stream failed to open on it.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }

    fn is_idle(&self) -> bool {
        self.idle_ticks.load(Ordering::Relaxed) >= IDLE_TICKS
    }

    /// Updates liveness and metrics. Returns whether the connection is still open.
    fn tick(&self, node: &NodeName, metrics: &TunnelMetrics) -> bool {
        if self.closed.load(Ordering::Relaxed) || self.connection.close_reason().is_some() {
            self.closed.store(true, Ordering::Relaxed);
            return false;
        }
        let stats = self.connection.stats();
        let ticks = self.liveness.lock().tick(&stats);
        self.silent_ticks.store(ticks, Ordering::Relaxed);
        if self.streams.load(Ordering::Relaxed) == 0 {
            self.idle_ticks.fetch_add(1, Ordering::Relaxed);
        } else {
            self.idle_ticks.store(0, Ordering::Relaxed);
        }
        let lost = usize::try_from(stats.path.lost_packets).unwrap_or(usize::MAX);
        let more = lost.saturating_sub(self.lost.swap(lost, Ordering::Relaxed));
        let label = PeerLabel { peer: node.to_string() };
        if more > 0 {
            metrics.lost_packets.get_or_create(&label).inc_by(more as u64);
        }
        if self.class == Class::Http {
            metrics.cwnd_bytes.get_or_create(&label).set(i64::try_from(stats.path.cwnd).unwrap_or(i64::MAX));
        }
        true
    }
}

#[cfg(test)]
mod tests;
