//! The few members with which a peer of a large mesh gossips, and whose heartbeats it watches.
//!
//! The members form two rings. The near ring is ordered by zone and address, so its traffic stays within a zone. The far
//! ring is ordered by a hash. It carries news across the mesh in about log N steps, and notices when a whole zone fails.
//!
//! Time is counted in this peer's own rounds, so a peer that was stalled accuses nobody of having been silent.
//! A suspicion and its refutation reach every member, so a starved peer, and a neighbor that has refuted one, get more time.

use std::net::SocketAddr;

use chitchat::ChitchatId;
use tokio::time::Instant;

use super::directory::{Directory, Entry};

/// One of the two rings. Its times are in rounds.
#[derive(Debug, PartialEq, Eq)]
struct Ring {
    each_side: usize,
    /// A neighbor is contacted when no heartbeat of it has come for this long.
    contact_after: u32,
    /// The longer time while nothing changes, so that only heartbeats would be exchanged.
    calm_contact_after: u32,
    suspect_after: u32,
}

const NEAR: Ring = Ring { each_side: 4, contact_after: 6, calm_contact_after: 12, suspect_after: 20 };
const FAR: Ring = Ring { each_side: 1, contact_after: 12, calm_contact_after: 18, suspect_after: 30 };
/// The rounds between attempts to reach a silent neighbor.
const RETRY_AFTER: u32 = 4;
/// Of two neighbors, the one with the higher ID waits this much longer, so that they do not both begin.
const TIE_BREAK_DELAY: u32 = 2;
/// The most rounds that a calm peer counts at once. It takes a heartbeat to have come in the first of them, so that it
/// suspects nobody later for having slept.
const MAX_SLEEP: u32 = 3;
/// How many times longer a starved peer waits. It is also the most that a neighbor gains by refuting suspicions.
const MAX_TOLERANCE: u32 = 3;
/// A peer that has heard nobody for this long may be the one that is cut off, and suspects nobody.
const SUSPECT_NOBODY_AFTER: u32 = 5;
/// After this long, it is.
const CUT_OFF_AFTER: u32 = 35;
/// How many times longer the wait can get for a neighbor that only this peer cannot reach.
const MAX_BACKOFF: u32 = 64;
/// When the successor of a dead neighbor is dead too, much of the mesh may be. A peer then watches this many times more
/// of the far ring, up to `MAX_REACH`, and fewer again after `NARROW_AFTER` rounds without a suspicion.
const WIDEN_BY: usize = 4;
const MAX_REACH: usize = 64;
const NARROW_AFTER: u32 = 75;
/// A round contacts one of this many neighbors, or of fewer.
const NEIGHBORS_PER_CONTACT: usize = 10;

struct Neighbor {
    id: ChitchatId,
    ring: &'static Ring,
    silent_for: u32,
    /// The rounds until the next attempt, while its heartbeat is awaited.
    retry_in: Option<u32>,
    /// The neighbor has the lower ID.
    goes_first: bool,
    /// Doubles with each suspicion, until a heartbeat comes.
    backoff: u32,
    was_heard: bool,
}

impl Neighbor {
    fn new(id: ChitchatId, ring: &'static Ring, own: &ChitchatId) -> Self {
        Neighbor { goes_first: id < *own, id, ring, silent_for: 0, retry_in: Some(0), backoff: 1, was_heard: false }
    }

    /// The rounds until it is to be contacted.
    fn contact_in(&self, is_calm: bool) -> u32 {
        let after = if is_calm { self.ring.calm_contact_after } else { self.ring.contact_after };
        let delay = if is_calm { MAX_SLEEP } else { TIE_BREAK_DELAY };
        self.retry_in.unwrap_or((after + if self.goes_first { delay } else { 0 }).saturating_sub(self.silent_for))
    }
}

/// The state of this peer in a round.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// The rounds since the last one that was counted.
    pub passed: u32,
    pub now: Instant,
    pub is_calm: bool,
    pub is_starved: bool,
}

/// What to do in a round.
#[derive(Default)]
pub(super) struct Round {
    pub contacts: Vec<ChitchatId>,
    pub suspects: Vec<ChitchatId>,
    pub is_cut_off: bool,
    /// A neighbor is new, or has not responded to the last contact.
    pub lacks_response: bool,
}

#[derive(Default)]
pub(super) struct Neighbors {
    all: Vec<Neighbor>,
    /// The rounds since any was heard.
    silent_for: u32,
    /// How many times the far ring has been widened, and the rounds since a suspicion last gave cause for that.
    widenings: u32,
    calm_for: u32,
}

impl Neighbors {
    pub(super) fn all(&self) -> impl Iterator<Item = &ChitchatId> {
        self.all.iter().map(|neighbor| &neighbor.id)
    }

    pub(super) fn near(&self) -> impl Iterator<Item = &ChitchatId> {
        self.all.iter().filter(|neighbor| *neighbor.ring == NEAR).map(|neighbor| &neighbor.id)
    }

    /// Those that get news at once. Most of a widened ring may be dead.
    pub(super) fn to_tell(&self) -> impl Iterator<Item = &ChitchatId> {
        let may_listen = move |it: &&Neighbor| it.was_heard || self.widenings == 0 || *it.ring == NEAR;
        self.all.iter().filter(may_listen).map(|neighbor| &neighbor.id)
    }

    fn reach(&self) -> usize {
        FAR.each_side * WIDEN_BY.pow(self.widenings)
    }

