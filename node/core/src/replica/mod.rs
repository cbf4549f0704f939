//! The state machines of replication. They are pure: the caller reports events and performs the returned actions.
//!
//! - [`Replica`] validates each offered snapshot header, and orders the steps: fence, crash marker, apply, persist.
//! - [`Follow`] chooses a sync source, requests full snapshots, and backs off from failing sources.
//! - [`FollowerState`] and [`SnapshotSlots`] decide what a follower is sent, and limit concurrent snapshot transfers.
//! - [`Relays`] spreads the followers of a large mesh over relays, and [`CommitPace`] limits its rate of commits.
//! - [`AddressHistory`] and [`OutsideLists`] tell which followers must have a new strict pod before it starts.
//! - [`Election`] handles the lease, stepping down, and the epoch of a term.
//! - [`Suspects`] counts crashes during an apply, and quarantines the resources that cause them.
//!
//! `tests/simulation` runs all of them under injected faults.

mod address_history;
mod apply;
mod election;
mod follow;
mod outside_addresses;
mod pace;
mod quarantine;
mod relays;
mod serve;
mod source;

#[doc(hidden)]
pub use crate::compat::replica::*;
pub use address_history::AddressHistory;
pub use apply::{OfferRejection, Offered, Outcome, Replica, ReplicaAction, ReplicaEvent, Roots};
pub use election::{
    DIRECTORY_TIMES, Election, KUBERNETES_TIMES, LeaseAction, LeaseRecord, LeaseTimes, first_rev, next_epoch,
};
pub use follow::{Follow, SILENCE_TIMEOUT, STALL_TIMEOUT, SourceDecision, Sources, SyncEnd, SyncStep};
pub use outside_addresses::{MAX_OUTSIDE_ADDRESSES, OutsideList, OutsideLists};
pub use pace::{CommitPace, TokenBucket, commit_interval};
pub use quarantine::{CrashOutcome, ResourceFingerprint, Suspects};
pub use relays::{DEFAULT_RELAYS, Joined, MAX_RELAYED, Relays};
pub use serve::{FollowerState, MAX_SNAPSHOTS, MAX_WAITING, Serve, SlotDecision, SnapshotSlots};
pub use source::{Source, SourceBackoff, choose_source};

use std::time::Duration;

use crate::snapshot::{Digest, SnapshotId};

/// The most members of a mesh.
pub const MAX_MEMBERS: usize = 8192;

/// A backoff that begins at `first`, and doubles with each earlier failure up to `max`.
fn backoff(first: Duration, earlier_failures: u32, max: Duration) -> Duration {
    first.saturating_mul(1 << earlier_failures.min(10)).min(max)
}

/// The applied state of a replica: snapshot ID, root digests and fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct AppliedState {
    /// The ID of the last applied snapshot; zero before the first.
    pub id: SnapshotId,
    /// Its roots: routes, endpoints.
    pub roots: (Digest, Digest),
    /// The highest epoch ever accepted and persisted, which may be above `id.epoch`.
    pub fence: u64,
}

/// The result of comparing an offered snapshot header, whose signature is already verified, with the applied state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfferVerdict {
    /// Its delta starts from the applied state: apply it.
    Apply,
    /// It is newer, but its delta has another base: fetch a full snapshot.
    FetchFull,
    /// It is already applied.
    Same,
    /// It is older, or of an epoch below the fence: refuse.
    Stale,
    /// It has the same epoch and revision but different roots, which indicates forgery or a fork. Reject it and raise
    /// an alarm.
    Conflict,
}

/// Compares an offered snapshot header with the applied state. `base` is the ID that its delta starts from.
pub fn compare_offer(
    held: &AppliedState,
    offered: SnapshotId,
    roots: (Digest, Digest),
    base: Option<SnapshotId>,
) -> OfferVerdict {
    if offered.epoch < held.fence.max(held.id.epoch) || offered < held.id {
        return OfferVerdict::Stale;
    }
    if offered == held.id {
        return if roots == held.roots { OfferVerdict::Same } else { OfferVerdict::Conflict };
    }
    if base == Some(held.id) { OfferVerdict::Apply } else { OfferVerdict::FetchFull }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const A: (Digest, Digest) = (Digest([1; 32]), Digest([2; 32]));
    const B: (Digest, Digest) = (Digest([1; 32]), Digest([3; 32]));

    fn id(epoch: u64, rev: u64) -> SnapshotId {
        SnapshotId { epoch, rev }
    }

    #[test]
    fn heads_are_judged_by_epoch_then_rev() {
        let held = AppliedState { id: id(2, 10), roots: A, fence: 2 };
        let fenced = AppliedState { fence: 4, ..held };
        let cases = [
            (held, id(2, 11), B, Some(id(2, 10)), OfferVerdict::Apply),
            (held, id(2, 11), B, Some(id(2, 9)), OfferVerdict::FetchFull),
            (held, id(2, 12), B, None, OfferVerdict::FetchFull),
            (held, id(3, 11), B, Some(id(2, 10)), OfferVerdict::Apply),
            (held, id(3, 1), B, None, OfferVerdict::FetchFull),
            (held, id(2, 10), A, None, OfferVerdict::Same),
            (held, id(2, 10), B, None, OfferVerdict::Conflict),
            (held, id(2, 9), B, None, OfferVerdict::Stale),
            (held, id(1, 99), B, None, OfferVerdict::Stale),
            (fenced, id(3, 11), B, Some(id(2, 10)), OfferVerdict::Stale),
            (fenced, id(2, 10), A, None, OfferVerdict::Stale),
            (fenced, id(4, 11), B, Some(id(2, 10)), OfferVerdict::Apply),
            (AppliedState::default(), id(1, 1), B, None, OfferVerdict::FetchFull),
            (AppliedState::default(), id(1, 1), B, Some(id(0, 0)), OfferVerdict::Apply),
        ];
        for (held, offered, roots, base, expected) in cases {
            assert_eq!(
                compare_offer(&held, offered, roots, base),
                expected,
                "{held:?} is offered {offered} from {base:?}"
            );
        }
    }

    fn ids() -> impl Strategy<Value = SnapshotId> {
        (0u64..4, 0u64..4).prop_map(|(epoch, rev)| id(epoch, rev))
    }

    proptest! {
        /// Whatever is offered, in whatever order, a replica never steps back.
        #[test]
        fn no_sequence_of_heads_rolls_a_replica_back(
            offers in proptest::collection::vec((ids(), proptest::option::of(ids()), any::<bool>()), 0..20),
        ) {
            let mut held = AppliedState::default();
            for (offered, base, which) in offers {
                let roots = if which { A } else { B };
                if matches!(compare_offer(&held, offered, roots, base), OfferVerdict::Apply | OfferVerdict::FetchFull) {
                    prop_assert!(offered > held.id && offered.epoch >= held.fence);
                    held = AppliedState { id: offered, roots, fence: held.fence.max(offered.epoch) };
                }
            }
        }
    }
}
