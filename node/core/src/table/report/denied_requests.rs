//! Finds requests that a Gateway's AuthorizationPolicy refuses on one way to a Service and allows on another, for
//! `meshctl analyze`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use http::{HeaderMap, HeaderName};

use super::backend_paths::Placement;
use super::unprotected::{Bypass, BypassKind};
use crate::header_value;
use crate::snapshot::{HeaderCondition, InspectedRequest, Key, PathRange, Readings, RequestMatch, TrafficRule};
use crate::table::Table;
use crate::table::policy_set::{Authorization, Target};

/// Stands for a client from anywhere. The address is reserved, so lists of real clients lack it.
pub(super) const OUTSIDER: IpAddr = IpAddr::V4(Ipv4Addr::new(240, 0, 0, 1));

/// The most examples of one policy rule for one port of a Service, besides those for the paths that the rule lists.
const MAX_EXAMPLES: usize = 8;
/// The most examples for the paths that the rule lists. Routes may rewrite each of its 64 paths in several ways.
const MAX_LISTED_EXAMPLES: usize = 256;

/// A rule of an AuthorizationPolicy that has conditions on requests.
#[derive(Clone, Copy)]
pub(super) struct HttpRule<'t> {
    pub policy: Authorization<'t>,
    pub index: usize,
    pub rule: &'t TrafficRule,
    pub http: &'t RequestMatch,
}

/// An example of a request that a rule keeps from a backend.
#[derive(Clone)]
pub(super) struct DeniedRequest<'p, 't> {
    rule: HttpRule<'t>,
    placement: &'p Placement<'t>,
    /// The path that the backend would get.
    backend_path: String,
    /// The rule lists the client's path itself, and not only a prefix of it.
    is_listed: bool,
}

impl<'t> HttpRule<'t> {
    /// The rules of a policy that have conditions on requests.
    pub(super) fn all_of(policy: Authorization<'t>) -> impl Iterator<Item = HttpRule<'t>> {
        let rules = policy.rules.rules.iter().enumerate();
        rules.filter_map(move |(index, rule)| Some(HttpRule { policy, index, rule, http: rule.http.as_deref()? }))
    }

    /// A method that the rule matches.
    pub(super) fn method(&self) -> &'t str {
        let mut methods = self.http.methods.iter().map(String::as_str).chain(["GET", "POST", "DELETE"]);
        methods.find(|method| !self.http.not_methods.iter().any(|it| it == method)).unwrap_or("TRACE")
    }

    /// A host of a match that the rule lists, or else any host of the match.
    pub(super) fn host_at(&self, placement: &Placement<'_>) -> String {
        placement.hosts_among(&self.http.hosts).next().unwrap_or_else(|| placement.sample_host())
    }

    /// Whether the rule matches a request with suitable headers.
    pub(super) fn may_apply(&self, method: &str, host: &str, path: &str) -> bool {
        self.http.selects(InspectedRequest::new(method, path, None).with_host(Some(host)), true)
    }

    /// Examples of a match's paths to which the rule may apply.
    pub(super) fn paths_at(&self, placement: &Placement<'_>) -> Vec<String> {
        let host = self.host_at(placement);
        let mut paths = placement.paths_among(path_texts(&self.http.paths));
        paths.retain(|path| self.may_apply(self.method(), &host, path));
        paths
    }
}

impl DeniedRequest<'_, '_> {
    /// Adds the example to those of a Service's port, unless they have enough examples like it.
    pub(super) fn add_to(&self, known: &mut Vec<Self>) {
        let http = self.rule.http;
        let mut of_rule = known.iter().filter(|it| std::ptr::eq(it.rule.http, http));
        let has_room = of_rule.clone().filter(|it| it.is_listed == self.is_listed).count()
            < if self.is_listed { MAX_LISTED_EXAMPLES } else { MAX_EXAMPLES };
        let is_equal = |it: &Self| it.backend_path == self.backend_path;
        if has_room && !of_rule.any(is_equal) {
            known.push(self.clone());
        }
    }
}

impl Table {
    /// The rules with conditions on requests that apply to a match's listener.
    pub(super) fn http_rules_at<'t>(&'t self, placement: &Placement<'t>) -> Vec<HttpRule<'t>> {
        let policies = [true, false]
            .into_iter()
            .flat_map(|denies| self.mesh.policies.targeting(Target::Gateway(placement.gateway), denies));
        policies.flat_map(HttpRule::all_of).filter(|it| it.rule.has_port(placement.listener.listener.port)).collect()
    }

