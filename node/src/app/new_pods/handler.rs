//! Responds to other peers' calls about new pods.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_control::{LeaderHandle, Progress};
use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_identity::NodeName;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::new_pods::{
    ANNOUNCE_SANDBOXES, CURRENT_HEAD, CurrentHead, LIST_SANDBOXES, LaggingNodes, REPORT_SANDBOXES, SandboxList, decode,
    encode_sandboxes,
};
use meshgate_replica::replicate::{Followers, ForwardError, ForwardHandler};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::client::CALL_TIMEOUT;

/// How long a report waits for the slowest peer. The caller then tells the slower ones itself.
const SPREAD_WAIT: Duration = Duration::from_millis(250);
/// The most reports that wait for that, so that a stalled peer does not use up the leader's forwarded calls.
const MAX_SPREADING: usize = 32;

/// Passes all other calls on.
#[derive(Clone)]
pub(in crate::app) struct Handler {
    leader: Option<LeaderHandle>,
    followers: Followers,
    members: watch::Receiver<Arc<Members>>,
    /// `None` without the ambient mesh.
    proxy: Option<Arc<ProxyContext>>,
    others: Arc<dyn ForwardHandler>,
    spreading: Arc<Semaphore>,
}

impl ForwardHandler for Handler {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        match method {
            REPORT_SANDBOXES => Box::pin(self.clone().take_report(peer.clone(), body)),
            CURRENT_HEAD => Box::pin(self.clone().current_head()),
            LIST_SANDBOXES => {
                let mut sandboxes = self.proxy.as_ref().and_then(|proxy| proxy.pods.sandboxes().borrow().clone());
                sandboxes.iter_mut().for_each(|all| all.retain(|sandbox| sandbox.mode.is_enrolled()));
                Box::pin(std::future::ready(Ok(encode_sandboxes(sandboxes.as_deref()))))
            }
            ANNOUNCE_SANDBOXES => Box::pin(std::future::ready(self.take_announcement(peer, body))),
            _ => self.others.forward(peer, method, body),
        }
    }
}

impl Handler {
    pub(in crate::app) fn new(
        leader: Option<LeaderHandle>,
        followers: Followers,
        members: watch::Receiver<Arc<Members>>,
        proxy: Option<Arc<ProxyContext>>,
        others: Arc<dyn ForwardHandler>,
    ) -> Handler {
        Handler { leader, followers, members, proxy, others, spreading: Arc::new(Semaphore::new(MAX_SPREADING)) }
    }

    /// `node` is from the caller's certificate.
    async fn take_report(mut self, node: NodeName, body: Bytes) -> Result<Bytes, ForwardError> {
        let list: SandboxList = decode(body)?;
        let leader = self.leader.as_ref().ok_or_else(not_leading)?;
        if !leader.report_sandboxes(&node.0, list.sent, list.validate()?) {
            return Err(not_leading());
        }
        let head = self.progress().await?.head;
        let Ok(_permit) = self.spreading.try_acquire() else { return Ok(LaggingNodes::to_bytes(Vec::new(), true)) };
        let spread = self.followers.wait_for(|all| all.values().all(|it| !it.connected || it.ack.applied >= head));
        let _ = timeout(SPREAD_WAIT, spread).await;
        Ok(LaggingNodes::to_bytes(self.lagging(head), false))
    }

    fn lagging(&self, head: SnapshotId) -> Vec<String> {
        let members = self.members.borrow().clone();
        let has_head = |node: &NodeName| match &self.proxy {
            Some(proxy) if proxy.node == *node => proxy.table.load().head() >= head,
            _ => self.followers.has_applied(node, head),
        };
        let gateways = members.nodes().filter(|it| it.alive && it.facts.roles.gateway).map(|it| &it.facts.node);
        gateways.filter(|node| !has_head(node)).map(NodeName::to_string).collect()
    }

    fn take_announcement(&self, node: &NodeName, body: Bytes) -> Result<Bytes, ForwardError> {
        let sandboxes = decode(body).and_then(SandboxList::validate)?.unwrap_or_default();
        if let Some(proxy) = &self.proxy {
            proxy.unknown_addresses.announce(&proxy.table.load(), node, &sandboxes);
        }
        Ok(Bytes::new())
    }

    async fn current_head(self) -> Result<Bytes, ForwardError> {
        let Progress { head, starting_on, are_reporting, .. } = self.progress().await?;
        let followers = if starting_on.is_empty() { Default::default() } else { self.followers.snapshot() };
        let is_connected = |node: &String| followers.get(&NodeName::from(node.as_str())).is_some_and(|it| it.connected);
        let is_complete = are_reporting && starting_on.iter().all(is_connected);
        Ok(CurrentHead::to_bytes(head, is_complete))
    }

    async fn progress(&self) -> Result<Progress, ForwardError> {
        let leader = self.leader.as_ref().ok_or_else(not_leading)?;
        timeout(CALL_TIMEOUT, leader.catch_up()).await.map_err(|_| ForwardError::Timeout)?.ok_or_else(not_leading)
    }
}

fn not_leading() -> ForwardError {
    ForwardError::Unavailable("this peer is not the leader, or cannot publish".to_owned())
}
