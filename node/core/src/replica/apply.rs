//! The state machine that applies replicated updates. Each offered snapshot header passes all checks and steps in a
//! fixed order, and has no effect before its step.

use std::fmt;

use super::{AppliedState, OfferVerdict, compare_offer};
use crate::snapshot::{Digest, SnapshotId};

/// The digests of a whole state: routes, endpoints.
pub type Roots = (Digest, Digest);

/// An offered snapshot header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offered {
    /// It belongs to this mesh.
    pub own_mesh: bool,
    /// Its claimed ID.
    pub id: SnapshotId,
    /// The claimed root digests of its resources.
    pub roots: Roots,
    /// The base of its delta; `None` for a full snapshot.
    pub base: Option<SnapshotId>,
}

/// An input to the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaEvent {
    /// A snapshot header arrived.
    Offered(Offered),
    /// The signature was checked; true if it is by the leader of that epoch.
    Verified(bool),
    /// The resulting snapshot was computed.
    Resolved {
        /// Its root digests.
        roots: Roots,
        /// It is within the size limits.
        fits: bool,
    },
    /// The fence was persisted, or an alarm was raised. Disk failures never block an apply.
    Fenced,
    /// The crash marker was written, on a best-effort basis.
    Marked,
    /// True if the table was swapped; false if building it panicked and nothing changed.
    Applied(bool),
    /// The update was queued for persistence and announced.
    Kept,
}

/// The next action for the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaAction {
    /// Check the signature, then [`ReplicaEvent::Verified`].
    Verify,
    /// Compute the resulting snapshot and its digests, then [`ReplicaEvent::Resolved`].
    Resolve,
    /// Persist this epoch as the lowest accepted, then [`ReplicaEvent::Fenced`].
    Fence(u64),
    /// Write the crash marker that lists the resources to be applied, then [`ReplicaEvent::Marked`].
    Mark,
    /// Build and swap the table, then [`ReplicaEvent::Applied`].
    Apply,
    /// Append the update to the log on disk, remove the marker, notify followers and acknowledge, then
    /// [`ReplicaEvent::Kept`].
    Keep,
    /// The offer is finished.
    Done(Outcome),
}

/// The outcome of an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was applied.
    Applied,
    /// It had already been applied.
    Same,
    /// It is newer, but its delta has another base.
    NeedFull,
    /// It was rejected, and the state is unchanged.
    Refused(OfferRejection),
}

/// The reason that an offer is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfferRejection {
    /// It belongs to another mesh.
    Mesh,
    /// It is not signed by the leader of its epoch.
    Signature,
    /// It is older than the applied state.
    Stale(AppliedState),
    /// It is newer than the applied state but its epoch is below the fence. The sender has not seen the new epoch.
    Fenced(AppliedState),
    /// Two leaders signed the same ID with different roots.
    Conflict,
    /// Its roots do not match its resources.
    Digest,
    /// It exceeds a size limit.
    Limit,
    /// Building its table panicked.
    Panic,
}

impl fmt::Display for OfferRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfferRejection::Mesh => f.write_str("the snapshot belongs to another mesh"),
            OfferRejection::Signature => f.write_str("the snapshot is not signed by the leader of its epoch"),
            OfferRejection::Stale(held) | OfferRejection::Fenced(held) => {
                write!(
                    f,
                    "the snapshot is stale: {} is applied, and epoch {} is the lowest accepted",
                    held.id, held.fence
                )
            }
            OfferRejection::Conflict => {
                f.write_str("two leaders signed this epoch and revision with different root digests")
            }
            OfferRejection::Digest => f.write_str("the snapshot's root digests do not match its resources"),
            OfferRejection::Limit => f.write_str("the snapshot exceeds a size limit"),
            OfferRejection::Panic => f.write_str("applying the snapshot panicked"),
        }
    }
}

/// The progress of the current offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Verifying,
    Resolving,
    Fencing,
    Marking,
    Applying,
    Keeping,
}

/// The applied state, and the offer in progress.
#[derive(Clone, Debug)]
pub struct Replica {
    held: AppliedState,
    work: Option<(Offered, Stage)>,
}

