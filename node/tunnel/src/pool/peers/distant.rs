//! Gives a distant peer extra connections with [large windows](crate::socket::window). Streams use them while they
//! have room, and the ordinary connections after that.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meshgate_runtime::memory::buffers;

use super::{Link, Peer};
use crate::pool::class::Class;
use crate::socket::endpoint::Underlay;
use crate::socket::window::{LARGE_STREAMS, MAX_LARGE_STREAMS, Window};

/// The round-trip time from which a peer is distant. Below it, a small window allows more than 250 MB/s.
const DISTANT: Duration = Duration::from_millis(1);
/// Nearer peers get only half of [`MAX_LARGE_STREAMS`], so that their streams cannot take all from those that need it most.
const FAR: Duration = Duration::from_millis(10);
/// All peers get only this many while buffers are small.
const FEW_LARGE_STREAMS: usize = 16;
/// Maximum connections with large windows, of one class to one peer.
const MAX_LARGE_LINKS: usize = 4;
/// Another one is dialled when even the least loaded has this many streams.
const GROW_AT: usize = LARGE_STREAMS / 4 * 3;

/// The count of all streams with large windows, and how far those to one peer may raise it.
pub(super) struct LargeBudget {
    pub streams: Arc<AtomicUsize>,
    limit: usize,
}

impl LargeBudget {
    fn has_room(&self) -> bool {
        self.streams.load(Ordering::Relaxed) < if buffers::are_small() { FEW_LARGE_STREAMS } else { self.limit }
    }
}

/// The window of the connections that take any number of streams. A TCP connection needs no tiny one, because its
/// resumable stream has a window of its own.
pub(super) fn ordinary_window(class: Class) -> Window {
    if class == Class::Http && buffers::are_small() { Window::Tiny } else { Window::Small }
}

impl Peer {
    /// Records the shortest round trip, which load does not lengthen. All shards take part, because a connection without
    /// streams has hardly any samples beyond its handshake.
    pub(super) fn measure_distance(&self, links: &[Arc<Link>]) {
        let by_udp = links.iter().filter(|link| link.underlay == Underlay::Udp && link.usable());
        let Some(shortest) = by_udp.map(|link| link.connection.min_rtt()).min() else { return };
        let micros = u64::try_from(shortest.as_micros()).unwrap_or(u64::MAX).max(1);
        let shorter = |known| (known == 0 || micros < known).then_some(micros);
        // An error means that a shorter one is known.
        let _ = self.path.shortest_round_trip.fetch_update(Ordering::Relaxed, Ordering::Relaxed, shorter);
    }

    fn round_trip(&self) -> Duration {
        Duration::from_micros(self.path.shortest_round_trip.load(Ordering::Relaxed))
    }

    pub(super) fn large_budget(&self) -> LargeBudget {
        LargeBudget { streams: Arc::clone(&self.path.large_streams), limit: self.large_limit() }
    }

    fn large_limit(&self) -> usize {
        if self.round_trip() >= FAR { MAX_LARGE_STREAMS } else { MAX_LARGE_STREAMS / 2 }
    }

    /// The window that new streams of a class should get. UDP flows send datagrams, which have no flow control.
    pub(super) fn best_window(&self, class: Class) -> Window {
        if class != Class::Udp && self.round_trip() >= DISTANT { Window::Large } else { ordinary_window(class) }
    }

    /// The window of the next UDP connection of a class, if one is needed.
    pub(super) fn window_to_dial(&self, class: Class) -> Option<Window> {
        let links = self.links.load();
        let is_large = |link: &&Arc<Link>| (link.class, link.window) == (class, Window::Large);
        let large = || links.iter().filter(is_large).filter(|link| link.usable() && !link.is_retired());
        let lacks_large = self.best_window(class) == Window::Large
            && self.large_budget().has_room()
            && large().count() < MAX_LARGE_LINKS
            && large().all(|link| link.streams.load(Ordering::Relaxed) >= GROW_AT);
        // The first stream of a class takes the first connection. After that, room for many streams is more urgent.
        if self.lacks(class, Underlay::Udp) && !(lacks_large && self.connections(class) == 0) {
            return Some(ordinary_window(class));
        }
        lacks_large.then_some(Window::Large)
    }
}

impl Link {
    /// Whether another stream may be opened. With small windows, QUIC's stream limit decides that.
    pub(super) fn has_room(&self) -> bool {
        self.large.as_ref().is_none_or(|all| all.has_room() && self.streams.load(Ordering::Relaxed) < LARGE_STREAMS)
    }
}
