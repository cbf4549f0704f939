//! The path index of one host. Exact paths are tried first, then regexes, then prefixes from longest to shortest.
//!
//! A route with a more specific hostname precedes all other routes of the host, whatever their paths
//! (`HTTPRoute.spec.hostnames`). The index therefore has one tier per specificity; most hosts have a single tier.

mod few;
mod list;
mod many;
mod rpc;

use std::sync::Arc;

use self::few::Few;
use self::many::Many;
use super::RequestHead;
use super::mismatch::Mismatch;
use super::route::{CompiledMatch, CompiledRule};
use super::rpc::names;
use crate::snapshot::{PathMatch, Specificity};

/// One match of one rule of one route. It is small because a host stores its first candidates inline.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) rule: Arc<CompiledRule>,
    index: u32,
    /// The specificity of the route's own hostname.
    pub(super) declared: Specificity,
    /// The match has no condition but the path, so a lookup need not read the rule.
    path_only: bool,
    kind: PathKind,
}

/// The way in which a match's path is compared with the request path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathKind {
    /// The whole path must be equal.
    Whole,
    /// A prefix that ends at a segment boundary.
    Segments,
    /// A prefix that may end within a segment.
    Text,
    /// A regex or gRPC match.
    Other,
}

impl PathKind {
    fn of(path: &PathMatch) -> Self {
        match path {
            PathMatch::Exact(_) => PathKind::Whole,
            PathMatch::Prefix(_) => PathKind::Segments,
            PathMatch::TextPrefix(_) => PathKind::Text,
            PathMatch::Regex(_) | PathMatch::RegexPrefix(_) | PathMatch::Rpc(_) => PathKind::Other,
        }
    }
}

impl Candidate {
    /// Match number `index` of a rule.
    pub(super) fn new(declared: Specificity, rule: &Arc<CompiledRule>, index: usize) -> Self {
        let compiled = &rule.matches[index];
        let (path_only, reach) = (compiled.is_path_only(), PathKind::of(&compiled.path));
        // No rule has four billion matches.
        let index = u32::try_from(index).unwrap_or(u32::MAX);
        Candidate { rule: Arc::clone(rule), index, declared, path_only, kind: reach }
    }

    /// The match itself.
    pub(super) fn compiled(&self) -> &CompiledMatch {
        &self.rule.matches[self.index as usize]
    }

    /// The first condition that the request fails; `None` if it matches.
    pub(super) fn mismatch(&self, head: &RequestHead<'_>) -> Option<Mismatch<'_>> {
        let compiled = self.compiled();
        let path = match &compiled.path {
            PathMatch::Exact(path) => path == head.path,
            PathMatch::Rpc(_) => {
                names(head.path).is_some_and(|(service, method)| compiled.rpc_matches(service, method))
            }
            _ => prefix_or_regex_matches(self, head.path),
        };
        if path { compiled.failed_condition(head) } else { Some(Mismatch::Path) }
    }

    /// Whether all conditions other than the path match.
    fn conditions_match(&self, head: &RequestHead<'_>) -> bool {
        self.path_only || self.compiled().failed_condition(head).is_none()
    }

    fn is_of_same_route(&self, other: &Candidate) -> bool {
        self.rule.route == other.rule.route
    }
}

/// All matches of one host. Clones share the large parts.
#[derive(Clone, Debug)]
pub(super) enum PathIndex {
    /// The common case: a few exact paths and prefixes.
    Few(Few),
    /// Many paths, or regexes: tiers in order of precedence.
    Many(Vec<Tier>),
}

/// Matches of equally specific hostnames; at least one.
#[derive(Clone, Debug)]
pub(super) struct Tier {
    declared: Specificity,
    paths: Many,
}

impl Default for PathIndex {
    fn default() -> Self {
        PathIndex::Few(Few::default())
    }
}

impl PathIndex {
    /// An index with one candidate.
    pub(super) fn of(candidate: Candidate) -> Self {
        let mut paths = PathIndex::default();
        paths.add(candidate);
        paths
    }

