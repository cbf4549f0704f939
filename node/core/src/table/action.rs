//! The action of a compiled rule: its filters, timeouts, retry policy and backends.

use std::any::Any;
use std::fmt;
use std::sync::OnceLock;

use smallvec::SmallVec;

use crate::snapshot::{Backend, Filter, Retry, SessionPersistence, Timeouts};

/// The action of a rule, ready to execute.
#[derive(Debug)]
pub struct Action {
    /// Filters, in order.
    pub filters: Box<[Filter]>,
    /// Extension slot for the proxy's per-rule state.
    pub beside: RuleExtension,
    pub(super) timeouts: Option<Box<Timeouts>>,
    /// The retry policy; `None` uses the peer's default.
    pub retry: Option<Box<Retry>>,
    /// Every request gets 500.
    pub broken: bool,
    /// The rule has access filters, which may reject a request ([`Filter::is_guard`]).
    pub guarded: bool,
    /// Session persistence: a client returns to the endpoint that first served it.
    pub session: Option<Box<SessionPersistence>>,
    /// Weighted backends.
    pub backends: SmallVec<[Backend; 1]>,
}

impl Action {
    /// Timeouts.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts.as_deref().copied().unwrap_or_default()
    }

    /// Whether the rule is that of an Ingress's host without paths.
    pub fn has_no_paths(&self) -> bool {
        self.backends.first().is_some_and(|backend| backend.target.is_no_paths())
    }

    /// Whether this action enforces an access rule that `other` does not. A broken rule counts as rejecting everything.
    pub(super) fn is_stricter_than(&self, other: &Action) -> bool {
        let is_missing = |filter: &Filter| filter.is_guard() && !other.filters.contains(filter);
        !other.broken && (self.broken || self.guarded && self.filters.iter().any(is_missing))
    }
}

/// An extension slot in which the proxy stores per-rule state. The value is created once, needs no lookup, and is
/// shared by successive tables until the rule's route changes.
#[derive(Default)]
pub struct RuleExtension(OnceLock<Box<dyn Any + Send + Sync>>);

impl RuleExtension {
    /// Returns the stored value, creating it if the slot is empty. Returns `None` if the slot holds another type.
    pub fn get_or_init<T: Any + Send + Sync>(&self, make: impl FnOnce() -> T) -> Option<&T> {
        self.0.get_or_init(|| Box::new(make())).downcast_ref()
    }
}

impl fmt::Debug for RuleExtension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.get().is_some() { "RuleExtension(..)" } else { "RuleExtension" })
    }
}
