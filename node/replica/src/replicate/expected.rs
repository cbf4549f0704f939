//! Which peers must serve what a leader publishes, and what they acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_identity::NodeName;

use super::acks::{Follower, FollowerMap};
use crate::gossip::{Member, Members};

/// The peers on which something must be live: whoever follows this peer, and every gateway that
/// gossip hears. Not one that gossip has lost: its stream may seem open for a while. Nor one that is
/// no gateway, or whose Node was removed from the cluster: it serves nobody.
#[derive(Debug)]
pub struct Expected {
    /// What each follower acknowledged; `None` for a process that has not followed this one.
    pub peers: BTreeMap<NodeName, Option<Follower>>,
    /// Those were waited for long enough: they are only named any more.
    pub settled: bool,
}

impl Expected {
    /// From those who follow this peer, and those that gossip knows. `nodes` are the cluster's Nodes, where
    /// there are any and they are known.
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
        Expected { peers, settled }
    }
}
