//! The member list, built from the gossip values whose signatures verify.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chitchat::{Chitchat, ChitchatId, Heartbeat};
use meshgate_core::snapshot::feature;
use meshgate_identity::{NodeName, Trust};

use super::compat;
use super::metadata::{self, Incarnation, LeaderClaim, NodeMetadata, Signed};
use super::metrics::GossipMetrics;

/// Maximum instances in the member list. It is more than a gossip message can list, so only dead ones are left out.
pub const MAX_MEMBERS: usize = 1200;
/// The gossip keys of a node's metadata and certificate.
pub(super) const METADATA_KEY: &str = "facts";
pub(super) const CERTIFICATE_KEY: &str = "cert";

/// Drops unknown keys from other nodes' states. chitchat sends the node with the most pending updates first, so a
/// member that invented thousands of keys would starve the others.
pub(super) fn drop_surplus(chitchat: &mut Chitchat, metrics: &GossipMetrics) {
    let own = chitchat.self_chitchat_id();
    let others = chitchat.node_states().iter().filter(|(id, _)| *id != own);
    let known = |key: &str| key == METADATA_KEY || key == CERTIFICATE_KEY;
    let bloated = others.filter(|(_, state)| state.key_values_including_deleted().any(|(key, _)| !known(key)));
    let bloated: Vec<ChitchatId> = bloated.map(|(id, _)| id.clone()).collect();
    for id in bloated {
        let Some(state) = chitchat.node_state(&id) else { continue };
        // chitchat replaces a state only with one that looks newer.
        let Some(collected) = state.last_gc_version().checked_add(1) else { continue };
        let (version, all) = (state.max_version(), state.key_values_including_deleted().count());
        let kept = [METADATA_KEY, CERTIFICATE_KEY].into_iter();
        let kept: Vec<_> = kept.filter_map(|key| Some((key.to_owned(), state.get_versioned(key)?.clone()))).collect();
        metrics.surplus.inc_by((all - kept.len()) as u64);
        chitchat.reset_node_state_if_update(&id, kept.into_iter(), version, collected);
    }
}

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
    fn id(&self) -> (NodeName, u64) {
        (self.facts.node.clone(), self.generation)
    }
}

/// All members, ordered by node, with each node's newest instance first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Members {
    members: Vec<Member>,
    /// The features that each instance lists, by its node and generation.
    features: HashMap<(NodeName, u64), Arc<[u32]>>,
}

impl Members {
    /// Sorts the members into a list.
    #[doc(hidden)]
    pub fn of(mut members: Vec<Member>) -> Self {
        members.sort_by(|a, b| (&a.facts.node, b.generation).cmp(&(&b.facts.node, a.generation)));
        Members { members, features: HashMap::new() }
    }

