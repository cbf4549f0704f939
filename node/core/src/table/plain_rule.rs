//! Routes a request whose headers have not been parsed into a map.

use std::sync::LazyLock;

use http::{HeaderMap, Method};

use super::ingress_hosts::is_class;
use super::{Action, Decision, Matched, RequestHead, Table};
use crate::sanitize::path::readings;
use crate::snapshot::{Key, Kind};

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
    /// Whether [`Table::plain_rule`] can find a rule at this Gateway.
    #[inline]
    pub fn may_have_plain_rules(gateway: &Key) -> bool {
        gateway.kind == Kind::Gateway && !is_class(gateway)
    }

    /// The rule that [`Table::decide`] finds for a request with any headers, if all that the Gateway and the rule do is
    /// to choose a backend and to apply timeouts and retries. AuthorizationPolicies are not considered.
    pub fn plain_rule(&self, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Option<Matched<'_>> {
        let needs_more = !Table::may_have_plain_rules(gateway)
            || self.logins_at(gateway, head.path).next().is_some()
            || self.before_routing(gateway, port, head.host).is_some()
            || !readings(head.path).is_empty();
        if needs_more {
            return None;
        }
        let Decision::Rule(matched) = self.decide(gateway, port, head) else { return None };
        let is_plain = matched.route.kind == Kind::HttpRoute && matched.action.only_forwards();
        (is_plain && !matched.by.compiled().reads_headers()).then_some(matched)
    }
}

impl Action {
    fn only_forwards(&self) -> bool {
        // Without `..`, so that a new feature must be judged here.
        let Action {
            filters,
            broken,
            guarded,
            session,
            backends,
            policies,
            plan,
            timeouts: _,
            retry: _,
            beside: _,
            declared: _,
            ingress: _,
        } = self;
        plan.is_none()
            && policies.is_none()
            && session.is_none()
            && !broken
            && !guarded
            && filters.is_empty()
            && backends.iter().all(|backend| backend.filters.is_empty())
    }
}
