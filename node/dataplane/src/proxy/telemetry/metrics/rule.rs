//! The counters of one rule, created once and cached in the rule.

use std::sync::{Arc, OnceLock};

use http::Version;
use meshgate_core::snapshot::Key;
use meshgate_core::table::Matched;
use prometheus_client::metrics::counter::Counter;

use super::route::RouteCounters;
use super::{
    DurationLabels, Group, MeasuredRequest, OTHER, PROTOCOLS, ProxyMetrics, RequestLabels, RequestOutcome,
    backend_name, short,
};
use crate::proxy::telemetry::latency::Latency;
use crate::proxy::telemetry::mesh_metrics::gateway_name;

/// A linked list of a rule's counters, with one entry for each Gateway and outcome seen so far. Most rules have one
/// entry. It fits one cache line, because with many routes each request misses the CPU cache here.
#[repr(align(64))]
pub struct RuleMetrics {
    /// Shared by all rules.
    group: Arc<Group>,
    key: SeriesKey,
    requests: Counter,
    duration: Latency,
    route: Arc<RouteCounters>,
    next: OnceLock<Box<RuleMetrics>>,
}

/// The labels that distinguish the series of one rule, apart from those of the [`Group`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct SeriesKey {
    backend: Option<u16>,
    /// The first digit of the status.
    class: u8,
    protocol: u8,
}

impl SeriesKey {
    fn of(end: &RequestOutcome) -> SeriesKey {
        SeriesKey {
            // No rule has more backends than fit a `u16`.
            backend: end.backend.map(|index| u16::try_from(index).unwrap_or(u16::MAX)),
            class: end.status.map_or(0, |status| (status.as_u16() / 100).min(5) as u8),
            protocol: match end.version {
                Version::HTTP_3 => 2,
                Version::HTTP_2 => 1,
                _ => 0,
            },
        }
    }
}

impl RuleMetrics {
    /// Creates the counters for requests like `end`. `rule` is `None` for requests that matched no rule.
    pub(super) fn new(metrics: &ProxyMetrics, of: &Key, rule: Option<&Matched<'_>>, end: &RequestOutcome) -> Self {
        const CLASSES: [&str; 6] = ["none", "1xx", "2xx", "3xx", "4xx", "5xx"];
        let (way, gateway) = (SeriesKey::of(end), gateway_name(of));
        let route = rule.map(|rule| short(rule.route)).unwrap_or_default();
        let backend =
            rule.and_then(|rule| rule.action.backends.get(end.backend?)).map(backend_name).unwrap_or_default();
        let labels = DurationLabels { reporter: "edge", gateway, route, backend };
        let duration = metrics.durations.get(&labels);
        let DurationLabels { reporter, gateway, route, backend } = labels;
        let requests = metrics.requests.get(&RequestLabels {
            reporter,
            gateway,
            route,
            rule: rule.map(|rule| rule.rule().to_string()).unwrap_or_default(),
            backend,
            code_class: CLASSES.get(usize::from(way.class)).copied().unwrap_or(OTHER),
            protocol: PROTOCOLS.get(usize::from(way.protocol)).copied().unwrap_or(OTHER),
            reason: end.reason,
        });
        let route = metrics.routes.counters(of, rule.map(|rule| rule.route));
        RuleMetrics { group: metrics.group(of, end.reason), key: way, requests, duration, route, next: OnceLock::new() }
    }

    /// Counts a request in the matching entry. If there is none, appends the one that `make` creates.
    pub(super) fn count(&self, gateway: &Key, end: &MeasuredRequest, make: impl Fn() -> RuleMetrics) {
        let (way, mut found) = (SeriesKey::of(end), self);
        // The loop ends because a new entry always matches. The list is short: a rule has few Gateways, backends and
        // outcomes.
        while found.key != way || !found.group.is(gateway, end.reason) {
            found = found.next.get_or_init(|| Box::new(make()));
        }
        found.requests.inc();
        found.duration.observe(end.duration);
        found.route.count(end);
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use meshgate_core::snapshot::Kind;
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::proxy::telemetry::metrics::OK;

    #[test]
    fn what_most_requests_need_is_in_64_bytes() {
        assert_eq!(size_of::<RuleMetrics>(), 64);
    }

    #[test]
    fn each_gateway_and_each_way_to_end_has_counters_of_its_own_made_once() {
        let metrics = ProxyMetrics::new(&mut Registry::default(), &Arc::default());
        let [a, b] = ["a", "b"].map(|name| Key::new(Kind::Gateway, "n", name));
        let (status, version) = (Some(StatusCode::OK), Version::HTTP_11);
        let ok = RequestOutcome {
            status,
            version,
            reason: OK,
            failed: false,
            duration: 1,
            own: 1,
            via: None,
            backend: None,
        };
        let (gone, h2) =
            (RequestOutcome { reason: "client_gone", ..ok }, RequestOutcome { version: Version::HTTP_2, ..ok });
        let first = RuleMetrics::new(&metrics, &a, None, &ok);
        for (gateway, end) in [(&a, ok), (&b, ok), (&a, gone), (&b, ok), (&a, h2), (&a, ok), (&a, ok)] {
            first.count(gateway, &end.into(), || RuleMetrics::new(&metrics, gateway, None, &end));
        }
        let all = std::iter::successors(Some(&first), |one| one.next.get().map(Box::as_ref));
        assert_eq!(Vec::from_iter(all.map(|one| one.requests.get())), [3, 2, 1, 1]);
    }
}
