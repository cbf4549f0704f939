//! Classes of traffic between two nodes. Each has QUIC connections of its own, and so its own congestion windows
//! (RFC 9002 7) and places for streams. On one connection quinn sends datagrams before any stream, so that a flood of UDP
//! would stop requests; priorities of streams would only choose who else starves.

use std::sync::atomic::{AtomicU32, Ordering};

/// Ticks without a stream after which a connection is closed, but the best one for HTTP: a minute.
pub(super) const SPARE_TICKS: u32 = 240;

/// What a connection carries. Only who dials it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// Requests, and what they are upgraded to.
    Http,
    /// Bytes of connections that are not read.
    Tcp,
    /// Flows of datagrams.
    Udp,
}

impl Class {
    /// In the order in which they are dialled.
    const ALL: [Class; 3] = [Class::Http, Class::Tcp, Class::Udp];
}

/// For which classes a connection to a peer is kept: always for HTTP, which also tells whether the peer lives; for the
/// others, which most pairs of nodes never carry, for some ticks after they were asked for.
#[derive(Default)]
pub(super) struct Demand([AtomicU32; Class::ALL.len()]);

impl Demand {
    pub(super) fn ask(&self, class: Class) {
        if class != Class::Http {
            self.0[class as usize].store(SPARE_TICKS, Ordering::Relaxed);
        }
    }

    pub(super) fn classes(&self) -> impl Iterator<Item = Class> {
        Class::ALL
            .into_iter()
            .filter(|class| *class == Class::Http || self.0[*class as usize].load(Ordering::Relaxed) > 0)
    }

    pub(super) fn tick(&self) {
        for left in &self.0 {
            // Err: none is left.
            let _ = left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        }
    }
}
