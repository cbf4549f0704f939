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
    /// The resources that the peer holds back. A follower's head has only the first, and that of 0.3.0 or earlier none.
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

fn describe_held(follower: &Follower) -> impl Iterator<Item = String> {
    follower.ack.held.iter().map(|held| format!("{}: {}", held.key, held.reason))
}

/// The heads that the leader lists and that members tell themselves.
struct Survey {
    members: Arc<Members>,
    fan_out: FanOut,
    listed: HashMap<NodeName, Head>,
    responses: HashMap<NodeName, Result<Head, NodeError>>,
}

/// A member that does not respond, and that the leader does not list, keeps the head that it last announced.
pub(super) async fn current_members(context: &Arc<AdminContext>) -> Arc<Members> {
    let members = context.members.borrow().clone();
    if !members.has_old_heads() {
        return members;
    }
    let mut survey = Survey::new(context, Duration::ZERO);
    survey.ask_leader().await;
    survey.ask_members(|survey, member| survey.listed_head(member).is_none()).await;
    Arc::new(survey.members.updated(|member| survey.update_head(member)))
}

/// Asks all live members for their heads and what they hold back, for `extra_time` longer than usual. A live member
/// has an empty root unless it responds, or is too old to be asked.
pub(super) async fn survey(context: &Arc<AdminContext>, extra_time: Duration) -> (Arc<Members>, HeldByNode) {
    let mut survey = Survey::new(context, extra_time);
    let has_old_heads = survey.members.has_old_heads();
    if has_old_heads {
        survey.ask_leader().await;
    }
    survey.ask_members(|_, _| true).await;
    let alive = HashSet::<&NodeName>::from_iter(survey.members.alive().map(|member| &member.facts.node));
    let updated = survey.members.updated(|member| {
        survey.update_head(member);
        let response = survey.responses.get(&member.node);
        if alive.contains(&member.node) && !matches!(response, Some(Ok(_) | Err(NodeError::Older))) {
            member.roots.clear();
        }
    });
    // Only the leader knows what a peer of 0.3.0 or earlier holds back.
    let is_released = |response: &_| matches!(response, Ok(Head { held: None, .. }) | Err(NodeError::Older));
    if !has_old_heads && survey.responses.values().any(is_released) {
        survey.ask_leader().await;
    }
    (Arc::new(updated), survey.held())
}

impl Survey {
    fn new(context: &Arc<AdminContext>, extra_time: Duration) -> Survey {
        let local = Arc::new(HeadReporter { context: Arc::clone(context), others: Arc::new(NeverLeads) });
        let fan_out = FanOut { context: Arc::clone(context), local, peers_up: None, extra_time };
        let members = context.members.borrow().clone();
        Survey { members, fan_out, listed: HashMap::new(), responses: HashMap::new() }
    }

    async fn ask_leader(&mut self) {
        if let Some(leader) = self.fan_out.context.leader_claim()
            && let Ok(Heads { heads }) =
                self.fan_out.ask(&leader.node, FOLLOWER_HEADS, Bytes::new(), LEADER_TIMEOUT).await
        {
            self.listed.extend(heads.into_iter().map(|head| (NodeName::from(head.node.as_str()), head)));
        }
    }

    async fn ask_members(&mut self, is_asked: impl Fn(&Survey, &NodeMetadata) -> bool) {
        let mut asked = Vec::from_iter(self.members.alive().map(|it| &it.facts).filter(|it| is_asked(self, it)));
        // Members that the leader lacks come first, because the time may not suffice for all.
        asked.sort_by_key(|member| self.listed_head(member).is_some());
        let responses = self.fan_out.ask_each(asked.iter().map(|it| it.node.clone()).collect(), OWN_HEAD, Bytes::new());
        let timeout = tokio::time::sleep(MEMBERS_TIMEOUT + self.fan_out.extra_time);
        self.responses = responses.take_until(timeout).collect().await;
    }

    fn listed_head(&self, member: &NodeMetadata) -> Option<&Head> {
        self.listed.get(&member.node).filter(|head| head.instance == member.instance.0)
    }

    fn update_head(&self, member: &mut NodeMetadata) {
        let told = self.responses.get(&member.node).and_then(|response| response.as_ref().ok());
        if let Some(head) = told.or_else(|| self.listed_head(member)) {
            member.head = SnapshotId { epoch: head.epoch, rev: head.rev };
            member.roots.clone_from(&head.root);
        }
    }

    /// A peer's own list overrules its acknowledgement to this peer, which overrules the leader's excerpt.
    fn held(&self) -> HeldByNode {
        let of_head = |(node, head): (&NodeName, &Head)| Some((node.clone(), head.held.as_ref()?.descriptions.clone()));
        let mut held = HeldByNode::from_iter(self.listed.iter().filter_map(of_head));
        self.fan_out.context.followers.read(|all| {
            let connected = all.iter().filter(|(_, follower)| follower.connected);
            held.extend(connected.map(|(node, follower)| (node.clone(), describe_held(follower).collect())));
        });
        held.extend(self.responses.iter().filter_map(|(node, response)| of_head((node, response.as_ref().ok()?))));
        held
    }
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
        let held = self
            .context
            .followers
            .read(|all| all.get(node).map(|own| Held { descriptions: describe_held(own).collect() }));
        Some(Head { held, ..Head::new(node, instance, applied.id(), &short_root(applied.head.roots())) })
    }

    fn with_followers(&self, own: Head) -> Heads {
        let followers = self.context.followers.snapshot();
        let mut heads = Vec::from_iter(followers.iter().filter(|(_, it)| it.connected && it.acked_at.is_some()).map(
            |(node, it)| {
                // A follower applies a head only if its resources hash to the head's root.
                let is_same = it.ack.applied == SnapshotId { epoch: own.epoch, rev: own.rev };
                let held = describe_held(it).next().map(|first| Held { descriptions: vec![first] });
                Head { held, ..Head::new(node, it.instance, it.ack.applied, if is_same { &own.root } else { "" }) }
            },
        ));
        heads.push(own);
        Heads { heads }
    }
}

#[cfg(test)]
mod tests;
