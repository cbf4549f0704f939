//! The leader's choice of relays. The first followers that offer it become relays, and each later follower is
//! redirected to one of them, so that the number of the leader's streams does not grow with the mesh.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::snapshot::SnapshotId;

/// The maximum number of relays, unless it is configured.
pub const DEFAULT_RELAYS: usize = 128;
/// The maximum number of followers of one relay.
pub const MAX_RELAYED: usize = 1024;
/// A relay in another zone is chosen only if it has this many followers fewer, because traffic between zones costs money.
const OTHER_ZONE_PENALTY: usize = 32;
/// How long a relay gets no followers after one has reported a failure. The leader notices a vanished relay sooner.
const FAILURE_BACKOFF: Duration = Duration::from_secs(15);
/// A redirect is forgotten after this long if its follower has come back to the leader instead of following it.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);
/// Any other redirect is forgotten if its follower has not arrived after this long. A starved follower can be very
/// late, and the leader would never hear from it if it had forgotten its ticket.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(3600);

/// The leader's relays, each named by the ID of its stream. `N` is a node, and `T` the record of a relayed follower.
#[derive(Debug)]
pub struct Relays<N, T> {
    max: usize,
    by_stream: BTreeMap<u64, Relay<N, T>>,
}

/// The versions at the time when a follower connected to the leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct Joined {
    held: SnapshotId,
    head: SnapshotId,
}

impl Joined {
    /// From the follower's version and the leader's.
    pub fn new(held: SnapshotId, head: SnapshotId) -> Self {
        Joined { held, head }
    }

    /// Whether a follower that has applied this version has caught up once.
    pub fn is_reached_by(self, applied: SnapshotId) -> bool {
        applied >= self.head
    }

    /// Whether the follower's log is known to have a version. It got those in between as one merged delta.
    fn has_logged(self, version: SnapshotId) -> bool {
        version == self.held || version >= self.head
    }
}

#[derive(Debug)]
struct Relay<N, T> {
    node: N,
    zone: String,
    joined: Joined,
    /// Whether it has caught up with the leader once.
    is_ready: bool,
    avoided_until: Option<Instant>,
    /// By ticket.
    followers: BTreeMap<u64, Relayed<N, T>>,
    /// The nodes that count as its load, each with its ticket. A node that has come back to the leader does not.
    load: BTreeMap<N, u64>,
}

impl<N: Ord, T> Relay<N, T> {
    fn release(&mut self, ticket: u64) {
        if let Some(Relayed { node, .. }) = self.followers.remove(&ticket)
            && self.load.get(&node) == Some(&ticket)
        {
            self.load.remove(&node);
        }
    }
}

#[derive(Debug)]
struct Relayed<N, T> {
    node: N,
    record: T,
    /// The time of the redirect, until the follower has arrived.
    redirected_at: Option<Instant>,
}

impl<N: Ord + Clone, T> Relays<N, T> {
    /// Starts without relays, and accepts at most `max`.
    pub fn new(max: usize) -> Self {
        Relays { max, by_stream: BTreeMap::new() }
    }

    /// Makes a follower a relay if one is lacking, and returns whether it did. A relay is never redirected.
    pub fn accept(&mut self, stream: u64, node: N, zone: &str, joined: Joined) -> bool {
        let is_accepted = self.by_stream.len() < self.max && !self.by_stream.contains_key(&stream);
        if is_accepted {
            let (zone, followers, load) = (zone.to_owned(), BTreeMap::new(), BTreeMap::new());
            let relay = Relay { node, zone, joined, is_ready: false, avoided_until: None, followers, load };
            self.by_stream.insert(stream, relay);
        }
        is_accepted
    }

    /// Records that a relay has caught up with the leader, so that it can serve followers.
    pub fn set_ready(&mut self, stream: u64) {
        if let Some(relay) = self.by_stream.get_mut(&stream) {
            relay.is_ready = true;
        }
    }

