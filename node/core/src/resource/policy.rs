//! RoutePolicies, AuthorizationPolicies and key sets.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderName, HeaderValue};

use crate::intent::HttpsRedirect;
use crate::snapshot::{
    self, AccessRules, AppProtocol, AuthorizationRules, AuthorizationTarget, BackendSettings, BodyChanges,
    CompressionSettings, CookieAttributes, ErrorPage, Filter, HeaderTemplate, HiddenErrors, Key, KeySource,
    ProviderEndpoints, RetrySettings, Standby, Timeouts, UrlChange,
};

/// A RoutePolicy with its references resolved.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RoutePolicy {
    /// Generation of the object it was made from.
    pub generation: u64,
    /// Its restrictions and its direct response. No other policy can remove them.
    pub filters: Vec<Filter>,
    /// The settings, which a more specific policy overrides.
    pub settings: PolicySettings,
    /// A restriction cannot be enforced, so every request that the policy covers gets 500.
    pub broken: bool,
    /// To which requests the filters apply, how they combine, the rules on claims, and the options of a login.
    pub access: AccessRules,
    /// The [features](snapshot::feature) that a peer needs to enforce `access` and `settings`.
    pub needs: BTreeSet<u32>,
}

impl RoutePolicy {
    /// Whether a peer that ignored this policy would serve requests that must not reach the backend.
    pub fn restricts(&self) -> bool {
        self.broken || !self.needs.is_empty() || self.filters.iter().any(Filter::restricts)
    }

    /// The sources of the key sets that the leader must fetch for it, including duplicates.
    pub fn key_sources(&self) -> Vec<&KeySource> {
        snapshot::key_sources(&self.filters)
    }

    /// A copy of the part that [`AppliedPolicy`](crate::table::AppliedPolicy) has.
    pub(crate) fn to_applied(&self) -> snapshot::RoutePolicy {
        snapshot::RoutePolicy {
            generation: self.generation,
            filters: self.filters.clone(),
            settings: self.settings.to_applied(),
            broken: self.broken,
        }
    }
}

/// The settings of a RoutePolicy. `None` leaves a setting to a less specific policy, or to the peer's default.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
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
    /// `requestBuffering`.
    pub request_buffering: Option<bool>,
    /// `sessionCookie`.
    pub session_cookie: Option<CookieAttributes>,
    /// `rewrite`.
    pub rewrite: Option<UrlChange>,
    /// `redirect`.
    pub redirect: Option<UrlChange>,
    /// `requestHeaders`.
    pub request_headers: Vec<HeaderTemplate>,
    /// The entries of `responseHeaders.set` that have a template.
    pub response_templates: Vec<HeaderTemplate>,
    /// `successHeaders`.
    pub success_headers: Option<Vec<HeaderTemplate>>,
    /// `responseBody`.
    pub response_body: Option<BodyChanges>,
    /// `maxHeadSize`, in bytes.
    pub max_head_size: Option<u64>,
    /// `refuseTrace`.
    pub refuses_trace: Option<bool>,
    /// `underscoresInHeaders`.
    pub keeps_underscores: Option<bool>,
    /// Whether `corsHandling` is `IngressNginx`.
    pub has_nginx_cors: Option<bool>,
    /// `backend.unverifiedTLS`.
    pub uses_unverified_tls: Option<bool>,
    /// `backend.standby`.
    pub standby: Option<Vec<Standby>>,
    /// `hideErrors`.
    pub hidden_errors: Option<HiddenErrors>,
    /// `https.redirect`.
    pub https_redirect: Option<HttpsRedirect>,
    /// `https.redirectStatusCode`.
    pub https_redirect_status: Option<u16>,
    /// `https.strictTransportSecurity`. An empty value sets no header.
    pub hsts: Option<String>,
    /// `defaultMaxBodySize`, in bytes. 0 is no limit.
    pub default_body_size: Option<u64>,
    /// `rateLimitResponse.statusCode`.
    pub rate_limit_status: Option<u16>,
    /// `rateLimitResponse.headers`.
    pub has_rate_limit_headers: Option<bool>,
    /// `accessLog`.
    pub is_logged: Option<bool>,
    /// `backend.protocol`.
    pub backend_protocol: Option<AppProtocol>,
}

impl PolicySettings {
    /// Whether a peer that ignored them would send a backend or a client what it must not get.
    pub fn are_binding(&self) -> bool {
        self.rewrite.is_some()
            || self.redirect.is_some()
            || !self.request_headers.is_empty()
            || self.hidden_errors.is_some()
            || self.refuses_trace == Some(true)
            || self.uses_unverified_tls == Some(true)
    }

    /// A copy of the settings that [`AppliedPolicy`](crate::table::AppliedPolicy) has.
    pub(crate) fn to_applied(&self) -> snapshot::PolicySettings {
        snapshot::PolicySettings {
            timeouts: self.timeouts,
            retry: self.retry.clone(),
            compression: self.compression.clone(),
            response_headers: self.response_headers.clone(),
            error_pages: self.error_pages.clone(),
            backend: self.backend.clone(),
        }
    }
}

/// An AuthorizationPolicy (`meshgate.dev`, after GEP-3779). Its namespace is that of its key.
///
/// Once an ALLOW policy targets a pod or Gateway, only traffic that a rule of such a policy allows may reach it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AuthorizationPolicy {
    /// The pods or Gateways that it protects.
    pub target: AuthorizationTarget,
    /// Its action and its rules.
    pub rules: AuthorizationRules,
    /// Audit mode: peers report what the policy would deny, and do not enforce it.
    pub audit: bool,
    /// The [features](snapshot::feature) that a peer needs to enforce it. On other peers, it allows nothing.
    pub needs: BTreeSet<u32>,
}

impl AuthorizationPolicy {
    /// An enforced policy, with the needs that follow from its rules.
    pub fn new(target: AuthorizationTarget, rules: AuthorizationRules) -> Self {
        let mut needs =
            BTreeSet::from_iter(rules.released().is_none().then_some(snapshot::feature::AUTHORIZATION_RULES));
        needs.extend(rules.have_edge_conditions().then_some(snapshot::feature::EDGE_CONDITIONS));
        AuthorizationPolicy { target, rules, audit: false, needs }
    }

    /// Whether the policy, which has the key `own`, targets a Gateway or the Gateway of an IngressClass.
    pub fn targets_gateway(&self, own: &Key, gateway: &Key) -> bool {
        let names = match &self.target {
            AuthorizationTarget::Gateways(names) if own.namespace == gateway.namespace => names,
            AuthorizationTarget::Pods(_) if own.namespace == gateway.namespace => &self.rules.further_gateways,
            _ if gateway.namespace.is_empty() => &self.rules.classes,
            _ => return false,
        };
        names.iter().any(|name| **name == *gateway.name)
    }
}

/// What the leader last fetched from a [`KeySource`].
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct KeySet {
    /// The public keys, and the endpoints that every login needs.
    pub keys: Arc<snapshot::KeySet>,
    /// The provider's optional endpoints.
    pub endpoints: ProviderEndpoints,
}
