//! The members with their current heads. In a large mesh, gossip has only those of this peer's neighbors.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{InstanceId, NodeName};
use meshgate_replica::gossip::{Member, Members};
use meshgate_replica::replicate::{ForwardError, ForwardHandler};
use prost::Message;

use super::fan_out::FanOut;
use super::leader::NeverLeads;
use super::{AdminContext, short_root};

/// Asks a peer for its own head.
const OWN_HEAD: &str = "own_head";
/// Asks a peer for its own head, and those that its connected followers have acknowledged.
const FOLLOWER_HEADS: &str = "follower_heads";
/// Together these are shorter than meshctl's own timeout.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(3);

/// The members that are asked themselves, besides the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ask {
    /// Those that do not follow the leader.
    Others,
    /// A member has an empty root unless it responds.
    All,
}

#[derive(Message)]
struct Heads {
    #[prost(message, repeated, tag = "1")]
    heads: Vec<Head>,
}

#[derive(Message)]
struct Head {
    #[prost(string, tag = "1")]
    node: String,
    #[prost(uint64, tag = "2")]
    instance: u64,
    #[prost(uint64, tag = "3")]
    epoch: u64,
    #[prost(uint64, tag = "4")]
    rev: u64,
    /// Empty for a follower whose head is not the responder's.
    #[prost(string, tag = "5")]
    root: String,
}

/// A member that does not respond, and that the leader does not list, keeps the head that it last announced.
pub(super) async fn current_members(context: &Arc<AdminContext>, ask: Ask) -> Arc<Members> {
    let members = context.members.borrow().clone();
    if !members.has_old_heads() {
        return members;
    }
    let local = Arc::new(HeadReporter { context: Arc::clone(context), others: Arc::new(NeverLeads) });
    let fan_out = FanOut { context: Arc::clone(context), local, peers_up: None };
    let mut known = HashMap::new();
    if let Some(leader) = context.leader_claim()
        && let Ok(Heads { heads }) = fan_out.ask(&leader.node, FOLLOWER_HEADS, Bytes::new(), LEADER_TIMEOUT).await
    {
        known.extend(heads.into_iter().map(|head| (NodeName::from(head.node.as_str()), head)));
    }
    let is_listed = |member: &Member| known.get(&member.facts.node).is_some_and(|it| it.is_of(member.facts.instance));
    let (listed, others): (Vec<_>, Vec<_>) =
        members.nodes().filter(|member| member.alive).partition(|it| is_listed(it));
    let asked = others.into_iter().chain(listed.into_iter().filter(|_| ask == Ask::All));
    let responses = fan_out.ask_each::<Head>(asked.map(|it| it.facts.node.clone()).collect(), OWN_HEAD, Bytes::new());
    let responses: Vec<_> = responses.take_until(tokio::time::sleep(MEMBERS_TIMEOUT)).collect().await;
    let responded: HashMap<_, _> = responses.into_iter().filter_map(|(node, head)| Some((node, head.ok()?))).collect();
    Arc::new(members.updated(|metadata| {
        let own = responded.get(&metadata.node).filter(|head| head.is_of(metadata.instance));
        if let Some(head) = own.or_else(|| known.get(&metadata.node).filter(|head| head.is_of(metadata.instance))) {
            metadata.head = SnapshotId { epoch: head.epoch, rev: head.rev };
            metadata.roots.clone_from(&head.root);
        }
        if own.is_none() && ask == Ask::All {
            metadata.roots.clear();
        }
    }))
}

impl Head {
    fn new(node: &NodeName, instance: InstanceId, SnapshotId { epoch, rev }: SnapshotId, root: &str) -> Head {
        Head { node: node.to_string(), instance: instance.0, epoch, rev, root: root.to_owned() }
    }

    fn is_of(&self, instance: InstanceId) -> bool {
        self.instance == instance.0
    }
}

/// Responds to other peers' questions about heads, and passes all other calls on.
pub(crate) struct HeadReporter {
    pub context: Arc<AdminContext>,
    pub others: Arc<dyn ForwardHandler>,
}

impl ForwardHandler for HeadReporter {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        let response = match method {
            OWN_HEAD => self.own().map(|head| head.encode_to_vec()),
            FOLLOWER_HEADS => self.own().map(|own| self.with_followers(own).encode_to_vec()),
            _ => return self.others.forward(peer, method, body),
        };
        let missing = || ForwardError::Unavailable("this peer has no configuration yet".to_owned());
        Box::pin(std::future::ready(response.map(Bytes::from).ok_or_else(missing)))
    }
}

impl HeadReporter {
    fn own(&self) -> Option<Head> {
        let AdminContext { node, members, .. } = &*self.context;
        let instance = members.borrow().node(node)?.facts.instance;
        let applied = self.context.current()?;
        Some(Head::new(node, instance, applied.id(), &short_root(applied.head.roots())))
    }

    fn with_followers(&self, own: Head) -> Heads {
        let followers = self.context.followers.snapshot();
        let mut heads = Vec::from_iter(followers.iter().filter(|(_, it)| it.connected && it.acked_at.is_some()).map(
            |(node, it)| {
                // A follower applies a head only if its resources hash to the head's root.
                let is_same = it.ack.applied == SnapshotId { epoch: own.epoch, rev: own.rev };
                Head::new(node, it.instance, it.ack.applied, if is_same { &own.root } else { "" })
            },
        ));
        heads.push(own);
        Heads { heads }
    }
}
