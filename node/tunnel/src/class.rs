//! Traffic classes between two nodes.
//!
//! Each class has its own QUIC connections, and so its own congestion windows (RFC 9002 section 7) and stream limits.
//! On a shared connection quinn sends datagrams before any stream, so a UDP flood would starve requests. Stream
//! priorities would only change which streams starve.

use std::sync::atomic::{AtomicU32, Ordering};

/// Idle ticks (one minute) after which a connection is closed. The best HTTP connection stays open.
pub(super) const IDLE_TICKS: u32 = 240;

/// The kind of traffic that a connection carries. Only the dialling side knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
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

/// Tracks which classes need a connection to a peer. HTTP always does, because its connection also shows whether the
/// peer is alive. Most pairs of nodes never carry the other classes, so those count only for [`IDLE_TICKS`] after
/// their last use.
#[derive(Default)]
pub(super) struct Demand([AtomicU32; Class::ALL.len()]);

impl Demand {
    pub(super) fn record(&self, class: Class) {
        if class != Class::Http {
            self.0[class as usize].store(IDLE_TICKS, Ordering::Relaxed);
        }
    }

    pub(super) fn classes(&self) -> impl Iterator<Item = Class> {
        Class::ALL
            .into_iter()
            .filter(|class| *class == Class::Http || self.0[*class as usize].load(Ordering::Relaxed) > 0)
    }

    pub(super) fn tick(&self) {
        for left in &self.0 {
            // An error means that the counter is already zero.
            let _ = left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        }
    }
}
