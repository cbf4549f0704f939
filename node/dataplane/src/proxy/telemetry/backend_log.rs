//! Logs one warning when a backend starts to fail, and one line when it has recovered.

use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{BackendTarget, Key, Kind};
use meshgate_core::table::{Endpoint, Table};
use meshgate_runtime::throttle::LogThrottle;
use parking_lot::Mutex;

use super::metrics::OK;
use crate::proxy::reason::UPSTREAM_TLS_FAILED;

/// The most backends that are tracked as failing. Further ones share one throttled warning.
const MAX_FAILING: usize = 1_024;

/// The time without a failure after which a success counts as recovery.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// The time without a failure after which a backend or pod may be forgotten, though it was not seen to recover.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// The consecutive failures from which an endpoint counts as failing, even if retries hide them from clients.
const CONSECUTIVE_FAILURES: u32 = 3;

/// The reasons of finished requests, connections and flows that are the backend's fault. `timeout` is not among them,
/// because a client can choose its own deadline.
const BACKEND_REASONS: [&str; 6] =
    ["no_endpoints", "endpoints_refused", "all_refused", "upstream_broken", "response_refused", UPSTREAM_TLS_FAILED];

/// A Service port, or with an empty namespace, a host outside the cluster.
#[derive(Clone, Copy, Hash)]
pub(crate) struct BackendId<'a> {
    namespace: &'a str,
    name: &'a str,
    port: u16,
}

impl<'a> BackendId<'a> {
    /// Returns `None` for a reference that does not resolve.
    pub(crate) fn of(target: &'a BackendTarget) -> Option<Self> {
        let of_service = |key: &'a Key, port| BackendId { namespace: &key.namespace, name: &key.name, port };
        match target {
            BackendTarget::Service { service, port } => Some(of_service(service, *port)),
            BackendTarget::External(target) => Some(match &target.service {
                Some(service) => of_service(service, target.port),
                None => BackendId { namespace: "", name: &target.host, port: target.port },
            }),
            BackendTarget::Invalid { .. } => None,
        }
    }

    /// Parses the value of a `backend` label.
    pub(crate) fn parse(label: &'a str) -> Option<Self> {
        let (name, port) = label.rsplit_once(':')?;
        let (namespace, name) = name.split_once('/').unwrap_or(("", name.trim_matches(['[', ']'])));
        Some(BackendId { namespace, name, port: port.parse().ok()? })
    }

    /// Whether the table shows that the backend has no endpoint, or a failing one.
    fn is_impaired(self, table: &Table) -> bool {
        let service = Key::new(Kind::Service, self.namespace, self.name);
        let mut ports = table.service(&service, self.port).into_iter().chain(table.udp_service(&service, self.port));
        ports.any(|port| port.endpoints.is_empty() || port.endpoints.iter().any(is_failing))
    }
}

impl fmt::Display for BackendId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            BackendId { namespace: "", name, port } if name.contains(':') => write!(f, "[{name}]:{port}"),
            BackendId { namespace: "", name, port } => write!(f, "{name}:{port}"),
            BackendId { namespace, name, port } => write!(f, "{namespace}/{name}:{port}"),
        }
    }
}

/// Whether an endpoint is ejected, or keeps failing where it cannot be ejected.
pub(crate) fn is_failing(endpoint: &Endpoint) -> bool {
    endpoint.state.is_ejected() || endpoint.state.failures() >= CONSECUTIVE_FAILURES
}

/// The time of the last failure in milliseconds since the start, by the hash of the backend.
type LastFailures = HashMap<u64, Arc<AtomicU64>, foldhash::fast::RandomState>;

/// The backends that are failing. While there are none, a successful request costs one atomic load.
pub(crate) struct BackendLog {
    any_failing: AtomicBool,
    failing: ArcSwap<LastFailures>,
    /// Held to replace `failing`.
    writing: Mutex<()>,
    hasher: foldhash::quality::RandomState,
    full: LogThrottle,
    table: Arc<ArcSwap<Table>>,
    start: Instant,
}

impl BackendLog {
    pub(crate) fn new(table: &Arc<ArcSwap<Table>>) -> Self {
        BackendLog {
            any_failing: AtomicBool::new(false),
            failing: ArcSwap::default(),
            writing: Mutex::default(),
            hasher: foldhash::quality::RandomState::default(),
            full: LogThrottle::new(),
            table: Arc::clone(table),
            start: Instant::now(),
        }
    }

