//! Member admission: limits which instance IDs enter gossip.
//!
//! chitchat stores and relays every ID that a message names. A member that invented thousands would fill all messages,
//! and no real metadata would get through.
//!
//! An ID is therefore relayed only after its node has signed metadata for it, and each member may introduce only a few
//! unsigned IDs. The IDs that an honest member introduces are soon signed.
//!
//! A peer that gossips only with its neighbors also keeps all other IDs out of chitchat, in both directions.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId, Deserializable as _, Serializable as _};
use meshgate_identity::NodeName;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::directory::MAX_INCARNATIONS;

/// Maximum unsigned IDs that one member may introduce. A new node learns of this many members in each round.
const MAX_UNSIGNED: usize = 128;
/// Gossip restarts when the digest exceeds this length, because it would soon not fit in a message.
pub(super) const MAX_DIGEST_BYTES: usize = 60 * 1024;
/// A peer with neighbors lets chitchat learn of other senders only while that holds fewer IDs than this, which fit in a digest.
const MAX_HELD: usize = 640;
/// How long an admitted ID may take to appear in gossip's state.
const IN_FLIGHT_GRACE: Duration = Duration::from_secs(5);
/// Length of a message's magic number, version and type.
const HEADER: usize = 4;
/// The message types that carry a digest of IDs.
const WITH_DIGEST: [u8; 2] = [0, 1];
/// Length of the heartbeat and the two versions that follow each ID in a digest.
const NUMBERS: usize = 24;

/// Filters the IDs in gossip messages. The runner and the transport share it.
#[derive(Clone, Default)]
pub(super) struct MemberAdmission(Arc<Mutex<AdmittedIds>>);

#[derive(Default)]
struct AdmittedIds {
    signed: HashSet<ChitchatId>,
    /// Unsigned IDs, with the member that first named each one and the time.
    unsigned: HashMap<ChitchatId, (NodeName, Instant)>,
    scope: Option<Scope>,
}

/// The IDs that concern a peer with neighbors.
pub(super) struct Scope {
    pub own: ChitchatId,
    pub neighbors: Vec<ChitchatId>,
    /// The neighbors that share many neighbors with this peer, so that it pays to relay heartbeats among them.
    pub near: Vec<ChitchatId>,
    /// All that chitchat holds, which includes former neighbors.
    pub held: Vec<ChitchatId>,
}

/// A message after filtering.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Admitted {
    pub message: Vec<u8>,
    /// The number of IDs that the sender may not introduce.
    pub surplus: usize,
    /// This peer has neighbors, and the sender is not among them.
    pub is_from_non_neighbor: bool,
}

impl MemberAdmission {
    fn ids(&self) -> MutexGuard<'_, AdmittedIds> {
        self.0.lock()
    }

    /// Resets the filter for a new incarnation, which knows only its own ID.
    pub(super) fn begin(&self, own: ChitchatId) {
        *self.ids() = AdmittedIds { signed: HashSet::from([own]), ..AdmittedIds::default() };
    }

    /// Records which of the IDs that gossip's state holds are signed, and forgets the others.
    pub(super) fn learn<'a>(
        &self,
        signed: impl Iterator<Item = &'a ChitchatId>,
        held: impl Fn(&ChitchatId) -> bool,
        scope: Option<Scope>,
    ) {
        let mut known = self.ids();
        known.scope = scope;
        let AdmittedIds { signed: all, unsigned, .. } = &mut *known;
        all.retain(|id| held(id));
        for id in signed {
            if !all.contains(id) {
                all.insert(id.clone());
            }
        }
        unsigned.retain(|id, (_, named)| !all.contains(id) && (held(id) || named.elapsed() < IN_FLIGHT_GRACE));
    }

    /// Removes the IDs that a member may not introduce from its message. Returns `None` if the message is malformed.
    pub(super) fn admit(&self, node: &NodeName, from: SocketAddr, message: &[u8]) -> Option<Admitted> {
        let mut known = self.ids();
        let AdmittedIds { signed, unsigned, scope } = &mut *known;
        let mut named = unsigned.values().filter(|(by, _)| by == node).count();
        let (mut surplus, mut is_from_non_neighbor) = (0, false);
        let keep = |id: &ChitchatId| {
            if let Some(scope) = scope.as_ref().filter(|scope| *id != scope.own && !scope.neighbors.contains(id)) {
                // An older peer can make itself known only through chitchat.
                let is_sender = id.gossip_advertise_addr == from;
                is_from_non_neighbor |= is_sender;
                if !is_sender || scope.held.len() >= MAX_HELD {
                    return false;
                }
            }
            if signed.contains(id) || unsigned.contains_key(id) {
                return true;
            }
            let lives = signed.iter().chain(unsigned.keys()).filter(|other| other.node_id == id.node_id);
            if named >= MAX_UNSIGNED || lives.count() >= MAX_INCARNATIONS {
                surplus += 1;
                return false;
            }
            named += 1;
            unsigned.insert(id.clone(), (node.clone(), Instant::now()));
            true
        };
        // Without these, chitchat would send the values of every ID that the sender has left out.
        let complete = scope.iter().flat_map(|scope| scope.held.iter().filter(|id| **id != scope.own));
        let message = filter_digest(message, keep, complete.collect())?;
        Some(Admitted { message, surplus, is_from_non_neighbor })
    }

    /// Removes the IDs from an outgoing message that are unsigned, or of no concern to its receiver.
    pub(super) fn filter_outgoing(&self, to: SocketAddr, message: Vec<u8>) -> Vec<u8> {
        let known = self.ids();
        let is_to_near = known.scope.iter().flat_map(|scope| &scope.near).any(|id| id.gossip_advertise_addr == to);
        let is_in_scope = |id: &ChitchatId, scope: &Scope| {
            *id == scope.own || id.gossip_advertise_addr == to || is_to_near && scope.near.contains(id)
        };
        let keep =
            |id: &ChitchatId| known.signed.contains(id) && known.scope.as_ref().is_none_or(|it| is_in_scope(id, it));
        filter_digest(&message, keep, HashSet::new()).unwrap_or(message)
    }
}

