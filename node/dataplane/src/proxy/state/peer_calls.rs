//! Calls to other peers, and the choice of the one peer that owns a key.
//!
//! Owners are chosen by rendezvous hashing, so peers with the same member list agree without talking, and a peer that
//! joins or leaves moves only its own keys.

mod rankings;

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use meshgate_core::snapshot::NodeSet;
use meshgate_identity::NodeName;
use meshgate_runtime::timer::within;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::proxy::transport::tunnel::Remote;
use rankings::{Ranking, Rankings};

/// With at most this many peers, ranking them costs about as much as looking a ranking up.
const FEW_PEERS: usize = 32;

/// The subject of a call. Its number is part of the tunnel's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// Borrows tokens of a rate limit.
    RateLimit = 1,
    /// Coordinates a login session.
    Login = 2,
    /// Shares the results of health checks.
    Health = 3,
}

impl Topic {
    /// The topic with this number, if this version knows it.
    pub(crate) fn from_code(code: u8) -> Option<Topic> {
        [Topic::RateLimit, Topic::Login, Topic::Health].into_iter().find(|topic| *topic as u8 == code)
    }

    fn label(self) -> &'static str {
        match self {
            Topic::RateLimit => "rate_limit",
            Topic::Login => "login",
            Topic::Health => "health",
        }
    }
}

/// Why a call has no reply. The other peer may have acted on it all the same.
#[derive(Debug)]
pub(crate) enum CallError {
    /// No reply came in time.
    Timeout,
    /// The peer is unreachable, or it refused the call.
    Failed(String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Timeout => f.write_str("the peer did not reply in time"),
            CallError::Failed(cause) => f.write_str(cause),
        }
    }
}

/// The peers that can own keys, as this peer sees them.
#[derive(Debug, Default)]
pub struct Owners {
    /// Sorted by name, each with the hash of its name.
    live: Vec<(NodeName, u64)>,
    lost: usize,
    /// The names of the lost ones, as far as they are known.
    lost_nodes: Vec<NodeName>,
    /// A hash of `live`.
    fingerprint: u64,
    /// The owners in each node set that is in use. The weak pointer keeps a later set from getting the same address.
    subsets: RwLock<Vec<(Weak<NodeSet>, Arc<Owners>)>>,
}

impl Owners {
    /// `live` are the gateways that serve calls, including this one. `lost` is the number of such gateways that went
    /// silent without shutting down: they have crashed, or are on the other side of a partition.
    pub fn new(live: impl IntoIterator<Item = NodeName>, lost: usize) -> Owners {
        let with_hash = |node: NodeName| {
            let hash = stable_hash(&[node.0.as_bytes()]);
            (node, hash)
        };
        let mut live: Vec<_> = live.into_iter().map(with_hash).collect();
        live.sort_unstable();
        Owners::of_sorted(live, lost)
    }

    fn of_sorted(live: Vec<(NodeName, u64)>, lost: usize) -> Owners {
        let fingerprint = live.iter().fold(0, |all, (_, hash)| mix(all ^ hash));
        Owners { live, lost, fingerprint, ..Owners::default() }
    }

    /// Like [`Self::new`], so that a lost peer counts only for the node sets that have it.
    pub fn with_lost(live: impl IntoIterator<Item = NodeName>, lost_nodes: Vec<NodeName>) -> Owners {
        let owners = Owners::new(live, lost_nodes.len());
        Owners { lost_nodes, ..owners }
    }

    /// The owners that are members of a set.
    fn among(&self, set: &Arc<NodeSet>) -> Arc<Owners> {
        let find = |subsets: &[(Weak<NodeSet>, Arc<Owners>)]| {
            let found = subsets.iter().find(|(known, _)| std::ptr::eq(known.as_ptr(), Arc::as_ptr(set)));
            found.map(|(_, owners)| Arc::clone(owners))
        };
        let known = find(&self.subsets.read().unwrap_or_else(PoisonError::into_inner));
        if let Some(owners) = known {
            return owners;
        }
        let mut subsets = self.subsets.write().unwrap_or_else(PoisonError::into_inner);
        find(&subsets).unwrap_or_else(|| {
            let owners = Arc::new(self.select(set));
            subsets.retain(|(known, _)| known.strong_count() > 0);
            subsets.push((Arc::downgrade(set), Arc::clone(&owners)));
            owners
        })
    }

