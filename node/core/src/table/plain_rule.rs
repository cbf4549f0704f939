//! Routes a request whose headers have not been parsed into a map.

use std::sync::LazyLock;

use http::{HeaderMap, Method};

use super::{Action, AppliedPolicies, Decision, Matched, RequestHead, Table};
use crate::admission::{GatewayPlan, plain};
use crate::sanitize::path::readings;
use crate::snapshot::{Backend, Key, Kind};

/// Stands for headers that are not known. Every condition on headers holds for it, so if the first match has no such
/// condition, no headers could select another.
static UNKNOWN_HEADERS: LazyLock<HeaderMap> = LazyLock::new(HeaderMap::new);

impl<'a> RequestHead<'a> {
    /// The head of a request whose headers are not known, for [`Table::plain_rule`]. It has no SNI or client certificate.
    #[inline]
    pub fn without_headers(method: &'a Method, host: &'a str, path: &'a str, query: Option<&'a str>) -> Self {
        RequestHead { host, path, query, method, headers: &UNKNOWN_HEADERS, sni: None, verified: None }
    }

    pub(super) fn has_unknown_headers(&self) -> bool {
        std::ptr::eq(self.headers, &*UNKNOWN_HEADERS)
    }
}

impl Table {
    /// The rule that [`Table::decide`] finds for a request with any headers, if no step of the rule or of the Gateway
    /// needs a map of the headers. The caller must still run the steps, and ask the AuthorizationPolicies.
    pub fn plain_rule(&self, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Option<Matched<'_>> {
        let needs_more = gateway.kind == Kind::Frontend && !self.has_frontend(gateway, port)
            || self.successor(gateway, port, head.host).is_some()
            || self.logins_at(gateway, head.path).next().is_some()
            || self.before_routing(gateway, port, head.host).is_some()
            || !readings(head.path).is_empty();
        if needs_more {
            return None;
        }
        let Decision::Rule(matched) = self.decide(gateway, port, head) else { return None };
        let has_producer_rules = |it: &Backend| self.has_producer_rules(gateway, port, matched.route, &it.target);
        let is_plain = matched.action.is_plain
            && !matched.by.compiled().reads_headers()
            && (gateway.kind != Kind::Frontend || !matched.action.backends.iter().any(has_producer_rules))
            && (matched.route.kind != Kind::Ingress || self.is_plain_ingress(gateway, port, head, matched));
        is_plain.then_some(matched)
    }

    /// Whether neither the class nor another Ingress adds anything that needs a map to the rule of an Ingress.
    fn is_plain_ingress(&self, class: &Key, port: u16, head: &RequestHead<'_>, matched: Matched<'_>) -> bool {
        self.gateway_plan(class, matched.route).is_none_or(GatewayPlan::is_plain)
            && self.session_of_backend(matched.action).is_none()
            && self.request_rules_of((class, port), head, &Decision::Rule(matched)).is_none()
    }
}

impl Action {
    /// Whether the rule, in a route of this kind, needs no map of all headers.
    pub(super) fn needs_no_map(&self, route: Kind) -> bool {
        // Without `..`, so that a new feature must be judged here.
        let Action {
            filters,
            broken,
            session,
            backends,
            policies,
            plan,
            guarded: _,
            is_plain: _,
            timeouts: _,
            retry: _,
            beside: _,
            declared: _,
            ingress,
        } = self;
        matches!(route, Kind::HttpRoute | Kind::Ingress | Kind::IMPLICIT_ROUTE)
            && ingress.protocol.is_none()
            && policies.as_deref().is_none_or(AppliedPolicies::are_plain)
            && session.is_none()
            && !broken
            && backends.iter().all(|backend| backend.target.inference_pool().is_none())
            && plan.as_deref().is_none_or(plain::is_plain_plan)
            && filters.iter().chain(backends.iter().flat_map(|backend| &backend.filters)).all(plain::is_plain_filter)
    }
}
