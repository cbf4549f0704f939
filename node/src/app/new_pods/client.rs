//! What a gateway needs for its calls about new pods.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::replica::commit_interval;
use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_identity::InstanceId;
use meshgate_proto::replication::ForwardRequest;
use meshgate_replica::gossip::{Member, Members};
use meshgate_replica::replicate::new_pods::Circumstances;
use meshgate_replica::replicate::{Applied, ForwardError, KeptConnection, MeshRpcClient};
use tokio::sync::watch;

/// Timeout of one call, besides the time that the leader's pace of commits adds.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new process may need to learn from gossip which gateways run, and they to learn of it.
pub(super) const JOIN_WAIT: Duration = Duration::from_secs(10);

pub(in crate::app) struct Client {
    pub proxy: Arc<ProxyContext>,
    pub instance: InstanceId,
    pub caller: MeshRpcClient,
    pub members: watch::Receiver<Arc<Members>>,
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
}

impl Client {
    pub(super) async fn call_leader(&self, method: &str, body: Bytes) -> Result<Bytes, ForwardError> {
        self.call_leader_on(&mut KeptConnection::default(), method, body).await
    }

    pub(super) async fn call_leader_on(
        &self,
        kept: &mut KeptConnection,
        method: &str,
        body: Bytes,
    ) -> Result<Bytes, ForwardError> {
        let members = self.members.borrow().clone();
        let leader = members.leader().and_then(|claim| members.node(&claim.node));
        let leader = leader.ok_or_else(|| ForwardError::Unavailable("no leader is known".to_owned()))?;
        let request = ForwardRequest { method: method.to_owned(), body };
        let within = CALL_TIMEOUT + self.pace_delay();
        self.caller.forward_on(kept, &leader.facts.node, leader.facts.sync, request, within).await
    }

    /// Lists the addresses outside the mesh that this gateway uses, for a call to the leader.
    pub(super) fn circumstances(&self) -> Circumstances {
        Circumstances::new(self.instance, &self.proxy.unknown_addresses.list())
    }

    /// The most that the size of the mesh adds to a call to the leader, which waits for its next commit and then for
    /// the acknowledgements.
    pub(super) fn pace_delay(&self) -> Duration {
        3 * commit_interval(self.members.borrow().all().len())
    }

    pub(super) fn is_other_gateway(&self, member: &Member) -> bool {
        member.facts.roles.gateway && member.facts.node != self.proxy.node
    }

    /// Waits until the table is of this epoch and revision, or later. Never returns after the replica has stopped.
    pub(super) async fn reach(&self, head: SnapshotId) {
        let mut applied = self.applied.clone();
        if applied.wait_for(|applied| applied.as_ref().is_some_and(|applied| applied.id() >= head)).await.is_err() {
            std::future::pending().await
        }
    }
}