    fn select(&self, set: &NodeSet) -> Owners {
        let find = |member: &String| self.live.binary_search_by(|(node, _)| (*node.0).cmp(member.as_str())).ok();
        let live = set.members.iter().filter_map(find).map(|at| self.live[at].clone()).collect();
        let lost = self.lost_nodes.iter().filter(|node| set.members.contains(&*node.0)).count();
        Owners::of_sorted(live, lost)
    }

    /// The number of live peers, which is at least this one, and the number of lost ones.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.live.len().max(1), self.lost)
    }

    /// The owner of a hashed key, and the peer that would own it next. It reads all peers.
    fn ranked(&self, key: u64) -> [Option<&NodeName>; 2] {
        self.names(self.rank(key))
    }

    fn rank(&self, key: u64) -> Ranking {
        let (mut first, mut second) = (None, None);
        for (position, (_, hash)) in (0..).zip(&self.live) {
            let candidate = Some((mix(key ^ hash), position));
            if candidate > first {
                second = std::mem::replace(&mut first, candidate);
            } else if candidate > second {
                second = candidate;
            }
        }
        [first, second].map(|ranked| ranked.map(|(_, position)| position))
    }

    fn names(&self, ranking: Ranking) -> [Option<&NodeName>; 2] {
        ranking.map(|position| Some(&self.live.get(position? as usize)?.0))
    }
}

/// The state of this peer's calls. By default it knows no other peer, and so owns every key.
#[derive(Debug, Default)]
pub struct PeerCalls {
    owners: Arc<ArcSwap<Owners>>,
    rankings: Rankings,
    calls: Family<[(&'static str, &'static str); 2], Counter>,
}

impl PeerCalls {
    /// Chooses owners from a list that the caller keeps up to date.
    pub fn new(owners: Arc<ArcSwap<Owners>>) -> PeerCalls {
        PeerCalls { owners, rankings: Rankings::default(), calls: Family::default() }
    }

    /// Replaces the list of owners.
    pub fn set_owners(&self, owners: Owners) {
        self.owners.store(Arc::new(owners));
    }

    /// Whether the node's peer is alive and serves calls.
    pub fn is_owner_candidate(&self, node: &NodeName) -> bool {
        self.owners(None).live.binary_search_by(|(live, _)| live.cmp(node)).is_ok()
    }

    /// Registers the counter of calls.
    pub fn register(&self, registry: &mut Registry) {
        // metrics.md#route-policies: counter by topic, result
        let help = "Calls to other peers. `topic` is `rate_limit`, `login` or `health`; `result` is `ok`, `failed` or \
            `timeout`";
        registry.register("meshgate_peer_calls", help, self.calls.clone());
    }

    /// The owners in a node set, or all.
    pub(super) fn owners(&self, nodes: Option<&Arc<NodeSet>>) -> Guard<Arc<Owners>> {
        let all = self.owners.load();
        let Some(set) = nodes else { return all };
        Guard::from_inner(all.among(set))
    }

    /// The owner of a hashed key that is used again and again, and the peer that would own it next.
    pub(super) fn ranked<'o>(&self, owners: &'o Owners, key: u64) -> [Option<&'o NodeName>; 2] {
        if owners.live.len() <= FEW_PEERS {
            return owners.ranked(key);
        }
        owners.names(self.rankings.get_or_insert(owners.fingerprint, key, || owners.rank(key)))
    }
}

/// The live peer that owns `key`, or `None` if that is this peer, `own`.
pub(crate) fn owner(calls: &PeerCalls, nodes: Option<&Arc<NodeSet>>, own: &NodeName, key: &[u8]) -> Option<NodeName> {
    let owners = calls.owners(nodes);
    let [owner, _] = owners.ranked(stable_hash(&[key]));
    owner.filter(|owner| *owner != own).cloned()
}

