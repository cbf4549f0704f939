//! Passes the records of removed nodes between the leader, the snapshot, the trust store and the run folder.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::node_registry;
use meshgate_core::intent::Severity;
use meshgate_core::snapshot::{RemovedNode, feature};
use meshgate_identity::RemovedNodes;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::Applied;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::warn_throttled;
use tokio::sync::watch;

use super::Tasks;
use super::build::Base;
use super::enrollment::Issuer;

/// Code of the finding about peers that accept the certificates of removed nodes.
const REMOVAL_UNENFORCED: &str = "MG0510";
/// The most peers that it names.
const MAX_NAMED: usize = 10;

/// Interval of the check for lapsed records and older peers.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl Base<'_> {
    /// Starts following the removals of nodes. On a cluster, a reconciler also detects them.
    pub(super) fn follow_removals(
        &self,
        applied: watch::Receiver<Option<Arc<Applied>>>,
        leader: Option<LeaderHandle>,
        members: watch::Receiver<Arc<Members>>,
        tasks: &mut Tasks,
    ) {
        let removed = self.member.identity.trust().removed().clone();
        if let Some(leader) = &leader {
            leader.publish_removed(&removed);
            if let Issuer::Cluster(_, api) = &self.member.issuer {
                let detecting = node_registry::run(api.clone(), leader.clone(), removed.clone(), self.drain.clone());
                tasks.spawn_ok("node registry", detecting);
            }
        }
        let removals = Removals { removed, run: self.config.run.clone(), leader, members };
        tasks.spawn_ok("removed nodes", removals.follow(applied, self.drain.clone()));
    }
}

struct Removals {
    removed: RemovedNodes,
    run: PathBuf,
    leader: Option<LeaderHandle>,
    members: watch::Receiver<Arc<Members>>,
}

impl Removals {
    async fn follow(self, mut applied: watch::Receiver<Option<Arc<Applied>>>, drain: Drain) {
        let keys = Vec::from_iter(RemovedNode::keys());
        let mut hashes = Vec::new();
        let mut records = self.removed.subscribe();
        let mut check = tokio::time::interval(CHECK_INTERVAL);
        applied.mark_changed();
        loop {
            tokio::select! {
                Ok(()) = applied.changed() => {
                    let Some(now) = applied.borrow_and_update().clone() else { continue };
                    let published = Vec::from_iter(keys.iter().filter_map(|key| Some(now.snapshot.get(key)?.hash)));
                    if published != hashes {
                        hashes = published;
                        self.removed.add_published(&now.snapshot);
                    }
                }
                Ok(()) = records.changed() => self.pass_on(),
                _ = check.tick() => {
                    self.removed.add([]);
                    self.report_older_peers(!records.borrow().is_empty());
                }
                () = drain.reached(Phase::Cut) => return,
            }
        }
    }

    fn pass_on(&self) {
        if let Some(leader) = &self.leader {
            leader.publish_removed(&self.removed);
        }
        if let Err(error) = self.removed.save(&self.run) {
            warn_throttled!("cannot save the removed nodes: {error}");
        }
    }

    fn report_older_peers(&self, has_removals: bool) {
        let Some(leader) = &self.leader else { return };
        let members = self.members.borrow().clone();
        let older = members.alive().filter(|member| has_removals && !members.supports(member, feature::REMOVED_NODES));
        let nodes = BTreeSet::from_iter(older.map(|member| &*member.facts.node.0));
        let names = Vec::from_iter(nodes.into_iter().take(MAX_NAMED)).join(", ");
        let message = (!names.is_empty())
            .then(|| format!("peers of an older version accept the certificates of removed nodes, such as: {names}"));
        leader.book().set_trust_finding(REMOVAL_UNENFORCED, Severity::Warning, message);
    }
}

#[cfg(test)]
mod tests;
