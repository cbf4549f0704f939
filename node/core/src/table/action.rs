//! The action of a compiled rule: its filters, timeouts, retry policy and backends.

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};

use http::StatusCode;
use smallvec::SmallVec;

use super::applied::{AppliedPolicies, AppliedPolicy, Source};
use super::ingress_rule::IngressRule;
use super::policy_filters::Covered;
use super::settings::MergedSettings;
use crate::admission::{GatewayPlan, Options, Plan};
use crate::credential::Reserved;
use crate::intent::HttpsRedirect;
use crate::local_reply::{self, LocalReply};
use crate::snapshot::{
    AccessRules, AppProtocol, Backend, CookieAttributes, CookieFormat, Filter, Kind, PolicyScope, Retry,
    SessionPersistence, Timeouts,
};

/// The action of a rule, ready to execute.
#[derive(Debug)]
pub struct Action {
    /// Filters, in order.
    pub filters: Box<[Filter]>,
    /// Extension slot for the proxy's per-rule state.
    pub beside: RuleExtension,
    pub(super) timeouts: Option<Box<Timeouts>>,
    /// The retry policy; `None` uses the peer's default.
    pub retry: Option<Box<Retry>>,
    /// Every request gets 500.
    pub broken: bool,
    /// The rule has access filters, which may reject a request ([`Filter::is_guard`]).
    pub guarded: bool,
    /// Session persistence: a client returns to the endpoint that first served it.
    pub session: Option<Box<SessionPersistence>>,
    /// Weighted backends.
    pub backends: SmallVec<[Backend; 1]>,
    /// The RoutePolicies that cover the rule. `retry`, `broken`, `guarded` and the timeouts already include them.
    pub policies: Option<Arc<AppliedPolicies>>,
    /// With `policies`, the rule's own settings, unless they are the defaults.
    pub(super) declared: Option<Box<DeclaredSettings>>,
    /// The order of its steps; `None` if it has none of its own.
    pub(crate) plan: Option<Arc<Plan>>,
    /// Whether [`Table::plain_rule`](super::Table::plain_rule) may return it.
    pub(super) is_plain: bool,
    pub(crate) ingress: IngressRule,
}

/// The settings of a rule that policies can change, as the rule itself has them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DeclaredSettings {
    pub(super) timeouts: Timeouts,
    pub(super) retry: Option<Retry>,
    broken: bool,
    /// Set if the policies have changed them.
    filters: Option<Box<[Filter]>>,
}

