//! The members with their current heads. In a large mesh, gossip has only those of this peer's neighbors.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{InstanceId, NodeName};
use meshgate_replica::gossip::{Members, NodeMetadata};
use meshgate_replica::replicate::{Follower, ForwardError, ForwardHandler};
use prost::Message;

use super::fan_out::{FanOut, NodeError};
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
    /// In a large mesh, those that do not follow the leader.
    Others,
    /// A live member has an empty root unless it responds, or is too old to be asked.
    All {
        /// Added to [`MEMBERS_TIMEOUT`].
        extra_time: Duration,
    },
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
    /// The resources that the peer holds back. Only a peer's own head has the list, and not that of 0.3.0 or earlier.
    #[prost(message, optional, tag = "6")]
    held: Option<Held>,
}

#[derive(Message)]
struct Held {
    #[prost(string, repeated, tag = "1")]
    descriptions: Vec<String>,
}

/// The descriptions of the resources that each node holds back.
pub(super) type HeldByNode = HashMap<NodeName, Vec<String>>;

fn describe_held(follower: &Follower) -> Vec<String> {
    follower.ack.held.iter().map(|held| format!("{}: {}", held.key, held.reason)).collect()
}

/// A member that does not respond, and that the leader does not list, keeps the head that it last announced.
pub(super) async fn current_members(context: &Arc<AdminContext>, ask: Ask) -> Arc<Members> {
    let members = context.members.borrow().clone();
    if !members.has_old_heads() && ask == Ask::Others { members } else { survey(context, ask).await.0 }
}

/// Returns the [current members](current_members), and what they hold back. For a peer that does not tell, that is known
/// only if it follows this one.
pub(super) async fn survey(context: &Arc<AdminContext>, ask: Ask) -> (Arc<Members>, HeldByNode) {
    let members = context.members.borrow().clone();
    let local = Arc::new(HeadReporter { context: Arc::clone(context), others: Arc::new(NeverLeads) });
    let extra_time = if let Ask::All { extra_time } = ask { extra_time } else { Duration::ZERO };
    let fan_out = FanOut { context: Arc::clone(context), local, peers_up: None, extra_time };
    let mut listed = HashMap::new();
    if let Some(leader) = context.leader_claim().filter(|_| members.has_old_heads())
        && let Ok(Heads { heads }) = fan_out.ask(&leader.node, FOLLOWER_HEADS, Bytes::new(), LEADER_TIMEOUT).await
    {
        listed.extend(heads.into_iter().map(|head| (NodeName::from(head.node.as_str()), head)));
    }
    let listed_head = |member: &NodeMetadata| listed.get(&member.node).filter(|it| it.instance == member.instance.0);
    let mut asked = Vec::from_iter(members.alive().map(|member| &member.facts));
    asked.retain(|member| ask != Ask::Others || listed_head(member).is_none());
    // Those that the leader lacks come first, because the time may not suffice for all.
    asked.sort_by_key(|member| listed_head(member).is_some());
    let responses = fan_out.ask_each::<Head>(asked.iter().map(|it| it.node.clone()).collect(), OWN_HEAD, Bytes::new());
    let responses: HashMap<_, _> =
        responses.take_until(tokio::time::sleep(MEMBERS_TIMEOUT + extra_time)).collect().await;
    let alive = HashSet::<&NodeName>::from_iter(members.alive().map(|member| &member.facts.node));
    let mut held: HeldByNode =
        context.followers.read(|all| all.iter().map(|(node, it)| (node.clone(), describe_held(it))).collect());
    let told = responses.iter().filter_map(|(node, response)| Some((node, response.as_ref().ok()?.held.as_ref()?)));
    held.extend(told.map(|(node, told)| (node.clone(), told.descriptions.clone())));
    let updated = members.updated(|member| {
        let response = responses.get(&member.node);
        if let Some(head) = response.and_then(|it| it.as_ref().ok()).or_else(|| listed_head(member)) {
            member.head = SnapshotId { epoch: head.epoch, rev: head.rev };
            member.roots.clone_from(&head.root);
        }
        if ask != Ask::Others
            && alive.contains(&member.node)
            && !matches!(response, Some(Ok(_) | Err(NodeError::Older)))
        {
            member.roots.clear();
        }
    });
    (Arc::new(updated), held)
}

impl Head {
    fn new(node: &NodeName, instance: InstanceId, SnapshotId { epoch, rev }: SnapshotId, root: &str) -> Head {
        Head { node: node.to_string(), instance: instance.0, epoch, rev, root: root.to_owned(), held: None }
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
        let held =
            self.context.followers.read(|all| all.get(node).map(|own| Held { descriptions: describe_held(own) }));
        Some(Head { held, ..Head::new(node, instance, applied.id(), &short_root(applied.head.roots())) })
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

#[cfg(test)]
mod tests;
