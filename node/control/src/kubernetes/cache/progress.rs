//! Tracks how far each collection has been read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use meshgate_core::object::{ObjectKind, ObjectRef};

use super::CacheState;
use crate::kubernetes::watch_scope::Collection;
use crate::kubernetes::watermarks::is_older;

/// The sync state of one watched collection.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The last round in which it was read completely.
    round: u64,
    /// The current read error, and when reads began to fail.
    error: Option<(String, Instant)>,
    /// A list is in progress, so objects do not arrive in version order.
    listing: bool,
    /// The error despite which it counts as read and empty.
    skipped: Option<String>,
}

impl CacheState {
    /// The last round in which a watched collection was read completely; 0 before the first.
    pub(in crate::kubernetes) fn round(&self, collection: &Collection) -> u64 {
        self.progress.get(collection).map_or(0, |progress| progress.round)
    }

    /// Marks the start of a list.
    pub(in crate::kubernetes) fn begin_list(&mut self, collection: &Collection) {
        self.progress.entry(collection.clone()).or_default().listing = true;
    }

    /// Completes a list, and removes the objects that were not in it.
    pub(in crate::kubernetes) fn listed(&mut self, collection: &Collection, round: u64, listed: &BTreeSet<ObjectRef>) {
        for object in self.end_list(collection, round, listed) {
            self.remove(&object);
        }
    }

    /// Lets an optional collection that fails with `error` count as empty, until a list succeeds.
    pub(in crate::kubernetes) fn skip(&mut self, collection: &Collection, round: u64, error: &str) {
        self.listed(collection, round, &BTreeSet::new());
        for part in self.scope.split(collection) {
            self.progress.entry(part).or_default().skipped = Some(error.to_owned());
        }
    }

    /// One of `kinds` that was skipped, with its error.
    pub(in crate::kubernetes) fn skipped_among(&self, kinds: &[ObjectKind]) -> Option<(ObjectKind, String)> {
        let mut of_kinds = self.progress.iter().filter(|(collection, _)| kinds.contains(&collection.kind));
        of_kinds.find_map(|(collection, progress)| Some((collection.kind, progress.skipped.clone()?)))
    }

    /// Completes the list of a kind that is fetched by name. Cached objects that were not in it are fetched again.
    pub(in crate::kubernetes) fn listed_names(
        &mut self,
        collection: &Collection,
        round: u64,
        listed: &BTreeSet<ObjectRef>,
    ) {
        for object in self.end_list(collection, round, listed) {
            self.references.mark_deleted(&object);
        }
    }

    /// Records a complete list. Returns the cached objects that were not in it.
    fn end_list(&mut self, collection: &Collection, round: u64, listed: &BTreeSet<ObjectRef>) -> Vec<ObjectRef> {
        for part in self.scope.split(collection) {
            self.stale |= self.has_lasting_denial(&part);
            self.denied.remove(&part);
            self.progress.insert(part, Progress { round, ..Progress::default() });
        }
        self.objects_of(collection).filter(|object| !listed.contains(*object)).cloned().collect()
    }

    /// The cached objects of a collection. A kind without objects costs no scan, because a kind that is not installed or
    /// not permitted is asked for every few seconds.
    fn objects_of(&self, collection: &Collection) -> impl Iterator<Item = &ObjectRef> {
        let count = self.counts.get(&collection.kind).copied().unwrap_or_default();
        let of_kind = self.entries.keys().filter(|object| object.kind == collection.kind).take(count);
        of_kind.filter(|object| collection.contains(object))
    }

    /// Records that the cache is up to date for a watched collection in `round`, without a relist.
    pub(in crate::kubernetes) fn confirm(&mut self, collection: &Collection, round: u64) {
        if let Some(progress) = self.progress.get_mut(collection) {
            progress.round = round;
            progress.error = None;
        }
    }

