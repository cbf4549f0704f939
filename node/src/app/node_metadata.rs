//! Publishes this peer's metadata by gossip.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use meshgate_ambient::node_status::{NodeStatus, PluginState};
use meshgate_ambient::peer::CapturedPods;
use meshgate_config::{Config, Role};
use meshgate_control::LeaderHandle;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{NodeIdentity, Workloads};
use meshgate_replica::gossip::{GossipHandle, LeaderClaim, NodeFlags, NodeMetadata, Roles};
use meshgate_replica::replicate::Applied;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::timer;
use tokio::sync::watch;

use super::ready::Ready;
use crate::admin::{Readiness, short_root};

/// The least time between two checks that all certificates come from the current CA. It is below [`POLL_INTERVAL`], so
/// that every poll checks.
const SETTLED: Duration = Duration::from_millis(900);
/// Poll interval for certificates, which change without a notification. A new head, a change of leadership, a report of
/// the helper and a drain trigger an update at once.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval while this peer starts or drains.
const UNREADY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long before the end of its lead a peer announces that it closes its listeners. It is at most half of the lead.
const CLOSING_NOTICE: Duration = Duration::from_secs(3);

/// The metadata at startup.
pub(super) fn initial(config: &Config, identity: &NodeIdentity) -> NodeMetadata {
    NodeMetadata {
        node: identity.node().clone(),
        instance: identity.instance(),
        tunnel: config.at(config.ports.tunnel),
        more_addresses: config.more_addresses.clone(),
        sync: config.at(config.ports.sync),
        admin: config.admin().to_string(),
        roles: Roles { gateway: config.has(Role::Gateway), reconciler: config.has(Role::Reconciler) },
        head: SnapshotId::default(),
        roots: String::new(),
        leader: None,
        ready: false,
        draining: false,
        version: meshgate_version::FULL_VERSION.to_owned(),
        cert_not_after: not_after(identity),
        authorities: identity.trust().roots(),
        settled: false,
        tls_hosts: true,
        peer_calls: true,
    }
}

fn not_after(identity: &NodeIdentity) -> u64 {
    identity.not_after().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Keeps the gossiped metadata up to date.
pub(super) struct MetadataPublisher {
    pub cluster: GossipHandle,
    pub identity: NodeIdentity,
    pub workloads: Workloads,
    pub base: NodeMetadata,
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
    pub leader: Option<LeaderHandle>,
    pub readiness: Arc<Ready>,
    pub drain: Drain,
    /// How long a draining peer keeps accepting connections. It is set when the drain begins, because a failure shortens it.
    pub lead: watch::Sender<Duration>,
    pub pods: CapturedPods,
}

impl MetadataPublisher {
    /// Runs until [`Phase::Cut`].
    pub(super) async fn run(mut self) {
        let mut told: Option<(NodeMetadata, Instant)> = None;
        let mut settled_at: Option<Instant> = None;
        let mut draining_since: Option<Instant> = None;
        let mut pods = self.pods.changes();
        loop {
            // During a CA rotation, this verifies one signature for each certificate. New roots must not be announced
            // with the result for the earlier ones, or the leader drops a CA whose certificates are still in use.
            let authorities = self.identity.trust().roots();
            if authorities != self.base.authorities || settled_at.is_none_or(|at| at.elapsed() >= SETTLED) {
                self.base.authorities = authorities;
                self.base.settled = self.settled();
                settled_at = Some(Instant::now());
            }
            let mut facts = self.now();
            let poll_interval = if facts.ready { POLL_INTERVAL } else { UNREADY_POLL_INTERVAL };
            let mut head_wait = None;
            let pause = self.cluster.head_pause(facts.leader.is_some() || !facts.roles.gateway);
            if let Some((last, at)) = told.as_ref().filter(|(last, at)| last.head != facts.head && at.elapsed() < pause)
            {
                (facts.head, facts.roots) = (last.head, last.roots.clone());
                head_wait = Some(pause.saturating_sub(at.elapsed()));
            }
            let draining = facts.draining;
            let drained = draining.then(|| draining_since.get_or_insert_with(Instant::now).elapsed());
            self.cluster.set_flags(self.flags(drained));
            if told.as_ref().is_none_or(|(last, _)| *last != facts) {
                self.cluster.publish(|published| *published = facts.clone());
                told = Some((facts, Instant::now()));
            }
            tokio::select! {
                // After a failure of the replica, the drain must still be announced.
                Ok(()) = self.applied.changed() => {}
                Ok(()) = pods.changed() => {}
                Some(()) = leadership_changed(&mut self.leader) => {}
                () = timer::next_tick(poll_interval) => {}
                () = tokio::time::sleep(head_wait.unwrap_or_default()), if head_wait.is_some() => {}
                () = self.drain.reached(Phase::Lead), if !draining => {}
                () = self.drain.reached(Phase::Cut) => return,
            }
        }
    }

    fn now(&mut self) -> NodeMetadata {
        let mut facts = self.base.clone();
        if let Some(applied) = self.applied.borrow_and_update().as_ref() {
            facts.head = applied.id();
            facts.roots = short_root(applied.head.roots());
            applied.table.zone().into_iter().for_each(|zone| self.cluster.set_zone(zone));
        }
        let term = self.leader.as_ref().and_then(LeaderHandle::term);
        facts.leader =
            term.map(|term| LeaderClaim { epoch: term.epoch, node: facts.node.clone(), since_ms: term.since_ms });
        facts.ready = self.readiness.not_ready().is_none();
        facts.draining = self.drain.phase() > Phase::Serving;
        facts.cert_not_after = not_after(&self.identity);
        facts
    }

    /// `drained` is the time since the drain began.
    fn flags(&self, drained: Option<Duration>) -> NodeFlags {
        let NodeStatus { plugin, kernel, .. } = self.pods.node_status();
        let lead = *self.lead.borrow();
        let notice = lead - CLOSING_NOTICE.min(lead / 2);
        let mut flags = NodeFlags::default();
        flags.is_closing = self.drain.phase() >= Phase::Draining || drained >= Some(notice);
        if kernel.problem.is_none() {
            flags.protects_new_pods = matches!(plugin.state, PluginState::Durable | PluginState::Chained);
            flags.has_drop_in = plugin.has_drop_in;
        }
        flags
    }

    /// Whether all certificates in use here were issued by the current signing CA.
    fn settled(&self) -> bool {
        let trust = self.identity.trust();
        let head =
            self.applied.borrow().as_ref().is_none_or(|applied| trust.is_current(applied.head.leader_certificate()));
        head && self.identity.is_current() && self.workloads.are_current()
    }
}

/// Waits until this process gains or loses leadership. Returns `None` at once if it is not a reconciler.
async fn leadership_changed(leader: &mut Option<LeaderHandle>) -> Option<()> {
    leader.as_mut()?.changed().await;
    Some(())
}
