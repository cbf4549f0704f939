//! Every known member's signed metadata, and whether it is alive.
//!
//! A member's [`Version`] is what the whole mesh agrees on. A higher revision wins, and a suspicion wins within one
//! revision. So a member refutes a suspicion by signing a new revision, which nobody else can do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chitchat::{ChitchatId, Serializable as _};
use meshgate_core::snapshot::feature;
use meshgate_identity::Trust;
use tokio::time::Instant;

use super::members::{Extras, MAX_MEMBERS, Member, Members};
use super::metadata::{self, Envelope, Incarnation, Signed};
use super::metrics::GossipMetrics;

/// How long dead instances are remembered.
pub(super) const GRACE: Duration = Duration::from_secs(120);
/// Maximum known incarnations of one node.
pub(super) const MAX_INCARNATIONS: usize = 64;
/// The number of parts in which two directories are compared.
pub(super) const BUCKETS: usize = 128;
/// How long a refutation counts as recent.
const REFUTATION_MEMORY: Duration = Duration::from_secs(60);
const MAX_ENTRIES: usize = 2 * MAX_MEMBERS;

/// What this peer knows of a member's liveness, and since when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Alive(Instant),
    /// A neighbor has missed its heartbeats. It counts as alive while it still has time to refute that.
    Suspected(Instant),
    /// Only this peer misses its heartbeats, and tells nobody.
    Silent(Instant),
}

/// What peers tell each other about a member, besides its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Version {
    pub revision: u64,
    pub suspected_for: Option<Duration>,
}

/// How far the member list has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    None,
    Heads,
    Members,
}

pub(super) struct Entry {
    pub signed: Signed,
    pub member: Member,
    pub envelope: Envelope,
    pub status: Status,
    /// A hash of its ID.
    pub hash: u64,
    features: Arc<[u32]>,
    refutations: Option<Refutations>,
}

/// A member's refutations, each within [`REFUTATION_MEMORY`] of the one before.
#[derive(Clone, Copy)]
struct Refutations {
    count: u32,
    last: Instant,
}

impl Entry {
    /// `None` if this peer has nothing to say about the member.
    pub(super) fn version(&self, now: Instant) -> Option<Version> {
        let suspected_for = match self.status {
            Status::Alive(_) => None,
            Status::Suspected(since) => Some(now - since),
            Status::Silent(_) => return None,
        };
        Some(Version { revision: self.envelope.revision, suspected_for })
    }

    pub(super) fn supports_neighbors(&self) -> bool {
        self.features.contains(&feature::NEIGHBORS)
    }

    /// How many suspicions the member has lately proved wrong.
    pub(super) fn recent_refutations(&self, now: Instant) -> u32 {
        self.refutations.filter(|it| now - it.last < REFUTATION_MEMORY).map_or(0, |it| it.count)
    }

    pub(super) fn bucket(&self) -> usize {
        self.hash as usize % BUCKETS
    }

    /// Its part of its bucket's hash. Dead members have none, because each peer forgets them at its own time.
    fn fingerprint(&self) -> u64 {
        let is_alive = matches!(self.status, Status::Alive(_));
        if is_alive { hash(&[self.hash.to_le_bytes(), self.envelope.revision.to_le_bytes()].concat()) } else { 0 }
    }
}

pub(super) struct Directory {
    pub own: ChitchatId,
    trust: Trust,
    metrics: GossipMetrics,
    entries: BTreeMap<ChitchatId, Entry>,
    /// Those that are suspected or silent, so that an idle peer need not visit all.
    departed: BTreeSet<ChitchatId>,
    buckets: [u64; BUCKETS],
    /// The members whose versions have changed since they were last taken.
    news: BTreeSet<ChitchatId>,
    /// Since the list was last built.
    pub change: Change,
}

impl Directory {
    pub(super) fn new(own: ChitchatId, trust: Trust, metrics: GossipMetrics) -> Self {
        let (entries, departed, news) = Default::default();
        Directory { own, trust, metrics, entries, departed, buckets: [0; BUCKETS], news, change: Change::None }
    }

    pub(super) fn get(&self, id: &ChitchatId) -> Option<&Entry> {
        self.entries.get(id)
    }

    pub(super) fn supports_neighbors(&self, id: &ChitchatId) -> bool {
        self.get(id).is_some_and(Entry::supports_neighbors)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ChitchatId, &Entry)> {
        self.entries.iter()
    }

