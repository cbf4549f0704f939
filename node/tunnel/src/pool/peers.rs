//! The connection pool: known peers, their outgoing connections, dial backoff, and the choice between UDP and TCP.
//!
//! A peer has one pool for each [shard](crate::pool::shard) that uses it. Only the shard's thread changes a pool. Handles on any
//! thread read it and ask that thread to dial.

mod distant;
mod link;
mod presence;
mod workers;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use foldhash::fast::RandomState;
use meshgate_identity::NodeName;
use quinn::Connection;
use tokio::sync::watch;

use crate::liveness::{SILENT_TICKS, TICK};
use crate::metrics::TunnelMetrics;
use crate::pool::class::{Class, Demand};
use crate::socket::endpoint::{CLOSE_NORMAL, Underlay};
use crate::socket::window::{MAX_STREAMS, Window};
use crate::{Transport, TunnelStats};
use distant::{LargeStreams, ordinary_window};
pub(crate) use link::{Link, Reader, Slot};
use presence::LastProbe;
pub(crate) use presence::{Presence, PresenceProbe};
pub(crate) use workers::{MAX_SHARDS, spread};
use workers::{Path, Role};

const LOG: &str = "meshgate_tunnel::peers";

/// Checks on TCP after which the fallback is logged, and the workers follow. When a peer stalls, its TCP connection can
/// seem alive for a moment longer than its UDP connection, and that is not blocked UDP.
const FALLBACK_CHECKS: u32 = 2 * SILENT_TICKS;

/// With at most this many peers, each is watched. With more, only those in use are, and the others have no connection.
const WATCH_ALL: usize = 16;
/// Head start of a UDP dial, in ticks, before TCP is dialled in parallel.
const LATE_TICKS: u32 = 2;
/// Maximum connections of one class to one peer. They hold more streams than any receiver accepts, so that its
/// division among workloads is the only limit.
const MAX_LINKS: usize = 96;
/// Another connection is dialled when even the least loaded one has this many streams.
const GROW_AT: usize = (MAX_STREAMS as usize / 4) * 3;
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// All peers. The map is replaced atomically when the directory changes.
pub(crate) struct Peers {
    all: ArcSwap<HashMap<NodeName, Arc<Peer>, RandomState>>,
    replaced: watch::Sender<u64>,
    large_streams: Arc<LargeStreams>,
}

/// One peer and one shard's connections to it.
pub(crate) struct Peer {
    pub node: NodeName,
    pub address: SocketAddr,
    links: ArcSwap<Vec<Arc<Link>>>,
    /// Incremented when a dial succeeds or fails.
    pub dialled: watch::Sender<u64>,
    pub presence: LastProbe,
    /// Whether it has refused this node's certificate, and accepted no connection since.
    pub has_refused: Arc<AtomicBool>,
    demand: Demand,
    udp: Dialling,
    tcp: Dialling,
    /// Whether new streams use the TCP fallback.
    on_tcp: AtomicBool,
    /// Consecutive checks at which TCP was the best transport.
    tcp_checks: AtomicU32,
    path: Arc<Path>,
    role: Role,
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

impl Peers {
    pub(crate) fn new() -> Self {
        Peers { all: ArcSwap::default(), replaced: watch::channel(0).0, large_streams: Arc::default() }
    }

    /// Subscribes to replacements of the peer map.
    pub(crate) fn replaced(&self) -> watch::Receiver<u64> {
        self.replaced.subscribe()
    }

    pub(crate) fn get(&self, node: &NodeName) -> Option<Arc<Peer>> {
        self.all.load().get(node).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        self.all.load().values().cloned().collect()
    }