/// Sends `body` to another peer and returns its reply. Each has at most 64 KiB.
///
/// # Errors
/// The call failed, or took longer than `timeout`.
pub(crate) async fn call(
    calls: &PeerCalls,
    remote: &dyn Remote,
    node: &NodeName,
    topic: Topic,
    body: Bytes,
    timeout: Duration,
) -> Result<Bytes, CallError> {
    let (label, result) = match within(timeout, remote.call(node, topic as u8, body)).await {
        Some(Ok(reply)) => ("ok", Ok(reply)),
        Some(Err(failure)) => ("failed", Err(CallError::Failed(failure.to_string()))),
        None => ("timeout", Err(CallError::Timeout)),
    };
    calls.calls.get_or_create(&[("topic", topic.label()), ("result", label)]).inc();
    result
}

/// A hash that is the same on all peers and in all versions, and for which a client cannot find a second preimage.
pub(crate) fn stable_hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    hasher.finalize().as_bytes().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// The finalizer of SplitMix64.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn owners(numbers: impl Iterator<Item = u32>) -> Owners {
        Owners::new(numbers.map(|number| NodeName::from(format!("n{number}").as_str())), 0)
    }

    #[test]
    fn keys_spread_evenly_and_only_those_of_a_lost_peer_move() {
        let (all, reversed, without_first) = (owners(0..10), owners((0..10).rev()), owners(1..10));
        let mut owned = HashMap::<&NodeName, u32>::new();
        for key in (0..10_000_u32).map(|key| stable_hash(&[&key.to_be_bytes()])) {
            let [owner, next] = all.ranked(key).map(Option::unwrap);
            assert_eq!(reversed.ranked(key), [Some(owner), Some(next)]);
            assert_eq!(without_first.ranked(key)[0], Some(if &*owner.0 == "n0" { next } else { owner }));
            *owned.entry(owner).or_default() += 1;
        }
        assert!(owned.values().all(|keys| (850..1_150).contains(keys)), "{owned:?}");
        assert_eq!(Owners::default().ranked(1), [None, None]);
    }

    #[test]
    fn a_key_is_ranked_once_among_5000_peers_until_they_change() {
        let calls = PeerCalls::default();
        let key = stable_hash(&[b"client"]);
        let all = owners(0..5000);
        let [owner, next] = calls.ranked(&all, key);
        assert_eq!([owner, next], all.ranked(key));
        // Gossip replaces the list for changes that leave the owners as they are.
        let remembered = calls.rankings.get_or_insert(owners(0..5000).fingerprint, key, || panic!("ranked again"));
        assert_eq!(all.names(remembered), [owner, next]);

        let without_owner = owners((0..5000).filter(|number| *owner.unwrap().0 != format!("n{number}")));
        assert_eq!(calls.ranked(&without_owner, key)[0], next);
    }

    #[test]
    fn the_owners_in_a_node_set_are_selected_once_and_forgotten_with_it() {
        let calls = PeerCalls::default();
        calls.set_owners(owners(0..5000));
        let set_of = |size: usize| {
            let mut set = NodeSet::default();
            set.members = (0..size).map(|number| format!("n{number}")).collect();
            Arc::new(set)
        };
        let set = set_of(2000);
        assert!(Arc::ptr_eq(&calls.owners(Some(&set)), &calls.owners(Some(&set))));
        assert_eq!(calls.owners(Some(&set)).counts(), (2000, 0));
        drop(set);
        assert_eq!(calls.owners(Some(&set_of(7))).counts(), (7, 0));
        assert_eq!(calls.owners(None).subsets.read().unwrap().len(), 1);
    }

    #[test]
    fn the_parts_of_a_key_do_not_run_together() {
        assert_ne!(stable_hash(&[b"ab", b"c"]), stable_hash(&[b"a", b"bc"]));
    }
}
