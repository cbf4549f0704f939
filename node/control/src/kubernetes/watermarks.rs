//! Watermarks: how far a leader has read each kind, for the handover to its successor.

use std::collections::BTreeMap;
use std::fmt;

use meshgate_core::object::ObjectKind;

/// The newest `resourceVersion` read of each kind. Serialized as `Service=17,HTTPRoute=41`.
#[derive(Debug, Default)]
pub(super) struct Watermarks(BTreeMap<ObjectKind, Box<str>>);

impl Watermarks {
    /// Records an update or deletion at this version.
    pub(super) fn reached(&mut self, kind: ObjectKind, version: &str) {
        if self.0.get(&kind).is_none_or(|known| is_older(known, version)) {
            self.0.insert(kind, version.into());
        }
    }

    /// The newest version that was read of a kind.
    pub(super) fn of(&self, kind: ObjectKind) -> Option<Box<str>> {
        self.0.get(&kind).cloned()
    }

    /// Whether this version of a kind, or a later one, was read.
    pub(super) fn has(&self, kind: ObjectKind, version: &str) -> bool {
        self.0.get(&kind).is_some_and(|known| !is_older(known, version))
    }

    /// Whether another process's serialized watermarks are ahead for any kind.
    pub(super) fn is_behind(&self, theirs: &str) -> bool {
        let own = |name: &str| self.0.iter().find(|(kind, _)| kind.name() == name).map(|(_, version)| &**version);
        let mut theirs = theirs.split(',').filter_map(|one| one.split_once('='));
        theirs.any(|(kind, version)| own(kind).is_none_or(|own| is_older(own, version)))
    }
}

impl fmt::Display for Watermarks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (kind, version)) in self.0.iter().enumerate() {
            write!(f, "{}{}={version}", if n == 0 { "" } else { "," }, kind.name())?;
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
    use super::*;

    #[test]
    fn who_has_read_less_is_behind() {
        let (mut leader, mut next) = (Watermarks::default(), Watermarks::default());
        assert!(!next.is_behind(&leader.to_string()));
        for (kind, version) in
            [(ObjectKind::Service, "17"), (ObjectKind::HttpRoute, "99"), (ObjectKind::HttpRoute, "101")]
        {
            leader.reached(kind, version);
        }
        assert_eq!(leader.to_string().split(',').count(), 2);
        next.reached(ObjectKind::HttpRoute, "101");
        assert!(next.is_behind(&leader.to_string()), "it has read no Service");
        next.reached(ObjectKind::Service, "18");
        assert!(!next.is_behind(&leader.to_string()));
        leader.reached(ObjectKind::HttpRoute, "102");
        assert!(next.is_behind(&leader.to_string()));
    }
}