    /// The members that count as alive, which includes those that can still refute a suspicion.
    pub(super) fn alive(&self) -> impl Iterator<Item = (&ChitchatId, &Entry)> {
        self.iter().filter(|(_, entry)| entry.member.alive)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// A hash of the live members' versions, for each bucket.
    pub(super) fn buckets(&self) -> &[u64; BUCKETS] {
        &self.buckets
    }

    pub(super) fn last_suspicion(&self) -> Option<Instant> {
        let since = |entry: &Entry| if let Status::Suspected(since) = entry.status { Some(since) } else { None };
        self.departed.iter().filter_map(|id| since(self.get(id)?)).max()
    }

    pub(super) fn has_news(&self) -> bool {
        !self.news.is_empty()
    }

    pub(super) fn take_news(&mut self) -> BTreeSet<ChitchatId> {
        std::mem::take(&mut self.news)
    }

    /// Verifies and stores a member's values, unless newer ones are known. `status` is for a new member or revision.
    /// Returns their envelope if they are genuine.
    pub(super) fn put(&mut self, id: &ChitchatId, signed: Signed, status: Status, now: Instant) -> Option<Envelope> {
        if let Some(entry) = self.get(id).filter(|entry| entry.signed == signed) {
            return Some(entry.envelope);
        }
        let incarnation = Incarnation { generation: id.generation_id, address: id.gossip_advertise_addr };
        let verified = match metadata::verify(&self.trust, &id.node_id, incarnation, &signed) {
            Ok(verified) => verified,
            Err(error) => {
                tracing::debug!(?id, %error, "gossip value ignored");
                self.metrics.ignored(error.reason());
                return None;
            }
        };
        let envelope = verified.envelope;
        let is_outdated = match self.get(id) {
            Some(entry) => envelope.serial < entry.envelope.serial,
            None => !self.make_room(id),
        };
        if is_outdated {
            return Some(envelope);
        }
        let before = self.remove(id);
        let kept = before.as_ref().filter(|before| before.envelope.revision == envelope.revision);
        let alive = before.as_ref().is_some_and(|before| before.member.alive);
        let member =
            Member { facts: verified.metadata, alive, last_change: now.into_std(), generation: incarnation.generation };
        self.change = self.change.max(Change::Heads);
        if kept.is_none() {
            self.news.insert(id.clone());
            self.change = Change::Members;
        }
        let status = kept.map_or(status, |kept| kept.status);
        let refutations = before.as_ref().and_then(|before| match (before.status, status) {
            (Status::Suspected(_), Status::Alive(_)) => {
                Some(Refutations { count: before.recent_refutations(now).saturating_add(1), last: now })
            }
            _ => before.refutations,
        });
        let (hash, features) = (hash(&id.serialize_to_vec()), verified.features.into());
        self.insert(id, Entry { signed, member, envelope, status, hash, features, refutations }, now);
        Some(envelope)
    }

    pub(super) fn set_status(&mut self, id: &ChitchatId, status: Status, now: Instant) {
        let Some(entry) = self.remove(id) else { return };
        if matches!((entry.status, status), (Status::Alive(_), Status::Suspected(_))) {
            self.news.insert(id.clone());
        }
        self.insert(id, Entry { status, ..entry }, now);
    }

    /// Sets the status of each member for which `status` returns one.
    pub(super) fn set_each(&mut self, now: Instant, status: impl Fn(&ChitchatId, &Entry) -> Option<Status>) {
        let changes = Vec::from_iter(self.iter().filter_map(|(id, entry)| Some((id.clone(), status(id, entry)?))));
        changes.into_iter().for_each(|(id, status)| self.set_status(&id, status, now));
    }

    /// Declares dead whoever has not refuted a suspicion within `refutation`, and forgets those that are long dead.
    /// Those that chitchat still `holds` stay, because it may hear from them again.
    pub(super) fn expire(&mut self, now: Instant, refutation: Duration, holds: impl Fn(&ChitchatId) -> bool) {
        let mut forgotten = Vec::new();
        for id in &self.departed {
            let Some(entry) = self.entries.get_mut(id) else { continue };
            let (Status::Alive(since) | Status::Suspected(since) | Status::Silent(since)) = entry.status;
            if now - since >= refutation && set_alive(&mut entry.member, false, now) {
                self.change = Change::Members;
            }
            if now - since >= GRACE && !holds(id) {
                forgotten.push(id.clone());
            }
        }
        for id in forgotten {
            self.remove(&id);
            self.change = Change::Members;
        }
    }

    pub(super) fn members(&self, has_old_heads: bool) -> Members {
        let extras = |entry: &Entry| Extras { features: Arc::clone(&entry.features), flags: entry.envelope.flags };
        let members =
            Members::bounded(self.entries.values().map(|it| (&it.member, extras(it))).collect(), has_old_heads);
        let (listed, alive) = (members.all().len(), members.alive().count());
        self.metrics.over_limit.set(i64::try_from(self.len() - listed).unwrap_or(i64::MAX));
        self.metrics.peers(alive, listed - alive);
        members
    }

    /// Forgets a dead member if the directory, or the node's part of it, is full. Returns whether there is room.
    fn make_room(&mut self, id: &ChitchatId) -> bool {
        let first = ChitchatId::new(id.node_id.clone(), 0, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let is_of_node = |other: &&ChitchatId| other.node_id == id.node_id;
        let dead = if self.entries.range(&first..).map(|(id, _)| id).take_while(is_of_node).count() >= MAX_INCARNATIONS
        {
            self.departed.range(&first..).next().filter(is_of_node)
        } else if self.len() >= MAX_ENTRIES {
            self.departed.first()
        } else {
            return true;
        };
        dead.cloned().and_then(|dead| self.remove(&dead)).is_some()
    }

    fn insert(&mut self, id: &ChitchatId, mut entry: Entry, now: Instant) {
        let alive = match entry.status {
            Status::Alive(_) => true,
            Status::Suspected(_) => entry.member.alive,
            Status::Silent(_) => false,
        };
        if set_alive(&mut entry.member, alive, now) {
            self.change = Change::Members;
        }
        if !matches!(entry.status, Status::Alive(_)) {
            self.departed.insert(id.clone());
        }
        self.buckets[entry.bucket()] ^= entry.fingerprint();
        self.entries.insert(id.clone(), entry);
    }

    fn remove(&mut self, id: &ChitchatId) -> Option<Entry> {
        let entry = self.entries.remove(id)?;
        self.departed.remove(id);
        self.buckets[entry.bucket()] ^= entry.fingerprint();
        Some(entry)
    }
}

/// Returns whether that is a change.
fn set_alive(member: &mut Member, alive: bool, now: Instant) -> bool {
    let is_change = std::mem::replace(&mut member.alive, alive) != alive;
    if is_change {
        member.last_change = now.into_std();
    }
    is_change
}

/// A hash that is the same on all peers.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(blake3::hash(bytes).as_bytes().first_chunk().copied().unwrap_or_default())
}
