//! Resolves hostname conflicts between HTTPRoutes and GRPCRoutes. If both kinds claim a host on one listener, the older
//! route gets it (`GRPCRoute.spec.hostnames`).
//!
//! Nothing is tracked while there are no GRPCRoutes. Otherwise, a route that changes its hosts visits only the routes
//! of the other kind whose hosts overlap its own.

use std::collections::{BTreeMap, BTreeSet};

use super::candidate::RouteCandidate;
use super::hosts::HostSets;
use crate::collections::HashMap;
use crate::resource::Route;
use crate::snapshot::{Attachment, HostPattern, Key, Kind};

/// A listener: its Gateway's key and its name.
type ListenerKey = (Key, String);

/// The hosts that a route claims on each listener.
type ClaimedHosts = BTreeMap<ListenerKey, BTreeSet<HostPattern>>;

/// The claims of all HTTPRoutes and GRPCRoutes, and their outcomes.
#[derive(Debug, Default)]
pub(crate) struct HostConflicts {
    listeners: HashMap<ListenerKey, ListenerClaims>,
    /// Each route's rank and claims.
    claimed: HashMap<Key, (RouteCandidate, ClaimedHosts)>,
}

/// The claims on one listener. The older route wins, unless it has itself lost to another.
#[derive(Debug, Default)]
struct ListenerClaims {
    hosts: HashMap<RouteCandidate, BTreeSet<HostPattern>>,
    /// The route that each route lost to, or `None` if it did not lose.
    lost_to: HashMap<RouteCandidate, Option<RouteCandidate>>,
    http: KindIndex,
    grpc: KindIndex,
}

/// The routes of one kind, by host.
#[derive(Debug, Default)]
struct KindIndex {
    all: HostSets<RouteCandidate>,
    winners: HostSets<RouteCandidate>,
}

/// The work list of one update: the routes to decide again, and their previous outcomes.
#[derive(Debug, Default)]
struct WorkList {
    open: BTreeSet<RouteCandidate>,
    before: BTreeMap<RouteCandidate, Option<RouteCandidate>>,
    visited: usize,
}

impl HostConflicts {
    /// Indexes HTTPRoutes that were compiled without a GRPCRoute, and so have every listener that they claim.
    pub(crate) fn of_unopposed<'a>(routes: impl Iterator<Item = (&'a Key, &'a Route)>) -> Self {
        let mut conflicts = Self::default();
        for (key, route) in routes {
            let on_gateways = route.attachments.iter().filter(|to| to.gateway.kind == Kind::Gateway);
            conflicts.claim(key, route.created, &on_gateways.cloned().collect::<Vec<_>>());
        }
        conflicts
    }

    /// Returns the route that keeps the route `key` off a listener, if any.
    pub(crate) fn winner(&self, key: &Key, attachment: &Attachment) -> Option<Key> {
        let (candidate, _) = self.claimed.get(key)?;
        let claims = self.listeners.get(&(attachment.gateway.clone(), attachment.listener.clone()))?;
        claims.lost_to.get(candidate)?.as_ref().map(RouteCandidate::key)
    }

    /// Replaces a route's claims. Returns the routes whose outcome changed, and the number of routes visited.
    pub(crate) fn claim(&mut self, key: &Key, created: Option<i64>, wanted: &[Attachment]) -> (BTreeSet<Key>, usize) {
        let candidate = RouteCandidate::new(key, created);
        let mut now = ClaimedHosts::new();
        for attachment in wanted {
            let hosts = now.entry((attachment.gateway.clone(), attachment.listener.clone())).or_default();
            hosts.extend(attachment.hosts.iter().map(|host| host.served.clone()));
        }
        let (was, before) = self.claimed.remove(key).unwrap_or_else(|| (candidate.clone(), ClaimedHosts::new()));
        let (mut changed, mut looked) = (BTreeSet::new(), 0);
        for place in before.keys().chain(now.keys()).collect::<BTreeSet<&ListenerKey>>() {
            if was == candidate && before.get(place) == now.get(place) {
                continue;
            }
            let claims = self.listeners.entry(place.clone()).or_default();
            let mut moves = WorkList::default();
            claims.remove(&was, &mut moves);
            if let Some(hosts) = now.get(place) {
                claims.add(&candidate, hosts, &mut moves);
            }
            claims.resolve(&mut moves);
            looked += moves.visited;
            changed.extend(claims.changed(&moves));
            if claims.hosts.is_empty() {
                self.listeners.remove(place);
            }
        }
        if !now.is_empty() {
            self.claimed.insert(key.clone(), (candidate, now));
        }
        (changed, looked)
    }
}

