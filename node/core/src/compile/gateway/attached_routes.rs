//! Counts the routes attached to each listener (`attachedRoutes`). The counts are updated incrementally, so a change to
//! one route does not visit the others.

use std::collections::{BTreeSet, HashMap};

use crate::object::{ObjectRef, ObjectStatus};

/// A listener: the Gateway or ListenerSet that declares it, and its name.
pub(crate) type ListenerRef = (ObjectRef, String);

/// Route counts by listener.
#[derive(Debug, Default)]
pub(crate) struct AttachedRoutes {
    counts: HashMap<ObjectRef, HashMap<String, u32>>,
    /// Gateways and ListenerSets whose statuses have outdated counts.
    stale: BTreeSet<ObjectRef>,
}

impl AttachedRoutes {
    /// Resets all counts.
    pub(crate) fn clear(&mut self) {
        self.counts.clear();
        self.stale.clear();
    }

    /// Moves a route from the listeners `old` to the listeners `new`. Neither list has duplicates.
    pub(crate) fn change(&mut self, old: &[ListenerRef], new: &[ListenerRef]) {
        for (owner, listener) in old.iter().filter(|place| !new.contains(place)) {
            if let Some(count) = self.counts.get_mut(owner).and_then(|listeners| listeners.get_mut(listener)) {
                *count = count.saturating_sub(1);
                self.stale.insert(owner.clone());
            }
        }
        for (owner, listener) in new.iter().filter(|place| !old.contains(place)) {
            *self.counts.entry(owner.clone()).or_default().entry(listener.clone()).or_default() += 1;
            self.stale.insert(owner.clone());
        }
    }

    /// Returns the objects whose counts changed since the last call.
    pub(crate) fn stale(&mut self) -> BTreeSet<ObjectRef> {
        std::mem::take(&mut self.stale)
    }

    /// Writes the counts into the status of a Gateway or ListenerSet.
    pub(crate) fn fill(&self, status: &mut ObjectStatus) {
        let counts = self.counts.get(&status.object);
        for listener in &mut status.listeners {
            listener.attached = counts.and_then(|counts| counts.get(&listener.name)).copied().unwrap_or(0);
        }
    }
}
