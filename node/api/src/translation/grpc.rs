//! Translates GRPCRoute.

use meshgate_core::intent::HttpRule;
use meshgate_core::object::Route;
use meshgate_core::snapshot::{HttpMatch, PathMatch, RpcMatch, StringMatch, Timeouts};

use super::backend::backends;
use super::check::{Checker, quote};
use super::filters::{FilterOwner, filters};
use super::matches::values;
use super::route::{check_hostnames, check_rule_names, check_total, parents};
use super::session::session;
use super::{code, pattern};
use crate::types::{self, FilterType, GrpcMethodMatch, GrpcRouteMatch, GrpcRouteRule, HttpRouteFilter, MatchType};

/// The filters that a GRPCRoute may have.
const FILTERS: [&str; 4] = ["RequestHeaderModifier", "ResponseHeaderModifier", "RequestMirror", "ExtensionRef"];

pub(super) fn route(route: types::GrpcRoute, check: &mut Checker) -> Route {
    let spec = route.spec;
    check_hostnames(&spec.hostnames, check);
    check.count("spec.rules", spec.rules.len(), 0, 16);
    check_total(spec.rules.iter().map(|rule| rule.matches.len()), check);
    check_rule_names(spec.rules.iter().map(|rule| rule.name.as_ref()), check);
    let parents = parents(spec.parent_refs, spec.use_default_gateways.as_deref(), check);
    let rules = spec.rules.into_iter().enumerate();
    let rules = rules.map(|(i, item)| rule(&format!("spec.rules[{i}]"), item, check)).collect();
    let mut route = Route::default();
    route.parents = parents;
    route.hostnames = spec.hostnames;
    route.rules = rules;
    route
}

fn rule(at: &str, rule: GrpcRouteRule, check: &mut Checker) -> HttpRule {
    let mut unsupported = Vec::new();
    let session = rule.session_persistence.map(|item| session(at, item, &mut unsupported, check));
    check_filters(&format!("{at}.filters"), &rule.filters, check);
    for (i, backend) in rule.backend_refs.iter().enumerate() {
        check_filters(&format!("{at}.backendRefs[{i}].filters"), &backend.filters, check);
    }
    HttpRule {
        name: rule.name,
        matches: matches(at, rule.matches, check),
        filters: filters(&FilterOwner { at, within_rule: "" }, rule.filters, &mut unsupported, check),
        backends: backends(at, rule.backend_refs, &mut unsupported, check),
        timeouts: Timeouts::default(),
        retry: None,
        session,
        unsupported,
    }
}

fn check_filters(at: &str, filters: &[HttpRouteFilter], check: &mut Checker) {
    for (i, filter) in filters.iter().enumerate() {
        let name = filter.kind.as_ref().map_or("", FilterType::as_str);
        if !name.is_empty() && !FILTERS.contains(&name) {
            check.unknown_value(&format!("{at}[{i}].type"), name, &FILTERS);
        }
    }
}

/// Translates the matches of a rule. An empty list matches every call.
fn matches(at: &str, matches: Vec<GrpcRouteMatch>, check: &mut Checker) -> Vec<HttpMatch> {
    check.count(&format!("{at}.matches"), matches.len(), 0, 64);
    if matches.is_empty() {
        return vec![one(at, GrpcRouteMatch::default(), check)];
    }
    matches.into_iter().enumerate().map(|(i, item)| one(&format!("{at}.matches[{i}]"), item, check)).collect()
}

fn one(at: &str, item: GrpcRouteMatch, check: &mut Checker) -> HttpMatch {
    let path = match item.method {
        Some(method) => call(&format!("{at}.method"), method, check),
        None => PathMatch::Prefix("/".to_owned()),
    };
    HttpMatch {
        path,
        method: None,
        headers: values(&format!("{at}.headers"), item.headers, true, check),
        query: vec![],
    }
}

fn call(at: &str, item: GrpcMethodMatch, check: &mut Checker) -> PathMatch {
    if item.service.is_none() && item.method.is_none() {
        check.refuse(code::REQUIRED, at, "needs a service, a method or both");
    }
    let exact = item.kind == MatchType::Exact;
    if let MatchType::Unsupported(other) = &item.kind {
        check.unknown_value(&format!("{at}.type"), other, MatchType::KNOWN);
    }
    let rules = [("service", &item.service, &pattern::RPC_SERVICE), ("method", &item.method, &pattern::RPC_METHOD)];
    for (field, name, rule) in rules {
        let field = format!("{at}.{field}");
        match name {
            Some(name) if exact => check.optional(&field, Some(name), rule),
            Some(name) if name.chars().count() > rule.max => {
                let message = format!("{} is too long: at most {} characters are allowed", quote(name), rule.max);
                check.refuse(code::VALUE, &field, message);
            }
            _ => {}
        }
    }
    let name = |name: String| if exact { StringMatch::Exact(name) } else { StringMatch::Regex(name) };
    PathMatch::Rpc(Box::new(RpcMatch { service: item.service.map(name), method: item.method.map(name) }))
}
