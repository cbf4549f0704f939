//! A bounded log of recent changes, for followers that are behind. The others get a full snapshot.
//!
//! The last few commits are kept whole, and are encoded once for all followers. Of earlier commits only the keys are
//! kept, because a follower that is so far behind needs only their current values.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_proto::replication as pb;
use meshgate_wire::{Commit, LeafChange, SignedHeader, Snapshot};
use parking_lot::Mutex;

use super::packing::{self, Base};

/// Maximum commits that are kept whole.
const MAX_RECENT: usize = 8;
/// Maximum merged deltas that are kept for further followers. After a failover, most followers have one of a few versions.
const MAX_MERGED: usize = 8;
/// From this size on, a delta is costly to compress and to send, so only a few followers get one at a time. A merged delta
/// then also serves followers at later versions, who would otherwise each cost a compression.
pub(super) const LARGE_DELTA: usize = 256 * 1024;
/// How long a merged delta serves further followers. It is short, because a later commit may remove what crashes them.
const REUSE_FOR: Duration = Duration::from_secs(1);
/// Maximum memory for the keys of the logged commits.
const MAX_KEY_BYTES: usize = 4 * 1024 * 1024;
/// The approximate memory for a commit or a key in the log, besides its text.
const ENTRY_BYTES: usize = 80;
/// A delta up to this size is logged even if the snapshot is small.
const SMALL: usize = 256 * 1024;
/// Maximum memory for the commits that are kept whole, unless there is only one.
const MAX_RECENT_BYTES: usize = 4 * 1024 * 1024;
/// Maximum size of a delta that is not packed. Peers of 0.3.0 and earlier accept no larger one.
pub(super) const MAX_PLAIN_BYTES: usize = 4 * 1024 * 1024;
/// Maximum size of a delta before it is packed. A follower that needs more gets a full snapshot. With 5,000 nodes, pods
/// change an estimated 10 MiB of resources in a minute, and a failover must not cost every follower a snapshot.
pub(super) const MAX_DELTA_BYTES: usize = 32 * 1024 * 1024;

/// The size above which a delta saves too little against a snapshot of `whole` bytes. It is never below `floor`.
fn max_delta_bytes(whole: usize, floor: usize) -> usize {
    (whole / 2).clamp(floor, MAX_DELTA_BYTES)
}

/// A commit that is ready to be sent.
#[derive(Debug)]
pub(super) struct Delta {
    pub(super) commit: Arc<Commit>,
    /// The size of its changes.
    pub(super) bytes: usize,
    base: Option<Base>,
    packed: OnceLock<Option<pb::PackedDelta>>,
}

impl Delta {
    fn new(commit: Arc<Commit>, base: Option<Base>) -> Arc<Delta> {
        Arc::new(Delta { bytes: commit.bytes(), commit, base, packed: OnceLock::new() })
    }

    /// The packed form, which the first caller computes.
    pub(super) fn packed(&self) -> Option<pb::PackedDelta> {
        self.packed.get_or_init(|| packing::pack(&self.commit, self.base.as_ref())).clone()
    }

    /// Whether the signer of `head` has signed it. A follower may refuse an earlier epoch or an earlier CA.
    pub(super) fn has_signer_of(&self, head: &SignedHeader) -> bool {
        self.commit.head.leader_certificate() == head.leader_certificate()
    }

    fn memory(&self) -> usize {
        self.bytes + self.base.as_ref().map_or(0, Base::bytes)
    }
}

/// The keys that a commit has changed.
#[derive(Debug)]
struct ChangedKeys {
    base: SnapshotId,
    head: SnapshotId,
    keys: Box<[Key]>,
}

impl ChangedKeys {
    fn memory(&self) -> usize {
        ENTRY_BYTES + self.keys.iter().map(|key| ENTRY_BYTES + key.namespace.len() + key.name.len()).sum::<usize>()
    }
}

