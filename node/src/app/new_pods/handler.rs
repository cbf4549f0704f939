//! Responds to other peers' calls about new pods.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_control::{Harmless, LeaderHandle, Progress};
use meshgate_core::replica::OutsideLists;
use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_identity::{InstanceId, NodeName};
use meshgate_replica::gossip::{Member, Members};
use meshgate_replica::replicate::new_pods::{
    ANNOUNCE_SANDBOXES, CURRENT_HEAD, Circumstances, CurrentHead, LIST_SANDBOXES, LaggingNodes, REPORT_SANDBOXES,
    SandboxList, decode, encode_sandboxes,
};
use meshgate_replica::replicate::{Follower, FollowerMap, Followers, ForwardError, ForwardHandler};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::client::CALL_TIMEOUT;

/// How long a report waits for the slowest peer, besides one interval between commits. The caller then tells the slower
/// ones itself.
const SPREAD_WAIT: Duration = Duration::from_millis(250);
/// The most reports that wait for the slowest peer, so that a stalled peer does not use up the leader's forwarded calls.
const MAX_SPREADING: usize = 128;
/// The most harmless gateways that a node is asked to tell. If more lag, the leader is probably the slow one.
const MAX_HARMLESS: usize = 64;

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
    outside: Arc<Mutex<OutsideLists<(NodeName, InstanceId)>>>,
}

impl ForwardHandler for Handler {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        match method {
            REPORT_SANDBOXES => Box::pin(self.clone().take_report(peer.clone(), body)),
            CURRENT_HEAD => Box::pin(self.clone().current_head(peer.clone(), body)),
            LIST_SANDBOXES => {
                self.proxy.iter().for_each(|proxy| proxy.unknown_addresses.record_question());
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
        let spreading = Arc::new(Semaphore::new(MAX_SPREADING));
        Handler { leader, followers, members, proxy, others, spreading, outside: Arc::default() }
    }

    /// `node` is from the caller's certificate.
    async fn take_report(mut self, node: NodeName, body: Bytes) -> Result<Bytes, ForwardError> {
        let list: SandboxList = decode(body.clone())?;
        let circumstances = self.take_circumstances(&node, body)?;
        let leader = self.leader.as_ref().ok_or_else(not_leading)?;
        let (sent, sandboxes) = (list.sent, list.validate()?);
        if !leader.report_sandboxes(&node.0, sent, sandboxes.clone()) {
            return Err(not_leading());
        }
        let Progress { head, refused_on, .. } = self.progress().await?;
        let repeat = || Ok(LaggingNodes::to_bytes(Vec::new(), true));
        if refused_on.contains(&*node.0) {
            return repeat();
        }
        let harmless = sandboxes.and_then(|all| leader.harmless(&node.0, &circumstances.starting(all)));
        let Ok(_permit) = self.spreading.try_acquire() else { return repeat() };
        let limit = SPREAD_WAIT + leader.commit_interval();
        let _ = timeout(limit, spread(&mut self.followers, head)).await;
        Ok(self.lagging(head, harmless.as_ref(), circumstances.unasked_for()).into())
    }

    /// Decodes the caller's circumstances, and records its list. That must precede the leader's [`Progress`], so that
    /// either a new pod's report meets the list, or the caller gets a head with that pod.
    fn take_circumstances(&self, node: &NodeName, body: Bytes) -> Result<Circumstances, ForwardError> {
        let circumstances: Circumstances = decode(body)?;
        let term = self.leader.as_ref().and_then(LeaderHandle::term).ok_or_else(not_leading)?;
        if let Some((instance, list)) = circumstances.outside_list() {
            self.outside.lock().record(term.epoch, (node.clone(), instance), list, Instant::now());
        }
        Ok(circumstances)
    }

    /// The live gateways that lack `head`. `unasked_for` is from the report.
    fn lagging(&self, head: SnapshotId, harmless: Option<&Harmless>, unasked_for: Duration) -> LaggingNodes {
        let (members, now) = (self.members.borrow().clone(), Instant::now());
        let is_harmless = |Member { facts, .. }: &Member, held: SnapshotId| {
            harmless.is_some_and(|Harmless { from, unless_using, .. }| {
                let process = (facts.node.clone(), facts.instance);
                let is_unused = || self.outside.lock().excludes(head.epoch, &process, unless_using, unasked_for, now);
                held >= *from && (unless_using.is_empty() || is_unused())
            })
        };
        let mut lagging = LaggingNodes::default();
        self.followers.read(|followers| {
            for member in members.nodes().filter(|it| it.alive && it.facts.roles.gateway) {
                match self.held_by(member, followers) {
                    (held, _) if held >= head => {}
                    // Another process of the node may have loaded an older version from the disk.
                    (held, true) if is_harmless(member, held) => lagging.harmless.push(member.facts.node.to_string()),
                    _ => lagging.nodes.push(member.facts.node.to_string()),
                }
            }
        });
        lagging.harmless.truncate(MAX_HARMLESS);
        lagging
    }

    /// The version that a gateway's node has acknowledged, and whether that was this very process.
    fn held_by(&self, member: &Member, followers: &FollowerMap) -> (SnapshotId, bool) {
        match (&self.proxy, followers.get(&member.facts.node)) {
            (Some(proxy), _) if proxy.node == member.facts.node => (proxy.table.load().head(), true),
            (_, Some(follower)) => (follower.ack.applied, follower.instance == member.facts.instance),
            (_, None) => (SnapshotId::default(), false),
        }
    }

    fn take_announcement(&self, node: &NodeName, body: Bytes) -> Result<Bytes, ForwardError> {
        let sandboxes = decode(body).and_then(SandboxList::validate)?.unwrap_or_default();
        if let Some(proxy) = &self.proxy {
            proxy.unknown_addresses.announce(&proxy.table.load(), node, &sandboxes);
        }
        Ok(Bytes::new())
    }

    async fn current_head(self, node: NodeName, body: Bytes) -> Result<Bytes, ForwardError> {
        self.take_circumstances(&node, body)?;
        let Progress { head, starting_on, are_reporting, .. } = self.progress().await?;
        let is_connected =
            |node: &String| self.followers.read(|all| all.get(node.as_str()).is_some_and(|it| it.connected));
        let is_complete = are_reporting && starting_on.iter().all(is_connected);
        Ok(CurrentHead::to_bytes(head, is_complete))
    }

    async fn progress(&self) -> Result<Progress, ForwardError> {
        let leader = self.leader.as_ref().ok_or_else(not_leading)?;
        let progress = timeout(CALL_TIMEOUT + leader.commit_interval(), leader.catch_up()).await;
        progress.map_err(|_| ForwardError::Timeout)?.ok_or_else(not_leading)
    }
}

/// Waits until all connected followers have `head`. It watches one at a time, so that acknowledgements cause no scan.
async fn spread(followers: &mut Followers, head: SnapshotId) {
    let lags = |follower: &Follower| follower.connected && follower.ack.applied < head;
    while let Some(node) = followers.read(|all| all.iter().find(|(_, it)| lags(it)).map(|(node, _)| node.clone())) {
        while followers.read(|all| all.get(&node).is_some_and(lags)) {
            followers.changed().await;
        }
    }
}

fn not_leading() -> ForwardError {
    ForwardError::Unavailable("this peer is not the leader, or cannot publish".to_owned())
}
