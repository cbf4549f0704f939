//! Determines which peers must serve a leader's snapshot before it counts as live.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_identity::NodeName;

use super::acks::{Follower, FollowerMap};
use crate::gossip::{Member, Members};

/// The peers on which a change must be live: connected followers, and every live gateway in gossip.
///
/// A peer that gossip considers dead is left out, because its stream may look open for a while. So is one that serves
/// no traffic, because it is not a gateway or its Node was deleted.
#[derive(Debug)]
pub struct RequiredAcks {
    /// Each peer's acknowledgement state. `None` if its process has not followed this one.
    pub peers: BTreeMap<NodeName, Option<Follower>>,
    /// Whether the wait for those peers has timed out. They are then only reported, and no longer waited for.
    pub settled: bool,
}

impl RequiredAcks {
    /// Combines the followers with the gossip members. `nodes` holds the Kubernetes Node names, if they are known.
    pub fn new(followers: &FollowerMap, members: &Members, nodes: Option<&BTreeSet<String>>, settled: bool) -> Self {
        let serves = |member: &Member| {
            let has_node = nodes.is_none_or(|nodes| nodes.contains(&*member.facts.node.0));
            member.alive && member.facts.roles.gateway && has_node
        };
        let may_serve = |node: &NodeName| members.node(node).is_none_or(serves);
        let connected = followers.iter().filter(|(node, follower)| follower.connected && may_serve(node));
        let mut peers: BTreeMap<_, _> =
            connected.map(|(node, follower)| (node.clone(), Some(follower.clone()))).collect();
        for member in members.nodes().filter(|member| serves(member)) {
            let (node, instance) = (&member.facts.node, member.facts.instance);
            let known = followers.get(node).filter(|follower| follower.instance == instance);
            peers.entry(node.clone()).or_insert_with(|| known.cloned());
        }
        RequiredAcks { peers, settled }
    }

    /// The first peer that has not reported that it serves a resource as of `head`, or of a later snapshot.
    pub fn first_without(&self, resource: &Key, head: SnapshotId) -> Option<&NodeName> {
        let serves = |follower: &Follower| follower.ack.live >= head && !follower.ack.holds(resource);
        self.peers.iter().find(|(_, follower)| !follower.as_ref().is_some_and(serves)).map(|(node, _)| node)
    }
}
