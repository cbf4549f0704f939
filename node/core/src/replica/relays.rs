//! The leader's choice of relays. The first followers that offer it become relays, and each later follower is
//! redirected to one of them, so that the number of the leader's streams does not grow with the mesh.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum number of relays, unless it is configured.
pub const DEFAULT_RELAYS: usize = 128;
/// The maximum number of followers of one relay.
pub const MAX_RELAYED: usize = 1024;
/// A relay in another zone is chosen only if it has this many followers fewer, because traffic between zones costs money.
const OTHER_ZONE_PENALTY: usize = 32;
/// How long a relay gets no followers after one has reported a failure. The leader notices a vanished relay sooner.
const FAILURE_BACKOFF: Duration = Duration::from_secs(15);
/// A follower that has not arrived at its relay after this long is forgotten.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The leader's relays, each named by the ID of its stream. `N` is a node, and `T` the record of a relayed follower.
#[derive(Debug)]
pub struct Relays<N, T> {
    max: usize,
    by_stream: BTreeMap<u64, Relay<N, T>>,
}

#[derive(Debug)]
struct Relay<N, T> {
    node: N,
    zone: String,
    /// Whether it has caught up with the leader once.
    is_ready: bool,
    avoided_until: Option<Instant>,
    /// By ticket.
    followers: BTreeMap<u64, Relayed<T>>,
}

#[derive(Debug)]
struct Relayed<T> {
    record: T,
    /// The time of the redirect, until the follower has arrived.
    redirected_at: Option<Instant>,
}

impl<N: PartialEq, T> Relays<N, T> {
    /// Starts without relays, and accepts at most `max`.
    pub fn new(max: usize) -> Self {
        Relays { max, by_stream: BTreeMap::new() }
    }

    /// Makes a follower a relay if one is lacking, and returns whether it did. A relay is never redirected.
    pub fn accept(&mut self, stream: u64, node: N, zone: &str) -> bool {
        let is_accepted = self.by_stream.len() < self.max && !self.by_stream.contains_key(&stream);
        if is_accepted {
            let relay =
                Relay { node, zone: zone.to_owned(), is_ready: false, avoided_until: None, followers: BTreeMap::new() };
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
    pub fn choose(&self, follower: &N, zone: &str, now: Instant) -> Option<(u64, &N)> {
        let usable = self.by_stream.iter().filter(|(_, relay)| {
            let is_avoided = relay.avoided_until.is_some_and(|until| now < until);
            relay.is_ready && !is_avoided && relay.followers.len() < MAX_RELAYED && relay.node != *follower
        });
        let cost = |relay: &Relay<N, T>| relay.followers.len() + usize::from(relay.zone != zone) * OTHER_ZONE_PENALTY;
        usable.min_by_key(|(_, relay)| cost(relay)).map(|(stream, relay)| (*stream, &relay.node))
    }

    /// Records that a follower is redirected to a relay, where `ticket` identifies it.
    pub fn assign(&mut self, stream: u64, ticket: u64, record: T, now: Instant) {
        let Some(relay) = self.by_stream.get_mut(&stream) else { return };
        relay.followers.retain(|_, follower| follower.redirected_at.is_none_or(|since| now < since + ARRIVAL_TIMEOUT));
        relay.followers.insert(ticket, Relayed { record, redirected_at: Some(now) });
    }

    /// The record of a follower whose message a relay has forwarded. The follower now counts as arrived.
    pub fn arrived(&mut self, stream: u64, ticket: u64) -> Option<&mut T> {
        let follower = self.by_stream.get_mut(&stream)?.followers.get_mut(&ticket)?;
        follower.redirected_at = None;
        Some(&mut follower.record)
    }

    /// Drops the record of a follower that has left its relay.
    pub fn release(&mut self, stream: u64, ticket: u64) {
        if let Some(relay) = self.by_stream.get_mut(&stream) {
            relay.followers.remove(&ticket);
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
        if relays.accept(node, node, zone) {
            relays.set_ready(node);
            return None;
        }
        let (stream, _) = relays.choose(&node, zone, now)?;
        relays.assign(stream, node, (), now);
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
    fn a_relay_gets_no_followers_while_it_is_behind_failing_or_full() {
        let (mut relays, now) = (Relays::new(1), Instant::now());
        assert!(relays.accept(0, 0, "a"));
        assert_eq!(connect(&mut relays, 1, now), None);
        relays.set_ready(0);
        relays.report_failure(0, now);
        assert_eq!(connect(&mut relays, 1, now), None);
        let later = now + FAILURE_BACKOFF;
        assert_eq!((1..2000).filter_map(|node| connect(&mut relays, node, later)).count(), MAX_RELAYED);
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
    fn a_follower_that_never_arrives_is_forgotten() {
        let (mut relays, now) = (Relays::new(1), Instant::now());
        assert_eq!([0, 1, 2].map(|node| connect(&mut relays, node, now)), [None, Some(0), Some(0)]);
        assert!(relays.arrived(0, 1).is_some());
        connect(&mut relays, 3, now + ARRIVAL_TIMEOUT);
        assert_eq!([1, 2, 3].map(|ticket| relays.arrived(0, ticket).is_some()), [true, false, true]);
    }
}