    /// Applies a new directory. A peer whose address changed counts as a new peer. Its open streams finish on the old
    /// connections, which close after the last of them.
    pub(crate) fn replace(&self, me: &NodeName, directory: &HashMap<NodeName, SocketAddr>, metrics: &TunnelMetrics) {
        let old = self.all.load_full();
        let mut new = HashMap::with_capacity_and_hasher(directory.len(), RandomState::default());
        for (node, address) in directory.iter().filter(|(node, _)| *node != me) {
            let peer = match old.get(node) {
                Some(peer) if peer.address == *address => peer.clone(),
                _ => {
                    let path = Arc::new(Path::new(Arc::clone(&self.large_streams)));
                    Arc::new(Peer::new(node.clone(), *address, path, Role::main()))
                }
            };
            new.insert(node.clone(), peer);
        }
        let is_kept = |peer: &&Arc<Peer>| new.get(&peer.node).is_some_and(|kept| Arc::ptr_eq(kept, peer));
        old.values().filter(|peer| !is_kept(peer)).for_each(|peer| peer.set_working_underlay(None));
        for node in old.keys().filter(|node| !new.contains_key(*node)) {
            metrics.peer_left(node, Instant::now());
        }
        for node in new.keys().filter(|node| !old.contains_key(*node)) {
            metrics.peer_joined(node);
        }
        self.all.store(Arc::new(new));
        self.watch(&self.all(), metrics);
        self.replaced.send_modify(|count| *count += 1);
    }

    /// Decides which of these peers need a connection that shows whether they are alive.
    pub(crate) fn watch(&self, peers: &[Arc<Peer>], metrics: &TunnelMetrics) {
        let watches_all = self.all.load().len() <= WATCH_ALL;
        for peer in peers {
            let watched = watches_all || peer.is_in_use();
            if peer.demand.set_watched(watched) && !watched {
                metrics.remove_gauges(&peer.node.0);
            }
            if !watched {
                // No dial will correct an old failure, which would then fail the next request.
                peer.udp.forget_failures();
                peer.tcp.forget_failures();
            }
        }
    }
}

impl Peer {
    fn new(node: NodeName, address: SocketAddr, path: Arc<Path>, role: Role) -> Self {
        Peer {
            node,
            address,
            links: ArcSwap::default(),
            dialled: watch::channel(0).0,
            presence: LastProbe::default(),
            has_refused: Arc::default(),
            demand: Demand::default(),
            udp: Dialling::default(),
            tcp: Dialling::default(),
            on_tcp: AtomicBool::new(false),
            tcp_checks: AtomicU32::new(0),
            path,
            role,
        }
    }

    /// Takes a slot on the least loaded live connection of the class, preferring UDP and then the best window. Also
    /// records the demand, so that the runner keeps a connection of this class open.
    pub(crate) fn slot(&self, class: Class) -> Option<Slot> {
        self.demand.record(class);
        let links = self.links.load();
        let working = self.working_underlay();
        let suits_worker = |link: &Link| !link.is_retired() && Some(link.underlay) == working;
        let usable = links.iter().filter(|link| link.takes(class) && (self.role.is_main() || suits_worker(link)));
        let preferred = [self.best_window(class), ordinary_window(class), Window::Small];
        let link = usable.min_by_key(|link| {
            let window = preferred.iter().position(|window| *window == link.window).unwrap_or(preferred.len());
            (link.rank(), link.is_exhausted(), window, link.streams.load(Ordering::Relaxed))
        })?;
        Some(Slot::on(link))
    }

    /// The number of connections of a class.
    pub(crate) fn connections(&self, class: Class) -> usize {
        self.links.load().iter().filter(|link| link.class == class).count()
    }

    /// Resolves once the class has more than `links` connections.
    pub(crate) async fn grows_beyond(&self, class: Class, links: usize) {
        let mut dialled = self.dialled.subscribe();
        // `changed` cannot fail, because `self` owns the sender.
        while self.connections(class) <= links && dialled.changed().await.is_ok() {}
    }

    /// Whether the class has an open, live connection.
    pub(crate) fn has_usable(&self, class: Class) -> bool {
        self.links.load().iter().any(|link| link.takes(class))
    }

    /// Whether all connections of a class are so full that another one should be dialled.
    pub(crate) fn wants_more(&self, class: Class) -> bool {
        if !self.role.is_main() {
            return self.working_underlay().is_some_and(|below| self.lacks(class, below));
        }
        self.lacks(class, Underlay::Udp) && (!self.on_tcp.load(Ordering::Relaxed) || self.lacks(class, Underlay::Tcp))
    }

