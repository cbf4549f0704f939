//! Member admission: limits which instance IDs enter gossip.
//!
//! chitchat stores and relays every ID that a message names. A member that invented thousands would fill all messages,
//! and no real metadata would get through.
//!
//! An ID is therefore relayed only after its node has signed metadata for it, and each member may introduce only a few
//! unsigned IDs. The IDs that an honest member introduces are soon signed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId, Deserializable as _, Serializable as _};
use meshgate_identity::NodeName;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Maximum unsigned IDs that one member may introduce. A new node learns of this many members in each round.
const MAX_UNSIGNED: usize = 128;
/// Maximum known incarnations of one node. Old ones stay in gossip's state for a grace period.
const MAX_INCARNATIONS: usize = 64;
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
}

impl MemberAdmission {
    fn ids(&self) -> MutexGuard<'_, AdmittedIds> {
        self.0.lock()
    }

    /// Resets the filter for a new incarnation, which knows only its own ID.
    pub(super) fn begin(&self, own: ChitchatId) {
        *self.ids() = AdmittedIds { signed: HashSet::from([own]), unsigned: HashMap::new() };
    }

    /// Records the IDs that are signed, and forgets those that have left gossip's state, as reported by `held`.
    pub(super) fn learn<'a>(&self, signed: impl Iterator<Item = &'a ChitchatId>, held: impl Fn(&ChitchatId) -> bool) {
        let mut known = self.ids();
        let AdmittedIds { signed: all, unsigned } = &mut *known;
        all.retain(|id| held(id));
        for id in signed {
            if !all.contains(id) {
                all.insert(id.clone());
            }
        }
        unsigned.retain(|id, (_, named)| !all.contains(id) && (held(id) || named.elapsed() < IN_FLIGHT_GRACE));
    }

    /// Removes the IDs that a member may not introduce from its message. Returns the message and the number removed, or
    /// `None` if the message is malformed.
    pub(super) fn admit(&self, from: &NodeName, message: &[u8]) -> Option<(Vec<u8>, usize)> {
        let mut known = self.ids();
        let AdmittedIds { signed, unsigned } = &mut *known;
        let mut named = unsigned.values().filter(|(by, _)| by == from).count();
        filter_digest(message, |id| {
            if signed.contains(id) || unsigned.contains_key(id) {
                return true;
            }
            let lives = signed.iter().chain(unsigned.keys()).filter(|other| other.node_id == id.node_id);
            if named >= MAX_UNSIGNED || lives.count() >= MAX_INCARNATIONS {
                return false;
            }
            named += 1;
            unsigned.insert(id.clone(), (from.clone(), Instant::now()));
            true
        })
    }

    /// Removes unsigned IDs from an outgoing message.
    pub(super) fn filter_outgoing(&self, message: Vec<u8>) -> Vec<u8> {
        let known = self.ids();
        filter_digest(&message, |id| known.signed.contains(id)).map_or(message, |(sifted, _)| sifted)
    }
}

/// The length of the digest that chitchat would send now.
pub(super) fn digest_bytes(chitchat: &Chitchat) -> usize {
    let entry = |id: &ChitchatId| id.serialized_len() + NUMBERS;
    let all: usize = chitchat.node_states().keys().map(entry).sum();
    all.saturating_sub(chitchat.scheduled_for_deletion_nodes().map(entry).sum())
}

/// Filters the IDs in a message's digest. This parses chitchat's wire format, so its version is pinned.
fn filter_digest(message: &[u8], mut keep: impl FnMut(&ChitchatId) -> bool) -> Option<(Vec<u8>, usize)> {
    let (header, mut rest) = message.split_at_checked(HEADER)?;
    if !header.last().is_some_and(|kind| WITH_DIGEST.contains(kind)) {
        return Some((message.to_vec(), 0));
    }
    let count = u16::deserialize(&mut rest).ok()?;
    let (mut kept, mut digest) = (0u16, Vec::with_capacity(message.len()));
    for _ in 0..count {
        let entry = rest;
        let id = ChitchatId::deserialize(&mut rest).ok()?;
        rest = rest.get(NUMBERS..)?;
        if keep(&id) {
            kept += 1;
            digest.extend_from_slice(entry.get(..entry.len() - rest.len())?);
        }
    }
    Some(([header, &kept.to_le_bytes(), &digest, rest].concat(), usize::from(count - kept)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(node: &str, generation: u64) -> ChitchatId {
        ChitchatId::new(node, generation, "127.0.0.1:1".parse().unwrap())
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
        let (admitted, dropped) = guard.admit(&liar, &message(&made_up)).unwrap();
        assert_eq!((admitted, dropped), (message(&made_up[..MAX_UNSIGNED]), 1000 - MAX_UNSIGNED));
        assert_eq!(guard.admit(&liar, &message(&made_up[500..])).unwrap().1, 500);
        // Other members can still introduce IDs.
        let real = [id("own", 1), id("real", 1)];
        assert_eq!(guard.admit(&"honest".into(), &message(&real)).unwrap(), (message(&real), 0));
        // Only signed IDs are relayed.
        assert_eq!(guard.filter_outgoing(message(&real)), message(&real[..1]));
        guard.learn([&real[1]].into_iter(), |_| true);
        assert_eq!(guard.filter_outgoing(message(&[&real, &made_up[..9]].concat())), message(&real));
        // The incarnations of one node are limited too.
        let lives: Vec<_> = (2..1000).map(|generation| id("real", generation)).collect();
        assert_eq!(guard.admit(&"real".into(), &message(&lives)).unwrap().1, 998 - (MAX_INCARNATIONS - 1));
    }

    #[test]
    fn what_can_not_be_read_is_nothing() {
        let guard = MemberAdmission::default();
        let whole = message(&[id("a", 1)]);
        for length in 0..whole.len() - 8 {
            assert!(guard.admit(&"a".into(), &whole[..length]).is_none(), "{length}");
        }
        let without = [0x53, 0xb0, 0, 2, 9];
        assert_eq!(guard.admit(&"a".into(), &without).unwrap(), (without.to_vec(), 0));
    }
}