impl Action {
    /// Timeouts.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts.as_deref().copied().unwrap_or_default()
    }

    /// Whether a request body of unknown length is read before it is sent.
    pub fn buffers_requests(&self, gateway: Option<&GatewayPlan>) -> bool {
        let chosen = self.ingress.request_buffering.or_else(|| self.settings()?.request_buffering);
        chosen.unwrap_or(gateway.is_some_and(GatewayPlan::replaces_nginx))
    }

    /// Whether its CORS filter behaves like that of ingress-nginx.
    pub fn has_nginx_cors(&self, gateway: Option<&GatewayPlan>) -> bool {
        self.settings().and_then(|it| it.has_nginx_cors).unwrap_or(gateway.is_some_and(GatewayPlan::replaces_nginx))
    }

    /// Whether its backends get TLS even if their Service's port has no TLS settings.
    pub fn uses_unverified_tls(&self) -> bool {
        self.settings().is_some_and(|it| it.uses_unverified_tls == Some(true))
    }

    /// The protocol of its own backends, if a policy or its Ingress selects one in place of their ports'.
    #[inline]
    pub fn backend_protocol(&self) -> Option<AppProtocol> {
        self.settings().and_then(|it| it.backend_protocol).or(self.ingress.protocol)
    }

    /// Whether, in a route of this kind, it speaks HTTP/2 whatever the ports of its backends declare.
    pub fn requires_http2(&self, route: Kind) -> bool {
        route == Kind::GrpcRoute || self.backend_protocol() == Some(AppProtocol::H2c)
    }

    /// Whether its requests may appear in the access log and in taps.
    #[inline]
    pub fn is_logged(&self) -> bool {
        self.settings().and_then(|it| it.is_logged).unwrap_or(!self.ingress.is_unlogged())
    }

    /// The reply to a request that exceeds a policy's rate limit.
    pub fn rate_limit_reply(&self) -> LocalReply {
        let status = self.settings().and_then(|it| StatusCode::from_u16(it.rate_limit_status?).ok());
        local_reply::RATE_LIMITED.with_status(status.unwrap_or(local_reply::RATE_LIMITED.status))
    }

    /// Whether its responses tell clients about the rate limits of policies.
    pub fn has_rate_limit_headers(&self) -> bool {
        self.settings().is_none_or(|it| it.has_rate_limit_headers != Some(false))
    }

    /// Whether its redirect to HTTPS is that of a policy, and only for the hosts that have an HTTPS listener.
    pub(crate) fn redirects_only_tls_hosts(&self) -> bool {
        let own = self.declared.as_ref().and_then(|declared| declared.filters.as_deref());
        self.settings().is_some_and(|it| it.https_redirect == Some(HttpsRedirect::WithTls))
            && own.is_some_and(|own| !own.iter().any(Filter::is_https_redirect))
    }

    /// Whether a policy lets headers with `_` in their name through.
    pub fn keeps_underscores(&self) -> bool {
        self.settings().is_some_and(|it| it.keeps_underscores == Some(true))
    }

    /// Whether a policy refuses the method TRACE.
    pub fn refuses_trace(&self) -> bool {
        self.settings().is_some_and(|it| it.refuses_trace == Some(true))
    }

    /// Whether a policy of the route's owner changes request headers.
    pub(crate) fn has_headers_of_route_policy(&self) -> bool {
        self.sources().any(|source| {
            source.applied.scope >= PolicyScope::Route && !source.details.settings.request_headers.is_empty()
        })
    }

    #[inline]
    pub(super) fn settings(&self) -> Option<&MergedSettings> {
        self.policies.as_deref().map(AppliedPolicies::merged)
    }

    /// How the session cookie is written.
    pub fn cookie_format(&self) -> CookieFormat {
        self.cookie_attributes().map_or(self.ingress.cookie, |attributes| attributes.format(self.ingress.cookie))
    }

    /// Its session persistence, with the cookie attributes of its policies.
    pub fn effective_session(&self) -> Option<Cow<'_, SessionPersistence>> {
        let own = self.session.as_deref()?;
        let cookie = self.cookie_attributes().zip(own.cookie.as_ref()).map(|(attributes, own)| attributes.cookie(own));
        Some(if cookie.is_some() {
            Cow::Owned(SessionPersistence { cookie, ..own.clone() })
        } else {
            Cow::Borrowed(own)
        })
    }

    fn cookie_attributes(&self) -> Option<&CookieAttributes> {
        self.settings()?.session_cookie.as_ref()
    }

    /// Whether the rule has admission steps of its own.
    #[inline]
    pub fn has_steps(&self) -> bool {
        self.plan.is_some()
    }

    /// What the authentication filters of the rule, its policies and its listener reserve for the gateway.
    pub fn reserved(&self) -> impl Iterator<Item = Reserved<'_>> {
        self.sources().flat_map(|source| &source.applied.policy.filters).chain(&self.filters).filter_map(Reserved::by)
    }

    /// Whether anything is [reserved](Self::reserved).
    pub fn reserves_credentials(&self) -> bool {
        self.reserved().next().is_some()
    }

    /// Builds the plan, for a route of this kind. The filters, backends and policies must not change afterwards.
    pub(super) fn planned(mut self, route: Kind) -> Action {
        let options = Options { declared_order: matches!(route, Kind::HttpRoute | Kind::GrpcRoute) };
        self.plan = Plan::of(&self, route, &options);
        self.is_plain = self.needs_no_map(route);
        self
    }

    /// Whether the rule is that of an Ingress's host without paths.
    pub fn has_no_paths(&self) -> bool {
        self.backends.first().is_some_and(|backend| backend.target.is_no_paths())
    }

    /// Whether this action enforces an access rule that `other` does not. A broken rule counts as rejecting everything.
    pub(super) fn is_stricter_than(&self, other: &Action) -> bool {
        let is_missing = |filter: &Filter| filter.restricts() && other.unconditional_filters().all(|it| it != filter);
        let lacks_policy = |(layer, access): (&AppliedPolicy, &AccessRules)| {
            other.layers().all(|(theirs, _)| theirs.key != layer.key)
                && (access.are_binding() || layer.policy.filters.iter().any(is_missing))
        };
        let is_missing_on_backend = |filter: &Filter| {
            is_missing(filter) && other.backends.iter().any(|backend| !backend.filters.contains(filter))
        };
        let of_backends = self.backends.iter().flat_map(|backend| &backend.filters);
        !other.broken
            && (self.broken
                || self.filters.iter().any(is_missing)
                || self.layers().any(lacks_policy)
                || of_backends.filter(|filter| filter.is_guard()).any(is_missing_on_backend))
    }

    /// Whether the rule has no backend with a weight, and redirects nothing. Its owner may mean to close its paths.
    pub(super) fn is_dead_end(&self) -> bool {
        self.backends.iter().all(|backend| backend.weight == 0)
            && !self.filters.iter().any(|filter| matches!(filter, Filter::Redirect(_) | Filter::Rules(_)))
    }

    /// The policies that run with the rule, in their order.
    pub(crate) fn layers(&self) -> impl Iterator<Item = (&AppliedPolicy, &AccessRules)> {
        self.policies.iter().flat_map(|policies| policies.layers_with_access())
    }

    /// The filters that run for every request.
    fn unconditional_filters(&self) -> impl Iterator<Item = &Filter> {
        let layers = self.layers().filter(|(_, access)| access.exemptions.is_empty() && access.any_of.is_empty());
        layers.flat_map(|(layer, _)| &layer.policy.filters).chain(&self.filters)
    }

    /// Its policies, including those that run as listener filters.
    pub(super) fn sources(&self) -> impl Iterator<Item = &Source> {
        self.policies.iter().flat_map(|policies| &policies.sources.policies)
    }

    /// The filters of the rule and of its backends.
    pub(super) fn own_filters(&self) -> impl Iterator<Item = &Filter> {
        self.filters.iter().chain(self.backends.iter().flat_map(|backend| &backend.filters))
    }

    /// Whether the rule admits only some clients. A broken one admits none, and may have lost a restriction.
    pub(super) fn selects_clients(&self) -> bool {
        let selects = |source: &Source| {
            !source.details.access.claims.is_empty()
                || source.applied.policy.filters.iter().any(Filter::selects_clients)
        };
        self.broken || self.own_filters().any(Filter::selects_clients) || self.sources().any(selects)
    }

    /// The smallest limit on request bodies of the rule and its policies.
    pub fn body_limit(&self) -> Option<u64> {
        self.all_filters().filter_map(Filter::body_limit).min()
    }

    /// The filters of the rule's policies, and then its own.
    pub(super) fn all_filters(&self) -> impl Iterator<Item = &Filter> {
        self.policies.iter().flat_map(|policies| policies.filters()).chain(&self.filters)
    }

    /// The rule's settings without its policies.
    pub(super) fn declared(&self) -> DeclaredSettings {
        if self.policies.is_some() {
            return self.declared.as_deref().cloned().unwrap_or_default();
        }
        DeclaredSettings {
            timeouts: self.timeouts(),
            retry: self.retry.as_deref().cloned(),
            broken: self.broken,
            filters: None,
        }
    }

    /// Whether exactly these policies are applied.
    pub(super) fn has_policies(&self, policies: Option<&AppliedPolicies>) -> bool {
        match (self.policies.as_deref(), policies) {
            (Some(ours), Some(theirs)) => ours.sources.is_same(&theirs.sources),
            (ours, theirs) => ours.is_none() && theirs.is_none(),
        }
    }

    /// A copy that has `policies` in place of those that it had. With `is_challenge`, it only solves HTTP-01 challenges.
    pub(crate) fn with_policies(
        &self,
        policies: Option<Arc<AppliedPolicies>>,
        route: Kind,
        is_challenge: bool,
    ) -> Action {
        let mut own = self.declared();
        let outer = policies.as_deref();
        let declared = own.filters.take().unwrap_or_else(|| self.filters.clone());
        let has_filter = |own: &[Filter], test: fn(&Filter) -> bool| {
            outer.is_some_and(|outer| outer.filters().any(test)) || own.iter().any(test)
        };
        let inherited = self.ingress.inherited();
        let authenticates = has_filter(&declared, Filter::authenticates);
        let covered = Covered { route, is_challenge, authenticates, inherits_balancing: inherited.balancing };
        let filters = outer.map_or_else(|| declared.clone(), |outer| outer.added.apply(&declared, covered));
        own.filters = (filters != declared).then_some(declared);
        let merged = outer.map(|outer| outer.merged().with_rule(&own, &filters, inherited));
        let timeouts = merged.as_ref().map_or(own.timeouts, |merged| merged.timeouts());
        let retry = merged.map_or_else(|| own.retry.clone(), |merged| merged.retry());
        let guarded = has_filter(&filters, Filter::is_guard);
        Action {
            filters,
            beside: RuleExtension::default(),
            timeouts: (timeouts != Timeouts::default()).then(|| Box::new(timeouts)),
            retry: retry.map(Box::new),
            broken: own.broken || outer.is_some_and(|outer| outer.broken),
            guarded,
            session: self.session.clone(),
            backends: self.backends.clone(),
            declared: (policies.is_some() && own != DeclaredSettings::default()).then(|| Box::new(own)),
            policies,
            plan: None,
            is_plain: false,
            ingress: self.ingress,
        }
        .planned(route)
    }
}

/// An extension slot in which the proxy stores per-rule state. The value is created once, needs no lookup, and is
/// shared by successive tables until the rule's route or one of its policies changes.
#[derive(Default)]
pub struct RuleExtension(OnceLock<Box<dyn Any + Send + Sync>>);

impl RuleExtension {
    /// Returns the stored value, creating it if the slot is empty. Returns `None` if the slot holds another type.
    pub fn get_or_init<T: Any + Send + Sync>(&self, make: impl FnOnce() -> T) -> Option<&T> {
        self.0.get_or_init(|| Box::new(make())).downcast_ref()
    }
}

impl fmt::Debug for RuleExtension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.get().is_some() { "RuleExtension(..)" } else { "RuleExtension" })
    }
}
