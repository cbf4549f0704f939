//! Routes a request whose headers have not been parsed into a map.

use std::sync::LazyLock;

use http::{HeaderMap, Method};

use super::ingress_hosts::is_class;
use super::{Action, Decision, Matched, RequestHead, Table};
use crate::sanitize::normal_form::{Treatment, lower_name, request_field};
use crate::sanitize::path::readings;
use crate::snapshot::{Filter, Key, Kind};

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
    /// to choose a backend, to apply timeouts and retries, to rewrite the URL and to change ordinary headers.
    /// AuthorizationPolicies are not considered.
    pub fn plain_rule(&self, gateway: &Key, port: u16, head: &RequestHead<'_>) -> Option<Matched<'_>> {
        let needs_more = !Table::may_have_plain_rules(gateway)
            || self.logins_at(gateway, head.path).next().is_some()
            || self.before_routing(gateway, port, head.host).is_some()
            || !readings(head.path).is_empty();
        if needs_more {
            return None;
        }
        let Decision::Rule(matched) = self.decide(gateway, port, head) else { return None };
        (matched.action.is_plain && !matched.by.compiled().reads_headers()).then_some(matched)
    }
}

impl Action {
    /// Whether the rule, in a route of this kind, needs no map of all headers.
    pub(super) fn needs_no_map(&self, route: Kind) -> bool {
        // Without `..`, so that a new feature must be judged here.
        let Action {
            filters,
            broken,
            guarded,
            session,
            backends,
            policies,
            // It follows from the route, the filters and the policies.
            plan: _,
            is_plain: _,
            timeouts: _,
            retry: _,
            beside: _,
            declared: _,
            ingress: _,
        } = self;
        route == Kind::HttpRoute
            && policies.is_none()
            && session.is_none()
            && !broken
            && !guarded
            && filters.iter().chain(backends.iter().flat_map(|backend| &backend.filters)).all(is_plain_edit)
    }
}

fn is_plain_edit(filter: &Filter) -> bool {
    match filter {
        Filter::RequestHeaders(modifier) | Filter::ResponseHeaders(modifier) => {
            let written = modifier.set.iter().chain(&modifier.add).map(|(name, _)| name);
            written.chain(&modifier.remove).all(|name| is_ordinary(name))
        }
        Filter::Rewrite(_) => true,
        _ => false,
    }
}

/// Whether the proxy reads no header of this name after the filters, and a head in normal form spells it in one way only.
fn is_ordinary(name: &str) -> bool {
    let mut name = name.as_bytes().to_vec();
    lower_name(&mut name)
        && request_field(&name) != Treatment::Inspect
        && !matches!(&*name, b"host" | b"authorization" | b"date" | b"alt-svc" | b"grpc-status")
        && !name.starts_with(b"x-meshgate-")
}
