//! Translates TLSRoute, TCPRoute and UDPRoute. Each becomes an HTTP route with one rule that matches everything.

use meshgate_core::intent::HttpRule;
use meshgate_core::object::Route;
use meshgate_core::snapshot::Timeouts;

use super::backend_ref;
use super::check::{Checker, quote};
use super::matches::matches;
use super::route::parents;
use super::{code, pattern};
use crate::types::{StreamRouteSpec, StreamRule};

/// Translates a TLSRoute. Older versions may omit `hostnames` and then inherit those of their listeners.
pub(super) fn tls(spec: StreamRouteSpec, alpha2: bool, check: &mut Checker) -> Route {
    check.count("spec.hostnames", spec.hostnames.len(), 0, 1024);
    for (i, host) in spec.hostnames.iter().enumerate() {
        let field = format!("spec.hostnames[{i}]");
        check.text(&field, host, &pattern::HOSTNAME);
        if host.parse::<std::net::IpAddr>().is_ok() {
            check.refuse(code::VALUE, &field, format!("{} is an IP address; a DNS name is required", quote(host)));
        }
    }
    route(spec, alpha2, check)
}

/// Translates a TCPRoute or UDPRoute, which receives all traffic of its listeners.
pub(super) fn plain(mut spec: StreamRouteSpec, alpha2: bool, check: &mut Checker) -> Route {
    spec.hostnames.clear();
    route(spec, alpha2, check)
}

/// Version v1alpha2 allows several rules. They have no matches to tell them apart, so their backends share the traffic
/// by weight.
fn route(spec: StreamRouteSpec, alpha2: bool, check: &mut Checker) -> Route {
    check.count("spec.rules", spec.rules.len(), 1, if alpha2 { 16 } else { 1 });
    let parents = parents(spec.parent_refs, spec.use_default_gateways.as_deref(), check);
    let rules = spec.rules.into_iter().enumerate();
    let rules = rules.map(|(i, item)| rule(&format!("spec.rules[{i}]"), item, check));
    let merged = rules.reduce(|mut first, more| {
        first.backends.extend(more.backends);
        first
    });
    let mut route = Route::default();
    route.parents = parents;
    route.hostnames = spec.hostnames;
    route.rules = merged.into_iter().collect();
    route
}

fn rule(at: &str, rule: StreamRule, check: &mut Checker) -> HttpRule {
    check.optional(&format!("{at}.name"), rule.name.as_deref(), &pattern::SUBDOMAIN);
    check.count(&format!("{at}.backendRefs"), rule.backend_refs.len(), 1, 16);
    let refs = rule.backend_refs.into_iter().enumerate();
    let backends =
        refs.map(|(i, item)| backend_ref::reference(&format!("{at}.backendRefs[{i}]"), item, check)).collect();
    HttpRule {
        name: rule.name,
        matches: matches(at, Vec::new(), check),
        filters: Vec::new(),
        backends,
        timeouts: Timeouts::default(),
        retry: None,
        session: None,
        unsupported: Vec::new(),
    }
}
