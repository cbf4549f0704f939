//! Tells a peer whose Node was deleted from one that has failed. Only the latter is missing from a view.

use std::collections::BTreeSet;
use std::time::SystemTime;

use meshgate_core::snapshot::RemovedNode;
use meshgate_identity::{NodeName, RemovedNodes};
use meshgate_replica::gossip::Member;

use crate::admin::AdminContext;

/// For how many seconds a deletion explains a dead peer. That is longer than a dead gateway is remembered. A later
/// death is that of a new Node with the same name.
const EXPLAINS_FOR: u64 = 1_200;

/// The deletions that the leader has published.
pub(in crate::admin) struct DeletedNodes {
    records: BTreeSet<RemovedNode>,
    /// Unix seconds.
    now: u64,
}

impl DeletedNodes {
    pub(in crate::admin) fn of(context: &AdminContext) -> Self {
        let removed = RemovedNodes::default();
        if let Some(applied) = context.current() {
            removed.add_published(&applied.snapshot);
        }
        DeletedNodes { records: removed.all(), now: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() }
    }

    /// Whether the peer has gone with its Node. `member` is `None` if gossip has forgotten it.
    pub(in crate::admin) fn explain(&self, node: &NodeName, member: Option<&Member>) -> bool {
        let started = member.map_or(0, |member| member.generation / 1_000);
        let since = started.max(self.now.saturating_sub(EXPLAINS_FOR));
        member.is_none_or(|member| !member.alive)
            && self.records.iter().any(|record| *record.name == *node.0 && record.removed_at >= since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::member;

    #[test]
    fn a_deletion_explains_only_the_death_of_that_node() {
        let mut deleted = DeletedNodes { records: [RemovedNode::new("a", "1", 5_000)].into(), now: 5_060 };
        for (alive, generation, expected) in [(false, 0, true), (true, 0, false), (false, 5_030_000, false)] {
            let mut member = member("a", alive);
            member.generation = generation;
            assert_eq!(deleted.explain(&"a".into(), Some(&member)), expected);
        }
        assert!(deleted.explain(&"a".into(), None) && !deleted.explain(&"b".into(), None));
        deleted.now += EXPLAINS_FOR;
        assert!(!deleted.explain(&"a".into(), None));
    }
}