impl Replica {
    /// Starts from persisted state: the newest snapshot that verifies, and the fence. `empty` holds the digests of an
    /// empty snapshot.
    pub fn start(stored: Option<(SnapshotId, Roots)>, fence: u64, empty: Roots) -> Self {
        let (id, roots) = stored.unwrap_or((SnapshotId::default(), empty));
        Replica { held: AppliedState { id, roots, fence: fence.max(id.epoch) }, work: None }
    }

    /// The applied state.
    pub fn held(&self) -> AppliedState {
        self.held
    }

    /// Returns the action that follows `event`. One offer is handled at a time: a new offer before
    /// [`ReplicaAction::Done`] abandons the current one, and an unexpected event rejects it.
    pub fn next(&mut self, event: ReplicaEvent) -> ReplicaAction {
        let (offered, stage) = match (event, self.work.take()) {
            (ReplicaEvent::Offered(offered), _) => return self.offered(offered),
            (_, None) => return ReplicaAction::Done(Outcome::Refused(OfferRejection::Panic)),
            (_, Some(work)) => work,
        };
        let next = match (stage, event) {
            (Stage::Verifying, ReplicaEvent::Verified(good)) => self.verified(&offered, good),
            (Stage::Resolving, ReplicaEvent::Resolved { roots, fits }) => self.resolved(&offered, roots, fits),
            (Stage::Fencing, ReplicaEvent::Fenced) => {
                self.held.fence = self.held.fence.max(offered.id.epoch);
                ReplicaAction::Mark
            }
            (Stage::Marking, ReplicaEvent::Marked) => ReplicaAction::Apply,
            (Stage::Applying, ReplicaEvent::Applied(true)) => {
                self.held.id = offered.id;
                self.held.roots = offered.roots;
                ReplicaAction::Keep
            }
            (Stage::Keeping, ReplicaEvent::Kept) => ReplicaAction::Done(Outcome::Applied),
            _ => ReplicaAction::Done(Outcome::Refused(OfferRejection::Panic)),
        };
        self.expects(offered, next)
    }

    fn offered(&mut self, offered: Offered) -> ReplicaAction {
        let next = if offered.own_mesh {
            ReplicaAction::Verify
        } else {
            ReplicaAction::Done(Outcome::Refused(OfferRejection::Mesh))
        };
        self.expects(offered, next)
    }

    fn verified(&self, offered: &Offered, good: bool) -> ReplicaAction {
        if !good {
            return ReplicaAction::Done(Outcome::Refused(OfferRejection::Signature));
        }
        // A full snapshot applies on top of any state.
        let base = offered.base.unwrap_or(self.held.id);
        ReplicaAction::Done(match compare_offer(&self.held, offered.id, offered.roots, Some(base)) {
            OfferVerdict::Apply => return ReplicaAction::Resolve,
            OfferVerdict::Same => Outcome::Same,
            OfferVerdict::FetchFull => Outcome::NeedFull,
            OfferVerdict::Stale if offered.id > self.held.id => Outcome::Refused(OfferRejection::Fenced(self.held)),
            OfferVerdict::Stale => Outcome::Refused(OfferRejection::Stale(self.held)),
            OfferVerdict::Conflict => Outcome::Refused(OfferRejection::Conflict),
        })
    }

    fn resolved(&self, offered: &Offered, roots: Roots, fits: bool) -> ReplicaAction {
        if roots != offered.roots {
            return ReplicaAction::Done(Outcome::Refused(OfferRejection::Digest));
        }
        if !fits {
            return ReplicaAction::Done(Outcome::Refused(OfferRejection::Limit));
        }
        // A new epoch must be persisted before any of its state takes effect.
        if offered.id.epoch > self.held.fence { ReplicaAction::Fence(offered.id.epoch) } else { ReplicaAction::Mark }
    }

