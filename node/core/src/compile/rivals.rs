//! HTTPRoutes and GRPCRoutes that want one host of one listener: only the older one gets it
//! (`GRPCRoute.spec.hostnames`).
//!
//! Without GRPCRoutes nothing is kept here. With them, a route that wants other hosts than before
//! costs a look at those of the other kind whose hosts meet its own, and at nobody else.

use std::collections::{BTreeMap, BTreeSet};

use super::hosts::HostSets;
use super::shadows::Entrant;
use crate::collections::HashMap;
use crate::snapshot::{Attachment, HostPattern, Key, Kind};

/// A listener: its Gateway's key and its name.
type Place = (Key, String);

/// What somebody wants of each listener.
type Wishes = BTreeMap<Place, BTreeSet<HostPattern>>;

/// Who wants what.
#[derive(Debug, Default)]
pub(crate) struct Rivals {
    places: HashMap<Place, Claims>,
    /// What an object wants, and as whom.
    claimed: HashMap<Key, (Entrant, Wishes)>,
}

/// What is wanted of one listener. The older one wins, if it lost to nobody itself.
#[derive(Debug, Default)]
struct Claims {
    hosts: HashMap<Entrant, BTreeSet<HostPattern>>,
    /// Who lost against whom; `None` for those who did not lose.
    fates: HashMap<Entrant, Option<Entrant>>,
    http: Side,
    grpc: Side,
}

/// Everybody of one kind, by host.
#[derive(Debug, Default)]
struct Side {
    all: HostSets<Entrant>,
    winners: HostSets<Entrant>,
}

/// Whose fate may be another, and what it was.
#[derive(Debug, Default)]
struct Moves {
    open: BTreeSet<Entrant>,
    before: BTreeMap<Entrant, Option<Entrant>>,
    looked: usize,
}

impl Rivals {
    /// The object that keeps a route from a listener.
    pub(crate) fn winner(&self, key: &Key, attachment: &Attachment) -> Option<Key> {
        let (entrant, _) = self.claimed.get(key)?;
        let claims = self.places.get(&(attachment.gateway.clone(), attachment.listener.clone()))?;
        claims.fates.get(entrant)?.as_ref().map(Entrant::key)
    }

    /// Notes what a route wants now. Returns whose fortune that changes, and how many were looked at.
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

    /// The younger ones of the other kind who meet somebody that has its hosts no more, or only now:
    /// all but those who lost to somebody older.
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

    /// Decides everybody whose fate is open, the oldest first: whom it meets before that is decided.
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

    /// Whose fortune is another than before.
    fn changed(&self, moves: &Moves) -> impl Iterator<Item = Key> {
        let now = |entrant: &Entrant| self.fates.get(entrant).and_then(Option::as_ref);
        let changed = moves.before.iter().filter(move |(entrant, before)| before.as_ref() != now(entrant));
        changed.map(|(entrant, _)| entrant.key())
    }
}
