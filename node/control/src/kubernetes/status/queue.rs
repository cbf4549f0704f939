//! The work queue of the status writer, with deferred entries and at most one write in flight for each object.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use meshgate_core::object::ObjectRef;

/// Objects whose status may need an update. Entries are deduplicated, so that changes to one object are combined.
/// Classes and Gateways come before routes.
#[derive(Debug, Default)]
pub(super) struct Queue {
    ready: BTreeSet<ObjectRef>,
    later: BTreeMap<ObjectRef, Instant>,
    /// No entry of `later` is before this.
    next: Option<Instant>,
    in_flight: BTreeSet<ObjectRef>,
}

impl Queue {
    /// Queues an object for immediate processing.
    pub(super) fn push(&mut self, object: ObjectRef) {
        self.later.remove(&object);
        self.ready.insert(object);
    }

    /// Queues an object for processing at `until`, unless it is due earlier.
    pub(super) fn defer(&mut self, object: ObjectRef, until: Instant) {
        if self.ready.contains(&object) {
            return;
        }
        let at = self.later.entry(object).or_insert(until);
        *at = until.min(*at);
        self.next = self.next.into_iter().chain([*at]).min();
    }

    /// Takes the first due object that has no write in flight.
    pub(super) fn take(&mut self, now: Instant) -> Option<ObjectRef> {
        if self.next.is_some_and(|next| next <= now) {
            let ready = &mut self.ready;
            self.later.retain(|object, at| {
                let due = *at <= now;
                if due {
                    ready.insert(object.clone());
                }
                !due
            });
            self.next = self.later.values().min().copied();
        }
        let object = self.ready.iter().find(|object| !self.in_flight.contains(*object))?.clone();
        self.ready.remove(&object);
        Some(object)
    }

    /// Marks a write as in flight. The object is not taken again until [`Queue::finish_write`].
    pub(super) fn start_write(&mut self, object: ObjectRef) {
        self.in_flight.insert(object);
    }

    /// Marks the write as finished.
    pub(super) fn finish_write(&mut self, object: &ObjectRef) {
        self.in_flight.remove(object);
    }

    /// When the next deferred entry may be due.
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meshgate_core::object::ObjectKind;

    use super::*;

    #[test]
    fn each_object_is_taken_once_and_not_while_it_is_written() {
        let now = Instant::now();
        let (route, gateway) =
            (ObjectRef::new(ObjectKind::HttpRoute, "a", "r"), ObjectRef::new(ObjectKind::Gateway, "z", "g"));
        let mut queue = Queue::default();
        queue.push(route.clone());
        queue.push(route.clone());
        queue.push(gateway.clone());
        assert_eq!(queue.take(now), Some(gateway.clone()), "Gateways first");
        queue.start_write(gateway.clone());
        queue.push(gateway.clone());
        assert_eq!((queue.take(now), queue.take(now)), (Some(route.clone()), None));
        queue.finish_write(&gateway);
        assert_eq!((queue.take(now), queue.take(now)), (Some(gateway), None));

        let soon = now + Duration::from_millis(10);
        queue.defer(route.clone(), soon + Duration::from_millis(5));
        queue.defer(route.clone(), soon);
        assert_eq!((queue.take(now), queue.next()), (None, Some(soon)));
        assert_eq!((queue.take(soon), queue.next()), (Some(route), None));
    }
}