pub(super) fn digest_entry_bytes(id: &ChitchatId) -> usize {
    id.serialized_len() + NUMBERS
}

/// The length of the digest that chitchat would send now.
pub(super) fn digest_bytes(chitchat: &Chitchat) -> usize {
    let all: usize = chitchat.node_states().keys().map(digest_entry_bytes).sum();
    all.saturating_sub(chitchat.scheduled_for_deletion_nodes().map(digest_entry_bytes).sum())
}

/// Filters the IDs in a message's digest. Those in `complete` that it then lacks are added as if the sender had all their
/// values. This parses chitchat's wire format, so its version is pinned.
fn filter_digest(
    message: &[u8],
    mut keep: impl FnMut(&ChitchatId) -> bool,
    mut complete: HashSet<&ChitchatId>,
) -> Option<Vec<u8>> {
    let (header, mut rest) = message.split_at_checked(HEADER)?;
    if !header.last().is_some_and(|kind| WITH_DIGEST.contains(kind)) {
        return Some(message.to_vec());
    }
    let count = u16::deserialize(&mut rest).ok()?;
    let (mut kept, mut digest) = (0, Vec::with_capacity(message.len()));
    for _ in 0..count {
        let entry = rest;
        let id = ChitchatId::deserialize(&mut rest).ok()?;
        rest = rest.get(NUMBERS..)?;
        if keep(&id) {
            kept += 1;
            complete.remove(&id);
            digest.extend_from_slice(entry.get(..entry.len() - rest.len())?);
        }
    }
    for id in &complete {
        id.serialize(&mut digest);
        // No heartbeat, and the highest versions.
        [0, u64::MAX, u64::MAX].iter().for_each(|number| number.serialize(&mut digest));
    }
    Some([header, &u16::try_from(kept + complete.len()).ok()?.to_le_bytes(), &digest, rest].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    fn id(node: &str, generation: u64) -> ChitchatId {
        ChitchatId::new(node, generation, ADDRESS)
    }

    impl MemberAdmission {
        fn filtered(&self, node: &NodeName, message: &[u8]) -> Option<(Vec<u8>, usize)> {
            self.admit(node, ADDRESS, message).map(|admitted| (admitted.message, admitted.surplus))
        }
    }

    fn message(ids: &[ChitchatId]) -> Vec<u8> {
        let mut message = vec![0x53, 0xb0, 0, 0];
        (ids.len() as u16).serialize(&mut message);
        for id in ids {
            id.serialize(&mut message);
            message.extend([7; NUMBERS]);
        }
        message.extend(b"the rest");
        message
    }

    #[test]
    fn a_member_names_few_ids_that_nobody_signed_for() {
        let guard = MemberAdmission::default();
        guard.begin(id("own", 1));
        let made_up: Vec<_> = (0..1000).map(|index| id(&index.to_string(), 1)).collect();
        let liar = NodeName::from("liar");
        let (admitted, dropped) = guard.filtered(&liar, &message(&made_up)).unwrap();
        assert_eq!((admitted, dropped), (message(&made_up[..MAX_UNSIGNED]), 1000 - MAX_UNSIGNED));
        assert_eq!(guard.filtered(&liar, &message(&made_up[500..])).unwrap().1, 500);
        // Other members can still introduce IDs.
        let real = [id("own", 1), id("real", 1)];
        assert_eq!(guard.filtered(&"honest".into(), &message(&real)).unwrap(), (message(&real), 0));
        // Only signed IDs are relayed.
        assert_eq!(guard.filter_outgoing(ADDRESS, message(&real)), message(&real[..1]));
        guard.learn([&real[1]].into_iter(), |_| true, None);
        assert_eq!(guard.filter_outgoing(ADDRESS, message(&[&real, &made_up[..9]].concat())), message(&real));
        // The incarnations of one node are limited too.
        let lives: Vec<_> = (2..1000).map(|generation| id("real", generation)).collect();
        assert_eq!(guard.filtered(&"real".into(), &message(&lives)).unwrap().1, 998 - (MAX_INCARNATIONS - 1));
    }

    #[test]
    fn what_can_not_be_read_is_nothing() {
        let guard = MemberAdmission::default();
        let whole = message(&[id("a", 1)]);
        for length in 0..whole.len() - 8 {
            assert!(guard.filtered(&"a".into(), &whole[..length]).is_none(), "{length}");
        }
        let without = [0x53, 0xb0, 0, 2, 9];
        assert_eq!(guard.filtered(&"a".into(), &without).unwrap(), (without.to_vec(), 0));
    }
}