    fn lacks(&self, class: Class, below: Underlay) -> bool {
        let links = self.links.load();
        let window = ordinary_window(class);
        let ordinary = || links.iter().filter(|link| (link.underlay, link.window) == (below, window));
        let usable = || ordinary().filter(|link| link.takes(class) && !link.is_retired());
        usable().all(|link| link.is_exhausted() || link.streams.load(Ordering::Relaxed) >= GROW_AT)
            && usable().count() < MAX_LINKS
    }

    /// Whether UDP seems blocked for a class: no UDP connection is healthy, and one is going silent, a dial has
    /// failed or is late, or the last streams took TCP.
    fn udp_seems_blocked(&self, class: Class) -> bool {
        let links = self.links.load();
        let by_udp = || links.iter().filter(|link| (link.class, link.underlay) == (class, Underlay::Udp));
        let well = by_udp().any(|link| link.is_healthy());
        let doubtful = by_udp().next().is_some() || self.on_tcp.load(Ordering::Relaxed);
        !well && (doubtful || self.dial_is_failing(Underlay::Udp))
    }

    /// Whether all connections are silent, and one over this transport is expected to come back.
    fn awaits_return(&self, below: Underlay) -> bool {
        let links = self.links.load();
        links.iter().all(|link| link.silent())
            && links.iter().any(|link| link.underlay == below && link.is_expected_back())
    }

    fn dialling(&self, below: Underlay) -> &Dialling {
        match below {
            Underlay::Udp => &self.udp,
            Underlay::Tcp => &self.tcp,
        }
    }

    /// Returns the dial errors if the peer counts as unreachable: the last dials over UDP and TCP both failed, and no
    /// existing HTTP connection has recovered.
    pub(crate) fn unreachable(&self) -> Option<String> {
        let failed = self.udp.failures() > 0 && self.tcp.failures() > 0 && !self.has_usable(Class::Http);
        failed.then(|| format!("{}; {}", self.udp.backoff.load().error, self.tcp.backoff.load().error))
    }

    /// Returns the class and window that the runner should dial now, if any, and marks the dial as started.
    pub(crate) fn begin_dial(&self, below: Underlay) -> Option<(Class, Window)> {
        let window = |class| match below {
            // A worker leaves a doubtful path to the main shard.
            _ if !self.role.is_main() && self.working_underlay() != Some(below) => None,
            _ if self.role.is_main() && self.awaits_return(below) => None,
            Underlay::Udp => self.window_to_dial(class),
            Underlay::Tcp if self.role.is_main() && !self.udp_seems_blocked(class) => None,
            Underlay::Tcp => self.lacks(class, below).then(|| ordinary_window(class)),
        };
        let kind = self.demand.classes().find_map(|class| Some((class, window(class)?)))?;
        let dialling = self.dialling(below);
        let begins = !dialling.backing_off() && !dialling.in_progress.swap(true, Ordering::Relaxed);
        if begins {
            dialling.ticks.store(0, Ordering::Relaxed);
        }
        begins.then_some(kind)
    }

    /// Records the result of a dial.
    pub(crate) fn end_dial(
        &self,
        kind: (Class, Window),
        below: Underlay,
        result: Result<(Connection, Reader), String>,
    ) {
        let dialling = self.dialling(below);
        match result {
            Ok(connection) => {
                let link = Arc::new(Link::new(connection, kind, below, self.large_budget()));
                let mut links = Vec::clone(&self.links.load());
                links.push(link);
                self.links.store(Arc::new(links));
                dialling.forget_failures();
            }
            Err(error) => dialling.failed(error),
        }
        dialling.in_progress.store(false, Ordering::Relaxed);
        dialling.ticks.store(0, Ordering::Relaxed);
        self.dialled.send_modify(|count| *count += 1);
        self.record_transport();
    }