    /// Sets or clears the read error of a collection.
    pub(in crate::kubernetes) fn set_read_error(&mut self, collection: &Collection, error: Option<&str>) {
        for part in self.scope.split(collection) {
            let progress = self.progress.entry(part).or_default();
            let since = progress.error.as_ref().map_or_else(Instant::now, |(_, since)| *since);
            progress.error = error.map(|error| (error.to_owned(), since));
        }
    }

    /// The read errors that have lasted longer than `grace_period`, at most one for each kind.
    pub(super) fn read_errors(&self, grace_period: Duration) -> Option<String> {
        let lasting = self.progress.iter().filter_map(|(collection, progress)| {
            let (error, _) = progress.error.as_ref().filter(|(_, since)| since.elapsed() >= grace_period)?;
            Some((collection.kind.name(), error))
        });
        let mut lasting: Vec<_> = lasting.collect();
        lasting.sort();
        lasting.dedup_by_key(|(kind, _)| *kind);
        let lines: Vec<_> = lasting.iter().map(|(kind, error)| format!("{kind} can't be read: {error}")).collect();
        (!lines.is_empty()).then(|| lines.join("; "))
    }

    /// How many objects of a collection are known.
    pub(in crate::kubernetes) fn count(&self, collection: &Collection) -> usize {
        self.objects_of(collection).count()
    }

    /// Whether the watch has delivered everything in a list taken at version `at`. Watches are ordered, so it has if it
    /// reached that version, or if the cache matches the list.
    pub(in crate::kubernetes) fn has_caught_up(
        &self,
        collection: &Collection,
        at: Option<&str>,
        listed: &BTreeMap<ObjectRef, String>,
    ) -> bool {
        let known = |(object, version): (&ObjectRef, &String)| {
            self.entries.get(object).is_some_and(|entry| !is_older(&entry.version, version))
        };
        self.has_reached(collection, at) || self.count(collection) == listed.len() && listed.iter().all(known)
    }

    /// Whether the watch has delivered every change up to version `at`.
    pub(in crate::kubernetes) fn has_reached(&self, collection: &Collection, at: Option<&str>) -> bool {
        let in_order = self.progress.get(collection).is_some_and(|progress| !progress.listing);
        in_order && at.is_some_and(|at| self.watermarks.has(collection, at))
    }
}

#[cfg(test)]
mod tests {
    use meshgate_api::translation::translate;
    use serde_json::json;

    use super::super::Cache;
    use super::*;
    use crate::kubernetes::watch_scope::WatchScope;

    #[test]
    fn a_watch_that_lags_behind_a_list_is_found_out() {
        let cache = Cache::new(&[], WatchScope::default(), false);
        let session = cache.begin().session;
        let kind = ObjectKind::Namespace;
        let put = |name: &str, version: &str| {
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
            cache.with(session, |state| {
                state.put(&ObjectRef::new(kind, "", name), version, [0; 32], translate(namespace, ""));
                state.watermarks.reached(&Collection::all(kind), version);
            });
        };
        let holds = |at: &str, listed: &[(&str, &str)]| {
            let listed = listed.iter().map(|(name, version)| (ObjectRef::new(kind, "", name), (*version).to_owned()));
            cache
                .with(session, |state| state.has_caught_up(&Collection::all(kind), Some(at), &listed.collect()))
                .unwrap()
        };
        cache.with(session, |state| state.begin_list(&Collection::all(kind)));
        put("one", "5");
        put("two", "9");
        assert!(!holds("7", &[("one", "5")]), "what a list brings may be of any time");
        cache.with(session, |state| {
            state.listed(&Collection::all(kind), 1, &["one", "two"].map(|name| ObjectRef::new(kind, "", name)).into())
        });
        assert!(holds("30", &[("one", "5"), ("two", "9")]));
        assert!(!holds("30", &[("one", "5"), ("two", "10")]), "an edit is missing");
        assert!(!holds("30", &[("one", "5")]), "a deletion is missing");
        assert!(!holds("30", &[("one", "5"), ("two", "9"), ("three", "12")]), "a new one is missing");
        put("four", "31");
        assert!(holds("30", &[("one", "5")]), "it has brought what came later");
    }
}
