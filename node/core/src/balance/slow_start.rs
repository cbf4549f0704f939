//! Slow start: an endpoint that has just become ready takes part in a growing fraction of the picks.
//!
//! Weights are relative to the endpoint that has been ready longest, so nothing changes when all endpoints are new.

use std::time::Duration;

use super::pick::mix;
use crate::table::{Endpoint, ServicePort};

/// The weight of an endpoint that has just become ready.
const MIN_WEIGHT: f64 = 0.1;

/// The slow start of a route at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlowStart {
    /// The time in which an endpoint reaches its full weight; not zero.
    pub window: Duration,
    /// The time since the Unix epoch.
    pub now: Duration,
}

/// Decides which endpoints one request skips.
#[derive(Clone, Copy, Debug)]
pub(super) struct Warmup {
    slow_start: SlowStart,
    /// The highest weight among the endpoints.
    highest: f64,
    seed: u64,
}

impl SlowStart {
    fn weight(&self, endpoint: &Endpoint) -> f64 {
        let Some(since) = endpoint.ready_since else { return 1.0 };
        self.now.saturating_sub(Duration::from_secs(since)).div_duration_f64(self.window).clamp(MIN_WEIGHT, 1.0)
    }

    /// The decisions for one request. For a fixed `seed`, an endpoint is skipped until its weight is high enough.
    pub(super) fn for_request(self, port: &ServicePort, seed: u64) -> Warmup {
        let mut highest = MIN_WEIGHT;
        for endpoint in &port.endpoints {
            highest = highest.max(self.weight(endpoint));
            if highest >= 1.0 {
                break;
            }
        }
        Warmup { slow_start: self, highest, seed }
    }
}

impl Warmup {
    pub(super) fn skips(&self, endpoint: &Endpoint) -> bool {
        let share = self.slow_start.weight(endpoint) / self.highest;
        // The rotation makes the draw independent of the endpoint's rank in consistent hashing.
        let draw = || mix(self.seed.rotate_left(17) ^ mix(endpoint.id)) as f64 / u64::MAX as f64;
        share < 1.0 && draw() >= share
    }
}
