//! The state machine that applies replicated updates. Each offered snapshot header passes all checks and steps in a
//! fixed order, and has no effect before its step.

use std::fmt;

use super::{Held, Verdict, judge};
use crate::snapshot::{Digest, HeadId};

/// The digests of a whole state: routes, endpoints.
pub type Roots = (Digest, Digest);

/// An offered snapshot header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offered {
    /// It belongs to this mesh.
    pub own_mesh: bool,
    /// Its claimed ID.
    pub id: HeadId,
    /// The claimed root digests of its resources.
    pub roots: Roots,
    /// The base of its delta; `None` for a full snapshot.
    pub base: Option<HeadId>,
}

/// An input to the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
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
pub enum Next {
    /// Check the signature, then [`Event::Verified`].
    Verify,
    /// Compute the resulting snapshot and its digests, then [`Event::Resolved`].
    Resolve,
    /// Persist this epoch as the lowest accepted, then [`Event::Fenced`].
    Fence(u64),
    /// Write the crash marker that lists the resources to be applied, then [`Event::Marked`].
    Mark,
    /// Build and swap the table, then [`Event::Applied`].
    Apply,
    /// Append the update to the log on disk, remove the marker, notify followers and acknowledge, then [`Event::Kept`].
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
    Refused(Refusal),
}

/// The reason that an offer is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It belongs to another mesh.
    Mesh,
    /// It is not signed by the leader of its epoch.
    Signature,
    /// It is older than the applied state.
    Stale(Held),
    /// It is newer than the applied state but its epoch is below the fence. The sender has not seen the new epoch.
    Fenced(Held),
    /// Two leaders signed the same ID with different roots.
    Conflict,
    /// Its roots do not match its resources.
    Digest,
    /// It exceeds a size limit.
    Limit,
    /// Building its table panicked.
    Panic,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Mesh => f.write_str("the snapshot belongs to another mesh"),
            Refusal::Signature => f.write_str("the snapshot is not signed by the leader of its epoch"),
            Refusal::Stale(held) | Refusal::Fenced(held) => {
                write!(
                    f,
                    "the snapshot is stale: {} is applied, and epoch {} is the lowest accepted",
                    held.id, held.fence
                )
            }
            Refusal::Conflict => f.write_str("two leaders signed this epoch and revision with different root digests"),
            Refusal::Digest => f.write_str("the snapshot's root digests do not match its resources"),
            Refusal::Limit => f.write_str("the snapshot exceeds a size limit"),
            Refusal::Panic => f.write_str("applying the snapshot panicked"),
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
    held: Held,
    work: Option<(Offered, Stage)>,
}

impl Replica {
    /// Starts from persisted state: the newest snapshot that verifies, and the fence. `empty` holds the digests of an
    /// empty snapshot.
    pub fn start(stored: Option<(HeadId, Roots)>, fence: u64, empty: Roots) -> Self {
        let (id, roots) = stored.unwrap_or((HeadId::default(), empty));
        Replica { held: Held { id, roots, fence: fence.max(id.epoch) }, work: None }
    }

    /// The applied state.
    pub fn held(&self) -> Held {
        self.held
    }

    /// Returns the action that follows `event`. One offer is handled at a time: a new offer before [`Next::Done`]
    /// abandons the current one, and an unexpected event rejects it.
    pub fn next(&mut self, event: Event) -> Next {
        let (offered, stage) = match (event, self.work.take()) {
            (Event::Offered(offered), _) => return self.offered(offered),
            (_, None) => return Next::Done(Outcome::Refused(Refusal::Panic)),
            (_, Some(work)) => work,
        };
        let next = match (stage, event) {
            (Stage::Verifying, Event::Verified(good)) => self.verified(&offered, good),
            (Stage::Resolving, Event::Resolved { roots, fits }) => self.resolved(&offered, roots, fits),
            (Stage::Fencing, Event::Fenced) => {
                self.held.fence = self.held.fence.max(offered.id.epoch);
                Next::Mark
            }
            (Stage::Marking, Event::Marked) => Next::Apply,
            (Stage::Applying, Event::Applied(true)) => {
                self.held.id = offered.id;
                self.held.roots = offered.roots;
                Next::Keep
            }
            (Stage::Keeping, Event::Kept) => Next::Done(Outcome::Applied),
            _ => Next::Done(Outcome::Refused(Refusal::Panic)),
        };
        self.expects(offered, next)
    }

    fn offered(&mut self, offered: Offered) -> Next {
        let next = if offered.own_mesh { Next::Verify } else { Next::Done(Outcome::Refused(Refusal::Mesh)) };
        self.expects(offered, next)
    }