    /// Records that a node has opened a stream to the leader. A peer that has just started does so right after its
    /// redirect if gossip has not told it of the relay. The redirect stays valid, because the stream may be an old one.
    pub fn returned(&mut self, node: &N) {
        for relay in self.by_stream.values_mut() {
            relay.load.remove(node);
        }
    }

    /// Records that a follower found a relay unreachable, silent or late.
    pub fn report_failure(&mut self, stream: u64, now: Instant) {
        if let Some(relay) = self.by_stream.get_mut(&stream) {
            relay.avoided_until = Some(now + FAILURE_BACKOFF);
        }
    }

    /// Forgets a relay whose stream has ended, and drops the records of its followers.
    pub fn remove(&mut self, stream: u64) {
        self.by_stream.remove(&stream);
    }

    /// The stream and the node of the relay to which a follower should go, if any relay can take it.
    ///
    /// With `delta_from`, there is none if that relay may be unable to send a delta from this version. No other relay
    /// is chosen then, because the few that have a version would get all its followers.
    pub fn choose(&self, follower: &N, zone: &str, delta_from: Option<SnapshotId>, now: Instant) -> Option<(u64, &N)> {
        let usable = self.by_stream.iter().filter(|(_, relay)| {
            let is_avoided = relay.avoided_until.is_some_and(|until| now < until);
            relay.is_ready && !is_avoided && relay.followers.len() < MAX_RELAYED && relay.node != *follower
        });
        let cost = |relay: &Relay<N, T>| relay.load.len() + usize::from(relay.zone != zone) * OTHER_ZONE_PENALTY;
        let (stream, relay) = usable.min_by_key(|(_, relay)| cost(relay))?;
        delta_from.is_none_or(|version| relay.joined.has_logged(version)).then_some((*stream, &relay.node))
    }

    /// Records that a follower is redirected to a relay, where `ticket` identifies it.
    pub fn assign(&mut self, stream: u64, ticket: u64, node: N, record: T, now: Instant) {
        let Some(relay) = self.by_stream.get_mut(&stream) else { return };
        let is_lost = |(ticket, follower): &(&u64, &Relayed<N, T>)| {
            let timeout =
                || if relay.load.get(&follower.node) == Some(*ticket) { ARRIVAL_TIMEOUT } else { UNUSED_TIMEOUT };
            follower.redirected_at.is_some_and(|at| now >= at + timeout())
        };
        let lost = Vec::from_iter(relay.followers.iter().filter(is_lost).map(|(ticket, _)| *ticket));
        lost.into_iter().for_each(|ticket| relay.release(ticket));
        relay.load.insert(node.clone(), ticket);
        relay.followers.insert(ticket, Relayed { node, record, redirected_at: Some(now) });
    }

    /// The record of a follower whose message a relay has forwarded. The follower now counts as arrived.
    pub fn arrived(&mut self, stream: u64, ticket: u64) -> Option<&mut T> {
        let relay = self.by_stream.get_mut(&stream)?;
        let follower = relay.followers.get_mut(&ticket)?;
        if follower.redirected_at.take().is_some() {
            relay.load.insert(follower.node.clone(), ticket);
        }
        Some(&mut follower.record)
    }