    /// Adds a candidate unless it is already present.
    pub(super) fn add(&mut self, candidate: Candidate) {
        let refused = match self {
            PathIndex::Few(few) => few.add(candidate),
            PathIndex::Many(tiers) => return add(tiers, candidate),
        };
        if let (Err(candidate), PathIndex::Few(few)) = (refused, &mut *self) {
            let mut tiers = Vec::new();
            few.drain().chain([candidate]).for_each(|candidate| add(&mut tiers, candidate));
            *self = PathIndex::Many(tiers);
        }
    }

    /// Removes a candidate of a departing route. Other candidates of that route may be removed with it.
    pub(super) fn remove(&mut self, candidate: &Candidate) {
        match self {
            PathIndex::Few(few) => few.remove(candidate),
            PathIndex::Many(tiers) => {
                if let Ok(at) = tiers.binary_search_by_key(&candidate.declared, |tier| tier.declared) {
                    tiers[at].paths.remove(candidate);
                    if tiers[at].paths.candidates().next().is_none() {
                        tiers.remove(at);
                    }
                }
            }
        }
    }

    /// Whether the index has no candidates.
    pub(super) fn is_empty(&self) -> bool {
        self.candidates().next().is_none()
    }

    /// The highest-precedence candidate that matches the request.
    pub(super) fn find(&self, head: &RequestHead<'_>) -> Option<&Candidate> {
        match self {
            PathIndex::Few(few) => few.find(head),
            PathIndex::Many(tiers) => tiers.iter().find_map(|tier| tier.paths.find(head)),
        }
    }

    /// All candidates that match the request, in no order. It reads every candidate.
    pub(super) fn matching(&self, head: &RequestHead<'_>) -> impl Iterator<Item = &Candidate> {
        self.candidates().filter(|candidate| candidate.mismatch(head).is_none())
    }

    /// The number of candidates.
    pub(super) fn count(&self) -> usize {
        self.candidates().count()
    }

    /// All candidates in order of precedence.
    pub(super) fn sorted(&self) -> Vec<&Candidate> {
        let mut all: Vec<&Candidate> = self.candidates().collect();
        all.sort_by(|a, b| (a.declared, &a.compiled().precedence).cmp(&(b.declared, &b.compiled().precedence)));
        all
    }

    fn candidates(&self) -> Box<dyn Iterator<Item = &Candidate> + '_> {
        match self {
            PathIndex::Few(few) => Box::new(few.candidates()),
            PathIndex::Many(tiers) => Box::new(tiers.iter().flat_map(|tier| tier.paths.candidates())),
        }
    }
}

fn add(tiers: &mut Vec<Tier>, candidate: Candidate) {
    let declared = candidate.declared;
    let at = tiers.binary_search_by_key(&declared, |tier| tier.declared).unwrap_or_else(|at| {
        tiers.insert(at, Tier { declared, paths: Many::default() });
        at
    });
    tiers[at].paths.add(candidate);
}

/// The lookup key of a prefix: no trailing `/`, so the root is the empty string.
fn stem(prefix: &str) -> &str {
    prefix.trim_end_matches('/')
}

/// The first `length` bytes of a path, when a segment ends there.
fn segments(path: &str, length: usize) -> Option<&str> {
    let ends = path.len() == length || path.as_bytes().get(length) == Some(&b'/');
    if ends { path.get(..length) } else { None }
}

