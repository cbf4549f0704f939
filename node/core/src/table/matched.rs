//! The rule that a request has matched, and what it does.

use std::any::Any;
use std::fmt;
use std::sync::OnceLock;

use smallvec::SmallVec;

use super::path::Candidate;
use crate::filter::MatchedPath;
use crate::prefetch;
use crate::snapshot::{Backend, Filter, Key, Retry, SessionPersistence, Timeouts};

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

/// What a rule does, ready to execute. `CompiledRule::prefetch` knows the order.
#[derive(Debug)]
#[repr(C)]
pub struct Action {
    /// Filters, in order.
    pub filters: Box<[Filter]>,
    /// What the shell keeps of the rule.
    pub beside: Beside,
    pub(super) timeouts: Option<Box<Timeouts>>,
    /// When to try again; `None` is the peer's own rule.
    pub retry: Option<Box<Retry>>,
    /// Every request gets 500.
    pub broken: bool,
    /// There are filters that may refuse a request ([`Filter::is_guard`]).
    pub guarded: bool,
    /// Clients come back to the endpoint that answered them first.
    pub session: Option<Box<SessionPersistence>>,
    /// Weighted backends.
    pub backends: SmallVec<[Backend; 1]>,
}

impl Action {
    /// Timeouts.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts.as_deref().copied().unwrap_or_default()
    }

    /// It asks something of requests that the other one does not ask.
    pub(super) fn guards_more_than(&self, other: &Action) -> bool {
        let is_missing = |filter: &Filter| filter.is_guard() && !other.filters.contains(filter);
        !other.broken && (self.broken || self.guarded && self.filters.iter().any(is_missing))
    }
}

/// A place for what the shell keeps of a rule: made once, found without a search, and there as long as
/// the rule's route does not change, in however many tables.
#[derive(Default)]
pub struct Beside(OnceLock<Box<dyn Any + Send + Sync>>);

impl Beside {
    /// What is kept; made if nothing is. `None` where something of another type is kept.
    pub fn get_or_init<T: Any + Send + Sync>(&self, make: impl FnOnce() -> T) -> Option<&T> {
        self.0.get_or_init(|| Box::new(make())).downcast_ref()
    }

    /// Has the first 64 bytes of what is kept brought to the processor, without waiting for them.
    pub fn prefetch(&self) {
        if let Some(kept) = self.0.get() {
            prefetch::line(std::ptr::from_ref(&**kept).cast());
        }
    }
}

impl fmt::Debug for Beside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.get().is_some() { "Beside(..)" } else { "Beside" })
    }
}
