//! The settings of a rate limit.

use std::time::Duration;

use http::HeaderName;

/// Limits the rate of requests. Excess requests get 429.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RateLimit {
    /// Identifies the budget on every peer: `namespace/policy/limit`.
    pub id: String,
    /// The requests that are admitted in each `period`; at least 1.
    pub requests: u32,
    /// From one second to one day.
    pub period: Duration,
    /// The most requests that are admitted at once after a pause; at least 1.
    pub burst: u32,
    /// Requests with the same key share a budget.
    pub key: RateLimitKey,
    /// Whether each route of the policy has its own budget.
    pub per_route: bool,
    /// Whether each peer has its own budget. Otherwise all peers share one.
    pub per_peer: bool,
    /// Whether excess requests are only counted, and still admitted.
    pub count_only: bool,
}

/// What a rate limit counts by. A request that lacks the header, claim or API key is counted by its address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RateLimitKey {
    /// All requests share one budget.
    Global,
    /// The client's address.
    Address,
    /// A request header.
    Header(HeaderName),
    /// A claim of the verified token or session.
    Claim(String),
    /// The client that the API key belongs to.
    ApiKey,
}

impl RateLimitKey {
    /// Whether the key is known only after authentication.
    pub fn needs_identity(&self) -> bool {
        matches!(self, RateLimitKey::Claim(_) | RateLimitKey::ApiKey)
    }
}
