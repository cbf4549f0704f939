//! Decides who is alive, and whether this peer gossips with all members or with its neighbors only.
//!
//! With all, chitchat carries everything and its failure detector decides. With neighbors, chitchat carries only their
//! heartbeats and heads, and the [directory](super::sync) carries the rest. Peers need not switch at the same moment.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId};
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use super::GossipConfig;
use super::admission::{MAX_DIGEST_BYTES, Scope, digest_entry_bytes};
use super::detector::Detector;
use super::directory::{Change, Directory, Entry, Status};
use super::members::Members;
use super::messages::SyncMessage;
use super::metrics::GossipMetrics;
use super::neighbors::{Conditions, Neighbors};
use super::pace::{NEIGHBORS_HEAD_PAUSE, Pace};
use super::reader::Reader;
use super::sync::DirectorySync;

/// With more live members than this, a peer begins to gossip only with its neighbors.
const NEIGHBORS_ABOVE: usize = 32;
/// It returns to gossip with all at this many, so that a restart of one member does not switch twice.
const ALL_UP_TO: usize = 24;
/// It stays for this long after a suspicion, because more members may have died whom nobody has watched yet.
const SETTLED_AFTER: Duration = Duration::from_secs(15);
/// How long all members must have supported neighbors before a peer is the first to use them. By then the others have
/// seen the last older peer go too, and follow at once.
const UPGRADED_FOR: Duration = Duration::from_secs(30);
/// The rounds between two comparisons of directories.
const COMPARE_EVERY: u64 = 10;
const CALM_COMPARE_EVERY: u64 = 25;
/// A peer is calm after this many rounds without a change, a request, or a neighbor that does not respond.
const CALM_AFTER: u64 = 15;
/// How long a peer counts as starved after a late round. It is enough for every member's heartbeats to arrive again.
const STARVED_FOR: Duration = Duration::from_secs(3);
/// The rounds between two attempts to reach a dead member or a seed.
const PROBE_EVERY: u64 = 5;

pub(super) struct Membership {
    directory: Directory,
    reader: Reader,
    sync: DirectorySync,
    /// `None` while this peer gossips with all members.
    neighbors: Option<Neighbors>,
    detector: Detector,
    seeds: Vec<SocketAddr>,
    /// The seeds and dead members that may be beyond a partition.
    unreached: Vec<SocketAddr>,
    pace: Pace,
    /// Another peer uses neighbors.
    is_invited: bool,
    /// When a member without support for neighbors was last alive.
    older_seen: Option<Instant>,
    has_older: bool,
    rounds: u64,
    /// The round of the last comparison.
    compared: u64,
    /// The last round in which something happened that ends the calm.
    disturbed: u64,
    starved_until: Instant,
    last_round: Instant,
    listed: Instant,
}

impl Membership {
    pub(super) fn new(own: ChitchatId, config: &GossipConfig, metrics: &GossipMetrics, now: Instant) -> Self {
        Membership {
            directory: Directory::new(own, config.identity.trust().clone(), metrics.clone()),
            reader: Reader::new(metrics.clone()),
            sync: DirectorySync::default(),
            neighbors: None,
            detector: Detector::default(),
            seeds: config.seeds.clone(),
            unreached: Vec::new(),
            pace: Pace::default(),
            is_invited: false,
            older_seen: None,
            has_older: false,
            rounds: 0,
            compared: 0,
            disturbed: 0,
            starved_until: now,
            last_round: now,
            listed: now,
        }
    }

    pub(super) fn has_neighbors(&self) -> bool {
        self.neighbors.is_some()
    }

    /// The IDs that chitchat's messages may list, if they are limited.
    pub(super) fn scope(&self, chitchat: &Chitchat) -> Option<Scope> {
        let neighbors = self.neighbors.as_ref()?;
        Some(Scope {
            own: self.directory.own.clone(),
            neighbors: neighbors.all().cloned().collect(),
            near: neighbors.near().cloned().collect(),
            held: chitchat.node_states().keys().cloned().collect(),
        })
    }

    /// Whether a member has signed metadata for this ID.
    pub(super) fn is_signed(&self, id: &ChitchatId) -> bool {
        self.directory.get(id).is_some()
    }