    /// Chooses among the live members. A neighbor that stays keeps its history.
    pub(super) fn choose(&mut self, directory: &Directory) {
        let place = |id: &ChitchatId, entry: &Entry| -> (u32, SocketAddr, u64) {
            (entry.envelope.zone, id.gossip_advertise_addr, id.generation_id)
        };
        let near = adjacent(directory, NEAR.each_side, place).map(|id| (id, &NEAR));
        let far = adjacent(directory, self.reach(), |_, entry| entry.hash).map(|id| (id, &FAR));
        let mut before = std::mem::take(&mut self.all);
        for (id, ring) in near.chain(far) {
            if self.all().any(|chosen| chosen == id) {
                continue;
            }
            self.all.push(match before.iter().position(|neighbor| neighbor.id == *id) {
                // Its silence is measured against another limit on the other ring.
                Some(index) if before[index].ring == ring => before.swap_remove(index),
                _ => Neighbor::new(id.clone(), ring, &directory.own),
            });
        }
    }

    /// The rounds that a calm peer may sleep.
    pub(super) fn calm_rounds(&self) -> u32 {
        let responsive = self.all.iter().filter(|neighbor| neighbor.retry_in.is_none());
        responsive.map(|neighbor| neighbor.contact_in(true)).min().unwrap_or(1).clamp(1, MAX_SLEEP)
    }

    /// Counts rounds. `was_heard` tells whose heartbeat has advanced since the last.
    pub(super) fn round(
        &mut self,
        directory: &Directory,
        conditions: Conditions,
        was_heard: impl Fn(&ChitchatId) -> bool,
    ) -> Round {
        let Conditions { passed, now, is_calm, is_starved } = conditions;
        self.silent_for += passed;
        for neighbor in &mut self.all {
            if was_heard(&neighbor.id) {
                neighbor.retry_in = None;
                neighbor.silent_for = 0;
                neighbor.backoff = 1;
                neighbor.was_heard = true;
                self.silent_for = passed - 1;
            }
            neighbor.silent_for += passed;
            neighbor.retry_in = neighbor.retry_in.map(|rounds| rounds.saturating_sub(passed));
        }
        let own_tolerance = if is_starved { MAX_TOLERANCE } else { 1 };
        let mut round = Round {
            is_cut_off: self.silent_for >= CUT_OFF_AFTER * own_tolerance,
            lacks_response: self.all.iter().any(|neighbor| neighbor.retry_in.is_some()),
            ..Round::default()
        };
        let mut has_lost_new = false;
        let is_overdue = |it: &&mut Neighbor| {
            let refutations = directory.get(&it.id).map_or(0, |entry| entry.recent_refutations(now));
            let tolerance = refutations.saturating_add(1).clamp(own_tolerance, MAX_TOLERANCE);
            it.silent_for >= it.ring.suspect_after * it.backoff.max(tolerance)
        };
        for neighbor in self.all.iter_mut().filter(is_overdue).filter(|_| self.silent_for < SUSPECT_NOBODY_AFTER) {
            neighbor.silent_for = 0;
            neighbor.backoff = MAX_BACKOFF.min(2 * neighbor.backoff);
            round.suspects.push(neighbor.id.clone());
            has_lost_new |= !neighbor.was_heard && *neighbor.ring == FAR;
        }
        self.adjust_reach(directory, passed, has_lost_new);
        // The contacted one goes last, so that silent neighbors cannot take all turns.
        for _ in 0..self.all.len().div_ceil(NEIGHBORS_PER_CONTACT) {
            let Some(index) = self.all.iter().position(|neighbor| neighbor.contact_in(is_calm) == 0) else { break };
            let neighbor = self.all.remove(index);
            round.contacts.push(neighbor.id.clone());
            self.all.push(Neighbor { retry_in: Some(RETRY_AFTER), ..neighbor });
        }
        round
    }

    fn adjust_reach(&mut self, directory: &Directory, passed: u32, has_lost_new: bool) {
        let before = self.widenings;
        self.calm_for = self.calm_for.saturating_add(passed);
        if has_lost_new {
            // Neighbors that were chosen together count once.
            self.widenings += u32::from(self.calm_for > NEAR.suspect_after && self.reach() < MAX_REACH);
            self.calm_for = 0;
        } else if self.calm_for >= NARROW_AFTER {
            self.widenings = 0;
        }
        if self.widenings != before {
            self.choose(directory);
        }
    }
}

/// The live members before and after this one in a ring. An earlier process at this one's address cannot be reached.
fn adjacent<K: Ord>(
    directory: &Directory,
    each_side: usize,
    place: impl Fn(&ChitchatId, &Entry) -> K,
) -> impl Iterator<Item = &ChitchatId> {
    let own = &directory.own;
    let others = directory.alive().filter(|(id, _)| id.gossip_advertise_addr != own.gossip_advertise_addr);
    let mut ring = Vec::from_iter(others.map(|(id, entry)| (place(id, entry), id)));
    ring.sort_unstable();
    let own_place = directory.get(own).map(|entry| place(own, entry));
    let before_own = ring.partition_point(|(other, _)| Some(other) < own_place.as_ref());
    ring.rotate_left(before_own);
    if ring.len() > 2 * each_side {
        ring.drain(each_side..ring.len() - each_side);
    }
    ring.into_iter().map(|(_, id)| id)
}
