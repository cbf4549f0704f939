//! Tracks how far each kind has been read.

use std::collections::BTreeMap;

use meshgate_core::object::{ObjectKind, ObjectRef};

use super::CacheState;
use crate::kubernetes::watermarks::is_older;

impl CacheState {
    /// The last round in which a kind was read completely; 0 before the first.
    pub(in crate::kubernetes) fn round(&self, kind: ObjectKind) -> u64 {
        self.kinds.get(&kind).map_or(0, |progress| progress.round)
    }

    /// Marks the start of a list.
    pub(in crate::kubernetes) fn begin_list(&mut self, kind: ObjectKind) {
        self.kinds.entry(kind).or_default().listing = true;
    }

    /// Records that the cache is up to date for a kind in `round`, without a relist.
    pub(in crate::kubernetes) fn confirm(&mut self, kind: ObjectKind, round: u64) {
        if let Some(progress) = self.kinds.get_mut(&kind) {
            (progress.round, progress.trouble) = (round, None);
        }
    }

    /// Whether the watch has delivered everything in a list taken at version `at`. Watches are ordered, so it has if it
    /// reached that version, or if the cache matches the list.
    pub(in crate::kubernetes) fn has_caught_up(
        &self,
        kind: ObjectKind,
        at: Option<&str>,
        listed: &BTreeMap<ObjectRef, String>,
    ) -> bool {
        let known = |(object, version): (&ObjectRef, &String)| {
            self.entries.get(object).is_some_and(|entry| !is_older(&entry.version, version))
        };
        let in_order = self.kinds.get(&kind).is_some_and(|progress| !progress.listing);
        in_order && at.is_some_and(|at| self.watermarks.has(kind, at))
            || self.count(kind) == listed.len() && listed.iter().all(known)
    }
}

#[cfg(test)]
mod tests {
    use meshgate_api::translation::translate;
    use serde_json::json;

    use super::super::Cache;
    use super::*;

    #[test]
    fn a_watch_that_lags_behind_a_list_is_found_out() {
        let cache = Cache::new(Vec::new(), false);
        let session = cache.begin().session;
        let kind = ObjectKind::Namespace;
        let put = |name: &str, version: &str| {
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
            cache.with(session, |state| {
                state.put(&ObjectRef::new(kind, "", name), version, [0; 32], translate(namespace, ""));
                state.watermarks.reached(kind, version);
            });
        };
        let holds = |at: &str, listed: &[(&str, &str)]| {
            let listed = listed.iter().map(|(name, version)| (ObjectRef::new(kind, "", name), (*version).to_owned()));
            cache.with(session, |state| state.has_caught_up(kind, Some(at), &listed.collect())).unwrap()
        };
        cache.with(session, |state| state.begin_list(kind));
        put("one", "5");
        put("two", "9");
        assert!(!holds("7", &[("one", "5")]), "what a list brings may be of any time");
        cache.with(session, |state| {
            state.listed(kind, 1, &["one", "two"].map(|name| ObjectRef::new(kind, "", name)).into())
        });
        assert!(holds("30", &[("one", "5"), ("two", "9")]));
        assert!(!holds("30", &[("one", "5"), ("two", "10")]), "an edit is missing");
        assert!(!holds("30", &[("one", "5")]), "a deletion is missing");
        assert!(!holds("30", &[("one", "5"), ("two", "9"), ("three", "12")]), "a new one is missing");
        put("four", "31");
        assert!(holds("30", &[("one", "5")]), "it has brought what came later");
    }
}