    /// Records which transport new streams use, and logs a change.
    fn record_transport(&self) {
        if !self.role.is_main() {
            return;
        }
        let (node, links) = (&self.node, self.links.load());
        let is_healthy = |below: &Underlay| links.iter().any(|it| it.underlay == *below && it.is_healthy());
        let fallback = (self.tcp_checks.load(Ordering::Relaxed) >= FALLBACK_CHECKS).then_some(Underlay::Tcp);
        self.set_working_underlay([Underlay::Udp].into_iter().chain(fallback).find(is_healthy));
        let Some(best) = links.iter().filter(|link| link.usable() && !link.is_retired()).map(|link| link.rank()).min()
        else {
            return;
        };
        let tcp = best == Link::TCP_RANK;
        if tcp {
            self.retire_workers(|link| link.underlay == Underlay::Udp);
        }
        self.on_tcp.store(tcp, Ordering::Relaxed);
        let checks = if tcp { self.tcp_checks.load(Ordering::Relaxed).saturating_add(1) } else { 0 };
        let before = self.tcp_checks.swap(checks, Ordering::Relaxed);
        if checks == FALLBACK_CHECKS {
            tracing::warn!(target: LOG, %node, "UDP to the peer is blocked; the tunnel falls back to TCP");
        } else if !tcp && before >= FALLBACK_CHECKS {
            tracing::info!(target: LOG, %node, "UDP to the peer works again; the tunnel is back on QUIC");
        }
    }

    /// Checks every connection, and removes those that are closed or idle.
    pub(crate) fn tick(&self, metrics: &TunnelMetrics) {
        let watched = self.is_watched();
        self.demand.tick();
        self.udp.tick();
        self.tcp.tick();
        let links = self.links.load_full();
        // Dial the successor of a replaced process now, or the next stream would still go to the old one.
        let replaced = links.iter().filter(|link| watched && link.is_retired());
        replaced.for_each(|link| self.demand.record(link.class));
        let silent = |links: &[Arc<Link>]| !links.is_empty() && links.iter().all(|link| !link.usable());
        let silent_before = silent(&links);
        let mut keep: Vec<Arc<Link>> =
            links.iter().filter(|link| link.tick(&self.node, metrics, watched)).cloned().collect();
        let silent_now = silent(&keep);
        self.measure_distance(&keep);
        keep.iter().for_each(|link| link.advise_streams(self.working_underlay()));
        let is_lost = |link: &Arc<Link>| !link.is_retired() && !keep.iter().any(|kept| Arc::ptr_eq(kept, link));
        if silent_now || links.iter().any(is_lost) {
            self.retire_workers(|_| true);
        }
        let best = |kind| keep.iter().filter(|link| (link.class, link.window) == kind).min_by_key(|link| link.rank());
        let windows = |class| [Window::Small, ordinary_window(class), self.best_window(class)];
        let kinds = self.demand.classes().flat_map(|class| windows(class).map(|window| (class, window)));
        let best: Vec<Arc<Link>> = kinds.filter_map(best).cloned().collect();
        // A connection that only watched the peer while the mesh was small has no last data to deliver.
        let is_unused = |link: &Link| link.is_idle() || self.role.is_main() && !watched && !link.had_stream();
        for spare in keep.extract_if(.., |link| is_unused(link) && !best.iter().any(|best| Arc::ptr_eq(best, link))) {
            // Dropping it would close it only later.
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

    pub(crate) fn stats(&self, gso: bool) -> Option<TunnelStats> {
        let own = self.links.load();
        let first = own.iter().filter(|link| link.usable()).min_by_key(|link| link.rank()).or_else(|| own.first())?;
        let transport = match first.underlay {
            Underlay::Udp => Transport::Quic,
            Underlay::Tcp => Transport::Tcp,
        };
        let links = self.links();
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

    /// The largest congestion window of the HTTP connections, in bytes.
    pub(crate) fn congestion_window(&self) -> u64 {
        let http = self.links().into_iter().filter(|link| link.class == Class::Http);
        http.map(|link| link.connection.stats().path.cwnd).max().unwrap_or(0)
    }
}

impl Dialling {
    fn failures(&self) -> u32 {
        self.backoff.load().failures
    }

    fn forget_failures(&self) {
        if self.failures() > 0 {
            self.backoff.store(Arc::default());
        }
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

#[cfg(test)]
mod tests;
