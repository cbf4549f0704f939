//! The action of a compiled rule: its filters, timeouts, retry policy and backends.

use std::any::Any;
use std::fmt;
use std::sync::OnceLock;

use smallvec::SmallVec;

use crate::snapshot::{Backend, Filter, Retry, SessionPersistence, Timeouts};

/// What a rule does, ready to execute.
#[derive(Debug)]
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
}

impl fmt::Debug for Beside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.get().is_some() { "Beside(..)" } else { "Beside" })
    }
}