    /// Examples of a match's requests that a DENY lists, or that an ALLOW leaves out by `notPaths`.
    pub(super) fn denied_requests<'p, 't>(&'t self, placement: &'p Placement<'t>) -> Vec<DeniedRequest<'p, 't>> {
        let mut found = Vec::new();
        for rule in self.http_rules_at(placement) {
            let denies = rule.policy.rules.denies;
            let closed = if denies { &rule.http.paths } else { &rule.http.not_paths };
            if closed.is_empty() && !denies {
                continue;
            }
            let host = rule.host_at(placement);
            let paths = placement.paths_among(path_texts(closed)).into_iter();
            let denied = paths.filter(|path| {
                self.refusing_policy(rule, placement, &host, path).is_some_and(|it| !denies || it == *rule.policy.key)
            });
            found.extend(denied.filter_map(|path| {
                let is_listed = path_texts(closed).any(|listed| listed == path);
                Some(DeniedRequest { rule, placement, backend_path: placement.rewritten(&path)?, is_listed })
            }));
        }
        found
    }

    /// The policy that refuses a request with a rule's method, headers and client address at a match's listener.
    fn refusing_policy(&self, like: HttpRule<'_>, at: &Placement<'_>, host: &str, path: &str) -> Option<Arc<Key>> {
        let headers = headers_that_meet(&like.http.headers);
        let client = like.rule.clients.first().map_or(OUTSIDER, |range| range.host(0));
        let permission = self.authorize_client(at.gateway, at.listener.listener.port, client);
        let ruling =
            permission.of_request(InspectedRequest::new(like.method(), path, Some(&headers)).with_host(Some(host)));
        ruling.denial.and(ruling.policy.clone())
    }

    /// Reports a match through which a Service gets one of the requests that are denied elsewhere.
    pub(super) fn way_around_denial(
        &self,
        service: &Key,
        open: &Placement<'_>,
        denied: &[DeniedRequest<'_, '_>],
    ) -> Option<Bypass> {
        let message = denied.iter().find_map(|DeniedRequest { rule, placement, backend_path, .. }| {
            // A rule that names hosts is not meant for the other hosts of the backend.
            let host = rule.host_at(open);
            let method = open.candidate.compiled().conditions.as_ref().and_then(|it| it.method.as_ref());
            let is_comparable = rule.http.matches_host(Some(&host), Readings::Any) && method.is_none_or(|it| rule.http.methods.is_empty() || it == rule.method());
            if !is_comparable || self.has_further_restriction(open, placement, rule.method(), backend_path) {
                return None;
            }
            let mut paths = open.client_paths(backend_path).into_iter();
            let path = paths.find(|path| self.refusing_policy(*rule, open, &host, path).is_none())?;
            let listener = &open.listener.listener;
            let advice = if path != *backend_path && open.gateway == placement.gateway && rule.rule.has_port(listener.port) {
                format!("add {path} to the policy")
            } else if open.gateway == placement.gateway && !rule.rule.has_port(listener.port) {
                "remove the policy's ports, so that it covers every HTTP listener".to_owned()
            } else {
                "deny that request too".to_owned()
            };
            Some(format!(
                "{} keeps {} {backend_path} from {service}, but this rule serves it as {path} on the listener {} (port {}); {advice}",
                rule.policy.key, rule.method(), listener.name, listener.port
            ))
        })?;
        open.bypass(BypassKind::Path, message)
    }

    /// Whether a match limits the clients of a path in a way that another match does not, as an internal entrance does.
    fn has_further_restriction(&self, one: &Placement<'_>, other: &Placement<'_>, method: &str, path: &str) -> bool {
        self.is_restricted_by_listener(one) && !self.is_restricted_by_listener(other)
            || !one.admits_anyone(method, path)
                && (other.admits_anyone(method, path) || one.action().is_stricter_than(other.action()))
    }
}

/// The paths and prefixes of a condition.
pub(super) fn path_texts(ranges: &[PathRange]) -> impl Iterator<Item = &str> {
    ranges.iter().filter_map(|range| match range {
        PathRange::Exact(path) | PathRange::Prefix(path) => Some(path.as_str()),
        PathRange::Unknown => None,
    })
}

/// Headers for which all conditions hold.
pub(super) fn headers_that_meet(conditions: &[HeaderCondition]) -> HeaderMap {
    let header = |it: &HeaderCondition| {
        HeaderName::try_from(&it.name).ok().zip(header_value::from_text(it.value.as_deref().unwrap_or_default()))
    };
    conditions.iter().filter_map(header).collect()
}
