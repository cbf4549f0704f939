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
/// Only this many requests get one while buffers are small. TCP connections lower their own windows instead.
const FEW_LARGE_REQUESTS: usize = 16;
/// Maximum connections with large windows, of one class to one peer.
const MAX_LARGE_LINKS: usize = 4;
/// Another one is dialled when even the least loaded has this many streams.
const GROW_AT: usize = LARGE_STREAMS / 4 * 3;

/// The streams with large windows, to all peers.
#[derive(Default)]
pub(super) struct LargeStreams {
    pub all: AtomicUsize,
    requests: AtomicUsize,
}

/// Those streams, and how many there may be for one peer to get another.
pub(super) struct LargeBudget {
    streams: Arc<LargeStreams>,
    limit: usize,
}

impl LargeBudget {
    pub(super) fn take(&self, class: Class) {
        self.streams.all.fetch_add(1, Ordering::Relaxed);
        self.streams.requests.fetch_add(usize::from(class == Class::Http), Ordering::Relaxed);
    }

    pub(super) fn release(&self, class: Class) {
        self.streams.all.fetch_sub(1, Ordering::Relaxed);
        self.streams.requests.fetch_sub(usize::from(class == Class::Http), Ordering::Relaxed);
    }

    fn has_room(&self, class: Class, has_small_buffers: bool) -> bool {
        if has_small_buffers {
            class == Class::Http && self.streams.requests.load(Ordering::Relaxed) < FEW_LARGE_REQUESTS
        } else {
            self.streams.all.load(Ordering::Relaxed) < self.limit
        }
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
        let _ = self.path.shortest_round_trip.try_update(Ordering::Relaxed, Ordering::Relaxed, shorter);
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
            && self.large_budget().has_room(class, buffers::are_small())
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
        self.large.as_ref().is_none_or(|all| {
            all.has_room(self.class, buffers::are_small()) && self.streams.load(Ordering::Relaxed) < LARGE_STREAMS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tcp_connections_do_not_use_up_the_few_large_windows_of_requests() {
        let budget = LargeBudget { streams: Arc::default(), limit: MAX_LARGE_STREAMS };
        for (class, has_room) in [(Class::Tcp, true), (Class::Http, false)] {
            (0..FEW_LARGE_REQUESTS).for_each(|_| budget.take(class));
            assert_eq!(budget.has_room(Class::Http, true), has_room);
        }
    }
}