impl ListenerClaims {
    fn side(&mut self, candidate: &RouteCandidate) -> &mut KindIndex {
        if candidate.kind() == Kind::GrpcRoute { &mut self.grpc } else { &mut self.http }
    }

    fn others(&self, candidate: &RouteCandidate) -> &KindIndex {
        if candidate.kind() == Kind::GrpcRoute { &self.http } else { &self.grpc }
    }

    fn remove(&mut self, candidate: &RouteCandidate, moves: &mut WorkList) {
        let Some(hosts) = self.hosts.remove(candidate) else { return };
        let fate = self.lost_to.remove(candidate).flatten();
        let side = self.side(candidate);
        hosts.iter().for_each(|host| side.all.remove(host, candidate));
        if fate.is_none() {
            hosts.iter().for_each(|host| side.winners.remove(host, candidate));
            self.reopen(candidate, &hosts, moves);
        }
        moves.before.insert(candidate.clone(), fate);
    }

    fn add(&mut self, candidate: &RouteCandidate, hosts: &BTreeSet<HostPattern>, moves: &mut WorkList) {
        self.hosts.insert(candidate.clone(), hosts.clone());
        let side = self.side(candidate);
        hosts.iter().for_each(|host| side.all.insert(host, candidate));
        moves.open.insert(candidate.clone());
    }

    /// Queues the newer overlapping routes of the other kind after `candidate` gained or lost its hosts. Routes that
    /// lost to an even older route are unaffected.
    fn reopen(&self, candidate: &RouteCandidate, hosts: &BTreeSet<HostPattern>, moves: &mut WorkList) {
        for set in hosts.iter().flat_map(|host| self.others(candidate).all.overlapping(host)) {
            for younger in set.range(candidate..) {
                moves.visited += 1;
                let lost = self.lost_to.get(younger).and_then(Option::as_ref);
                if lost.is_none_or(|winner| winner >= candidate) {
                    moves.open.insert(younger.clone());
                }
            }
        }
    }

    /// Decides all queued routes, oldest first, so that every route that one could lose to is already decided.
    fn resolve(&mut self, moves: &mut WorkList) {
        while let Some(candidate) = moves.open.pop_first() {
            moves.visited += 1;
            let Some(hosts) = self.hosts.get(&candidate).cloned() else { continue };
            let winners = hosts.iter().flat_map(|host| self.others(&candidate).winners.overlapping(host));
            let fate = winners.filter_map(BTreeSet::first).filter(|first| **first < candidate).min().cloned();
            let before = self.lost_to.insert(candidate.clone(), fate.clone());
            let (had, has) = (before == Some(None), fate.is_none());
            moves.before.entry(candidate.clone()).or_insert_with(|| before.flatten());
            if had == has {
                continue;
            }
            let winners = &mut self.side(&candidate).winners;
            hosts.iter().for_each(|host| match has {
                true => winners.insert(host, &candidate),
                false => winners.remove(host, &candidate),
            });
            self.reopen(&candidate, &hosts, moves);
        }
    }

    /// Returns the routes whose outcome changed.
    fn changed(&self, moves: &WorkList) -> impl Iterator<Item = Key> {
        let now = |candidate: &RouteCandidate| self.lost_to.get(candidate).and_then(Option::as_ref);
        let changed = moves.before.iter().filter(move |(candidate, before)| before.as_ref() != now(candidate));
        changed.map(|(candidate, _)| candidate.key())
    }
}