/// Whether the candidate's prefix or regex matches the path.
fn prefix_or_regex_matches(candidate: &Candidate, path: &str) -> bool {
    match &candidate.compiled().path {
        PathMatch::Prefix(prefix) => segments(path, stem(prefix).len()) == Some(stem(prefix)),
        PathMatch::TextPrefix(text) => path.starts_with(text),
        _ => candidate.compiled().regex_matches(path),
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, Method};
    use proptest::prelude::*;

    use super::*;
    use crate::resource::Route;
    use crate::snapshot::{HostPattern, HttpMatch, Key, Kind, Rule, Timeouts};
    use crate::table::route::{CompileContext, CompiledRoute};

    fn path_match() -> impl Strategy<Value = PathMatch> {
        let text = prop::collection::vec(prop::sample::select(vec!["a", "b", "long-segment-of-a-path"]), 0..4);
        (text, 0..24u8).prop_map(|(segments, kind)| {
            let path = format!("/{}", segments.join("/"));
            match kind {
                0 => PathMatch::Regex(format!("{path}.*")),
                1..10 => PathMatch::Exact(path),
                10..13 => PathMatch::TextPrefix(path),
                _ => PathMatch::Prefix(path),
            }
        })
    }

    fn route(number: usize, matches: Vec<(PathMatch, bool)>) -> Route {
        let of = |(path, post): (PathMatch, bool)| HttpMatch {
            path,
            method: post.then(|| "POST".to_owned()),
            headers: Vec::new(),
            query: Vec::new(),
        };
        let rule = Rule {
            name: None,
            matches: matches.into_iter().map(of).collect(),
            host: None,
            filters: Vec::new(),
            backends: Vec::new(),
            timeouts: Timeouts::default(),
            retry: None,
            session: None,
            broken: false,
        };
        let created = i64::try_from(number).ok();
        Route {
            ingress: Default::default(),
            generation: 1,
            created,
            attachments: Vec::new(),
            rules: vec![rule],
            needs: Vec::new(),
            policies: Vec::new(),
            pickers: Vec::new(),
        }
    }

    fn candidates(number: usize, matches: Vec<(PathMatch, bool)>) -> Vec<Candidate> {
        let key = Key::new(Kind::HttpRoute, "n", &number.to_string());
        let compiled =
            CompiledRoute::compile(&key, &route(number, matches), CompileContext::standalone(&Default::default()))
                .unwrap();
        let rule = &compiled.rules[0];
        (0..rule.matches.len()).map(|index| Candidate::new(HostPattern::Any.specificity(), rule, index)).collect()
    }

    fn holds(candidate: &Candidate, head: &RequestHead<'_>) -> bool {
        let path = match &candidate.compiled().path {
            PathMatch::Exact(path) => path == head.path,
            _ => prefix_or_regex_matches(candidate, head.path),
        };
        path && candidate.conditions_match(head)
    }

    proptest! {
        /// Both index types find the highest-precedence match, also after removals.
        #[test]
        fn the_first_that_holds_is_found(
            routes in prop::collection::vec(prop::collection::vec((path_match(), any::<bool>()), 1..4), 1..8),
            gone in 0..8usize,
            asked in prop::collection::vec((path_match(), any::<bool>()), 1..6),
        ) {
            let all: Vec<Vec<Candidate>> =
                routes.into_iter().enumerate().map(|(number, matches)| candidates(number, matches)).collect();
            let mut index = PathIndex::default();
            all.iter().flatten().for_each(|candidate| index.add(candidate.clone()));
            all.iter().skip(gone).flatten().for_each(|candidate| index.remove(candidate));
            let mut left: Vec<&Candidate> = all.iter().take(gone).flatten().collect();
            left.sort_by(|a, b| a.compiled().precedence.cmp(&b.compiled().precedence));
            prop_assert_eq!(index.is_empty(), left.is_empty());
            prop_assert_eq!(index.sorted().len(), left.len());
            for (path, post) in asked {
                let (PathMatch::Exact(path)
                | PathMatch::Prefix(path)
                | PathMatch::TextPrefix(path)
                | PathMatch::Regex(path)
                | PathMatch::RegexPrefix(path)) = path
                else {
                    continue;
                };
                let head = RequestHead {
                    host: "h",
                    path: &path,
                    query: None,
                    method: if post { &Method::POST } else { &Method::GET },
                    headers: &HeaderMap::new(),
                    sni: None,
                    verified: None,
                };
                let name = |found: &Candidate| (found.rule.route.clone(), found.index);
                let expected = left.iter().find(|candidate| holds(candidate, &head)).map(|found| name(found));
                prop_assert_eq!(index.find(&head).map(name), expected, "{}", path);
            }
        }
    }
}