/// Consecutive commits, oldest first.
#[derive(Debug, Default)]
struct Commits {
    keys: VecDeque<ChangedKeys>,
    key_bytes: usize,
    recent: VecDeque<Arc<Delta>>,
    /// The last deltas that were merged, with the time of that.
    merged: VecDeque<(Arc<Delta>, Instant)>,
    /// The newest version from which a delta has turned out too large.
    too_old: Option<SnapshotId>,
}

impl Commits {
    /// The index of the commit that follows a version.
    fn index_after(&self, version: SnapshotId) -> Option<usize> {
        self.keys.binary_search_by_key(&version, |commit| commit.base).ok()
    }

    /// The index of the commit that has made a version.
    fn index_of(&self, version: SnapshotId) -> Option<usize> {
        self.keys.binary_search_by_key(&version, |commit| commit.head).ok()
    }

    /// Whether a merged delta should go to a follower that has `held`. It has the last value of every key that its commits
    /// have changed, so it fits each version among them. The follower must lack at least half of the commits.
    fn serves(&self, merged: &Delta, held: SnapshotId, max_shared: usize) -> bool {
        let Commit { base, head, .. } = &*merged.commit;
        if *base == held || !(LARGE_DELTA..=max_shared).contains(&merged.bytes) {
            return *base == held;
        }
        let (Some(first), Some(lacked), Some(last)) =
            (self.index_after(*base), self.index_after(held), self.index_of(head.id()))
        else {
            return false;
        };
        (first..=first.midpoint(last)).contains(&lacked)
    }
}

/// The log. The replica writes it, and the sessions of the followers read it.
#[derive(Debug, Default)]
pub(super) struct DeltaLog(Mutex<Commits>);

impl DeltaLog {
    /// Appends a commit, which follows the state `before`. One that exceeds half of `whole`, the snapshot's size, clears
    /// the log instead, because a full snapshot costs little more and is sent in chunks.
    pub(super) fn push(&self, commit: Arc<Commit>, before: Option<(&SignedHeader, &Snapshot)>, whole: usize) {
        if commit.bytes() > max_delta_bytes(whole, SMALL) {
            *self.0.lock() = Commits::default();
            return;
        }
        let keys: Box<[Key]> = commit.changes.iter().map(|change| change.key.clone()).collect();
        let base = before.map(|(head, snapshot)| Base::new(head, snapshot, keys.iter()));
        let changed = ChangedKeys { base: commit.base, head: commit.head.id(), keys };
        let log = &mut *self.0.lock();
        if log.keys.back().is_some_and(|last| last.head != commit.base) {
            *log = Commits::default();
        }
        log.merged.retain(|(_, made)| made.elapsed() < REUSE_FOR);
        log.key_bytes += changed.memory();
        log.keys.push_back(changed);
        while log.key_bytes > MAX_KEY_BYTES {
            log.key_bytes -= log.keys.pop_front().map_or(log.key_bytes, |oldest| oldest.memory());
        }
        log.recent.push_back(Delta::new(commit, base));
        let memory = |recent: &VecDeque<Arc<Delta>>| recent.iter().map(|delta| delta.memory()).sum::<usize>();
        while log.recent.len() > MAX_RECENT || log.recent.len() > 1 && memory(&log.recent) > MAX_RECENT_BYTES {
            log.recent.pop_front();
        }
    }

    /// The commit that follows `held`, if it is recent.
    pub(super) fn after(&self, held: SnapshotId) -> Option<Arc<Delta>> {
        self.0.lock().recent.iter().rfind(|delta| delta.commit.base == held).cloned()
    }

