//! Finds two rules of AuthorizationPolicies that undo each other's exceptions, for `meshctl analyze`.
//!
//! A request needs to match only one rule. So a request that one rule leaves out is still allowed or denied by a second
//! rule that leaves out something else.

use std::sync::Arc;

use super::denied_requests::{HttpRule, headers_that_meet, path_texts};
use super::ineffective_policies::{bypass, target_gateways};
use super::unprotected::{Bypass, BypassKind};
use crate::snapshot::{AuthorizationTarget, HostPattern, InspectedRequest, RequestMatch, TrafficRule};
use crate::table::policy_set::Authorization;

/// A list of what a rule leaves out.
#[derive(Clone, Copy)]
enum Exceptions {
    Sources,
    Clients,
    Hosts,
    Methods,
    Paths,
    Headers,
}

/// A rule that has exceptions of one kind.
struct RuleWithExceptions<'t> {
    policy: Authorization<'t>,
    index: usize,
    rule: &'t TrafficRule,
    /// The rule without these exceptions.
    rest: TrafficRule,
}

/// The conflicts among the policies of one namespace.
pub(super) fn conflicts(policies: &[Authorization<'_>]) -> Vec<Bypass> {
    use Exceptions::{Clients, Headers, Hosts, Methods, Paths, Sources};
    let mut found = allowed_paths(policies);
    for list in [Sources, Clients, Hosts, Methods, Paths, Headers] {
        let rules = Vec::from_iter(policies.iter().flat_map(|&policy| {
            policy.rules.rules.iter().enumerate().filter_map(move |(index, rule)| {
                Some(RuleWithExceptions { policy, index, rule, rest: list.removed_from(rule)? })
            })
        }));
        found.extend(rules.iter().filter_map(|one| rules.iter().find_map(|other| list.conflict(one, other))));
    }
    found
}

impl Exceptions {
    fn field(self) -> &'static str {
        match self {
            Exceptions::Sources => "notSources",
            Exceptions::Clients => "networkAttributes.notClientAddresses",
            Exceptions::Hosts => "httpAttributes.notHosts",
            Exceptions::Methods => "httpAttributes.notMethods",
            Exceptions::Paths => "httpAttributes.notPaths",
            Exceptions::Headers => "httpAttributes.notHeaders",
        }
    }

    /// Returns `None` if the rule has no such exceptions.
    fn removed_from(self, rule: &TrafficRule) -> Option<TrafficRule> {
        let mut rest = rule.clone();
        match self {
            Exceptions::Sources => rest.not_sources.clear(),
            Exceptions::Clients => rest.not_clients.clear(),
            Exceptions::Hosts => Arc::make_mut(rest.http.as_mut()?).not_hosts.clear(),
            Exceptions::Methods => Arc::make_mut(rest.http.as_mut()?).not_methods.clear(),
            Exceptions::Paths => Arc::make_mut(rest.http.as_mut()?).not_paths.clear(),
            Exceptions::Headers => Arc::make_mut(rest.http.as_mut()?).not_headers.clear(),
        }
        (rest != *rule).then_some(rest)
    }

    /// Whether two rules leave out no common request. Lists that overlap may be meant to narrow each other.
    fn are_disjoint(self, one: &TrafficRule, other: &TrafficRule) -> bool {
        let may_be_equal = |a: &Option<String>, b: &Option<String>| a.is_none() || b.is_none() || a == b;
        let no_conditions = RequestMatch::default();
        let [ours, theirs] = [one, other].map(|rule| rule.http.as_deref().unwrap_or(&no_conditions));
        let leaves_out = |rule: &RequestMatch, of: &RequestMatch| {
            let listed = RequestMatch { paths: rule.not_paths.clone(), ..RequestMatch::default() };
            path_texts(&of.not_paths).any(|path| listed.selects(InspectedRequest::new("GET", path, None), true))
        };
        match self {
            Exceptions::Sources => none_overlap(&one.not_sources, &other.not_sources, |a, b| {
                a.is_gateway == b.is_gateway
                    && may_be_equal(&a.namespace, &b.namespace)
                    && may_be_equal(&a.name, &b.name)
            }),
            Exceptions::Clients => none_overlap(&one.not_clients, &other.not_clients, |a, b| a.contains(b.host(0))),
            Exceptions::Hosts => none_overlap(&ours.not_hosts, &theirs.not_hosts, |a, b| {
                HostPattern::of_gateway(a).covers(&HostPattern::of_gateway(b))
            }),
            Exceptions::Methods => none_overlap(&ours.not_methods, &theirs.not_methods, |a, b| a == b),
            Exceptions::Paths => !leaves_out(ours, theirs) && !leaves_out(theirs, ours),
            // A request can have two different headers.
            Exceptions::Headers => none_overlap(&ours.not_headers, &theirs.not_headers, |a, b| {
                a.name != b.name || may_be_equal(&a.value, &b.value)
            }),
        }
    }

    fn conflict(self, one: &RuleWithExceptions<'_>, other: &RuleWithExceptions<'_>) -> Option<Bypass> {
        let denies = one.policy.rules.denies;
        let are_alike =
            denies == other.policy.rules.denies && one.rest == other.rest && share_target(&one.policy, &other.policy);
        if !are_alike || !self.are_disjoint(one.rule, other.rule) {
            return None;
        }
        let (kind, verb) =
            if denies { (BypassKind::LockedOut, "denies") } else { (BypassKind::CancelledException, "allows") };
        let message = format!(
            "spec.rules[{}] of {} {verb} all that this list leaves out; put the entries of both lists into one rule",
            other.index, other.policy.key
        );
        Some(bypass(&one.policy, kind, &format!("spec.rules[{}].{}", one.index, self.field()), message))
    }
}

