//! Pure projections of the gossip membership for replication, the tunnel and the election.

use std::collections::HashMap;
use std::net::SocketAddr;

use meshgate_core::snapshot::{SnapshotId, feature};
use meshgate_dataplane::proxy::Owners;
use meshgate_identity::NodeName;
use meshgate_replica::gossip::{Member, Members};
use meshgate_replica::replicate::{PeerInfo, PeerView};

/// The peers that replication can get configuration from. A leader that has published in its term follows no peer,
/// because the others only have copies of its own commits.
pub(super) fn peer_view(own: &NodeName, members: &Members) -> PeerView {
    let claim = members.leader();
    let published = |epoch| members.node(own).is_some_and(|member| member.facts.head.epoch >= epoch);
    if claim.as_ref().is_some_and(|claim| claim.node == *own && published(claim.epoch)) {
        return PeerView { leader: Some(own.clone()), peers: Vec::new() };
    }
    let others = members.nodes().filter(|member| member.alive && member.facts.node != *own);
    let info = |member: &Member| PeerInfo {
        node: member.facts.node.clone(),
        address: member.facts.sync,
        head: member.facts.head,
    };
    PeerView { leader: claim.map(|claim| claim.node), peers: others.map(info).collect() }
}

/// The tunnel addresses of the other gateways. Nodes that gossip considers dead are included, because the tunnel has
/// its own liveness detection.
pub(super) fn tunnels(own: &NodeName, members: &Members) -> HashMap<NodeName, SocketAddr> {
    let others = members.nodes().filter(|member| member.facts.roles.gateway && member.facts.node != *own);
    others.map(|member| (member.facts.node.clone(), member.facts.tunnel)).collect()
}

/// The gateways that can own a key, this one included. One that has announced its shutdown does not count as lost.
pub(super) fn owners(members: &Members) -> Owners {
    let can_own = |member: &&Member| {
        let facts = &member.facts;
        facts.roles.gateway && members.supports(member, feature::PEER_CALLS) && facts.ready && !facts.draining
    };
    let (live, lost): (Vec<_>, Vec<_>) = members.nodes().filter(can_own).partition(|member| member.alive);
    let name = |member: &Member| member.facts.node.clone();
    Owners::with_lost(live.into_iter().map(name), lost.into_iter().map(name).collect())
}

/// The standby: the longest-running reconciler other than the leader.
pub(super) fn next_leader(members: &Members) -> Option<NodeName> {
    let leader = members.leader().map(|claim| claim.node);
    let could = |member: &&Member| {
        let facts = &member.facts;
        member.alive && facts.roles.reconciler && !facts.draining && Some(&facts.node) != leader.as_ref()
    };
    let next = members.nodes().filter(could).min_by_key(|member| (member.generation, &member.facts.node));
    next.map(|member| member.facts.node.clone())
}

/// The newest head that live peers announce. A hint: epochs count only from heads that a leader
/// signed.
pub(super) fn newest(members: &Members) -> SnapshotId {
    members.alive().map(|member| member.facts.head).max().unwrap_or_default()
}
