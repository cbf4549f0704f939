//! Detects matches that never get a request, because an older object has the same match on the same host.
//!
//! All matches are indexed, so a change visits only the matches of the changed object.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use smallvec::SmallVec;

use super::routes::RouteOutput;
use crate::collections::{HashMap, HashSet};
use crate::compile::codes;
use crate::compile::matching::candidate::RouteCandidate;
use crate::compile::matching::regexes::NEVER;
use crate::object::{Finding, ObjectKind, ObjectRef};
use crate::resource::Route;
use crate::snapshot::{HostPattern, HttpMatch, Key, Kind, PathMatch, RouteHost, StringMatch, ValueMatch};

/// Identifies a match on one host of one listener. It is a 128-bit keyed hash, so collisions cannot be forced. Storing
/// the match itself would take most of the memory that a route needs here.
type MatchHash = [u64; 2];

/// An index of the objects that declare each match.
#[derive(Debug, Default)]
pub(crate) struct ShadowIndex {
    /// The candidates for each match, sorted and without duplicates.
    contests: HashMap<MatchHash, SmallVec<[RouteCandidate; 1]>>,
    hasher: RandomState,
}

impl ShadowIndex {
    /// Records a changed route, and adds the routes that may win or lose a match to `affected`. Returns the number of
    /// matches visited.
    pub(crate) fn change(
        &mut self,
        key: &Key,
        old: Option<&Route>,
        new: Option<&Route>,
        affected: &mut BTreeSet<Key>,
    ) -> usize {
        let entered = |route: Option<&Route>| -> HashSet<MatchHash> {
            route.into_iter().flat_map(|route| self.contests_of(route)).map(|(contest, ..)| contest).collect()
        };
        let (mut left, now) = (entered(old), entered(new));
        let [was, is] = [old, new].map(|route| route.map(|route| RouteCandidate::new(key, route.created)));
        let mut looked = left.len() + now.len();
        for contest in now {
            // Most edits leave most matches as they are.
            if !left.remove(&contest) || was != is {
                looked += self.replace(contest, was.as_ref(), is.as_ref(), affected);
            }
        }
        looked + left.into_iter().map(|contest| self.replace(contest, was.as_ref(), None, affected)).sum::<usize>()
    }

    /// Removes one candidate for a match, if present, and adds another. Returns the number of candidates affected.
    fn replace(
        &mut self,
        contest: MatchHash,
        leaves: Option<&RouteCandidate>,
        comes: Option<&RouteCandidate>,
        affected: &mut BTreeSet<Key>,
    ) -> usize {
        let mut entrants = self.contests.remove(&contest).unwrap_or_default();
        let owner = entrants.first().map(RouteCandidate::key);
        entrants.retain(|other| Some(&*other) != leaves);
        if let Some(entrant) = comes
            && let Err(at) = entrants.binary_search(entrant)
        {
            entrants.insert(at, entrant.clone());
        }
        // Each loser's finding names the winner, so a new winner affects all of them.
        let told = if entrants.first().map(RouteCandidate::key) == owner { 0 } else { entrants.len() };
        affected.extend(entrants[..told].iter().map(RouteCandidate::key));
        if !entrants.is_empty() {
            self.contests.insert(contest, entrants);
        }
        told
    }

    /// Returns a finding for each shadowed match of a route. They are unordered and may repeat for each listener; the
    /// caller sorts and deduplicates them.
    pub(crate) fn findings(&self, key: &Key, route: &Route, unit: Option<&RouteOutput>) -> Vec<Finding> {
        let lost = self.contests_of(route).filter_map(|(contest, host, at)| {
            let owner = self.contests.get(&contest)?.first()?.key();
            (owner != *key).then(|| finding(key, &owner, &host.served, at, unit))
        });
        lost.collect()
    }

