//! Checks that the leader's own replica applies its commits.
//!
//! If the replica applied a late head of the old leader between the start of the term and the first commit, it cannot,
//! and the session must restart. A replica that is only slow is waited for, because a restart would add to its load.

use std::time::{Duration, Instant};

use meshgate_core::snapshot::SnapshotId;

use crate::ReplicaView;

/// How long a replica that may have refused a commit can stay behind what was published.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The replica's head, and when it last moved or had nothing to do.
pub(super) struct ReplicaProgress {
    head: SnapshotId,
    since: Instant,
}

impl ReplicaProgress {
    pub(super) fn new(head: SnapshotId, now: Instant) -> Self {
        ReplicaProgress { head, since: now }
    }

    /// Fails if the session must restart.
    pub(super) fn check(
        &mut self,
        published: SnapshotId,
        replica: &dyn ReplicaView,
        now: Instant,
    ) -> anyhow::Result<()> {
        let held = replica.head();
        if held >= published || held != self.head || replica.accepts_commits() {
            *self = ReplicaProgress::new(held, now);
        }
        anyhow::ensure!(
            now - self.since < APPLY_TIMEOUT,
            "this peer's replica is at {held} and did not apply {published}; restarting the leader session from there"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use meshgate_wire::Snapshot;

    use super::*;

    struct Behind {
        has_refused: bool,
    }

    impl ReplicaView for Behind {
        fn held(&self) -> (SnapshotId, Snapshot) {
            Default::default()
        }
        fn head(&self) -> SnapshotId {
            SnapshotId::default()
        }
        fn newest(&self) -> SnapshotId {
            SnapshotId::default()
        }
        fn accepts_commits(&self) -> bool {
            !self.has_refused
        }
    }

    #[test]
    fn a_slow_replica_restarts_no_session_but_a_refusal_does() {
        for has_refused in [false, true] {
            let begun = Instant::now();
            let mut progress = ReplicaProgress::new(SnapshotId::default(), begun);
            let result =
                progress.check(SnapshotId { epoch: 1, rev: 1 }, &Behind { has_refused }, begun + 10 * APPLY_TIMEOUT);
            assert_eq!(result.is_err(), has_refused);
        }
    }
}
