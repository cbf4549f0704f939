//! Whether anybody watches: the one value that every request reads.

use std::sync::atomic::{AtomicU8, Ordering};

/// The most sessions of each kind that may be open on one peer.
pub(super) const MAX_SESSIONS: usize = 16;

/// The bits of [`Interest`].
pub(super) const TAP: u8 = 1;
pub(super) const TOP: u8 = 2;
pub(super) const CALLS: u8 = 4;

/// The kinds of session that are open.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interest(u8);

impl Interest {
    pub(crate) fn any(self) -> bool {
        self.0 != 0
    }

    pub(crate) fn tap(self) -> bool {
        self.0 & TAP != 0
    }

    pub(crate) fn calls(self) -> bool {
        self.0 & CALLS != 0
    }

    pub(super) fn top(self) -> bool {
        self.0 & TOP != 0
    }
}

/// The current [`Interest`]. It has a cache line of its own, so that writes nearby do not slow its readers.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct SharedInterest(AtomicU8);

impl SharedInterest {
    pub(super) fn load(&self) -> Interest {
        Interest(self.0.load(Ordering::Relaxed))
    }

    /// Sets or clears one of the bits. The caller holds the lock on the sessions of that kind.
    pub(super) fn set(&self, bit: u8, open: bool) {
        match open {
            true => self.0.fetch_or(bit, Ordering::Relaxed),
            false => self.0.fetch_and(!bit, Ordering::Relaxed),
        };
    }
}
