//! The result of routing a request: the matched rule and its action.

use super::Table;
use super::action::Action;
use super::path::Candidate;
use crate::filter::MatchedPath;
use crate::snapshot::{HostPattern, Key, PathMatch, Specificity};

/// The rule that matched.
#[derive(Clone, Copy, Debug)]
pub struct Matched<'t> {
    /// The listener's name.
    pub listener: &'t str,
    /// The route.
    pub route: &'t Key,
    /// The rule's action.
    pub action: &'t Action,
    pub(super) by: &'t Candidate,
}

impl<'t> Matched<'t> {
    pub(super) fn new(listener: &'t str, by: &'t Candidate) -> Self {
        Matched { listener, route: &by.rule.route, action: &by.rule.action, by }
    }

    /// Index of the rule in the route.
    pub fn rule(&self) -> usize {
        self.by.rule.number
    }

    /// The generation of the route; 0 for a rule that no route declares.
    pub fn generation(&self) -> u64 {
        self.by.rule.generation
    }

    /// How the path was matched, for rewrites.
    pub fn path(&self) -> MatchedPath<'t> {
        self.by.compiled().matched()
    }

    /// The path of the match, as the route declares it.
    pub(crate) fn declared_path(&self) -> &'t PathMatch {
        &self.by.compiled().path
    }

    /// Returns a copy that can outlive the table.
    pub fn owned(&self) -> OwnedMatch {
        OwnedMatch(self.by.clone())
    }

    /// Whether the route names the request's host exactly, and not by a wildcard.
    pub fn names_host(&self) -> bool {
        self.by.declared == HostPattern::Exact(String::new()).specificity()
    }

    /// Whether `other`, a rule for the same host, is trusted to act for this one. That is so if both are in the same
    /// namespace, or if their routes declare equally specific hostnames. A route with a wider or narrower hostname
    /// could belong to any tenant.
    pub fn trusts(&self, other: &Matched<'_>) -> bool {
        self.route.namespace == other.route.namespace || self.by.declared == other.by.declared
    }
}

impl Table {
    /// How narrowly a rule's route names the host of its request: by its own hostname, or by the only hostname of its
    /// listeners. Returns `None` for a rule that the table has made itself.
    pub(crate) fn host_specificity(&self, matched: &Matched<'_>) -> Option<Specificity> {
        let route = self.routes.get(matched.route)?;
        let mut served = route.attachments.iter().flat_map(|it| &it.hosts).map(|host| &host.served);
        let only = served.next().filter(|first| served.all(|other| other == *first));
        Some(only.map_or(matched.by.declared, HostPattern::specificity))
    }
}

/// A matched rule that does not borrow from the table.
#[derive(Debug)]
pub struct OwnedMatch(pub(super) Candidate);

impl OwnedMatch {
    /// Borrows the match. Its listener name is empty.
    pub fn matched(&self) -> Matched<'_> {
        Matched::new("", &self.0)
    }
}
