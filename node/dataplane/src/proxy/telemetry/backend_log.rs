//! Logs one warning when a backend starts to fail, and one line when it has recovered.

use std::collections::HashMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use http::StatusCode;
use meshgate_core::snapshot::{BackendTarget, Key, Kind};
use meshgate_core::table::{Endpoint, ServicePort, Table};
use meshgate_runtime::throttle::LogThrottle;
use parking_lot::Mutex;

use crate::proxy::reason::{OK, UPSTREAM_TLS_FAILED};

/// The most backends that are tracked. Further ones share one throttled warning.
const MAX_FAILING: usize = 1_024;

/// The time without a failure after which a success counts as recovery.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// The time without a failure after which a backend or pod may be forgotten, though it was not seen to recover.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// The consecutive failures from which a backend or an endpoint counts as failing. An endpoint's count even if retries
/// hide them from clients.
const CONSECUTIVE_FAILURES: u32 = 3;

/// The reasons of finished requests, connections and flows that are the backend's fault. `timeout` is not among them,
/// because a client can choose its own deadline.
const BACKEND_REASONS: [&str; 5] =
    ["endpoints_refused", "all_refused", "upstream_broken", "response_refused", UPSTREAM_TLS_FAILED];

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

    /// The Service's TCP and UDP port of this number.
    fn ports(self, table: &Table) -> impl Iterator<Item = &ServicePort> {
        let service = Key::new(Kind::Service, self.namespace, self.name);
        table.service(&service, self.port).into_iter().chain(table.udp_service(&service, self.port))
    }

    /// Whether the backend has endpoints, and this peer has sent nothing to any of them, as after a rollout.
    pub(super) fn is_untried(self, table: &Table) -> bool {
        let endpoints = || self.ports(table).flat_map(|port| &port.endpoints);
        endpoints().next().is_some() && endpoints().all(|endpoint| !endpoint.state.is_used())
    }

    /// Whether the table shows that the backend has no endpoint, or a failing one.
    fn is_impaired(self, table: &Table) -> bool {
        self.ports(table).any(|port| port.endpoints.is_empty() || port.endpoints.iter().any(is_failing))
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

/// The `reason` in the log for a backend's own 5xx.
pub(crate) fn status_reason(status: StatusCode) -> &'static str {
    match status.as_u16() {
        500 => "status_500",
        502 => "status_502",
        503 => "status_503",
        504 => "status_504",
        _ => "status_5xx",
    }
}

/// A backend that has failed recently.
#[derive(Default)]
struct Failures {
    /// When it last failed, in milliseconds since the start. Once it is logged, isolated failures do not count.
    last: AtomicU64,
    /// The failures since its last success.
    consecutive: AtomicU32,
    is_logged: AtomicBool,
}

/// By the hash of the backend.
type FailuresByBackend = HashMap<u64, Arc<Failures>, foldhash::fast::RandomState>;

/// The backends that have failed recently. While there are none, a successful request costs one atomic load.
pub(crate) struct BackendLog {
    any_failures: AtomicBool,
    failures: ArcSwap<FailuresByBackend>,
    /// Held to replace `failures`.
    writing: Mutex<()>,
    /// When old entries were last removed, in milliseconds since the start.
    expired: AtomicU64,
    hasher: foldhash::quality::RandomState,
    table: Arc<ArcSwap<Table>>,
    start: Instant,
}

impl BackendLog {
    pub(crate) fn new(table: &Arc<ArcSwap<Table>>) -> Self {
        BackendLog {
            any_failures: AtomicBool::new(false),
            failures: ArcSwap::default(),
            writing: Mutex::default(),
            expired: AtomicU64::new(0),
            hasher: foldhash::quality::RandomState::default(),
            table: Arc::clone(table),
            start: Instant::now(),
        }
    }

