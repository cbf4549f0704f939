//! The state of route policies that all threads share.

use prometheus_client::registry::Registry;

use super::authentication::Authentication;
use super::health::Health;
use super::peer_calls::PeerCalls;
use super::rate_limits::RateLimits;
use crate::proxy::telemetry::spans::GatewaySpans;

/// The state of route policies. It outlives routing tables.
#[derive(Default)]
pub struct PolicyState {
    /// Tokens and logins.
    pub authentication: Authentication,
    /// The budgets of rate limits.
    pub rate_limits: RateLimits,
    /// Calls to other peers.
    pub peer_calls: PeerCalls,
    /// The results of active health checks.
    pub health: Health,
    /// The spans of Gateways that have their own collector.
    pub gateway_spans: GatewaySpans,
}

impl PolicyState {
    /// Registers the metrics of all parts.
    pub fn register(&self, registry: &mut Registry) {
        self.authentication.register(registry);
        self.rate_limits.register(registry);
        self.peer_calls.register(registry);
        self.health.register(registry);
        self.gateway_spans.register(registry);
    }
}