    /// Returns all matches of a route on all its hosts, each with the host and its rule and match indexes.
    fn contests_of<'a>(&self, route: &'a Route) -> impl Iterator<Item = (MatchHash, &'a RouteHost, (usize, usize))> {
        let places =
            route.attachments.iter().flat_map(|attachment| attachment.hosts.iter().map(move |host| (attachment, host)));
        places.flat_map(move |(attachment, host)| {
            matches(route, host).map(move |(rule, index, one)| {
                let mut hasher = self.hasher.build_hasher();
                (&attachment.gateway, &attachment.listener, host).hash(&mut hasher);
                (path(&one.path), &one.method, sorted(&one.headers), sorted(&one.query)).hash(&mut hasher);
                let first = hasher.finish();
                hasher.write_u8(0);
                ([first, hasher.finish()], host, (rule, index))
            })
        })
    }
}

/// Returns all matches of a route on a host, each with its rule and match indexes.
fn matches<'a>(route: &'a Route, host: &RouteHost) -> impl Iterator<Item = (usize, usize, &'a HttpMatch)> {
    let here = route.rules.iter().enumerate();
    let here = here.filter(move |(_, rule)| rule.host.as_ref().is_none_or(|only| *only == host.served));
    here.flat_map(|(rule, declared)| {
        let live = declared.matches.iter().enumerate().filter(|(_, one)| !never(one));
        live.map(move |(index, one)| (rule, index, one))
    })
}

fn path(path: &PathMatch) -> (u8, Cow<'_, str>) {
    match path {
        PathMatch::Exact(path) => (0, path.into()),
        PathMatch::Prefix(path) => (1, path.trim_end_matches('/').into()),
        PathMatch::Regex(path) => (2, path.into()),
        PathMatch::RegexPrefix(path) => (3, path.into()),
        PathMatch::Rpc(rpc) => (4, format!("{rpc:?}").into()),
        // It conflicts with the segment prefix of the same text, except for paths that extend its last segment.
        PathMatch::TextPrefix(path) => (1, path.into()),
    }
}

/// Returns whether a match contains the placeholder for an invalid regex. Such a match shadows nothing.
fn never(one: &HttpMatch) -> bool {
    let expression = |name: &StringMatch| matches!(name, StringMatch::Regex(pattern) if pattern == NEVER);
    let path = match &one.path {
        PathMatch::Regex(pattern) => pattern == NEVER,
        PathMatch::Rpc(rpc) => rpc.service.iter().chain(&rpc.method).any(expression),
        PathMatch::Exact(_) | PathMatch::Prefix(_) | PathMatch::RegexPrefix(_) | PathMatch::TextPrefix(_) => false,
    };
    path || one.headers.iter().chain(&one.query).any(|value| expression(&value.value))
}

fn sorted(values: &[ValueMatch]) -> Vec<&ValueMatch> {
    let mut sorted = Vec::from_iter(values);
    sorted.sort();
    sorted
}

fn finding(
    loser: &Key,
    owner: &Key,
    host: &HostPattern,
    (rule, index): (usize, usize),
    unit: Option<&RouteOutput>,
) -> Finding {
    let (kind, code, field) = match loser.kind {
        Kind::Ingress => {
            let field = unit.and_then(|unit| unit.fields.get(rule)).cloned().unwrap_or_default();
            (ObjectKind::Ingress, codes::PATH_SHADOWED, field)
        }
        Kind::TlsRoute => (ObjectKind::TlsRoute, codes::MATCH_SHADOWED, "spec.hostnames".to_owned()),
        Kind::TcpRoute => (ObjectKind::TcpRoute, codes::MATCH_SHADOWED, "spec.parentRefs".to_owned()),
        Kind::UdpRoute => (ObjectKind::UdpRoute, codes::MATCH_SHADOWED, "spec.parentRefs".to_owned()),
        kind => {
            let kind = if kind == Kind::GrpcRoute { ObjectKind::GrpcRoute } else { ObjectKind::HttpRoute };
            (kind, codes::MATCH_SHADOWED, format!("spec.rules[{rule}].matches[{index}]"))
        }
    };
    let object = ObjectRef { kind, namespace: loser.namespace.clone(), name: loser.name.clone() };
    let message = format!(
        "{owner} has the same match on host {host} and comes first (age, then name); change or remove one of them"
    );
    code.at(&object, field, message)
}