    /// One delta from `held` to the state of `head` and `snapshot`, or to a slightly earlier one if another follower has
    /// just needed that. Its base may then also be earlier than `held`, which must replace it in the frame. Such a
    /// delta has at most `max_shared` bytes. Returns `None` if the commits in between are not all logged, or change too much.
    pub(super) fn since(
        &self,
        held: SnapshotId,
        head: &SignedHeader,
        snapshot: &Snapshot,
        max_shared: usize,
    ) -> Option<Arc<Delta>> {
        let keys: BTreeSet<Key> = {
            let log = self.0.lock();
            let last =
                log.recent.iter().filter(|delta| (delta.commit.base, delta.commit.head.id()) == (held, head.id()));
            let merged = log.merged.iter().filter(|(_, made)| made.elapsed() < REUSE_FOR).map(|(delta, _)| delta);
            let merged = merged.filter(|delta| log.serves(delta, held, max_shared));
            if let Some(kept) = last.chain(merged).find(|delta| delta.has_signer_of(head)) {
                return Some(Arc::clone(kept));
            }
            if Some(held) <= log.too_old {
                return None;
            }
            let first = log.index_after(held)?;
            let last = log.index_of(head.id()).filter(|it| *it >= first)?;
            log.keys.range(first..=last).flat_map(|commit| commit.keys.iter().cloned()).collect()
        };
        let current = |key: Key| LeafChange { value: snapshot.get(&key).map(|leaf| leaf.value.clone()), key };
        let commit = Commit { head: head.clone(), base: held, changes: keys.into_iter().map(current).collect() };
        let delta = Delta::new(Arc::new(commit), None);
        let log = &mut *self.0.lock();
        if delta.bytes > max_delta_bytes(snapshot.bytes(), MAX_PLAIN_BYTES) {
            log.too_old = log.too_old.max(Some(held));
            return None;
        }
        log.merged.truncate(MAX_MERGED - 1);
        log.merged.push_front((Arc::clone(&delta), Instant::now()));
        Some(delta)
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;

    use super::super::packing::tests::head;
    use super::*;

    const WHOLE: usize = 1024 * 1024 * 1024;

    /// A log, and the state at each revision.
    #[derive(Default)]
    struct History {
        log: DeltaLog,
        states: Vec<Snapshot>,
    }

    impl History {
        /// Commits values of `bytes` bytes. With 0, it deletes the keys.
        fn commit(&mut self, keys: impl IntoIterator<Item = usize>, bytes: usize, whole: usize) {
            let rev = self.states.len() as u64;
            let value: Option<bytes::Bytes> = (bytes > 0).then(|| vec![rev as u8; bytes].into());
            let change =
                |key| LeafChange { key: Key::new(Kind::Service, "a", &format!("{key:030}")), value: value.clone() };
            let changes = Vec::from_iter(keys.into_iter().map(change));
            let before = self.states.last().cloned().unwrap_or_default();
            self.states.push(before.apply(&changes));
            let commit = Commit { head: head(rev + 1, 1), base: head(rev, 1).id(), changes };
            self.log.push(Arc::new(commit), Some((&head(rev, 1), &before)), whole);
        }

        /// The number of changes that lead from the revision `held` to the last one.
        fn since(&self, held: usize) -> Option<usize> {
            let now = self.states.last().unwrap();
            let delta = self.log.since(head(held as u64, 1).id(), &head(self.states.len() as u64, 1), now, WHOLE)?;
            let before = held.checked_sub(1).map(|at| self.states[at].clone()).unwrap_or_default();
            assert!(before.apply(&delta.commit.changes) == *now);
            Some(delta.commit.changes.len())
        }
    }

    #[test]
    fn a_merged_delta_leads_from_any_logged_version_to_the_last() {
        let mut history = History::default();
        (0..100).for_each(|rev| history.commit([rev % 7], rev % 3, WHOLE));
        for held in 0..100 {
            assert_eq!(history.since(held), Some(7.min(100 - held)));
        }
        assert_eq!([100, 101].map(|held| history.since(held)), [None, None]);
    }

    #[test]
    fn a_gap_clears_the_log() {
        let mut history = History::default();
        (0..3).for_each(|key| history.commit([key], 1, WHOLE));
        history.states.push(history.states[2].clone());
        history.commit([9], 1, WHOLE);
        assert_eq!([2, 4].map(|held| history.since(held)), [None, Some(1)]);
    }

    #[test]
    fn all_followers_share_a_recent_commit() {
        let mut history = History::default();
        (0..20).for_each(|key| history.commit([key], 1, WHOLE));
        let after = |held| history.log.after(head(held, 1).id());
        assert!(Arc::ptr_eq(&after(12).unwrap(), &after(12).unwrap()));
        assert!(after(11).is_none());
    }

    #[test]
    fn followers_that_are_equally_far_behind_share_a_merged_delta() {
        let mut history = History::default();
        (0..20).for_each(|key| history.commit([key], 1, WHOLE));
        let since =
            |held| history.log.since(head(held, 1).id(), &head(20, 1), history.states.last().unwrap(), WHOLE).unwrap();
        assert!(Arc::ptr_eq(&since(3), &since(3)));
        (0..19).for_each(|held| assert_eq!(since(held).commit.base.rev, held));
        assert_eq!(history.log.0.lock().merged.len(), MAX_MERGED);
    }

    #[test]
    fn a_large_merged_delta_serves_the_first_half_of_its_versions() {
        let mut history = History::default();
        // Later commits delete some keys, and write others again.
        (0..20).for_each(|rev| history.commit([rev % 16], if rev == 17 { 0 } else { LARGE_DELTA / 10 }, WHOLE));
        let now = history.states.last().unwrap();
        let since = |held| history.log.since(head(held, 1).id(), &head(20, 1), now, WHOLE).unwrap();
        let shared = since(1);
        // However slow this test is, the delta is still fresh.
        history.log.0.lock().merged[0].1 += Duration::from_secs(3600);
        for held in 1..=10 {
            assert!(Arc::ptr_eq(&since(held), &shared), "{held}");
            assert!(history.states[held as usize - 1].apply(&shared.commit.changes) == *now);
        }
        assert_eq!([11, 0].map(|held| since(held).commit.base.rev), [11, 0]);
        let smaller = history.log.since(head(5, 1).id(), &head(20, 1), now, shared.bytes - 1).unwrap();
        assert_eq!(smaller.commit.base.rev, 5, "a follower gets its own delta if it could not take the shared one");
    }

    /// With 1,000 nodes, ten pods are replaced each second. That makes ten commits, each with two pods and four slices.
    #[test]
    fn a_follower_that_was_away_for_a_minute_needs_no_snapshot() {
        let mut history = History::default();
        (0..600).for_each(|rev| history.commit((0..6).map(|key| (rev + key) % 800), 4000, WHOLE));
        assert_eq!(history.since(0), Some(605));
    }

    #[test]
    fn the_keys_take_bounded_memory() {
        let mut history = History::default();
        (0..40).for_each(|_| history.commit(0..1000, 0, WHOLE));
        assert!(history.log.0.lock().key_bytes <= MAX_KEY_BYTES);
        assert_eq!([1, 10].map(|held| history.since(held)), [None, Some(1000)]);
    }

    #[test]
    fn large_commits_take_bounded_memory() {
        let mut history = History::default();
        (0..20).for_each(|key| history.commit([key], 1024 * 1024, WHOLE));
        assert_eq!(history.log.0.lock().recent.len(), 3);
        assert_eq!(history.since(16), Some(4));
    }

    #[test]
    fn a_delta_that_was_too_large_is_not_merged_again() {
        let mut history = History::default();
        (0..20).for_each(|key| history.commit([key], 1024 * 1024, WHOLE));
        assert_eq!(history.since(9), None);
        assert_eq!(history.log.0.lock().too_old, Some(head(9, 1).id()));
        assert_eq!([8, 11].map(|held| history.since(held)), [None, Some(9)]);
    }

    #[test]
    fn does_not_keep_what_is_nearly_everything() {
        let mut history = History::default();
        history.commit([0], 3 * SMALL, 3 * SMALL);
        assert_eq!(history.since(0), None);
        (1..5).for_each(|rev| history.commit([rev % 2], SMALL, 3 * SMALL));
        assert_eq!(history.since(1), Some(2));
    }
}
