//! Traffic classes between two nodes.
//!
//! Each class has its own QUIC connections, and so its own congestion windows (RFC 9002 section 7) and stream limits.
//! On a shared connection quinn sends datagrams before any stream, so a UDP flood would starve requests. Stream
//! priorities do not apply to datagrams.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// Idle ticks (one minute) after which a connection is closed, unless it is the one that shows whether a peer is alive.
pub(crate) const IDLE_TICKS: u32 = 240;

/// The kind of traffic that a connection carries. Only the dialling side knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// HTTP requests, including upgraded ones.
    Http,
    /// Opaque TCP connections.
    Tcp,
    /// UDP flows.
    Udp,
}

impl Class {
    /// All classes, in dialling order.
    const ALL: [Class; 3] = [Class::Http, Class::Tcp, Class::Udp];
}

/// Tracks which classes need a connection to a peer: those that were used within the last [`IDLE_TICKS`].
#[derive(Default)]
pub(crate) struct Demand {
    left: [AtomicU32; Class::ALL.len()],
    /// HTTP needs one even without streams, because its connection shows whether the peer is alive.
    watched: AtomicBool,
}

impl Demand {
    pub(crate) fn is_watched(&self) -> bool {
        self.watched.load(Ordering::Relaxed)
    }

    /// Returns the previous value.
    pub(crate) fn set_watched(&self, watched: bool) -> bool {
        self.watched.swap(watched, Ordering::Relaxed)
    }

    pub(crate) fn record(&self, class: Class) {
        let left = &self.left[class as usize];
        // Reading first keeps the threads from taking the cache line from each other.
        if left.load(Ordering::Relaxed) != IDLE_TICKS {
            left.store(IDLE_TICKS, Ordering::Relaxed);
        }
    }

    fn was_used(&self, class: Class) -> bool {
        self.left[class as usize].load(Ordering::Relaxed) > 0
    }

    /// Whether any class was used.
    pub(crate) fn is_recent(&self) -> bool {
        Class::ALL.into_iter().any(|class| self.was_used(class))
    }

    pub(crate) fn classes(&self) -> impl Iterator<Item = Class> {
        let watched = self.is_watched();
        Class::ALL.into_iter().filter(move |class| *class == Class::Http && watched || self.was_used(*class))
    }

    pub(crate) fn tick(&self) {
        for left in &self.left {
            // An error means that the counter is already zero.
            let _ = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        }
    }
}
