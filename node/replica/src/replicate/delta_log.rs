//! A bounded log of recent deltas, for followers that are slightly behind. The others get a full snapshot.

use std::collections::VecDeque;
use std::sync::Arc;

use meshgate_core::snapshot::SnapshotId;
use meshgate_wire::Commit;

/// Maximum deltas in the shared part of the log.
const MAX_DELTAS: usize = 512;
/// New deltas move to the shared part in batches of this size.
const RECENT: usize = 32;
/// Maximum total size of the logged changes.
const MAX_BYTES: usize = 8 * 1024 * 1024;
/// A delta up to this size is logged even if the snapshot is small.
const SMALL: usize = 256 * 1024;
/// Maximum size of a merged delta. A follower that needs more gets a full snapshot.
pub(super) const MAX_DELTA_BYTES: usize = 4 * 1024 * 1024;

/// Consecutive deltas. Cloning copies at most [`RECENT`] pointers.
#[derive(Clone, Debug, Default)]
pub(super) struct DeltaLog {
    older: Arc<VecDeque<Arc<Commit>>>,
    recent: Vec<Arc<Commit>>,
    bytes: usize,
}

impl DeltaLog {
    /// Appends a delta. One that exceeds half of `whole`, the snapshot's size, clears the log instead, because a full
    /// snapshot costs little more and is sent in chunks.
    pub(super) fn push(&mut self, commit: Arc<Commit>, whole: usize) {
        let bytes = commit.bytes();
        if bytes > SMALL.max(whole / 2) {
            *self = DeltaLog::default();
            return;
        }
        if self.deltas().next_back().is_some_and(|last| last.head.id() != commit.base) {
            *self = DeltaLog::default();
        }
        self.bytes += bytes;
        self.recent.push(commit);
        if self.recent.len() < RECENT && self.bytes <= MAX_BYTES {
            return;
        }
        let older = Arc::make_mut(&mut self.older);
        older.extend(self.recent.drain(..));
        while older.len() > MAX_DELTAS || self.bytes > MAX_BYTES {
            let Some(oldest) = older.pop_front() else { break };
            self.bytes = self.bytes.saturating_sub(oldest.bytes());
        }
    }

    /// Merges the deltas from `held` to the newest version. Returns `None` if they are not all logged or too large.
    pub(super) fn since(&self, held: SnapshotId) -> Option<Commit> {
        let behind = self.deltas().rev().position(|commit| commit.base == held)?;
        let wanted = self.deltas().skip(self.older.len() + self.recent.len() - 1 - behind);
        let merged = wanted.map(|commit| Commit::clone(commit)).reduce(Commit::merge)?;
        (merged.bytes() <= MAX_DELTA_BYTES).then_some(merged)
    }

    fn deltas(&self) -> impl DoubleEndedIterator<Item = &Arc<Commit>> {
        self.older.iter().chain(&self.recent)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use meshgate_core::snapshot::{Digest, Key, Kind, SnapshotHeader};
    use meshgate_wire::{LeafChange, SignedHeader, encode_head};

    use super::*;

    const WHOLE: usize = 1024 * 1024 * 1024;

    fn commit(base: u64, rev: u64, bytes: usize) -> Arc<Commit> {
        let id = |rev| SnapshotId { epoch: 1, rev };
        let roots = Digest::default();
        let head = SnapshotHeader { mesh_id: String::new(), id: id(rev), routes_root: roots, endpoints_root: roots };
        let head = SignedHeader::from_parts(encode_head(&head), Bytes::new(), Bytes::new()).unwrap();
        let key = Key::new(Kind::Service, "a", &format!("{}", rev % 2));
        let changes = vec![LeafChange { key, value: Some(vec![0; bytes].into()) }];
        Arc::new(Commit { head, base: id(base), changes })
    }

    fn since(log: &DeltaLog, rev: u64) -> Option<(u64, usize)> {
        let merged = log.since(SnapshotId { epoch: 1, rev })?;
        Some((merged.head.id().rev, merged.changes.len()))
    }

    #[test]
    fn merges_what_followed() {
        let mut log = DeltaLog::default();
        (0..10).for_each(|rev| log.push(commit(rev, rev + 1, 1), WHOLE));
        assert_eq!(since(&log, 0), Some((10, 2)));
        assert_eq!(since(&log, 9), Some((10, 1)));
        assert_eq!(since(&log, 10), None);
        assert_eq!(since(&log, 11), None);
        // A gap clears the log.
        log.push(commit(20, 21, 1), WHOLE);
        assert_eq!(since(&log, 9), None);
        assert_eq!(since(&log, 20), Some((21, 1)));
        (21..100).for_each(|rev| log.push(commit(rev, rev + 1, 1), WHOLE));
        for held in (20..100).map(|rev| SnapshotId { epoch: 1, rev }) {
            assert_eq!(log.since(held).map(|merged| (merged.base, merged.head.id().rev)), Some((held, 100)));
        }
    }

    #[test]
    fn is_bounded() {
        let mut log = DeltaLog::default();
        (0..2 * MAX_DELTAS as u64).for_each(|rev| log.push(commit(rev, rev + 1, 1), WHOLE));
        assert_eq!(log.deltas().count(), MAX_DELTAS);
        (2 * MAX_DELTAS as u64..).take(20).for_each(|rev| log.push(commit(rev, rev + 1, 1024 * 1024), WHOLE));
        assert!(log.bytes <= MAX_BYTES && log.deltas().count() < 10);
        assert_eq!(log.bytes, log.deltas().map(|commit| commit.bytes()).sum::<usize>());
    }

    #[test]
    fn does_not_keep_what_is_nearly_everything() {
        let mut log = DeltaLog::default();
        log.push(commit(0, 1, 3 * SMALL), 3 * SMALL);
        assert_eq!((since(&log, 0), log.bytes), (None, 0));
        (1..5).for_each(|rev| log.push(commit(rev, rev + 1, SMALL), 3 * SMALL));
        assert_eq!(since(&log, 1), Some((5, 2)));
    }
}
