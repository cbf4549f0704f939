//! The metrics of the key set fetcher.

use meshgate_runtime::telemetry::at_zero;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::client::FailureKind;

type ResultLabel = [(&'static str, &'static str); 1];

pub(super) struct Metrics {
    fetches: Family<ResultLabel, Counter>,
    key_sets: Gauge,
    failing: Gauge,
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let results = [None, Some(FailureKind::Address), Some(FailureKind::Connection), Some(FailureKind::Response)];
        let metrics =
            Metrics { fetches: at_zero(results.map(label)), key_sets: Gauge::default(), failing: Gauge::default() };
        // metrics.md#route-policies: counter by result
        let help = "Fetches of token issuers' keys by the leader, by result";
        registry.register("meshgate_key_set_fetches", help, metrics.fetches.clone());
        // metrics.md#route-policies: gauge
        let help = "Key sets of token issuers that this peer fetches, or 0 unless it is the leader";
        registry.register("meshgate_key_sets", help, metrics.key_sets.clone());
        // metrics.md#route-policies: gauge
        let help = "Key sets whose last fetch failed. Their last good keys stay in use";
        registry.register("meshgate_key_sets_failing", help, metrics.failing.clone());
        metrics
    }

    pub(super) fn record_fetch(&self, failure: Option<FailureKind>) {
        self.fetches.get_or_create(&label(failure)).inc();
    }

    pub(super) fn set_counts(&self, (key_sets, failing): (usize, usize)) {
        self.key_sets.set(i64::try_from(key_sets).unwrap_or(i64::MAX));
        self.failing.set(i64::try_from(failing).unwrap_or(i64::MAX));
    }
}

fn label(failure: Option<FailureKind>) -> ResultLabel {
    let result = match failure {
        None => "ok",
        Some(FailureKind::Address) => "address",
        Some(FailureKind::Connection) => "connection",
        Some(FailureKind::Response) => "response",
    };
    [("result", result)]
}
