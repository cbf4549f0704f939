//! The open sessions of one kind, which requests read without a lock.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use parking_lot::Mutex;

use super::interest::{MAX_SESSIONS, SharedInterest};

/// `BIT` of the peer's interest is set while there is a session.
pub(super) struct Sessions<T, const BIT: u8> {
    open: ArcSwap<Vec<Arc<T>>>,
    /// Held while `open` is changed.
    changing: Mutex<()>,
}

impl<T, const BIT: u8> Default for Sessions<T, BIT> {
    fn default() -> Self {
        Sessions { open: ArcSwap::default(), changing: Mutex::default() }
    }
}

impl<T, const BIT: u8> Sessions<T, BIT> {
    pub(super) fn load(&self) -> Guard<Arc<Vec<Arc<T>>>> {
        self.open.load()
    }

    /// Returns `None` if too many are open.
    pub(super) fn add(&self, session: T, interest: &SharedInterest) -> Option<Arc<T>> {
        let _changing = self.changing.lock();
        let mut open = Vec::clone(&self.open.load());
        if open.len() >= MAX_SESSIONS {
            return None;
        }
        let session = Arc::new(session);
        open.push(Arc::clone(&session));
        self.open.store(Arc::new(open));
        interest.set(BIT, true);
        Some(session)
    }

    pub(super) fn remove(&self, session: &Arc<T>, interest: &SharedInterest) {
        let _changing = self.changing.lock();
        let mut open = Vec::clone(&self.open.load());
        open.retain(|other| !Arc::ptr_eq(other, session));
        interest.set(BIT, !open.is_empty());
        self.open.store(Arc::new(open));
    }
}
