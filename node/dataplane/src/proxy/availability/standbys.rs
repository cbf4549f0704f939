//! The backends that this peer skips in favour of a standby, and the standbys in use.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::{Duration, Instant};

use meshgate_core::snapshot::Key;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

use crate::proxy::telemetry::metrics::{Bounded, Labels, OTHER, SeriesLimits};

/// How long a backend that has not accepted is skipped, before one request tries it again.
const SKIP_TIME: Duration = Duration::from_secs(5);

/// The most skipped backends. Further ones are tried by every request.
const MAX_SKIPPED: usize = 16_384;

/// The most standbys in one report, and the most series.
const MAX_USES: usize = 500;

/// Why a request moves on from a backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveCause {
    NoEndpoints,
    Unresolved,
    Unhealthy,
    /// No endpoint has accepted this request, or a recent one.
    Unreachable,
}

impl MoveCause {
    /// The value in metrics and in the access log.
    pub(crate) fn name(self) -> &'static str {
        match self {
            MoveCause::NoEndpoints => "no_endpoints",
            MoveCause::Unresolved => "unresolved",
            MoveCause::Unhealthy => "unhealthy",
            MoveCause::Unreachable => "unreachable",
        }
    }
}

/// A standby that has got requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct StandbyUse {
    /// The route.
    pub route: Key,
    /// The index of the rule.
    pub rule: usize,
    /// The standby, as metrics name it.
    pub standby: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MoveLabels {
    route: String,
    backend: String,
    cause: &'static str,
}

impl Labels for MoveLabels {
    fn overflow(&self) -> Self {
        MoveLabels { route: OTHER.into(), backend: OTHER.into(), cause: self.cause }
    }

    fn names(&self) -> [&str; 3] {
        ["", &self.route, &self.backend]
    }
}

/// Identifies a backend together with whatever else decides whether it accepts.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct WayId(u64);

pub(crate) struct Standbys {
    hasher: RandomState,
    /// When each skipped backend may be tried again.
    skipped: Mutex<HashMap<WayId, Instant>>,
    uses: Mutex<HashSet<StandbyUse>>,
    pub(super) is_used: Notify,
    moves: Bounded<MoveLabels, Counter>,
}

impl Standbys {
    pub(super) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#http-requests: counter by route, backend, cause
        let help = "Requests that moved to the standby `backend`. The `cause` is that of the backend before it: \
                    `no_endpoints`, `unresolved`, `unhealthy` or `unreachable`";
        let moves = limits.family(registry, "meshgate_standby_requests", help, MAX_USES);
        let (hasher, skipped, uses, is_used) = Default::default();
        Standbys { hasher, skipped, uses, is_used, moves }
    }

    pub(crate) fn id(&self, way: impl Hash) -> WayId {
        WayId(self.hasher.hash_one(way))
    }

    pub(crate) fn is_skipped(&self, way: WayId) -> bool {
        self.skipped.lock().get(&way).is_some_and(|until| Instant::now() < *until)
    }

    /// Whether a request may be sent to a backend. If that was skipped until now, other requests go on skipping it.
    pub(crate) fn try_claim(&self, way: WayId) -> bool {
        let mut skipped = self.skipped.lock();
        let Some(until) = skipped.get_mut(&way) else { return true };
        let now = Instant::now();
        let is_due = *until <= now;
        if is_due {
            *until = now + SKIP_TIME;
        }
        is_due
    }

    /// Records that no endpoint of a backend has accepted.
    pub(crate) fn skip(&self, way: WayId) {
        let (mut skipped, now) = (self.skipped.lock(), Instant::now());
        if skipped.len() >= MAX_SKIPPED {
            skipped.retain(|_, until| now < *until);
        }
        if skipped.len() < MAX_SKIPPED {
            skipped.insert(way, now + SKIP_TIME);
        }
    }

    /// Records that a request has stayed with a backend, even if it has failed there.
    pub(crate) fn restore(&self, way: WayId) {
        self.skipped.lock().remove(&way);
    }

    pub(crate) fn record_move(&self, route: &Key, rule: usize, standby: String, cause: MoveCause) {
        let name = format!("{}/{}", route.namespace, route.name);
        self.moves.get(&MoveLabels { route: name, backend: standby.clone(), cause: cause.name() }).inc();
        let mut uses = self.uses.lock();
        if uses.len() < MAX_USES && uses.insert(StandbyUse { route: route.clone(), rule, standby }) {
            self.is_used.notify_one();
        }
    }

    pub(super) fn take_uses(&self) -> Vec<StandbyUse> {
        self.uses.lock().drain().collect()
    }
}
