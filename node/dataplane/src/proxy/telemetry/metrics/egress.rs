//! Metrics of EgressPolicies. No label has a host, because a pod can look up any number of them.

use meshgate_core::table::EgressRuling;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Bounded, Labels, OTHER, SeriesLimits};
use crate::proxy::telemetry::access_log::policy_name;

/// The most label sets of the verdicts. Further policies are counted as `other`.
const MAX_SERIES: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct VerdictLabels {
    policy: String,
    verdict: &'static str,
}

impl Labels for VerdictLabels {
    fn overflow(&self) -> Self {
        VerdictLabels { policy: OTHER.into(), verdict: self.verdict }
    }

    fn names(&self) -> [&str; 3] {
        [""; 3]
    }
}

pub(crate) struct EgressMetrics {
    verdicts: Bounded<VerdictLabels, Counter>,
    ignored_responses: Family<[(&'static str, &'static str); 1], Counter>,
}

impl EgressMetrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#ambient-mesh: counter by policy, verdict
        let help = "Connections and flows to the outside that an EgressPolicy `allowed` or `denied`, or would deny (`audited`)";
        let verdicts = limits.family(registry, "meshgate_egress_verdicts", help, MAX_SERIES);
        let ignored_responses = Family::default();
        // metrics.md#ambient-mesh: counter by reason
        let help = "DNS responses to pods with an EgressPolicy that allow no address, because they are `malformed` or `oversized`";
        registry.register("meshgate_egress_ignored_responses", help, ignored_responses.clone());
        EgressMetrics { verdicts, ignored_responses }
    }

    pub(crate) fn count(&self, ruling: &EgressRuling) {
        self.verdicts.get(&VerdictLabels { policy: policy_name(&ruling.policy), verdict: ruling.verdict.name() }).inc();
    }

    pub(crate) fn count_ignored_response(&self, reason: &'static str) {
        self.ignored_responses.get_or_create(&[("reason", reason)]).inc();
    }
}
