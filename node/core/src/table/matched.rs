//! The rule that a request has matched, and what it does.

use super::action::Action;
use super::path::Candidate;
use crate::filter::MatchedPath;
use crate::snapshot::Key;

/// The rule that matched.
#[derive(Clone, Copy, Debug)]
pub struct Matched<'t> {
    /// The listener's name.
    pub listener: &'t str,
    /// The route.
    pub route: &'t Key,
    /// What the rule does.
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

    /// How the path was matched, for rewrites.
    pub fn path(&self) -> MatchedPath<'t> {
        self.by.compiled().matched()
    }

    /// The same for who outlives the table.
    pub fn owned(&self) -> OwnedMatch {
        OwnedMatch(self.by.clone())
    }

    /// Whether another rule that serves the same host may speak for this one: it is of the same namespace, or its route
    /// names the host in the same way. Whoever has a wider or a narrower name may be anybody.
    pub fn trusts(&self, other: &Matched<'_>) -> bool {
        self.route.namespace == other.route.namespace || self.by.declared == other.by.declared
    }
}

/// A rule that matched, which needs no table.
#[derive(Debug)]
pub struct OwnedMatch(pub(super) Candidate);

impl OwnedMatch {
    /// The rule, without the name of a listener.
    pub fn matched(&self) -> Matched<'_> {
        Matched::new("", &self.0)
    }
}
