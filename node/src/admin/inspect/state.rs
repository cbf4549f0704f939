//! The state of this node that inspection needs in addition to the [`AdminContext`].

use std::collections::BTreeSet;
use std::sync::Arc;

use meshgate_config::{Config, Role};
use meshgate_identity::{NodeIdentity, NodeName, Workloads};
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::Member;
use meshgate_runtime::drain::Drain;
use meshgate_runtime::handover::Handover;
use meshgate_runtime::telemetry::Telemetry;
use tokio::sync::{Semaphore, watch};

use super::log_level::LogLevel;
use crate::admin::certificates::CertificateInventory;
use crate::admin::edits::EditLog;
use crate::admin::mesh_health::{self, PeersUp};
use crate::admin::traffic::deleted::DeletedNodes;
use crate::admin::{AdminContext, peers};

/// The most reports that a peer builds at a time.
const MAX_REPORTS_AT_ONCE: usize = 2;

/// The state that the `Inspect` service shares with the metrics.
pub(crate) struct NodeState {
    pub(in crate::admin) context: Arc<AdminContext>,
    pub(in crate::admin) is_gateway: bool,
    pub(in crate::admin) certificates: CertificateInventory,
    pub(in crate::admin) edits: EditLog,
    pub(in crate::admin) peers_up: watch::Sender<PeersUp>,
    pub(super) log_level: LogLevel,
}

impl NodeState {
    /// Creates the state. It is current only while [`NodeState::run`] runs.
    pub(crate) fn new(
        context: Arc<AdminContext>,
        config: &Config,
        identity: NodeIdentity,
        workloads: Workloads,
    ) -> Arc<Self> {
        Arc::new(NodeState {
            context,
            is_gateway: config.has(Role::Gateway),
            certificates: CertificateInventory::new(identity, workloads),
            edits: EditLog::new(),
            peers_up: watch::Sender::default(),
            log_level: LogLevel::default(),
        })
    }

    /// Follows the peers' health, the leader's revisions and the temporary log level until the process ends.
    pub(crate) async fn run(self: Arc<Self>, handover: Handover, drain: Drain) {
        let (node, members) = (self.context.node.clone(), self.context.members.clone());
        let health = mesh_health::follow(node, members, &self.peers_up, handover, drain.clone());
        let edits = async {
            if let Some(reconciler) = self.context.reconciler_service() {
                self.edits.follow(reconciler, drain.clone()).await;
            }
        };
        tokio::join!(health, edits, self.log_level.expire(drain.clone()));
    }

    /// The latest revisions, if this process is the leader.
    pub(super) fn edits(&self) -> Option<pb::ListEditsResponse> {
        Some(self.edits.list(self.context.leader.as_ref()?.term()?.epoch))
    }

    /// All nodes that should respond, sorted.
    pub(super) fn nodes(&self) -> Vec<NodeName> {
        self.select(true, |_| true)
    }

    /// Those of [`NodeState::nodes`] that carry traffic.
    pub(super) fn gateways(&self) -> Vec<NodeName> {
        self.select(self.is_gateway, |member| member.facts.roles.gateway)
    }

    fn select(&self, own: bool, wanted: impl Fn(&Member) -> bool) -> Vec<NodeName> {
        let members = Arc::clone(&self.context.members.borrow());
        let expected = members.nodes().filter(|member| peers::is_shown(member) && !mesh_health::has_left(member));
        let nodes = expected.filter(|member| wanted(member)).map(|member| &member.facts.node);
        // Only dead gateways are remembered for longer than gossip remembers them.
        let peers_up = self.peers_up.borrow().clone();
        let forgotten = peers_up.keys().filter(|node| members.node(node).is_none());
        let deleted = DeletedNodes::of(&self.context);
        let nodes = nodes.chain(forgotten).filter(|node| !deleted.explain(node, members.node(node)));
        let nodes: BTreeSet<&NodeName> = nodes.chain(own.then_some(&self.context.node)).collect();
        nodes.into_iter().cloned().collect()
    }
}

/// Builds this node's reports. It is separate from [`NodeState`], to which the metrics registry refers.
pub(crate) struct Inspector {
    pub(in crate::admin) state: Arc<NodeState>,
    pub(super) telemetry: Telemetry,
    pub(super) config: Config,
    pub(super) reports: Arc<Semaphore>,
    /// Held while this node probes its tunnels.
    pub(super) probing: Semaphore,
}

impl Inspector {
    pub(crate) fn new(state: Arc<NodeState>, config: Config, telemetry: Telemetry) -> Arc<Self> {
        let (reports, probing) = (Arc::new(Semaphore::new(MAX_REPORTS_AT_ONCE)), Semaphore::new(1));
        Arc::new(Inspector { state, telemetry, config, reports, probing })
    }
}
