//! The results of active health checks: the reports of all nodes, and the unhealthy endpoints that follow from them.
//!
//! A report lists the probes that currently fail on one node. It replaces that node's previous report, and expires
//! unless it is repeated. Results are kept for each check, so a check affects only the routes that have it.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use meshgate_core::snapshot::{AppProtocol, HealthCheck, Key, Kind};
use meshgate_core::table::{Action, Endpoint, PortCheck, Table};
use meshgate_identity::NodeName;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

/// The most pairs of check and endpoint that one peer probes, and so the most entries of a report.
pub(crate) const MAX_PROBES: usize = 2048;

/// How long a report counts. After that, the node's endpoints count as healthy again.
const REPORT_TTL: Duration = Duration::from_secs(20);

/// The most nodes whose reports are kept.
const MAX_REPORTS: usize = 1024;

/// The most backends in the gauge of unhealthy endpoints.
const MAX_BACKEND_SERIES: usize = 1024;

/// The first byte of a report. The [`ProbeId`]s follow.
const REPORT_VERSION: u8 = 1;

/// A digest of a Service port, a check and an endpoint. It is the same on every peer.
pub(crate) type ProbeId = [u8; 16];

/// The endpoints that fail one check of a Service's port.
struct Unhealthy {
    of: PortCheck,
    /// Sorted, and not empty.
    addresses: Arc<[SocketAddr]>,
}

/// The failing probes of one node.
struct Report {
    failing: BTreeSet<ProbeId>,
    expires: Instant,
}

/// The health of the endpoints that routes check. Clones share it.
#[derive(Clone, Default)]
pub struct Health(Arc<Shared>);

#[derive(Default)]
struct Shared {
    unhealthy: ArcSwap<HashMap<Key, Vec<Unhealthy>>>,
    reports: Mutex<HashMap<NodeName, Report>>,
    /// The reports have changed since `unhealthy` was built.
    is_stale: AtomicBool,
    new_table: Notify,
    metrics: HealthMetrics,
}