    /// Records how a request, connection or flow ended.
    pub(crate) fn finished<'a>(&self, reason: &'static str, backend: impl FnOnce() -> Option<BackendId<'a>>) {
        if reason == OK {
            if self.any_failing.load(Relaxed)
                && let Some(backend) = backend()
                && self.recovers(backend, || self.start.elapsed())
            {
                tracing::info!(%backend, "backend has recovered");
            }
        } else if BACKEND_REASONS.contains(&reason) {
            self.failed(backend(), reason);
        }
    }

    /// Records a failure, and logs it unless the backend is known to be failing.
    pub(crate) fn failed(&self, backend: Option<BackendId<'_>>, reason: &'static str) {
        if let Some(backend) = backend.filter(|backend| self.starts_failing(*backend, self.start.elapsed())) {
            tracing::warn!(%backend, %reason, "backend is failing");
        }
    }

    fn starts_failing(&self, backend: BackendId<'_>, now: Duration) -> bool {
        let id = self.hasher.hash_one(backend);
        let failing = self.failing.load();
        if let Some(last) = failing.get(&id) {
            last.store(millis(now), Relaxed);
            return false;
        }
        if failing.len() >= MAX_FAILING {
            let Some(suppressed) = self.full.allow() else { return false };
            self.change(|failing| failing.retain(|_, last| since(last, now) < FORGET_AFTER));
            if self.failing.load().len() >= MAX_FAILING {
                tracing::warn!(%backend, suppressed, "more than {MAX_FAILING} backends are failing");
                return false;
            }
        }
        self.change(|failing| failing.len() < MAX_FAILING && failing.insert(id, Arc::new(millis(now).into())).is_none())
    }

    fn recovers(&self, backend: BackendId<'_>, now: impl FnOnce() -> Duration) -> bool {
        let (id, failing) = (self.hasher.hash_one(backend), self.failing.load());
        let Some(last) = failing.get(&id) else { return false };
        let now = now();
        if since(last, now) < QUIET_PERIOD {
            return false;
        }
        // An ejected endpoint gets no requests, so it is quiet without having recovered.
        if backend.is_impaired(&self.table.load()) {
            last.store(millis(now), Relaxed);
            return false;
        }
        self.change(|failing| failing.remove(&id).is_some())
    }

    fn change<T>(&self, edit: impl FnOnce(&mut LastFailures) -> T) -> T {
        let _writing = self.writing.lock();
        let mut failing = LastFailures::clone(&self.failing.load());
        let result = edit(&mut failing);
        self.any_failing.store(!failing.is_empty(), Relaxed);
        self.failing.store(Arc::new(failing));
        result
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn since(last: &AtomicU64, now: Duration) -> Duration {
    now.saturating_sub(Duration::from_millis(last.load(Relaxed)))
}

/// A [`LogThrottle`] that allows only one line about a pod for as long as its fault keeps recurring.
pub(crate) struct PodLogThrottle {
    /// The last fault of each pod that has been logged. The throttle and [`FORGET_AFTER`] limit how fast it grows.
    logged: Mutex<Option<HashMap<SocketAddr, Instant>>>,
    throttle: LogThrottle,
}

impl PodLogThrottle {
    pub(crate) const fn new() -> Self {
        PodLogThrottle { logged: Mutex::new(None), throttle: LogThrottle::new() }
    }

    /// Records a fault. If it is to be logged, returns how many of other pods were not since the last line.
    pub(crate) fn allow(&self, pod: SocketAddr) -> Option<usize> {
        let (mut logged, now) = (self.logged.lock(), Instant::now());
        let logged = logged.get_or_insert_default();
        let is_recent = |last: &Instant| now.duration_since(*last) < FORGET_AFTER;
        if let Some(last) = logged.get_mut(&pod).filter(|last| is_recent(last)) {
            *last = now;
            return None;
        }
        let suppressed = self.throttle.allow()?;
        logged.retain(|_, last| is_recent(last));
        if logged.len() < MAX_FAILING {
            logged.insert(pod, now);
        }
        Some(suppressed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backend(port: u16) -> BackendId<'static> {
        BackendId { namespace: "n", name: "s", port }
    }

    #[test]
    fn successes_between_failures_are_not_a_recovery() {
        let (log, second) = (BackendLog::new(&Arc::default()), Duration::from_secs(1));
        assert!(log.starts_failing(backend(80), Duration::ZERO));
        for time in (1..100).map(|count| second * count) {
            assert!(!log.recovers(backend(80), || time) && !log.starts_failing(backend(80), time));
        }
        let later = second * 99 + QUIET_PERIOD;
        assert_eq!([81, 80, 80].map(|port| log.recovers(backend(port), || later)), [false, true, false]);
        assert!(!log.any_failing.load(Relaxed));
        assert!(log.starts_failing(backend(80), later));
    }

    #[test]
    fn at_the_limit_only_backends_that_stopped_failing_make_room() {
        for (later, has_room) in [(QUIET_PERIOD, false), (FORGET_AFTER, true)] {
            let log = BackendLog::new(&Arc::default());
            assert!((1..=MAX_FAILING as u16).all(|port| log.starts_failing(backend(port), Duration::ZERO)));
            assert_eq!(log.starts_failing(backend(0), later), has_room);
            assert!(log.failing.load().len() <= MAX_FAILING);
        }
    }

    #[test]
    fn a_backend_is_logged_as_it_is_labelled() {
        for label in ["n/s:80", "example.com:443", "[2001:db8::1]:80"] {
            assert_eq!(BackendId::parse(label).unwrap().to_string(), label);
        }
        assert!(BackendId::parse("invalid").is_none());
    }

    #[test]
    fn a_pods_repeated_fault_does_not_reach_the_throttle() {
        let (mut throttle, pod) = (PodLogThrottle::new(), SocketAddr::from(([127, 0, 0, 1], 80)));
        assert_eq!(throttle.allow(pod), Some(0));
        throttle.throttle = LogThrottle::new();
        assert_eq!([pod, SocketAddr::new(pod.ip(), 81)].map(|pod| throttle.allow(pod)), [None, Some(0)]);
    }
}