    /// Whether a member supports a [`feature`].
    pub fn supports(&self, member: &Member, feature: u32) -> bool {
        compat::supports(&member.facts, feature)
            .unwrap_or_else(|| self.features.get(&member.id()).is_some_and(|listed| listed.contains(&feature)))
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

/// Truncates the list to `most`. Dead members are dropped first, and older ones before newer ones. Reconcilers are
/// dropped last, because one of them is the leader.
fn truncate(members: &mut Vec<Member>, most: usize) {
    if members.len() > most {
        members.sort_by_key(|member| (!member.alive, !member.facts.roles.reconciler, Reverse(member.generation)));
        members.truncate(most);
    }
}

/// Builds the member list from gossip's state. It caches results, so that each signature is verified once.
#[derive(Default)]
pub(super) struct Reader {
    entries: HashMap<ChitchatId, MemberEntry>,
}

#[derive(Default)]
struct MemberEntry {
    /// The values last seen, whether or not they verified.
    raw: Option<Signed>,
    verified: Option<Member>,
    features: Arc<[u32]>,
    serial: u64,
    /// The newest heartbeat, and when it was first seen.
    heard: Option<(Heartbeat, Instant)>,
}

impl Reader {
    /// Returns the member list, if it may have changed. A live member stays alive for at least `min_silence` after its
    /// last heartbeat.
    pub(super) fn read(
        &mut self,
        chitchat: &Chitchat,
        trust: &Trust,
        min_silence: Duration,
        metrics: &GossipMetrics,
    ) -> Option<Members> {
        // Tokio's clock, which the failure detector also reads.
        let now = tokio::time::Instant::now().into_std();
        let before = self.entries.len();
        let live: std::collections::HashSet<&ChitchatId> = chitchat.live_nodes().collect();
        self.entries.retain(|id, _| chitchat.node_states().contains_key(id));
        let mut changed = self.entries.len() != before;
        for (id, state) in chitchat.node_states() {
            let known = self.entries.entry(id.clone()).or_default();
            if let (Some(facts), Some(certificate)) = (state.get(METADATA_KEY), state.get(CERTIFICATE_KEY)) {
                changed |= known.update(id, facts, certificate, trust, metrics);
            }
            let alive = known.stays_alive(state.heartbeat(), now, min_silence) || live.contains(id);
            if let Some(member) = known.verified.as_mut().filter(|member| member.alive != alive) {
                member.alive = alive;
                member.last_change = now;
                changed = true;
            }
        }
        changed.then(|| self.members(metrics))
    }

    /// The IDs of instances with verified metadata.
    pub(super) fn signed(&self) -> impl Iterator<Item = &ChitchatId> {
        self.entries.iter().filter(|(_, known)| known.verified.is_some()).map(|(id, _)| id)
    }

    fn members(&self, metrics: &GossipMetrics) -> Members {
        let mut members: Vec<Member> = self.entries.values().filter_map(|known| known.verified.clone()).collect();
        let over = members.len().saturating_sub(MAX_MEMBERS);
        metrics.over_limit.set(i64::try_from(over).unwrap_or(i64::MAX));
        truncate(&mut members, MAX_MEMBERS);
        let alive = members.iter().filter(|member| member.alive).count();
        metrics.peers(alive, members.len() - alive);
        let listed = |known: &MemberEntry| Some((known.verified.as_ref()?.id(), Arc::clone(&known.features)));
        Members { features: self.entries.values().filter_map(listed).collect(), ..Members::of(members) }
    }
}

impl MemberEntry {
    /// Records the heartbeat. Returns whether the member was alive, and has been silent for less than `min_silence`.
    fn stays_alive(&mut self, heartbeat: Heartbeat, now: Instant, min_silence: Duration) -> bool {
        let since = self.heard.filter(|(last, _)| *last == heartbeat).map_or(now, |(_, at)| at);
        self.heard = Some((heartbeat, since));
        self.verified.as_ref().is_some_and(|member| member.alive) && now.duration_since(since) < min_silence
    }

    /// Returns whether the values are new.
    fn update(
        &mut self,
        id: &ChitchatId,
        facts: &str,
        certificate: &str,
        trust: &Trust,
        metrics: &GossipMetrics,
    ) -> bool {
        if self.raw.as_ref().is_some_and(|raw| raw.metadata == facts && raw.certificate == certificate) {
            return false;
        }
        let value = Signed { metadata: facts.to_owned(), certificate: certificate.to_owned() };
        let life = Incarnation { generation: id.generation_id, address: id.gossip_advertise_addr };
        match metadata::verify(trust, &id.node_id, life, &value) {
            Ok(verified) if verified.serial >= self.serial => {
                self.serial = verified.serial;
                self.features = verified.features.into();
                let alive = self.verified.as_ref().is_some_and(|member| member.alive);
                let generation = id.generation_id;
                self.verified =
                    Some(Member { facts: verified.metadata, alive, last_change: Instant::now(), generation });
            }
            // A replayed older value. The newer one stays in effect.
            Ok(_) => metrics.ignored("stale"),
            Err(error) => {
                tracing::debug!(?id, %error, "gossip value ignored");
                metrics.ignored(error.reason());
            }
        }
        self.raw = Some(value);
        true
    }
}

#[cfg(test)]
mod tests {
    use meshgate_identity::{InstanceId, NodeIdentity, RunDir};
    use serde_json::{Value, json};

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
        let id = ChitchatId::new(metadata::gossip_id(identity.node()), 7, address.parse().unwrap());
        let metrics = GossipMetrics::default();
        let mut entry = MemberEntry::default();
        entry.update(&id, &signed.metadata, &signed.certificate, run.trust(), &metrics);
        let members = Reader { entries: [(id, entry)].into() }.members(&metrics);
        [feature::TLS_HOSTS, feature::NODE_REPORTS, LATER_FEATURE].map(|it| members.supports(&members.all()[0], it))
    }

    #[test]
    fn a_member_has_the_features_that_it_lists_or_that_its_release_had() {
        assert_eq!(features_of(json!({})), [true, false, false], "0.1.0");
        assert_eq!(features_of(json!({"peer_calls": true})), [true, true, false], "0.2.0");
        assert_eq!(features_of(json!({"peer_calls": true, "features": [21, 62, LATER_FEATURE]})), [true; 3]);
    }
}
