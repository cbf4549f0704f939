//! Resolves hostname conflicts between HTTPRoutes and GRPCRoutes. If both kinds claim a host on one listener, the older
//! route gets it (`GRPCRoute.spec.hostnames`).
//!
//! Nothing is tracked while there are no GRPCRoutes. Otherwise, a route that changes its hosts visits only the routes
//! of the other kind whose hosts overlap its own.

use std::collections::{BTreeMap, BTreeSet};

use super::candidate::Entrant;
use super::hosts::HostSets;
use crate::collections::HashMap;
use crate::snapshot::{Attachment, HostPattern, Key, Kind};

/// A listener: its Gateway's key and its name.
type Place = (Key, String);

/// The hosts that a route claims on each listener.
type Wishes = BTreeMap<Place, BTreeSet<HostPattern>>;

/// The claims of all HTTPRoutes and GRPCRoutes, and their outcomes.
#[derive(Debug, Default)]
pub(crate) struct Rivals {
    places: HashMap<Place, Claims>,
    /// Each route's rank and claims.
    claimed: HashMap<Key, (Entrant, Wishes)>,
}

/// The claims on one listener. The older route wins, unless it has itself lost to another.
#[derive(Debug, Default)]
struct Claims {
    hosts: HashMap<Entrant, BTreeSet<HostPattern>>,
    /// The route that each route lost to, or `None` if it did not lose.
    fates: HashMap<Entrant, Option<Entrant>>,
    http: Side,
    grpc: Side,
}

/// The routes of one kind, by host.
#[derive(Debug, Default)]
struct Side {
    all: HostSets<Entrant>,
    winners: HostSets<Entrant>,
}

/// The work list of one update: the routes to decide again, and their previous outcomes.
#[derive(Debug, Default)]
struct Moves {
    open: BTreeSet<Entrant>,
    before: BTreeMap<Entrant, Option<Entrant>>,
    looked: usize,
}

impl Rivals {
    /// Returns the route that keeps the route `key` off a listener, if any.
    pub(crate) fn winner(&self, key: &Key, attachment: &Attachment) -> Option<Key> {
        let (entrant, _) = self.claimed.get(key)?;
        let claims = self.places.get(&(attachment.gateway.clone(), attachment.listener.clone()))?;
        claims.fates.get(entrant)?.as_ref().map(Entrant::key)
    }

    /// Replaces a route's claims. Returns the routes whose outcome changed, and the number of routes visited.
    pub(crate) fn claim(&mut self, key: &Key, created: Option<i64>, wanted: &[Attachment]) -> (BTreeSet<Key>, usize) {
        let entrant = Entrant::new(key, created);
        let mut now = Wishes::new();
        for attachment in wanted {
            let hosts = now.entry((attachment.gateway.clone(), attachment.listener.clone())).or_default();
            hosts.extend(attachment.hosts.iter().map(|host| host.served.clone()));
        }
        let (was, before) = self.claimed.remove(key).unwrap_or_else(|| (entrant.clone(), Wishes::new()));
        let (mut changed, mut looked) = (BTreeSet::new(), 0);
        for place in before.keys().chain(now.keys()).collect::<BTreeSet<&Place>>() {
            if was == entrant && before.get(place) == now.get(place) {
                continue;
            }
            let claims = self.places.entry(place.clone()).or_default();
            let mut moves = Moves::default();
            claims.leave(&was, &mut moves);
            if let Some(hosts) = now.get(place) {
                claims.come(&entrant, hosts, &mut moves);
            }
            claims.settle(&mut moves);
            looked += moves.looked;
            changed.extend(claims.changed(&moves));
            if claims.hosts.is_empty() {
                self.places.remove(place);
            }
        }
        if !now.is_empty() {
            self.claimed.insert(key.clone(), (entrant, now));
        }
        (changed, looked)
    }
}

impl Claims {
    fn side(&mut self, entrant: &Entrant) -> &mut Side {
        if entrant.kind() == Kind::GrpcRoute { &mut self.grpc } else { &mut self.http }
    }

    fn others(&self, entrant: &Entrant) -> &Side {
        if entrant.kind() == Kind::GrpcRoute { &self.http } else { &self.grpc }
    }

    fn leave(&mut self, entrant: &Entrant, moves: &mut Moves) {
        let Some(hosts) = self.hosts.remove(entrant) else { return };
        let fate = self.fates.remove(entrant).flatten();
        let side = self.side(entrant);
        hosts.iter().for_each(|host| side.all.remove(host, entrant));
        if fate.is_none() {
            hosts.iter().for_each(|host| side.winners.remove(host, entrant));
            self.reopen(entrant, &hosts, moves);
        }
        moves.before.insert(entrant.clone(), fate);
    }

    fn come(&mut self, entrant: &Entrant, hosts: &BTreeSet<HostPattern>, moves: &mut Moves) {
        self.hosts.insert(entrant.clone(), hosts.clone());
        let side = self.side(entrant);
        hosts.iter().for_each(|host| side.all.insert(host, entrant));
        moves.open.insert(entrant.clone());
    }

    /// Queues the newer overlapping routes of the other kind after `entrant` gained or lost its hosts. Routes that lost
    /// to an even older route are unaffected.
    fn reopen(&self, entrant: &Entrant, hosts: &BTreeSet<HostPattern>, moves: &mut Moves) {
        for set in hosts.iter().flat_map(|host| self.others(entrant).all.meeting(host)) {
            for younger in set.range(entrant..) {
                moves.looked += 1;
                let lost = self.fates.get(younger).and_then(Option::as_ref);
                if lost.is_none_or(|winner| winner >= entrant) {
                    moves.open.insert(younger.clone());
                }
            }
        }
    }

    /// Decides all queued routes, oldest first, so that every route that one could lose to is already decided.
    fn settle(&mut self, moves: &mut Moves) {
        while let Some(entrant) = moves.open.pop_first() {
            moves.looked += 1;
            let Some(hosts) = self.hosts.get(&entrant).cloned() else { continue };
            let winners = hosts.iter().flat_map(|host| self.others(&entrant).winners.meeting(host));
            let fate = winners.filter_map(BTreeSet::first).filter(|first| **first < entrant).min().cloned();
            let before = self.fates.insert(entrant.clone(), fate.clone());
            let (had, has) = (before == Some(None), fate.is_none());
            moves.before.entry(entrant.clone()).or_insert_with(|| before.flatten());
            if had == has {
                continue;
            }
            let winners = &mut self.side(&entrant).winners;
            hosts.iter().for_each(|host| match has {
                true => winners.insert(host, &entrant),
                false => winners.remove(host, &entrant),
            });
            self.reopen(&entrant, &hosts, moves);
        }
    }

    /// Returns the routes whose outcome changed.
    fn changed(&self, moves: &Moves) -> impl Iterator<Item = Key> {
        let now = |entrant: &Entrant| self.fates.get(entrant).and_then(Option::as_ref);
        let changed = moves.before.iter().filter(move |(entrant, before)| before.as_ref() != now(entrant));
        changed.map(|(entrant, _)| entrant.key())
    }
}