/// The metrics of health checks.
#[derive(Default)]
pub(crate) struct HealthMetrics {
    /// Probes, by result.
    probes: Family<[(&'static str, &'static str); 1], Counter>,
    /// Probes that are not made because of [`MAX_PROBES`].
    pub skipped: Gauge,
    /// Requests for which every endpoint was unhealthy.
    pub ignored: Counter,
    unhealthy: Family<[(&'static str, String); 1], Gauge>,
}

impl HealthMetrics {
    /// Counts a probe that this peer made.
    pub(crate) fn count_probe(&self, result: &'static str) {
        self.probes.get_or_create(&[("result", result)]).inc();
    }
}

impl Health {
    /// Notified when a worker thread sees a new table, which may have the first health check.
    pub(crate) fn new_table(&self) -> &Notify {
        &self.0.new_table
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        let HealthMetrics { probes, skipped, ignored, unhealthy } = &self.0.metrics;
        // metrics.md#route-policies: counter by result
        let help = "Health probes that this peer made: `passed`, `failed`, or `not_made` for lack of a socket or of \
            TLS material";
        registry.register("meshgate_health_probes", help, probes.clone());
        // metrics.md#route-policies: gauge
        let help = "Pairs of health check and endpoint that this peer does not probe because it is at its limit";
        registry.register("meshgate_health_probes_skipped", help, skipped.clone());
        // metrics.md#route-policies: counter
        let help = "Requests for which the health check was ignored because every endpoint failed it";
        registry.register("meshgate_health_checks_ignored", help, ignored.clone());
        // metrics.md#route-policies: gauge by backend
        let help = "Endpoints that fail at least one health check, as this peer knows them. Absent while there are \
            none";
        registry.register("meshgate_unhealthy_endpoints", help, unhealthy.clone());
    }

    /// Whether an endpoint of a Service's port fails the check of any route.
    pub fn is_unhealthy(&self, service: &Key, port: u16, address: SocketAddr) -> bool {
        let all = self.0.unhealthy.load();
        let mut checks = all.get(service).into_iter().flatten();
        checks.any(|known| known.of.port == port && known.addresses.binary_search(&address).is_ok())
    }

    pub(crate) fn metrics(&self) -> &HealthMetrics {
        &self.0.metrics
    }

    /// The sorted addresses that fail the check of a rule, if there are any.
    pub(crate) fn unhealthy(&self, service: &Key, port: u16, route: Kind, rule: &Action) -> Option<Arc<[SocketAddr]>> {
        let check = rule.policies.as_ref()?.backend.health_check.as_ref()?.as_ref()?;
        let all = self.0.unhealthy.load();
        let known = all.get(service)?.iter().find(|Unhealthy { of, .. }| {
            of.port == port
                && of.check == *check
                && of.uses_unverified_tls == rule.uses_unverified_tls()
                && of.is_grpc_route == rule.requires_http2(route)
        })?;
        Some(Arc::clone(&known.addresses))
    }

    /// Replaces the report of a node, which may be this one.
    pub(crate) fn store_report(&self, node: &NodeName, failing: BTreeSet<ProbeId>, now: Instant) {
        let mut reports = self.0.reports.lock();
        let before = reports.remove(node).map(|report| report.failing).unwrap_or_default();
        self.0.is_stale.fetch_or(before != failing, Relaxed);
        if !failing.is_empty() && reports.len() < MAX_REPORTS {
            reports.insert(node.clone(), Report { failing, expires: now + REPORT_TTL });
        }
    }

    /// Drops expired reports. Returns whether the reports have changed since the last call.
    pub(crate) fn take_changes(&self, now: Instant) -> bool {
        let mut reports = self.0.reports.lock();
        let before = reports.len();
        reports.retain(|_, report| report.expires > now);
        self.0.is_stale.swap(false, Relaxed) || reports.len() != before
    }

    /// Finds the unhealthy endpoints in the reports. Only the report of an endpoint's own node counts, and for an
    /// endpoint without a node only that of `own`.
    pub(crate) fn rebuild(&self, table: &Table, checks: &[PortCheck], own: &NodeName) {
        let mut all: HashMap<Key, Vec<Unhealthy>> = HashMap::new();
        let reports = self.0.reports.lock();
        for of_port @ PortCheck { service, port, .. } in checks.iter().filter(|_| !reports.is_empty()) {
            let Some(port) = table.service(service, *port) else { continue };
            let fails = |endpoint: &&Endpoint| {
                let report = reports.get(endpoint.node.as_deref().unwrap_or(&own.0));
                report.is_some_and(|report| report.failing.contains(&probe_id(of_port, port.app, endpoint)))
            };
            let addresses: BTreeSet<SocketAddr> =
                port.endpoints.iter().filter(fails).map(|endpoint| endpoint.address).collect();
            if !addresses.is_empty() {
                let addresses = addresses.into_iter().collect();
                all.entry(service.clone()).or_default().push(Unhealthy { of: of_port.clone(), addresses });
            }
        }
        drop(reports);
        self.update_gauge(&all);
        self.0.unhealthy.store(Arc::new(all));
    }

    fn update_gauge(&self, all: &HashMap<Key, Vec<Unhealthy>>) {
        let mut by_backend: HashMap<String, BTreeSet<SocketAddr>> = HashMap::new();
        for (service, known) in all.iter().flat_map(|(service, checks)| checks.iter().map(move |it| (service, it))) {
            let backend = format!("{}/{}:{}", service.namespace, service.name, known.of.port);
            by_backend.entry(backend).or_default().extend(known.addresses.iter());
        }
        let gauges = &self.0.metrics.unhealthy;
        gauges.clear();
        for (index, (backend, addresses)) in by_backend.into_iter().enumerate() {
            let backend = if index < MAX_BACKEND_SERIES { backend } else { "other".to_owned() };
            gauges.get_or_create(&[("backend", backend)]).inc_by(i64::try_from(addresses.len()).unwrap_or(i64::MAX));
        }
    }
}

/// The ID of a probe. It covers the pod's name, so a new pod that reuses an address starts as healthy.
pub(crate) fn probe_id(of_port: &PortCheck, declared: AppProtocol, endpoint: &Endpoint) -> ProbeId {
    let PortCheck { service, port, check, uses_unverified_tls, .. } = of_port;
    let HealthCheck { path, host, statuses, interval, timeout, unhealthy_after, healthy_after } = check;
    let (path, host) = (path.as_deref().unwrap_or_default(), host.as_deref().unwrap_or_default());
    let mut hasher = blake3::Hasher::new();
    for text in [&*service.namespace, &*service.name, path, host, &endpoint.address.to_string()] {
        hasher.update(&(text.len() as u64).to_be_bytes()).update(text.as_bytes());
    }
    let times = [interval, timeout].map(Duration::as_nanos);
    let numbers = [endpoint.id.into(), (*port).into(), (*unhealthy_after).into(), (*healthy_after).into()];
    let statuses = statuses.iter().flat_map(|range| [*range.start(), *range.end()]).map(u128::from);
    for number in times.into_iter().chain(numbers).chain(statuses) {
        hasher.update(&number.to_be_bytes());
    }
    if *uses_unverified_tls {
        hasher.update(b"tls");
    }
    // Peers before 0.4.0 send another request for these checks, so their results must not count.
    if check.grpc_service().is_some() || of_port.is_grpc_route && declared != AppProtocol::H2c {
        hasher.update(b"grpc");
    }
    hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default()
}

/// Encodes a report for other peers.
pub(crate) fn encode_report(failing: &BTreeSet<ProbeId>) -> Bytes {
    std::iter::once(REPORT_VERSION).chain(failing.iter().flatten().copied()).collect()
}

fn decode_report(body: &[u8]) -> Option<BTreeSet<ProbeId>> {
    let (ids, rest) = body.strip_prefix(&[REPORT_VERSION])?.as_chunks();
    (rest.is_empty() && ids.len() <= MAX_PROBES).then(|| ids.iter().copied().collect())
}

/// Receives the report of another peer. The reply is empty.
pub(crate) fn serve_call(health: &Health, from: &NodeName, body: Bytes) -> Bytes {
    match decode_report(&body) {
        Some(failing) => health.store_report(from, failing, Instant::now()),
        None => meshgate_runtime::warn_throttled!(node = %from, "ignoring a malformed health report"),
    }
    Bytes::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_reports_within_the_limit_are_decoded() {
        let ids = |count: usize| (0..count as u128).map(u128::to_be_bytes).collect::<BTreeSet<_>>();
        for count in [0, 1, MAX_PROBES] {
            assert_eq!(decode_report(&encode_report(&ids(count))), Some(ids(count)));
        }
        let (one, too_many) = (encode_report(&ids(1)), encode_report(&ids(MAX_PROBES + 1)));
        for body in [&[][..], &[REPORT_VERSION + 1], &one[..16], &too_many] {
            assert_eq!(decode_report(body), None);
        }
    }

    #[test]
    fn a_report_expires_unless_it_is_repeated() {
        let (health, node, start) = (Health::default(), NodeName::from("n2"), Instant::now());
        health.store_report(&node, [[1; 16]].into(), start);
        assert!(health.take_changes(start));
        health.store_report(&node, [[1; 16]].into(), start + REPORT_TTL / 2);
        assert!(!health.take_changes(start + REPORT_TTL));
        assert!(health.take_changes(start + REPORT_TTL * 2));
        assert!(health.0.reports.lock().is_empty());
    }
}
