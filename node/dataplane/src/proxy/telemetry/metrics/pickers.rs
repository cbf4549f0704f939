//! The latency and the failures of endpoint pickers.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::{BackendLabels, Bounded, Labels, OTHER, SeriesLimits};
use crate::proxy::telemetry::latency::Latency;

/// The most label sets of each metric. Further ones are counted as `other`.
const MAX_SERIES: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FailureLabels {
    backend: String,
    cause: &'static str,
}

impl Labels for FailureLabels {
    fn overflow(&self) -> Self {
        FailureLabels { backend: OTHER.into(), cause: self.cause }
    }

    fn names(&self) -> [&str; 3] {
        ["", "", &self.backend]
    }
}

/// The metrics of all pools.
pub(crate) struct PickerMetrics {
    durations: Bounded<BackendLabels, Latency>,
    failures: Bounded<FailureLabels, Counter>,
}

impl PickerMetrics {
    /// Creates and registers the metrics.
    pub(super) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#http-requests: histogram by backend
        let help = "Time until the endpoint picker of the InferencePool `backend` has decided about a request";
        let durations = limits.family(registry, "meshgate_picker_duration_seconds", help, MAX_SERIES);
        // metrics.md#http-requests: counter by backend, cause
        let help = "Calls to the endpoint picker of the InferencePool `backend` that failed, in either failure mode. \
            The `cause` is `unreachable`, `timeout`, `invalid_reply`, `no_member`, `forbidden_change` or `broken`";
        let failures = limits.family(registry, "meshgate_picker_failures", help, MAX_SERIES);
        PickerMetrics { durations, failures }
    }

    pub(crate) fn decided(&self, backend: &str, nanos: u64) {
        self.durations.get(&BackendLabels { backend: backend.to_owned() }).observe(nanos);
    }

    pub(crate) fn failed(&self, backend: &str, cause: &'static str) {
        self.failures.get(&FailureLabels { backend: backend.to_owned(), cause }).inc();
    }
}
