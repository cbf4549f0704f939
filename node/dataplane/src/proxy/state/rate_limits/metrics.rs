//! The metrics of rate limits.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// The most limits with series of their own. The rest are counted as `other`.
const MAX_LIMIT_SERIES: usize = 1_000;
const RESULTS: [&str; 3] = ["admitted", "limited", "counted"];

type Labels = [(&'static str, String); 2];

/// The counters of one limit.
#[derive(Debug)]
pub(super) struct Results {
    pub admitted: Counter,
    pub limited: Counter,
    /// Over a limit that only counts.
    pub counted: Counter,
}

#[derive(Debug, Default)]
pub(super) struct Metrics {
    requests: Family<Labels, Counter>,
    by_limit: Mutex<HashMap<String, Arc<Results>>>,
    pub fallbacks: Counter,
    pub evictions: Counter,
}

impl Metrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        // metrics.md#route-policies: counter by limit, result
        let help = "Requests that a rate limit has checked, by limit and result";
        registry.register("meshgate_rate_limit_requests", help, self.requests.clone());
        // metrics.md#route-policies: counter
        let help = "Times that a rate limit used a fallback budget, because the key's owner did not reply";
        registry.register("meshgate_rate_limit_fallbacks", help, self.fallbacks.clone());
        // metrics.md#route-policies: counter
        let help = "Keys that a rate limit forgot early, because it had too many";
        registry.register("meshgate_rate_limit_evictions", help, self.evictions.clone());
    }

    /// The counters of a limit. When there are too many, the series whose counters nobody holds are removed.
    pub(super) fn results(&self, id: &str) -> Arc<Results> {
        let mut by_limit = self.by_limit.lock();
        let is_full = |all: &HashMap<String, Arc<Results>>| all.len() >= MAX_LIMIT_SERIES && !all.contains_key(id);
        if is_full(&by_limit) {
            for (idle, _) in by_limit.extract_if(|_, results| Arc::strong_count(results) == 1) {
                for result in RESULTS {
                    self.requests.remove(&labels(&idle, result));
                }
            }
        }
        let id = if is_full(&by_limit) { "other" } else { id };
        let create = || {
            let [admitted, limited, counted] =
                RESULTS.map(|result| self.requests.get_or_create_owned(&labels(id, result)));
            Arc::new(Results { admitted, limited, counted })
        };
        Arc::clone(by_limit.entry(id.to_owned()).or_insert_with(create))
    }
}

fn labels(id: &str, result: &str) -> Labels {
    // The encoder does not escape label values.
    [("limit", id.replace(['"', '\\', '\n'], "_")), ("result", result.to_owned())]
}