    /// Records which event is expected next.
    fn expects(&mut self, offered: Offered, next: ReplicaAction) -> ReplicaAction {
        let stage = match next {
            ReplicaAction::Verify => Stage::Verifying,
            ReplicaAction::Resolve => Stage::Resolving,
            ReplicaAction::Fence(_) => Stage::Fencing,
            ReplicaAction::Mark => Stage::Marking,
            ReplicaAction::Apply => Stage::Applying,
            ReplicaAction::Keep => Stage::Keeping,
            ReplicaAction::Done(_) => return next,
        };
        self.work = Some((offered, stage));
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Roots = (Digest([1; 32]), Digest([2; 32]));
    const B: Roots = (Digest([1; 32]), Digest([3; 32]));

    fn id(epoch: u64, rev: u64) -> SnapshotId {
        SnapshotId { epoch, rev }
    }

    fn replica() -> Replica {
        Replica::start(Some((id(1, 5), A)), 1, A)
    }

    fn offer(epoch: u64, rev: u64) -> ReplicaEvent {
        ReplicaEvent::Offered(Offered { own_mesh: true, id: id(epoch, rev), roots: B, base: Some(id(1, 5)) })
    }

    #[test]
    fn a_new_epoch_is_fenced_before_it_is_applied() {
        let mut replica = replica();
        let resolved = ReplicaEvent::Resolved { roots: B, fits: true };
        let steps = [
            (offer(2, 6), ReplicaAction::Verify),
            (ReplicaEvent::Verified(true), ReplicaAction::Resolve),
            (resolved, ReplicaAction::Fence(2)),
            (ReplicaEvent::Fenced, ReplicaAction::Mark),
            (ReplicaEvent::Marked, ReplicaAction::Apply),
            (ReplicaEvent::Applied(true), ReplicaAction::Keep),
            (ReplicaEvent::Kept, ReplicaAction::Done(Outcome::Applied)),
        ];
        for (event, next) in steps {
            assert_eq!(replica.next(event), next, "after {event:?}");
        }
        assert_eq!(replica.held(), AppliedState { id: id(2, 6), roots: B, fence: 2 });
        // The fence is kept when the apply fails.
        replica.next(ReplicaEvent::Offered(Offered { own_mesh: true, id: id(3, 7), roots: A, base: None }));
        for event in [
            ReplicaEvent::Verified(true),
            ReplicaEvent::Resolved { roots: A, fits: true },
            ReplicaEvent::Fenced,
            ReplicaEvent::Marked,
        ] {
            replica.next(event);
        }
        assert_eq!(
            replica.next(ReplicaEvent::Applied(false)),
            ReplicaAction::Done(Outcome::Refused(OfferRejection::Panic))
        );
        assert_eq!(replica.held(), AppliedState { id: id(2, 6), roots: B, fence: 3 });
    }

    #[test]
    fn each_check_refuses_whole() {
        let refused = |refusal| ReplicaAction::Done(Outcome::Refused(refusal));
        let held = replica().held();
        let good = ReplicaEvent::Verified(true);
        let foreign = Offered { own_mesh: false, id: id(1, 6), roots: B, base: None };
        let cases: [(&[ReplicaEvent], ReplicaAction); 7] = [
            (&[ReplicaEvent::Offered(foreign)], refused(OfferRejection::Mesh)),
            (&[offer(1, 6), ReplicaEvent::Verified(false)], refused(OfferRejection::Signature)),
            (&[offer(1, 4), good], refused(OfferRejection::Stale(held))),
            (&[offer(1, 5), good], refused(OfferRejection::Conflict)),
            (&[offer(1, 6), good, ReplicaEvent::Resolved { roots: A, fits: true }], refused(OfferRejection::Digest)),
            (&[offer(1, 6), good, ReplicaEvent::Resolved { roots: B, fits: false }], refused(OfferRejection::Limit)),
            (&[offer(1, 6), ReplicaEvent::Applied(true)], refused(OfferRejection::Panic)),
        ];
        for (events, expected) in cases {
            let mut replica = replica();
            let last = events.iter().map(|event| replica.next(*event)).last();
            assert_eq!(last, Some(expected), "{events:?}");
            assert_eq!(replica.held(), held, "{events:?}");
        }
        assert_eq!(replica().next(ReplicaEvent::Kept), refused(OfferRejection::Panic));
        let mut fenced = Replica::start(Some((id(1, 5), A)), 2, A);
        fenced.next(offer(1, 6));
        assert_eq!(fenced.next(good), refused(OfferRejection::Fenced(fenced.held())));
    }
}
