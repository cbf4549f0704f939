//! The member list.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Instant;

use meshgate_core::snapshot::feature;
use meshgate_identity::NodeName;

use super::compat;
use super::flags::NodeFlags;
use super::metadata::{LeaderClaim, NodeMetadata};

/// Maximum instances in the member list.
pub const MAX_MEMBERS: usize = meshgate_core::replica::MAX_MEMBERS;

/// One instance of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// Its latest verified metadata.
    pub facts: NodeMetadata,
    /// Whether the failure detector considers it alive.
    pub alive: bool,
    /// The local time of the last change of its metadata or liveness.
    pub last_change: Instant,
    /// The start of its incarnation, in Unix milliseconds by its own clock.
    pub generation: u64,
}

impl Member {
    fn order(&self) -> (&NodeName, Reverse<u64>) {
        (&self.facts.node, Reverse(self.generation))
    }
}

/// All members, ordered by node, with each node's newest instance first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Members {
    members: Vec<Member>,
    /// In the same order.
    extras: Vec<Extras>,
    has_old_heads: bool,
}

/// What a member announces besides its [`NodeMetadata`].
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Extras {
    pub features: Arc<[u32]>,
    pub flags: NodeFlags,
}

impl Members {
    /// Sorts the members into a list.
    #[doc(hidden)]
    pub fn of(mut members: Vec<Member>) -> Self {
        members.sort_by(|a, b| a.order().cmp(&b.order()));
        Members { members, ..Members::default() }
    }

    /// A list of at most [`MAX_MEMBERS`] of these members, each with its extras. Dead members are
    /// dropped first, and older ones before newer ones. Reconcilers are dropped last, because one of them is the leader.
    pub(super) fn bounded(mut all: Vec<(&Member, Extras)>, has_old_heads: bool) -> Self {
        if all.len() > MAX_MEMBERS {
            all.sort_by_key(|(member, _)| (!member.alive, !member.facts.roles.reconciler, Reverse(member.generation)));
            all.truncate(MAX_MEMBERS);
        }
        all.sort_unstable_by_key(|(member, _)| member.order());
        let (members, extras) = all.into_iter().map(|(member, extras)| (member.clone(), extras)).unzip();
        Members { members, extras, has_old_heads }
    }

    /// Whether only the heads of the leader and of this peer's neighbors are current, as in a large mesh.
    pub fn has_old_heads(&self) -> bool {
        self.has_old_heads
    }

    /// A copy in which `update` has changed each member's metadata. It must keep the node's name.
    pub fn updated(&self, mut update: impl FnMut(&mut NodeMetadata)) -> Members {
        let mut copy = self.clone();
        copy.members.iter_mut().for_each(|member| update(&mut member.facts));
        copy
    }

    /// Whether a member supports a [`feature`].
    pub fn supports(&self, member: &Member, feature: u32) -> bool {
        compat::supports(&member.facts, feature)
            .unwrap_or_else(|| self.extras(member).is_some_and(|extras| extras.features.contains(&feature)))
    }

    /// The flags that a member has set.
    pub fn flags(&self, member: &Member) -> NodeFlags {
        self.extras(member).map(|extras| extras.flags).unwrap_or_default()
    }

    fn extras(&self, member: &Member) -> Option<&Extras> {
        self.extras.get(self.members.binary_search_by_key(&member.order(), Member::order).ok()?)
    }

    /// All instances, alive or recently dead.
    pub fn all(&self) -> &[Member] {
        &self.members
    }

    /// The live instances.
    pub fn alive(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.alive)
    }

    /// One instance of each node, chosen as by [`Members::node`].
    pub fn nodes(&self) -> impl Iterator<Item = &Member> {
        self.members.chunk_by(|a, b| a.facts.node == b.facts.node).filter_map(preferred)
    }

    /// The live reconciler that claims leadership with the highest epoch. Only a node's claim about itself counts,
    /// because others may not know yet that a leader has stepped down.
    pub fn leader(&self) -> Option<LeaderClaim> {
        let own_word = |member: &Member| {
            let may = member.alive && member.facts.roles.reconciler;
            member.facts.leader.clone().filter(|claim| may && claim.node == member.facts.node)
        };
        self.nodes().filter_map(own_word).max_by_key(|claim| claim.epoch)
    }

    /// Whether gossip must not slow down: there is a new leader or none, a peer has begun to drain, or there are peers of
    /// the first release, which would take slow heartbeats for failures.
    pub(super) fn is_urgent_after(&self, before: &Members) -> bool {
        let draining = |members: &Members| members.alive().filter(|member| member.facts.draining).count();
        self.leader().is_none_or(|leader| before.leader() != Some(leader))
            || draining(self) > draining(before)
            || self.alive().any(|member| !self.supports(member, feature::TLS_HOSTS))
    }

    /// A node's newest live instance, a ready one first; else its newest.
    pub fn node(&self, node: &NodeName) -> Option<&Member> {
        let first = self.members.partition_point(|member| member.facts.node < *node);
        let others = &self.members[first..];
        preferred(&others[..others.partition_point(|member| member.facts.node == *node)])
    }
}

/// Chooses among a node's instances, given newest first: a ready one, else a live one, else the newest.
fn preferred(instances: &[Member]) -> Option<&Member> {
    let ready = instances.iter().find(|member| member.alive && member.facts.ready);
    ready.or_else(|| instances.iter().find(|member| member.alive)).or(instances.first())
}

#[cfg(test)]
mod tests {
    use meshgate_identity::{InstanceId, NodeIdentity, RunDir};
    use serde_json::{Value, json};

    use super::super::metadata::{self, Incarnation};
    use super::*;

    const LATER_FEATURE: u32 = 999;

    /// Which of three features a peer has whose signed metadata has these fields.
    fn features_of(mut fields: Value) -> [bool; 3] {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let identity = NodeIdentity::issue(&run, "a".into(), InstanceId(1)).unwrap();
        let address = "127.1.0.1:1";
        let mut payload = json!({
            "generation": 7, "gossip": address, "serial": 1, "node": "a", "instance": 1, "tunnel": address,
            "sync": address, "admin": "", "roles": {"gateway": true, "reconciler": false}, "head": [1, 1], "roots": "",
            "ready": true, "draining": false, "version": "", "cert_not_after": 1, "tls_hosts": true,
        });
        payload.as_object_mut().unwrap().append(fields.as_object_mut().unwrap());
        let signed = metadata::sign_payload(&identity, payload.to_string().as_bytes()).unwrap();
        let incarnation = Incarnation { generation: 7, address: address.parse().unwrap() };
        let verified =
            metadata::verify(run.trust(), &metadata::gossip_id(identity.node()), incarnation, &signed).unwrap();
        let member = Member { facts: verified.metadata, alive: true, last_change: Instant::now(), generation: 7 };
        let members = Members::bounded(
            vec![(&member, Extras { features: verified.features.into(), ..Extras::default() })],
            false,
        );
        [feature::TLS_HOSTS, feature::NODE_REPORTS, LATER_FEATURE].map(|it| members.supports(&members.all()[0], it))
    }

    #[test]
    fn a_member_has_the_features_that_it_lists_or_that_its_release_had() {
        assert_eq!(features_of(json!({})), [true, false, false], "0.1.0");
        assert_eq!(features_of(json!({"peer_calls": true})), [true, true, false], "0.2.0");
        assert_eq!(features_of(json!({"peer_calls": true, "features": [21, 62, LATER_FEATURE]})), [true; 3]);
    }
}
