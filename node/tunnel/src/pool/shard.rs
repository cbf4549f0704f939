//! Decides which thread's connections a stream uses.
//!
//! A shard is the set of outgoing connections that one thread drives. The tunnel's own thread has the main shard, with a
//! connection to every peer in use. Each worker thread dials its own connections when its first stream needs them. A
//! stream leaves its thread's shard in three cases:
//!
//! - The shard has its share of [`MAX_PAIRS`]. The stream then uses the one shard that is assigned to its peer.
//! - The path to the peer is in doubt, or the worker's dial fails. The main shard then finds a transport or gives up.
//! - It carries a login, whose connection to the pod belongs to one thread of the receiver.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use crate::TunnelFailureKind;
use crate::liveness::accept_timeout;
use crate::pool::class::Class;
use crate::pool::peers::{Link, Peer, Slot, spread};

/// The most pairs of a worker thread and a peer that have connections of their own. It doubles for busy peers.
const MAX_PAIRS: usize = 512;
/// Concurrent streams on a peer's assigned shard from which it counts as busy.
const BUSY_STREAMS: usize = 8;
/// How long a stream waits for a worker's dial before it uses the main shard.
const DIAL_WAIT: Duration = Duration::from_millis(250);
/// Capacity of the queue of dial requests.
const DIAL_QUEUE: usize = 64;

thread_local! {
    /// The index of this thread's shard.
    static OWN: Cell<Option<usize>> = const { Cell::new(None) };
}

/// A request for another connection to a peer.
pub(crate) struct DialRequest(pub Arc<Peer>);

/// The interface to the thread that drives a shard.
pub(crate) struct Shard {
    pub dial: mpsc::Sender<DialRequest>,
    /// Notified after each liveness check of the shard's connections.
    pub ticked: Notify,
    /// The number of peers that a worker has connections to.
    peers: AtomicUsize,
}

/// Makes the current thread use the shard at `index`.
pub(crate) fn adopt(index: usize) {
    OWN.set(Some(index));
}

/// The worker's shard for a stream from the current thread to `peer`, and the peer's pool there. Returns `None` for the
/// main shard.
pub(crate) fn choose<'s>(workers: &'s [Shard], peer: &Peer) -> Option<(&'s Shard, Arc<Peer>)> {
    let own = OWN.get().filter(|_| peer.working_underlay().is_some())?;
    let (peers, quota) = (workers.get(own)?.peers.load(Ordering::Relaxed), MAX_PAIRS / workers.len());
    let index = if peers < quota || peer.tracked_by(own).is_some() {
        own
    } else {
        let assigned = spread(&peer.node) % workers.len();
        let is_busy = peer.tracked_by(assigned).is_some_and(|pool| pool.streams() >= BUSY_STREAMS);
        if is_busy && peers < 2 * quota { own } else { assigned }
    };
    Some((workers.get(index)?, peer.on_worker(index)?))
}

impl Shard {
    pub(crate) fn new() -> (Shard, mpsc::Receiver<DialRequest>) {
        let (dial, dials) = mpsc::channel(DIAL_QUEUE);
        (Shard { dial, ticked: Notify::new(), peers: AtomicUsize::new(0) }, dials)
    }

    pub(crate) fn set_peers(&self, count: usize) {
        self.peers.store(count, Ordering::Relaxed);
    }

    /// Asks for the connections that `pool` lacks. Returns false if the request was not queued.
    pub(crate) fn request(&self, pool: &Arc<Peer>) -> bool {
        self.dial.try_send(DialRequest(Arc::clone(pool))).is_ok()
    }

    /// Dials a worker's first connection of a class, and takes a slot on it unless that fails or takes too long.
    pub(crate) async fn first_slot(&self, pool: &Arc<Peer>, class: Class) -> Option<Slot> {
        let mut dialled = pool.dialled.subscribe();
        let connected = async {
            loop {
                let slot = pool.slot(class);
                // A dial that has just ended may have been for another class.
                let is_hopeless = || pool.working_underlay().is_none_or(|below| pool.dial_is_failing(below));
                if slot.is_some() || !self.request(pool) || is_hopeless() {
                    return slot;
                }
                dialled.changed().await.ok()?;
            }
        };
        timeout(DIAL_WAIT, connected).await.ok()?
    }

    /// Resolves when the link goes silent or the receiver takes too long to accept a stream.
    pub(crate) async fn accept_failure(&self, link: &Link) -> TunnelFailureKind {
        TunnelFailureKind::Broken(accept_timeout(&self.ticked, || link.silent(), || false).await.to_owned())
    }

    /// The same for a request. One that may not be repeated elsewhere outlasts the silence of a peer that is only busy.
    /// It waits even longer while the path works, because QUIC doubles the time between retransmissions.
    pub(crate) async fn request_failure(
        &self,
        link: &Link,
        method: &http::Method,
        peer: impl Fn() -> Option<Arc<Peer>>,
    ) -> TunnelFailureKind {
        let gives_up = || link.silent() && method.is_idempotent();
        let path_works = || !link.silent() || peer().is_some_and(|peer| peer.working_underlay() == Some(link.underlay));
        let is_extended = || !method.is_idempotent() && path_works();
        TunnelFailureKind::Broken(accept_timeout(&self.ticked, gives_up, is_extended).await.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::TunnelMetrics;
    use crate::pool::peers::{MAX_SHARDS, Peers};
    use crate::socket::endpoint::Underlay;

    #[test]
    fn sixty_four_threads_and_400_nodes_need_a_bounded_number_of_pools() {
        let directory: HashMap<_, _> =
            (0..400).map(|node| (format!("n{node}").as_str().into(), ([10, 0, 0, 1], 1).into())).collect();
        let peers = Peers::new();
        peers.replace(&"me".into(), &directory, &TunnelMetrics::default());
        let shards: Vec<Shard> = (0..MAX_SHARDS).map(|_| Shard::new().0).collect();
        for thread in 0..64 {
            adopt(thread % MAX_SHARDS);
            for peer in peers.all() {
                peer.set_working_underlay(Some(Underlay::Udp));
                let (shard, pool) = choose(&shards, &peer).unwrap();
                shard.peers.fetch_add(pool.start_tracking().into(), Ordering::Relaxed);
            }
        }
        let pools: Vec<usize> = shards.iter().map(|shard| shard.peers.load(Ordering::Relaxed)).collect();
        assert!(pools.iter().sum::<usize>() <= MAX_PAIRS + 400, "{pools:?}");
        assert!(pools.iter().all(|count| (MAX_PAIRS / MAX_SHARDS..=50).contains(count)), "{pools:?}");
    }
}
