//! Watermarks: how far a leader has read each collection, for the handover to its successor.

use std::collections::BTreeMap;
use std::fmt;

use super::watch_scope::Collection;

/// The newest `resourceVersion` read of each collection. Serialized as `Service=17,HTTPRoute/shop=41`.
#[derive(Debug, Default)]
pub(super) struct Watermarks(BTreeMap<Collection, Box<str>>);

impl Watermarks {
    /// Records an update or deletion at this version.
    pub(super) fn reached(&mut self, collection: &Collection, version: &str) {
        if !self.has(collection, version) {
            self.0.insert(collection.clone(), version.into());
        }
    }

    /// The newest version that was read of a collection.
    pub(super) fn of(&self, collection: &Collection) -> Option<Box<str>> {
        self.0.get(collection).cloned()
    }

    /// Whether this version of a collection, or a later one, was read.
    pub(super) fn has(&self, collection: &Collection, version: &str) -> bool {
        self.0.get(collection).is_some_and(|known| !is_older(known, version))
    }

    /// Whether another process's serialized watermarks are ahead for any collection.
    pub(super) fn is_behind(&self, theirs: &str) -> bool {
        let own: BTreeMap<_, _> =
            self.0.iter().map(|(collection, version)| (collection.to_string(), version)).collect();
        let mut theirs = theirs.split(',').filter_map(|one| one.split_once('='));
        theirs.any(|(collection, version)| own.get(collection).is_none_or(|own| is_older(own, version)))
    }
}

impl fmt::Display for Watermarks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (collection, version)) in self.0.iter().enumerate() {
            write!(f, "{}{collection}={version}", if n == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

/// Whether one `resourceVersion` precedes another. They are decimal integers of any length.
pub(super) fn is_older(one: &str, other: &str) -> bool {
    (one.len(), one) < (other.len(), other)
}

#[cfg(test)]
mod tests {
    use meshgate_core::object::ObjectKind;

    use super::*;

    #[test]
    fn progress_in_one_namespace_says_nothing_about_another() {
        let mut own = Watermarks::default();
        own.reached(&Collection { kind: ObjectKind::Service, namespace: Some("shop".into()) }, "20");
        assert_eq!(own.to_string(), "Service/shop=20");
        assert!(!own.is_behind("Service/shop=17"));
        assert!(own.is_behind("Service/bank=17") && own.is_behind("Service=17"));
    }

    #[test]
    fn who_has_read_less_is_behind() {
        let (mut leader, mut next) = (Watermarks::default(), Watermarks::default());
        assert!(!next.is_behind(&leader.to_string()));
        for (kind, version) in
            [(ObjectKind::Service, "17"), (ObjectKind::HttpRoute, "99"), (ObjectKind::HttpRoute, "101")]
        {
            leader.reached(&Collection::all(kind), version);
        }
        assert_eq!(leader.to_string().split(',').count(), 2);
        next.reached(&Collection::all(ObjectKind::HttpRoute), "101");
        assert!(next.is_behind(&leader.to_string()), "it has read no Service");
        next.reached(&Collection::all(ObjectKind::Service), "18");
        assert!(!next.is_behind(&leader.to_string()));
        leader.reached(&Collection::all(ObjectKind::HttpRoute), "102");
        assert!(next.is_behind(&leader.to_string()));
    }
}