    /// Whether others suspect this peer at this revision.
    pub(super) fn is_suspected(&self, revision: u64) -> bool {
        self.sync.own_suspected >= Some(revision)
    }

    pub(super) fn take_messages(&mut self) -> Vec<(SocketAddr, SyncMessage)> {
        std::mem::take(&mut self.sync.outbox)
    }

    pub(super) fn receive(&mut self, from: SocketAddr, message: SyncMessage, now: Instant) {
        self.is_invited = true;
        if !matches!(message, SyncMessage::Summary(_)) {
            self.disturbed = self.rounds;
        }
        self.sync.receive(&mut self.directory, from, message, now);
    }

    /// Records that this peer has not run when it should have.
    pub(super) fn note_starvation(&mut self, now: Instant) {
        self.starved_until = now + STARVED_FOR;
    }

    fn is_calm(&self) -> bool {
        self.rounds >= self.disturbed + CALM_AFTER
    }

    /// Whether this peer is calm, and begins all of its exchanges itself.
    pub(super) fn may_rest(&self) -> bool {
        self.has_neighbors() && self.is_calm()
    }

    /// The number of rounds until the next one that has anything to do.
    pub(super) fn rounds_to_sleep(&self) -> u32 {
        self.neighbors.as_ref().filter(|_| self.is_calm()).map_or(1, Neighbors::calm_rounds)
    }

    /// Gives the directory to a member that has begun an exchange, but is no neighbor.
    pub(super) fn offer_directory(&mut self, address: SocketAddr) {
        self.sync.compare(&self.directory, address);
    }

    /// Takes in chitchat's state, and offers all news to the neighbors.
    pub(super) fn read(&mut self, chitchat: &mut Chitchat, now: Instant) {
        // With neighbors, a new member is one that has just sent its own values.
        let unknown = if self.has_neighbors() { Status::Alive(now) } else { Status::Silent(now) };
        self.reader.read(chitchat, &mut self.directory, unknown, now);
        let limits = self.pace.limits(now < self.starved_until);
        if !self.has_neighbors() {
            self.detector.apply(chitchat, &self.reader, limits, &mut self.directory, now);
        }
        self.directory.expire(now, limits.refutation, |id| chitchat.node_states().contains_key(id));
        if self.directory.change != Change::None {
            self.disturbed = self.rounds;
        }
        if self.directory.has_news() {
            let to = self.neighbors_to_tell();
            self.sync.offer_news(&mut self.directory, &to, now);
        }
    }

    /// Counts the rounds that have `passed`. Returns the neighbors with which chitchat should begin an exchange.
    pub(super) fn round(&mut self, passed: u32, now: Instant) -> Vec<SocketAddr> {
        let last_round = std::mem::replace(&mut self.last_round, now);
        self.rounds += u64::from(passed);
        self.sync.repeat_requests(&self.directory, now);
        // Each peer tries so rarely that the whole mesh tries each address about once a second.
        if self.rounds % PROBE_EVERY < u64::from(passed) && rand::random_range(0..=self.pace.0) < self.unreached.len() {
            self.unreached.choose(&mut rand::rng()).into_iter().for_each(|to| self.sync.compare(&self.directory, *to));
        }
        let is_suspecting = self.directory.last_suspicion().is_some_and(|at| now - at < SETTLED_AFTER);
        let conditions = Conditions { passed, now, is_calm: self.is_calm(), is_starved: now < self.starved_until };
        let was_heard = |id: &ChitchatId| self.reader.heard(id).is_some_and(|at| at > last_round);
        let Some(neighbors) = &mut self.neighbors else { return Vec::new() };
        let round = neighbors.round(&self.directory, conditions, was_heard);
        if round.lacks_response || is_suspecting || self.sync.has_requests() {
            self.disturbed = self.rounds;
        }
        let is_alive = |entry: &Entry| matches!(entry.status, Status::Alive(_));
        if round.is_cut_off {
            let own = self.directory.own.clone();
            self.directory.set_each(now, |id, entry| (*id != own && is_alive(entry)).then_some(Status::Silent(now)));
        }
        for id in &round.suspects {
            if self.directory.get(id).is_some_and(is_alive) {
                tracing::debug!(?id, "a neighbor is silent; telling the mesh");
                self.directory.set_status(id, Status::Suspected(now), now);
            }
        }
        if self.directory.last_suspicion().is_some() {
            self.neighbors.iter().flat_map(Neighbors::near).for_each(|id| self.sync.warn(&self.directory, id, now));
        }
        if self.rounds >= self.compared + if self.is_calm() { CALM_COMPARE_EVERY } else { COMPARE_EVERY }
            && let Some(id) = round.contacts.iter().find(|id| self.directory.supports_neighbors(id))
        {
            self.compared = self.rounds;
            self.sync.compare(&self.directory, id.gossip_advertise_addr);
        }
        round.contacts.iter().map(|id| id.gossip_advertise_addr).collect()
    }

