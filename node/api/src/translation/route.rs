//! Translates HTTPRoute, and the fields that all route kinds share.

use std::collections::HashSet;

use meshgate_core::intent::{self, DEFAULT_GATEWAYS, HttpRule, ParentRef};
use meshgate_core::object::Route;
use meshgate_core::snapshot::{Filter, HttpMatch, PathMatch, PathRewrite, Retry, Timeouts};

use super::backend::backends;
use super::check::{Checker, check_group_kind, quote};
use super::duration::timeout;
use super::filters::{FilterOwner, filters};
use super::matches::matches;
use super::session::session;
use super::{code, pattern};
use crate::types::route_policy::{MAX_STATUS, MIN_ERROR_STATUS};
use crate::types::{self, GATEWAY_GROUP, HttpRouteRule, HttpTimeouts, ParentReference, RetryPolicy};

pub(super) fn route(route: types::HttpRoute, check: &mut Checker) -> Route {
    let mut spec = route.spec;
    check_hostnames(&spec.hostnames, check);
    if spec.rules.is_empty() {
        spec.rules.push(HttpRouteRule::default());
    }
    check.count("spec.rules", spec.rules.len(), 1, 16);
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

pub(super) fn check_hostnames(hostnames: &[String], check: &mut Checker) {
    check.count("spec.hostnames", hostnames.len(), 0, 16);
    for (i, host) in hostnames.iter().enumerate() {
        check.text(&format!("spec.hostnames[{i}]"), host, &pattern::HOSTNAME);
    }
}

/// Limits the total number of matches in a route. A rule without matches counts as one.
pub(super) fn check_total(matches: impl Iterator<Item = usize>, check: &mut Checker) {
    let total: usize = matches.map(|matches| matches.max(1)).sum();
    if total > 128 {
        check.refuse(code::COUNT, "spec.rules", format!("have {total} matches in total; at most 128 are allowed"));
    }
}

pub(super) fn check_rule_names<'a>(rules: impl Iterator<Item = Option<&'a String>>, check: &mut Checker) {
    let mut names = HashSet::new();
    for (i, name) in rules.enumerate() {
        let field = format!("spec.rules[{i}].name");
        check.optional(&field, name.map(String::as_str), &pattern::SUBDOMAIN);
        if let Some(name) = name
            && !names.insert(name)
        {
            let message = format!("{} is already used by another rule: names must be unique", quote(name));
            check.refuse(code::CONFLICT, &field, message);
        }
    }
}

/// Translates `parentRefs`. `defaults` is the value of `useDefaultGateways`.
pub(super) fn parents(refs: Vec<ParentReference>, defaults: Option<&str>, check: &mut Checker) -> Vec<ParentRef> {
    check.count("spec.parentRefs", refs.len(), 0, 32);
    let mut out: Vec<ParentRef> = Vec::with_capacity(refs.len());
    for (i, item) in refs.into_iter().enumerate() {
        let at = format!("spec.parentRefs[{i}]");
        let parent = parent(&at, item, check);
        check_distinct(&at, &parent, &out, check);
        out.push(parent);
    }
    if scope("spec.useDefaultGateways", defaults, check) {
        let (group, kind) = (GATEWAY_GROUP.to_owned(), "Gateway".to_owned());
        let name = DEFAULT_GATEWAYS.to_owned();
        out.push(ParentRef { group, kind, namespace: None, name, section_name: None, port: None });
    }
    out
}

/// Validates a default Gateway scope, `All` or `None`, and returns whether it is `All`.
pub(super) fn scope(field: &str, scope: Option<&str>, check: &mut Checker) -> bool {
    if let Some(other) = scope.filter(|scope| !matches!(*scope, "All" | "None")) {
        check.unknown_value(field, other, &["All", "None"]);
    }
    scope == Some("All")
}

/// Translates one parent reference.
pub(super) fn parent(at: &str, item: ParentReference, check: &mut Checker) -> ParentRef {
    let group = item.group.unwrap_or_else(|| GATEWAY_GROUP.to_owned());
    let kind = item.kind.unwrap_or_else(|| "Gateway".to_owned());
    check_group_kind(at, &group, &kind, check);
    check.text(&format!("{at}.name"), &item.name, &pattern::OBJECT_NAME);
    check.optional(&format!("{at}.namespace"), item.namespace.as_deref(), &pattern::LABEL);
    check.optional(&format!("{at}.sectionName"), item.section_name.as_deref(), &pattern::SUBDOMAIN);
    let port = item.port.map(|port| check.port(&format!("{at}.port"), port));
    let section_name = item.section_name;
    ParentRef { group, kind, namespace: item.namespace, name: item.name, section_name, port }
}

