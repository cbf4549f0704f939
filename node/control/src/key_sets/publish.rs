//! The session's side of key sets: follows the published policies, and turns fetched keys into resources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, KeySource, Kind, SnapshotId};
use meshgate_wire::{Snapshot, decode_resource};
use tokio::sync::watch;

use super::{Fetched, KeySetChannels, Wanted};
use crate::publish::PendingChange;

/// The key sets of one session.
pub(crate) struct KeySetPublisher<'a> {
    channels: &'a KeySetChannels,
    epoch: u64,
    fetched: watch::Receiver<Fetched>,
    /// The sources of each published policy that has any.
    by_policy: BTreeMap<Key, Vec<KeySource>>,
    wanted: Arc<BTreeMap<Key, KeySource>>,
    /// The key sets that are published, each with its content if this session has published it.
    published: BTreeMap<Key, Option<Arc<Resource>>>,
    problems: BTreeMap<Key, String>,
    /// Whether `wanted` has changed since the last [`KeySetPublisher::take_changes`].
    sources_changed: bool,
}

/// What a pass must publish and report.
#[derive(Default)]
pub(crate) struct KeySetChanges {
    pub(crate) resources: Vec<PendingChange>,
    /// The key sets that have never been fetched, with the reasons; `None` if there is no change.
    pub(crate) problems: Option<BTreeMap<Key, String>>,
}

impl<'a> KeySetPublisher<'a> {
    /// Continues from the snapshot of an earlier leader, whose key sets stay until better ones are fetched.
    pub(crate) fn new(channels: &'a KeySetChannels, epoch: u64, held: &Snapshot) -> Self {
        let of_kind = |kind| held.iter().map(|(key, _)| key).filter(move |key| key.kind == kind);
        let mut publisher = KeySetPublisher {
            channels,
            epoch,
            fetched: channels.fetched.subscribe(),
            by_policy: BTreeMap::new(),
            wanted: Arc::default(),
            published: of_kind(Kind::KeySet).map(|key| (key.clone(), None)).collect(),
            problems: BTreeMap::new(),
            sources_changed: false,
        };
        publisher.read_policies(of_kind(Kind::RoutePolicy), held);
        publisher
    }

    /// Whether [`KeySetPublisher::take_changes`] may have anything.
    pub(crate) fn has_changes(&self) -> bool {
        self.sources_changed || self.fetched.has_changed().unwrap_or(false)
    }

    /// Returns the newly fetched key sets, and the deletions of those that no policy uses any more.
    pub(crate) fn take_changes(&mut self) -> KeySetChanges {
        if !self.has_changes() {
            return KeySetChanges::default();
        }
        self.sources_changed = false;
        let unused = self.published.extract_if(.., |key, _| !self.wanted.contains_key(key));
        let mut resources: Vec<_> = unused.map(|(key, _)| (key, None)).collect();
        let mut problems = BTreeMap::new();
        let fetched = self.fetched.borrow_and_update();
        let results = fetched.results.iter().filter(|_| fetched.epoch == self.epoch);
        for (key, result) in results.filter(|(key, _)| self.wanted.contains_key(key)) {
            match (result, self.published.get(key)) {
                (Ok(keys), Some(Some(known))) if Arc::ptr_eq(keys, known) => {}
                (Ok(keys), _) => {
                    self.published.insert(key.clone(), Some(Arc::clone(keys)));
                    resources.push((key.clone(), Some(Resource::clone(keys))));
                }
                (Err(_), Some(_)) => {}
                (Err(error), None) => drop(problems.insert(key.clone(), error.clone())),
            }
        }
        let differ = problems != self.problems;
        self.problems.clone_from(&problems);
        KeySetChanges { resources, problems: differ.then_some(problems) }
    }

    /// Follows a commit that `changed` these resources, and tells the fetcher if the sources differ now. The `first`
    /// commit of a session always does.
    pub(crate) fn follow(&mut self, changed: &[Key], snapshot: &Snapshot, head: SnapshotId, first: bool) {
        let policies = changed.iter().filter(|key| key.kind == Kind::RoutePolicy);
        if self.read_policies(policies, snapshot) || first {
            self.channels.wanted.send_replace(Wanted { head, sources: Arc::clone(&self.wanted) });
            self.sources_changed |= !self.wanted.is_empty() || !self.published.is_empty() || !self.problems.is_empty();
        }
    }

    /// Reads the sources of these policies again. Returns whether the set of all sources has changed.
    fn read_policies<'k>(&mut self, policies: impl Iterator<Item = &'k Key>, snapshot: &Snapshot) -> bool {
        let mut differs = false;
        for key in policies {
            let decoded = snapshot.get(key).and_then(|leaf| decode_resource(key.kind, &leaf.value).ok());
            let sources: Vec<KeySource> = match decoded {
                Some(Resource::RoutePolicy(policy)) => policy.key_sources().into_iter().cloned().collect(),
                _ => Vec::new(),
            };
            differs |= self.by_policy.remove(key).unwrap_or_default() != sources;
            if !sources.is_empty() {
                self.by_policy.insert(key.clone(), sources);
            }
        }
        let all = || self.by_policy.values().flatten();
        // A source's key is derived from all its other fields.
        if !differs || all().map(|source| &source.key).collect::<BTreeSet<_>>().into_iter().eq(self.wanted.keys()) {
            return false;
        }
        self.wanted = Arc::new(all().map(|source| (source.key.clone(), source.clone())).collect());
        true
    }
}