    fn verified(&self, offered: &Offered, good: bool) -> Next {
        if !good {
            return Next::Done(Outcome::Refused(Refusal::Signature));
        }
        // A full snapshot applies on top of any state.
        let base = offered.base.unwrap_or(self.held.id);
        Next::Done(match judge(&self.held, offered.id, offered.roots, Some(base)) {
            Verdict::Apply => return Next::Resolve,
            Verdict::Same => Outcome::Same,
            Verdict::FetchFull => Outcome::NeedFull,
            Verdict::Stale if offered.id > self.held.id => Outcome::Refused(Refusal::Fenced(self.held)),
            Verdict::Stale => Outcome::Refused(Refusal::Stale(self.held)),
            Verdict::Conflict => Outcome::Refused(Refusal::Conflict),
        })
    }

    fn resolved(&self, offered: &Offered, roots: Roots, fits: bool) -> Next {
        if roots != offered.roots {
            return Next::Done(Outcome::Refused(Refusal::Digest));
        }
        if !fits {
            return Next::Done(Outcome::Refused(Refusal::Limit));
        }
        // A new epoch must be persisted before any of its state takes effect.
        if offered.id.epoch > self.held.fence { Next::Fence(offered.id.epoch) } else { Next::Mark }
    }

    /// Records which event is expected next.
    fn expects(&mut self, offered: Offered, next: Next) -> Next {
        let stage = match next {
            Next::Verify => Stage::Verifying,
            Next::Resolve => Stage::Resolving,
            Next::Fence(_) => Stage::Fencing,
            Next::Mark => Stage::Marking,
            Next::Apply => Stage::Applying,
            Next::Keep => Stage::Keeping,
            Next::Done(_) => return next,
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

    fn id(epoch: u64, rev: u64) -> HeadId {
        HeadId { epoch, rev }
    }

    fn replica() -> Replica {
        Replica::start(Some((id(1, 5), A)), 1, A)
    }

    fn offer(epoch: u64, rev: u64) -> Event {
        Event::Offered(Offered { own_mesh: true, id: id(epoch, rev), roots: B, base: Some(id(1, 5)) })
    }

    #[test]
    fn a_new_epoch_is_fenced_before_it_is_applied() {
        let mut replica = replica();
        let resolved = Event::Resolved { roots: B, fits: true };
        let steps = [
            (offer(2, 6), Next::Verify),
            (Event::Verified(true), Next::Resolve),
            (resolved, Next::Fence(2)),
            (Event::Fenced, Next::Mark),
            (Event::Marked, Next::Apply),
            (Event::Applied(true), Next::Keep),
            (Event::Kept, Next::Done(Outcome::Applied)),
        ];
        for (event, next) in steps {
            assert_eq!(replica.next(event), next, "after {event:?}");
        }
        assert_eq!(replica.held(), Held { id: id(2, 6), roots: B, fence: 2 });
        // The fence is kept when the apply fails.
        replica.next(Event::Offered(Offered { own_mesh: true, id: id(3, 7), roots: A, base: None }));
        for event in [Event::Verified(true), Event::Resolved { roots: A, fits: true }, Event::Fenced, Event::Marked] {
            replica.next(event);
        }
        assert_eq!(replica.next(Event::Applied(false)), Next::Done(Outcome::Refused(Refusal::Panic)));
        assert_eq!(replica.held(), Held { id: id(2, 6), roots: B, fence: 3 });
    }

    #[test]
    fn each_check_refuses_whole() {
        let refused = |refusal| Next::Done(Outcome::Refused(refusal));
        let held = replica().held();
        let good = Event::Verified(true);
        let foreign = Offered { own_mesh: false, id: id(1, 6), roots: B, base: None };
        let cases: [(&[Event], Next); 7] = [
            (&[Event::Offered(foreign)], refused(Refusal::Mesh)),
            (&[offer(1, 6), Event::Verified(false)], refused(Refusal::Signature)),
            (&[offer(1, 4), good], refused(Refusal::Stale(held))),
            (&[offer(1, 5), good], refused(Refusal::Conflict)),
            (&[offer(1, 6), good, Event::Resolved { roots: A, fits: true }], refused(Refusal::Digest)),
            (&[offer(1, 6), good, Event::Resolved { roots: B, fits: false }], refused(Refusal::Limit)),
            (&[offer(1, 6), Event::Applied(true)], refused(Refusal::Panic)),
        ];
        for (events, expected) in cases {
            let mut replica = replica();
            let last = events.iter().map(|event| replica.next(*event)).last();
            assert_eq!(last, Some(expected), "{events:?}");
            assert_eq!(replica.held(), held, "{events:?}");
        }
        assert_eq!(replica().next(Event::Kept), refused(Refusal::Panic));
        let mut fenced = Replica::start(Some((id(1, 5), A)), 2, A);
        fenced.next(offer(1, 6));
        assert_eq!(fenced.next(good), refused(Refusal::Fenced(fenced.held())));
    }
}
