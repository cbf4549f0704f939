//! How the endpoints of a backend are used: slow start, health checks, ejection, concurrency and the retry budget.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::Balancing;

/// The `backend` of a RoutePolicy. `None` leaves a setting to a less specific policy, or to the peer's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BackendSettings {
    /// How an endpoint is chosen.
    pub balancing: Option<Balancing>,
    /// The time in which an endpoint that became ready reaches its full share; zero disables slow start.
    pub slow_start: Option<Duration>,
    /// The active health check; `Some(None)` disables it.
    pub health_check: Option<Option<HealthCheck>>,
    /// The consecutive failures after which an endpoint is ejected; zero disables ejection.
    pub eject_after: Option<u32>,
    /// The length of a first ejection.
    pub eject_for: Option<Duration>,
    /// The largest share of the endpoints that is ejected at once, in percent.
    pub max_ejected_percent: Option<u32>,
    /// The most concurrent requests from one peer to one endpoint.
    pub max_requests_per_endpoint: Option<u32>,
}

/// A probe that the peer on a pod's node sends to the pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HealthCheck {
    /// The path of a GET request; `None` only opens a connection.
    pub path: Option<String>,
    /// The `Host` of that request; `None` is the endpoint's address.
    pub host: Option<String>,
    /// The statuses that count as healthy.
    pub statuses: Vec<RangeInclusive<u16>>,
    /// The time between two probes.
    pub interval: Duration,
    /// The time allowed for one probe.
    pub timeout: Duration,
    /// The consecutive failures that make an endpoint unhealthy.
    pub unhealthy_after: u32,
    /// The consecutive successes that make it healthy again.
    pub healthy_after: u32,
}

impl HealthCheck {
    /// The path that selects gRPC's health checking protocol.
    pub const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

    /// The service to ask about, if the path is [`Self::GRPC_PATH`]. In gRPC, the empty name is the whole server.
    pub fn grpc_service(&self) -> Option<&str> {
        let query = self.path.as_ref()?.strip_prefix(Self::GRPC_PATH)?;
        if query.is_empty() { Some("") } else { query.strip_prefix("?service=") }
    }
}