    /// The member list, if it may have changed and is due. This also chooses the neighbors.
    pub(super) fn members(&mut self, now: Instant) -> Option<Members> {
        let change = self.directory.change;
        let pause = if change == Change::Members { self.pace.read_pause() } else { NEIGHBORS_HEAD_PAUSE };
        if self.has_neighbors() && now - self.listed < pause {
            return None;
        }
        self.directory.change = Change::None;
        if change == Change::Members {
            self.pace = Pace(self.directory.alive().count());
            self.has_older = self.has_older_members();
            self.unreached = self.find_unreached();
        }
        match (self.has_neighbors(), self.wants_neighbors(now)) {
            (false, true) => {
                tracing::info!(members = self.pace.0, "gossiping with neighbors only");
                self.neighbors.insert(Neighbors::default()).choose(&self.directory);
                self.neighbors_to_tell().into_iter().for_each(|to| self.sync.compare(&self.directory, to));
            }
            (true, false) => self.return_to_all(now),
            _ if change == Change::None => return None,
            _ if change == Change::Heads => {}
            _ => self.neighbors.iter_mut().for_each(|neighbors| neighbors.choose(&self.directory)),
        }
        self.listed = now;
        Some(self.directory.members(self.has_neighbors()))
    }

    fn wants_neighbors(&mut self, now: Instant) -> bool {
        if self.has_older {
            self.older_seen = Some(now);
        }
        let is_settled =
            || self.pace.0 == 1 || self.directory.last_suspicion().is_none_or(|at| now - at >= SETTLED_AFTER);
        if self.has_older || self.pace.0 <= ALL_UP_TO && is_settled() {
            self.is_invited = false;
            return false;
        }
        let is_upgraded = self.older_seen.is_none_or(|seen| now - seen >= UPGRADED_FOR);
        self.has_neighbors() || self.is_invited || self.pace.0 > NEIGHBORS_ABOVE && is_upgraded
    }

    /// Whether a live member needs gossip with all. That does not count in a mesh that is too large for it.
    fn has_older_members(&self) -> bool {
        self.directory.alive().any(|(_, entry)| !entry.supports_neighbors())
            && self.directory.alive().map(|(id, _)| digest_entry_bytes(id)).sum::<usize>() <= MAX_DIGEST_BYTES
    }

    fn return_to_all(&mut self, now: Instant) {
        tracing::info!(members = self.pace.0, has_older_peers = self.has_older, "gossiping with all members again");
        let to = self.neighbors_to_tell();
        self.sync.offer_news(&mut self.directory, &to, now);
        self.neighbors = None;
        self.detector = Detector::default();
        self.directory.set_each(now, |_, entry| matches!(entry.status, Status::Alive(_)).then_some(Status::Alive(now)));
    }

    fn neighbors_to_tell(&self) -> Vec<SocketAddr> {
        self.neighbors
            .iter()
            .flat_map(Neighbors::to_tell)
            .filter(|id| self.directory.supports_neighbors(id))
            .map(|id| id.gossip_advertise_addr)
            .collect()
    }

    /// chitchat itself tries these in a mesh that is small or has older members.
    fn find_unreached(&self) -> Vec<SocketAddr> {
        if self.directory.len() <= NEIGHBORS_ABOVE || self.has_older {
            return Vec::new();
        }
        let alive = HashSet::<_>::from_iter(self.directory.alive().map(|(id, _)| id.gossip_advertise_addr));
        let members = self.directory.iter().filter(|(_, entry)| entry.supports_neighbors());
        let all = members.map(|(id, _)| id.gossip_advertise_addr).chain(self.seeds.iter().copied());
        all.filter(|address| !alive.contains(address)).collect()
    }
}
