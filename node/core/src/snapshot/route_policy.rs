//! The parts of a RoutePolicy, and how listeners and routes refer to one.
//!
//! A policy is replicated once, however many routes it covers. Peers combine the policies of a rule when they build the
//! table: restrictions add up, and the most specific value of each setting wins.

use std::time::Duration;

use http::{HeaderName, HeaderValue};

use super::{
    BackendSettings, Coding, ErrorPage, Filter, Jwt, JwtKeys, Key, KeySource, Passwords, PolicyBinding, Timeouts,
};

/// A secret in a resource. The leader encrypts it before it is published, as it does password files.
pub type SecretValue = Passwords;

/// The part of a [RoutePolicy](crate::resource::RoutePolicy) that a table lends to requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoutePolicy {
    /// Generation of the object it was made from.
    pub generation: u64,
    /// Its restrictions and its direct response. No other policy can remove them.
    pub filters: Vec<Filter>,
    /// The settings, which a more specific policy overrides.
    pub settings: PolicySettings,
    /// A restriction cannot be enforced, so every request that the policy covers gets 500.
    pub broken: bool,
}

impl RoutePolicy {
    /// Whether a peer that ignored this policy would serve requests that must not reach the backend.
    pub fn restricts(&self) -> bool {
        self.broken || self.filters.iter().any(Filter::restricts)
    }

    /// The sources of the key sets that the leader must fetch for it, including duplicates.
    pub fn key_sources(&self) -> Vec<&KeySource> {
        key_sources(&self.filters)
    }
}

/// The settings of a RoutePolicy. `None` leaves a setting to a less specific policy, or to the peer's default.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicySettings {
    /// Timeouts. Those of the rule itself take precedence.
    pub timeouts: Timeouts,
    /// Retries. The rule's own `retry` takes precedence.
    pub retry: RetrySettings,
    /// Response compression.
    pub compression: CompressionSettings,
    /// Headers that are set on all responses, or removed from them (`None`). Each name is one setting.
    pub response_headers: Vec<(HeaderName, Option<HeaderValue>)>,
    /// Error pages. The first that covers a response is used, starting with those of the most specific policy.
    pub error_pages: Vec<ErrorPage>,
    /// How endpoints are chosen and protected.
    pub backend: BackendSettings,
}

/// The fields of a [`Retry`](super::Retry), each of which a policy may leave open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetrySettings {
    /// The most retries after the first attempt.
    pub attempts: Option<u32>,
    /// The statuses that lead to a retry.
    pub codes: Option<Vec<u16>>,
    /// The first delay.
    pub backoff: Option<Duration>,
}

/// The fields from which a [`Compression`](super::Compression) is made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompressionSettings {
    /// Whether responses are compressed. Every policy that has `compression` sets it.
    pub enabled: Option<bool>,
    /// The codings, the preferred one first.
    pub codings: Option<Vec<Coding>>,
    /// Bodies that are known to be shorter are not compressed.
    pub min_size: Option<u64>,
    /// The media types; `*` stands for all.
    pub types: Option<Vec<String>>,
}

/// What applies to all requests of one listener.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListenerPolicies {
    /// The listener's `filters.requests`. They run in this order, before a route is chosen.
    pub filters: Vec<ListenerFilter>,
    /// The policies of its routes, from the lowest to the highest precedence. They also cover requests without a route.
    pub bindings: Vec<PolicyBinding>,
    /// A filter cannot be enforced, so every request gets 500.
    pub broken: bool,
}

impl ListenerPolicies {
    /// Whether nothing applies to the listener.
    pub fn is_empty(&self) -> bool {
        self.filters.is_empty() && self.bindings.is_empty() && !self.broken
    }

    /// The policies that its bindings and filters name.
    pub fn policies(&self) -> impl Iterator<Item = &Key> {
        let filters = self.filters.iter().filter_map(|filter| match filter {
            ListenerFilter::Policy(key) => Some(key),
            ListenerFilter::ExternalAuth(_) => None,
        });
        self.bindings.iter().map(|binding| &binding.policy).chain(filters)
    }
}

/// A step that runs before a route is chosen.
#[derive(Clone, Debug, PartialEq)]
pub enum ListenerFilter {
    /// `ExternalAuth`.
    ExternalAuth(Box<super::ExternalAuth>),
    /// `ExtensionRef`: the filters of this [`RoutePolicy`]. Its settings apply as those of a listener's policy.
    Policy(Key),
}

/// The sources of the key sets that the leader must fetch for these filters, including duplicates.
pub(crate) fn key_sources(filters: &[Filter]) -> Vec<&KeySource> {
    fn remote(jwt: &Jwt) -> impl Iterator<Item = &KeySource> {
        jwt.providers.iter().filter_map(|provider| match &provider.keys {
            JwtKeys::Remote(source) => Some(source),
            JwtKeys::Inline(_) => None,
        })
    }
    let mut sources = Vec::new();
    for filter in filters {
        match filter {
            Filter::Jwt(jwt) => sources.extend(remote(jwt)),
            Filter::Oidc(login) => {
                sources.push(&login.provider);
                sources.extend(login.bearer.as_deref().into_iter().flat_map(remote));
            }
            _ => {}
        }
    }
    sources
}