    /// Drops the record of a follower that has left its relay.
    pub fn release(&mut self, stream: u64, ticket: u64) {
        if let Some(relay) = self.by_stream.get_mut(&stream) {
            relay.release(ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONES: [&str; 3] = ["a", "b", "c"];

    /// Connects a node as the leader would. Returns its relay, or `None` if it follows the leader.
    fn connect(relays: &mut Relays<u64, ()>, node: u64, now: Instant) -> Option<u64> {
        let zone = ZONES[node as usize % ZONES.len()];
        if relays.accept(node, node, zone, Joined::default()) {
            relays.set_ready(node);
            return None;
        }
        let (stream, _) = relays.choose(&node, zone, None, now)?;
        relays.assign(stream, node, node, (), now);
        Some(stream)
    }

    #[test]
    fn five_thousand_followers_are_spread_evenly_within_their_zones() {
        let (mut relays, now) = (Relays::new(DEFAULT_RELAYS), Instant::now());
        let placed = Vec::from_iter((0..5000).map(|node| (node, connect(&mut relays, node, now))));
        assert_eq!(placed.iter().filter(|(_, relay)| relay.is_none()).count(), DEFAULT_RELAYS);
        assert!(placed.iter().all(|(node, relay)| relay.is_none_or(|relay| relay % 3 == node % 3)));
        assert!(relays.by_stream.values().all(|relay| (37..=39).contains(&relay.followers.len())));
    }

    #[test]
    fn a_redirect_that_was_not_followed_is_no_load() {
        let (mut relays, now) = (Relays::new(2), Instant::now());
        assert_eq!([0, 3].map(|node| connect(&mut relays, node, now)), [None, None]);
        for node in [6, 9, 12, 15] {
            for ticket in [node + 1, node + 2] {
                relays.returned(&node);
                let (stream, _) = relays.choose(&node, "a", None, now).unwrap();
                relays.assign(stream, ticket, node, (), now);
            }
        }
        let followed = |stream| [8, 11, 14, 17].iter().filter(|it| relays.arrived(stream, **it).is_some()).count();
        assert_eq!([0, 3].map(followed), [2, 2]);
    }

    #[test]
    fn a_relay_gets_no_followers_while_it_is_behind_failing_or_full() {
        let (mut relays, now) = (Relays::new(1), Instant::now());
        assert!(relays.accept(0, 0, "a", Joined::default()));
        assert_eq!(connect(&mut relays, 1, now), None);
        relays.set_ready(0);
        relays.report_failure(0, now);
        assert_eq!(connect(&mut relays, 1, now), None);
        let later = now + FAILURE_BACKOFF;
        assert_eq!((1..2000).filter_map(|node| connect(&mut relays, node, later)).count(), MAX_RELAYED);
    }

    #[test]
    fn a_delta_is_left_only_to_a_relay_that_has_had_its_base() {
        let (mut relays, now) = (Relays::<_, ()>::new(1), Instant::now());
        let version = |rev| SnapshotId { epoch: 1, rev };
        relays.accept(0, 0, "a", Joined::new(version(2), version(4)));
        relays.set_ready(0);
        let is_redirected = |rev| relays.choose(&1, "a", Some(version(rev)), now).is_some();
        assert_eq!([1, 2, 3, 4, 5].map(is_redirected), [false, true, false, true, true]);
    }

    #[test]
    fn the_next_follower_replaces_a_relay_that_has_left() {
        let (mut relays, now) = (Relays::new(1), Instant::now());
        assert_eq!([0, 1].map(|node| connect(&mut relays, node, now)), [None, Some(0)]);
        relays.remove(0);
        assert!(relays.arrived(0, 1).is_none());
        assert_eq!([1, 0].map(|node| connect(&mut relays, node, now)), [None, Some(1)]);
    }

    #[test]
    fn a_late_follower_is_recognized_unless_it_has_come_back_to_the_leader() {
        let (mut relays, now) = (Relays::new(1), Instant::now());
        assert_eq!([0, 1, 2].map(|node| connect(&mut relays, node, now)), [None, Some(0), Some(0)]);
        relays.returned(&2);
        connect(&mut relays, 3, now + UNUSED_TIMEOUT);
        assert_eq!([1, 2].map(|ticket| relays.arrived(0, ticket).is_some()), [true, false]);
    }

    #[test]
    fn a_follower_that_never_arrives_is_forgotten() {
        let (mut relays, now) = (Relays::new(1), Instant::now());
        assert_eq!([0, 1, 2].map(|node| connect(&mut relays, node, now)), [None, Some(0), Some(0)]);
        assert!(relays.arrived(0, 1).is_some());
        connect(&mut relays, 3, now + ARRIVAL_TIMEOUT);
        assert_eq!([1, 2, 3].map(|ticket| relays.arrived(0, ticket).is_some()), [true, false, true]);
    }
}