/// Checks that references to the same parent set the same fields (`sectionName`, `port`) and differ in them.
fn check_distinct(at: &str, parent: &ParentRef, others: &[ParentRef], check: &mut Checker) {
    let identity =
        |parent: &ParentRef| (parent.group.clone(), parent.kind.clone(), parent.namespace.clone(), parent.name.clone());
    let same = others.iter().filter(|other| identity(other) == identity(parent));
    for other in same {
        let alike = other.section_name.is_some() == parent.section_name.is_some()
            && other.port.is_some() == parent.port.is_some();
        if !alike {
            let message = "references to the same parent must all set, or all omit, each of sectionName and port";
            check.refuse(code::CONFLICT, at, message);
        } else if other.section_name == parent.section_name && other.port == parent.port {
            let message = "refers to the same parent as another entry: sectionName or port must differ";
            check.refuse(code::CONFLICT, at, message);
        } else {
            continue;
        }
        return;
    }
}

fn rule(at: &str, rule: HttpRouteRule, check: &mut Checker) -> HttpRule {
    let mut unsupported = Vec::new();
    let session = rule.session_persistence.map(|item| session(at, item, &mut unsupported, check));
    let matches = matches(at, rule.matches, check);
    let filters = filters(&FilterOwner { at, within_rule: "" }, rule.filters, &mut unsupported, check);
    let backends = backends(at, rule.backend_refs, &mut unsupported, check);
    if !backends.is_empty() && filters.iter().any(|filter| matches!(filter, intent::Filter::Plain(Filter::Redirect(_))))
    {
        let message = "backendRefs cannot be combined with a RequestRedirect filter";
        check.refuse(code::CONFLICT, &format!("{at}.backendRefs"), message);
    }
    check_prefixes(&format!("{at}.filters"), &filters, &matches, check);
    for (i, backend) in backends.iter().enumerate() {
        check_prefixes(&format!("{at}.backendRefs[{i}].filters"), &backend.filters, &matches, check);
    }
    let timeouts = timeouts(&format!("{at}.timeouts"), &rule.timeouts, check);
    let retry = rule.retry.map(|policy| retry(&format!("{at}.retry"), policy, check));
    HttpRule { name: rule.name, matches, filters, backends, timeouts, retry, session, unsupported }
}

/// Checks that a rule with `ReplacePrefixMatch` has exactly one match, and that it is a path prefix.
fn check_prefixes(at: &str, filters: &[intent::Filter], matches: &[HttpMatch], check: &mut Checker) {
    let replaces = |filter: &intent::Filter| match filter {
        intent::Filter::Plain(Filter::Redirect(redirect)) => matches!(redirect.path, Some(PathRewrite::Prefix(_))),
        intent::Filter::Plain(Filter::Rewrite(rewrite)) => matches!(rewrite.path, Some(PathRewrite::Prefix(_))),
        _ => false,
    };
    let single_prefix = matches!(matches, [HttpMatch { path: PathMatch::Prefix(_), .. }]);
    if !single_prefix && filters.iter().any(replaces) {
        let message = "replacePrefixMatch needs exactly one match in the rule, of type PathPrefix";
        check.refuse(code::CONFLICT, at, message);
    }
}

pub(super) fn timeouts(at: &str, timeouts: &HttpTimeouts, check: &mut Checker) -> Timeouts {
    let request = timeout(&format!("{at}.request"), timeouts.request.as_deref(), check);
    let backend_request = timeout(&format!("{at}.backendRequest"), timeouts.backend_request.as_deref(), check);
    if let (Some(whole), Some(one)) = (request, backend_request)
        && !whole.is_zero()
        && one > whole
    {
        let message = "must not be longer than timeouts.request";
        check.refuse(code::CONFLICT, &format!("{at}.backendRequest"), message);
    }
    Timeouts { request, backend_request, idle: None, send: None }
}

pub(super) fn retry(at: &str, policy: RetryPolicy, check: &mut Checker) -> Retry {
    let mut codes = Vec::with_capacity(policy.codes.len());
    for (i, code) in policy.codes.iter().enumerate() {
        let field = format!("{at}.codes[{i}]");
        match u16::try_from(*code) {
            Ok(status) if (MIN_ERROR_STATUS..=MAX_STATUS).contains(&status) && !codes.contains(&status) => {
                codes.push(status)
            }
            Ok(status) if codes.contains(&status) => {
                check.refuse(super::code::CONFLICT, &field, format!("{status} occurs twice"));
            }
            _ => {
                let message = format!("{code} is not allowed: must be {MIN_ERROR_STATUS} to {MAX_STATUS}");
                check.refuse(super::code::VALUE, &field, message);
            }
        }
    }
    let attempts = policy.attempts.unwrap_or(1);
    if attempts < 0 {
        check.refuse(code::VALUE, &format!("{at}.attempts"), format!("{attempts} is not allowed: must be 0 or more"));
    }
    let backoff = timeout(&format!("{at}.backoff"), policy.backoff.as_deref(), check);
    Retry { codes, attempts: u32::try_from(attempts).unwrap_or(u32::MAX), backoff }
}