/// Whether `overlaps` holds for no entries of two lists, in either order.
fn none_overlap<T>(one: &[T], other: &[T], overlaps: impl Fn(&T, &T) -> bool) -> bool {
    !one.iter().any(|a| other.iter().any(|b| overlaps(a, b) || overlaps(b, a)))
}

fn share_target(one: &Authorization<'_>, other: &Authorization<'_>) -> bool {
    match one.target {
        AuthorizationTarget::Pods(_) => one.target == other.target,
        AuthorizationTarget::Gateways(_) => {
            target_gateways(one).any(|ours| target_gateways(other).any(|it| it == ours))
        }
    }
}

/// The ALLOW rules of one namespace whose `notPaths` another rule with `notPaths` allows for equal clients.
/// The two rules may differ in their other conditions.
fn allowed_paths(policies: &[Authorization<'_>]) -> Vec<Bypass> {
    let rules = policies.iter().copied().filter(|policy| !policy.rules.denies).flat_map(HttpRule::all_of);
    let rules = Vec::from_iter(rules.filter(|it| !it.http.not_paths.is_empty()));
    let cancellation = |one: &HttpRule<'_>, other: &HttpRule<'_>| {
        let connections = |it: &HttpRule<'_>| TrafficRule { http: None, ..it.rule.clone() };
        if !share_target(&one.policy, &other.policy)
            || ![connections(one), TrafficRule::default()].contains(&connections(other))
        {
            return None;
        }
        let headers = headers_that_meet(&one.http.headers);
        let host = one.http.hosts.first().map(|host| host.replace('*', "undeclared"));
        let is_allowed = |path: &&str| {
            other
                .http
                .selects(InspectedRequest::new(one.method(), path, Some(&headers)).with_host(host.as_deref()), false)
        };
        // A rule that lists the path itself is meant to allow it.
        let is_listed = |path: &&str| path_texts(&other.http.paths).any(|listed| listed == *path);
        let path = path_texts(&one.http.not_paths).filter(|path| !is_listed(path)).find(is_allowed)?;
        let message = format!(
            "{path} is allowed by spec.rules[{}] of {}; list it in that rule's notPaths too, or use a DENY",
            other.index, other.policy.key
        );
        let field = format!("spec.rules[{}].httpAttributes.notPaths", one.index);
        Some(bypass(&one.policy, BypassKind::CancelledException, &field, message))
    };
    rules.iter().filter_map(|one| rules.iter().find_map(|other| cancellation(one, other))).collect()
}
