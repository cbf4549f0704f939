//! The pools that worker threads have for a peer, and what they learn from the main shard's pool.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use meshgate_identity::NodeName;

use super::distant::LargeStreams;
use super::{LATE_TICKS, Link, Peer};
use crate::liveness::probe_now;
use crate::socket::endpoint::Underlay;

/// The most worker threads with a shard. Further ones share those shards.
pub(crate) const MAX_SHARDS: usize = 32;

/// What the shards know about the network path to a peer.
#[derive(Default)]
pub(super) struct Path {
    /// The transport over which the peer responds, as its index in [`UNDERLAYS`].
    underlay: AtomicU8,
    /// The shortest round trip that any shard has seen, in microseconds, or 0 before the first.
    pub shortest_round_trip: AtomicU64,
    /// The streams with large windows, to all peers.
    pub large_streams: Arc<LargeStreams>,
}

const UNDERLAYS: [Option<Underlay>; 3] = [None, Some(Underlay::Udp), Some(Underlay::Tcp)];

impl Path {
    pub(super) fn new(large_streams: Arc<LargeStreams>) -> Path {
        Path { large_streams, ..Path::default() }
    }
}

/// Whose pool it is.
pub(super) enum Role {
    /// The main shard's. It holds those of the workers, by index.
    Main(Box<[OnceLock<Arc<Peer>>]>),
    /// A worker's, which is tracked while that thread checks it on each tick.
    Worker { tracked: AtomicBool },
}

impl Role {
    pub(super) fn main() -> Role {
        Role::Main((0..MAX_SHARDS).map(|_| OnceLock::new()).collect())
    }

    pub(super) fn is_main(&self) -> bool {
        matches!(self, Role::Main(_))
    }
}

/// A number that spreads nodes evenly, and stays the same for a node.
pub(crate) fn spread(node: &NodeName) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(node) as usize
}

impl Peer {
    fn pools(&self) -> &[OnceLock<Arc<Peer>>] {
        match &self.role {
            Role::Main(pools) => pools,
            Role::Worker { .. } => &[],
        }
    }

    fn workers(&self) -> impl Iterator<Item = &Arc<Peer>> {
        self.pools().iter().filter_map(OnceLock::get)
    }

    /// The pool of the worker at `index`.
    pub(crate) fn on_worker(&self, index: usize) -> Option<Arc<Peer>> {
        let role = || Role::Worker { tracked: AtomicBool::new(false) };
        let new = || Arc::new(Peer::new(self.node.clone(), self.address, Arc::clone(&self.path), role()));
        Some(Arc::clone(self.pools().get(index)?.get_or_init(new)))
    }

    /// The pool of the worker at `index`, if that worker tracks it.
    pub(crate) fn tracked_by(&self, index: usize) -> Option<&Arc<Peer>> {
        let is_tracked =
            |pool: &&Arc<Peer>| matches!(&pool.role, Role::Worker { tracked } if tracked.load(Ordering::Relaxed));
        self.pools().get(index)?.get().filter(is_tracked)
    }

    /// Marks a worker's pool as tracked. Returns false if it was so already.
    pub(crate) fn start_tracking(&self) -> bool {
        matches!(&self.role, Role::Worker { tracked } if !tracked.swap(true, Ordering::Relaxed))
    }

    /// Whether a worker's pool still has or needs connections. If not, it is no longer marked as tracked.
    pub(crate) fn keep_tracking(&self) -> bool {
        let keep =
            self.demand.is_recent() || self.udp.in_progress.load(Ordering::Relaxed) || !self.links.load().is_empty();
        if let Role::Worker { tracked } = &self.role {
            tracked.store(keep, Ordering::Relaxed);
        }
        keep
    }

    /// The connections of all shards to the peer.
    pub(crate) fn links(&self) -> Vec<Arc<Link>> {
        let pools = std::iter::once(self).chain(self.workers().map(|pool| &**pool));
        pools.flat_map(|pool| Vec::clone(&pool.links.load())).collect()
    }

    /// The number of streams in this pool.
    pub(crate) fn streams(&self) -> usize {
        self.links.load().iter().map(|link| link.streams.load(Ordering::Relaxed)).sum()
    }

    /// Whether any shard has had a stream to the peer within the last minute.
    pub(crate) fn is_in_use(&self) -> bool {
        let is_link_used = |link: &Arc<Link>| link.had_stream() && !link.is_idle();
        let is_used = |pool: &Peer| pool.demand.is_recent() || pool.links.load().iter().any(is_link_used);
        is_used(self) || self.workers().any(|pool| is_used(pool))
    }

    /// Whether the main shard's pool has anything to check or to dial.
    pub(crate) fn needs_ticks(&self) -> bool {
        let is_dialling = [&self.udp, &self.tcp].iter().any(|it| it.in_progress.load(Ordering::Relaxed));
        // A tick clears the failures of an unwatched peer, which would otherwise fail its next request.
        let has_failures = self.role.is_main() && [&self.udp, &self.tcp].iter().any(|it| it.failures() > 0);
        self.is_watched() || is_dialling || has_failures || self.demand.is_recent() || !self.links.load().is_empty()
    }

    /// Whether this pool keeps and probes a connection, even without streams. A worker's never does.
    pub(crate) fn is_watched(&self) -> bool {
        self.demand.is_watched()
    }

    /// The transport over which the main shard hears from the peer. `None` while that is in doubt.
    pub(crate) fn working_underlay(&self) -> Option<Underlay> {
        UNDERLAYS[usize::from(self.path.underlay.load(Ordering::Relaxed))]
    }

    pub(crate) fn set_working_underlay(&self, underlay: Option<Underlay>) {
        let index = UNDERLAYS.iter().position(|it| *it == underlay).unwrap_or(0);
        self.path.underlay.store(index as u8, Ordering::Relaxed);
    }

    /// Whether the last dial over a transport failed, or the current one is late.
    pub(crate) fn dial_is_failing(&self, below: Underlay) -> bool {
        let dialling = self.dialling(below);
        dialling.failures() > 0 || dialling.ticks.load(Ordering::Relaxed) >= LATE_TICKS
    }

    /// Notes that the peer has dialled this node. If it has just restarted, it resets the connections to its predecessor
    /// at their next packet, and earlier failures to dial it say nothing any more.
    pub(crate) fn has_dialled(&self) {
        for pool in std::iter::once(self).chain(self.workers().map(|pool| &**pool)) {
            pool.udp.forget_failures();
        }
        self.links().iter().for_each(|link| probe_now(&link.connection));
    }

    /// Keeps new streams off some of the workers' connections, because their other end may be gone or may have given
    /// them up. An idle connection is not probed, so a request would be the first to find that out.
    pub(super) fn retire_workers(&self, is_doubtful: impl Fn(&Link) -> bool) {
        for pool in self.workers() {
            pool.links.load().iter().filter(|link| is_doubtful(link)).for_each(|link| link.retire());
        }
    }
}