    /// Records how a request, connection or flow ended.
    pub(crate) fn finished<'a>(&self, reason: &'static str, backend: impl FnOnce() -> Option<BackendId<'a>>) {
        if reason == OK {
            if self.any_failures.load(Relaxed)
                && let Some(backend) = backend()
                && self.recovers(backend, self.start.elapsed())
            {
                tracing::info!(%backend, "backend has recovered");
            }
        } else if reason == "no_endpoints" {
            self.keeps_failing(backend(), reason, None);
        } else if BACKEND_REASONS.contains(&reason) {
            self.failed(backend(), reason);
        }
    }

    /// Records one failure. The backend is logged after [`CONSECUTIVE_FAILURES`] of them.
    pub(crate) fn failed(&self, backend: Option<BackendId<'_>>, reason: &'static str) {
        if let Some(backend) = backend.filter(|backend| self.starts_failing(*backend, 1, self.start.elapsed())) {
            self.log(backend, reason, None);
        }
    }

    /// Records a failure that is known not to be an isolated one, such as that of a failing `pod`.
    pub(crate) fn keeps_failing(&self, backend: Option<BackendId<'_>>, reason: &'static str, pod: Option<SocketAddr>) {
        let starts =
            |backend: &BackendId<'_>| self.starts_failing(*backend, CONSECUTIVE_FAILURES, self.start.elapsed());
        if let Some(backend) = backend.filter(starts) {
            self.log(backend, reason, pod);
        }
    }

    /// Warns, unless a warning with the error's text has been logged for one of the backend's pods.
    fn log(&self, backend: BackendId<'_>, reason: &'static str, pod: Option<SocketAddr>) {
        let pod_log = match reason {
            UPSTREAM_TLS_FAILED => Some(&TLS_LOG),
            "response_refused" => Some(&INVALID_RESPONSE_LOG),
            _ => None,
        };
        let table = self.table.load();
        let mut pods = backend.ports(&table).flat_map(|port| &port.endpoints).map(|pod| pod.address).chain(pod);
        if pod_log.is_some_and(|log| pods.any(|pod| log.has_logged(pod))) {
            tracing::info!(%backend, %reason, "backend is failing");
        } else {
            tracing::warn!(%backend, %reason, "backend is failing");
        }
    }

    fn starts_failing(&self, backend: BackendId<'_>, count: u32, now: Duration) -> bool {
        self.expire(now);
        let id = self.hasher.hash_one(backend);
        let known = self.failures.load().get(&id).cloned();
        let Some(failures) = known.or_else(|| self.insert(id, now)) else {
            meshgate_runtime::warn_throttled!(%backend, "more than {MAX_FAILING} backends have failures");
            return false;
        };
        let consecutive = failures.consecutive.load(Relaxed).saturating_add(count);
        failures.consecutive.store(consecutive, Relaxed);
        let is_failing = consecutive >= CONSECUTIVE_FAILURES;
        if is_failing || !failures.is_logged.load(Relaxed) {
            failures.last.store(millis(now), Relaxed);
        }
        is_failing && !failures.is_logged.swap(true, Relaxed)
    }

    fn insert(&self, id: u64, now: Duration) -> Option<Arc<Failures>> {
        if self.failures.load().len() >= MAX_FAILING {
            return None;
        }
        let new = || Arc::new(Failures { last: millis(now).into(), ..Failures::default() });
        self.change(|all| (all.len() < MAX_FAILING).then(|| Arc::clone(all.entry(id).or_insert_with(new))))
    }

    /// Records a success. Returns whether a backend that was logged as failing has recovered.
    fn recovers(&self, backend: BackendId<'_>, now: Duration) -> bool {
        self.expire(now);
        let (id, all) = (self.hasher.hash_one(backend), self.failures.load());
        let Some(failures) = all.get(&id) else { return false };
        // Reading first keeps the threads from taking the cache line from each other.
        if failures.consecutive.load(Relaxed) != 0 {
            failures.consecutive.store(0, Relaxed);
        }
        if since(&failures.last, now) < QUIET_PERIOD {
            return false;
        }
        // An ejected endpoint gets no requests, so it is quiet without having recovered.
        if backend.is_impaired(&self.table.load()) {
            failures.last.store(millis(now), Relaxed);
            return false;
        }
        self.change(|all| all.remove(&id)).is_some_and(|failures| failures.is_logged.load(Relaxed))
    }

    /// Forgets backends that have neither failed nor been seen to recover for long, such as deleted ones.
    fn expire(&self, now: Duration) {
        if since(&self.expired, now) >= QUIET_PERIOD {
            self.expired.store(millis(now), Relaxed);
            self.change(|all| all.retain(|_, failures| since(&failures.last, now) < FORGET_AFTER));
        }
    }

    fn change<T>(&self, edit: impl FnOnce(&mut FailuresByBackend) -> T) -> T {
        let _writing = self.writing.lock();
        let mut all = FailuresByBackend::clone(&self.failures.load());
        let result = edit(&mut all);
        self.any_failures.store(!all.is_empty(), Relaxed);
        self.failures.store(Arc::new(all));
        result
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn since(last: &AtomicU64, now: Duration) -> Duration {
    now.saturating_sub(Duration::from_millis(last.load(Relaxed)))
}

/// Limits the warnings that quote a pod's TLS error.
pub(crate) static TLS_LOG: PodLogThrottle = PodLogThrottle::new();

/// Limits the warnings that say what is wrong with a pod's response.
pub(crate) static INVALID_RESPONSE_LOG: PodLogThrottle = PodLogThrottle::new();

/// A [`LogThrottle`] that allows only one line about a pod or an error text, for as long as the fault keeps recurring.
pub(crate) struct PodLogThrottle {
    logged: Mutex<Vec<LoggedFault>>,
    throttle: LogThrottle,
}

struct LoggedFault {
    pod: SocketAddr,
    error: String,
    last: Instant,
}

impl PodLogThrottle {
    const fn new() -> Self {
        PodLogThrottle { logged: Mutex::new(Vec::new()), throttle: LogThrottle::new() }
    }

    /// Records a fault. If it is to be logged, returns how many other faults were not since the last line.
    pub(crate) fn allow(&self, pod: SocketAddr, error: &str) -> Option<usize> {
        let (mut logged, now) = (self.logged.lock(), Instant::now());
        logged.retain(|fault| now.duration_since(fault.last) < FORGET_AFTER);
        if let Some(fault) = logged.iter_mut().find(|fault| fault.pod == pod || fault.error == error) {
            fault.last = now;
            return None;
        }
        let suppressed = self.throttle.allow()?;
        if logged.len() < MAX_FAILING {
            logged.push(LoggedFault { pod, error: error.to_owned(), last: now });
        }
        Some(suppressed)
    }

    fn has_logged(&self, pod: SocketAddr) -> bool {
        self.logged.lock().iter().any(|fault| fault.pod == pod)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backend(port: u16) -> BackendId<'static> {
        BackendId { namespace: "n", name: "s", port }
    }

    #[test]
    fn only_consecutive_failures_are_logged_and_only_once() {
        let (log, second) = (BackendLog::new(&Arc::default()), Duration::from_secs(1));
        let fail = |time| log.starts_failing(backend(80), 1, time);
        for time in (0..100).map(|count| second * count) {
            assert_eq!([fail(time), fail(time), log.recovers(backend(80), time)], [false; 3]);
        }
        assert!(!log.recovers(backend(80), second * 200) && !log.any_failures.load(Relaxed));

        assert_eq!([200; 4].map(|time| fail(second * time)), [false, false, true, false]);
        assert!(!log.recovers(backend(80), second * 201) && !fail(second * 209));
        let later = second * 200 + QUIET_PERIOD;
        assert_eq!([81, 80, 80].map(|port| log.recovers(backend(port), later)), [false, true, false]);
    }

    #[test]
    fn backends_are_bounded_and_forgotten_in_time() {
        let log = BackendLog::new(&Arc::default());
        let fails = |port, time| log.starts_failing(backend(port), CONSECUTIVE_FAILURES, time);
        assert!((1..=MAX_FAILING as u16).all(|port| fails(port, Duration::ZERO)));
        assert!(!fails(0, QUIET_PERIOD));
        assert!(fails(1, FORGET_AFTER), "a failure long after the last one is logged again");
        assert!(!log.recovers(backend(0), 2 * FORGET_AFTER) && !log.any_failures.load(Relaxed));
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
        assert_eq!(throttle.allow(pod, "a"), Some(0));
        throttle.throttle = LogThrottle::new();
        let other = SocketAddr::new(pod.ip(), 81);
        let faults = [(pod, "b"), (other, "a"), (other, "b")];
        assert_eq!(faults.map(|(pod, error)| throttle.allow(pod, error)), [None, None, Some(0)]);
    }
}
