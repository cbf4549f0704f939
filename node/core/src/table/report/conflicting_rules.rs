//! Finds two rules of AuthorizationPolicies that undo each other's exceptions, for `meshctl analyze`.
//!
//! A request needs to match only one rule. So a request that one rule leaves out is still allowed or denied by a second
//! rule that leaves out something else.

use std::mem::swap;
use std::sync::Arc;

use super::denied_requests::{HttpRule, headers_that_meet, path_texts};
use super::ineffective_policies::{bypass, target_gateways};
use super::unprotected::{Bypass, BypassKind};
use crate::snapshot::{
    AuthorizationTarget, HostPattern, InspectedRequest, LabelSelector, PathRange, RequestMatch, TrafficRule,
};
use crate::table::policy_set::Authorization;

/// A list of what a rule leaves out.
#[derive(Clone, Copy)]
enum Exceptions {
    Sources,
    Ports,
    Clients,
    Hosts,
    Methods,
    Paths,
    Headers,
}

/// A rule, and its exceptions of one kind, which may be none.
struct RuleWithExceptions<'t> {
    policy: Authorization<'t>,
    index: usize,
    rule: &'t TrafficRule,
    /// The rule without these exceptions.
    rest: TrafficRule,
}

impl RuleWithExceptions<'_> {
    fn has_exceptions(&self) -> bool {
        self.rest != *self.rule
    }
}

/// The conflicts among the policies of one namespace.
pub(super) fn conflicts(policies: &[Authorization<'_>]) -> Vec<Bypass> {
    use Exceptions::{Clients, Headers, Hosts, Methods, Paths, Ports, Sources};
    let mut found = Vec::new();
    for list in [Sources, Ports, Clients, Hosts, Methods, Paths, Headers] {
        let rules = Vec::from_iter(policies.iter().flat_map(|&policy| {
            policy.rules.rules.iter().enumerate().map(move |(index, rule)| RuleWithExceptions {
                policy,
                index,
                rule,
                rest: list.removed_from(rule),
            })
        }));
        for one in rules.iter().filter(|it| it.has_exceptions()) {
            found.extend(rules.iter().find_map(|other| list.conflict(one, other, &rules)));
        }
    }
    found
}

impl Exceptions {
    fn field(self) -> &'static str {
        match self {
            Exceptions::Sources => "notSources",
            Exceptions::Ports => "networkAttributes.notPorts",
            Exceptions::Clients => "networkAttributes.notClientAddresses",
            Exceptions::Hosts => "httpAttributes.notHosts",
            Exceptions::Methods => "httpAttributes.notMethods",
            Exceptions::Paths => "httpAttributes.notPaths",
            Exceptions::Headers => "httpAttributes.notHeaders",
        }
    }

    fn removed_from(self, rule: &TrafficRule) -> TrafficRule {
        let mut rest = rule.clone();
        match (self, &mut rest.http) {
            (Exceptions::Sources, _) => rest.not_sources.clear(),
            (Exceptions::Ports, _) => rest.not_ports.clear(),
            (Exceptions::Clients, _) => rest.not_clients.clear(),
            (_, None) => {}
            (Exceptions::Hosts, Some(http)) => Arc::make_mut(http).not_hosts.clear(),
            (Exceptions::Methods, Some(http)) => Arc::make_mut(http).not_methods.clear(),
            (Exceptions::Paths, Some(http)) => Arc::make_mut(http).not_paths.clear(),
            (Exceptions::Headers, Some(http)) => Arc::make_mut(http).not_headers.clear(),
        }
        rest
    }

    /// Turns a rule whose only condition is a list of this kind, such as `paths`, into a rule that leaves its entries out.
    /// A condition on ports that includes all of `ports` does not count.
    fn negated(self, rule: &TrafficRule, ports: &[u16]) -> Option<TrafficRule> {
        let mut negated = TrafficRule { is_for_http_listeners: false, ..rule.clone() };
        if !matches!(self, Exceptions::Ports) && includes(&rule.ports, ports) {
            negated.ports.clear();
        }
        let http = Arc::make_mut(negated.http.get_or_insert_default());
        match self {
            Exceptions::Sources if rule.not_sources.is_empty() => negated.not_sources = negated.sources.take()?,
            Exceptions::Ports => swap(&mut negated.ports, &mut negated.not_ports),
            Exceptions::Clients => swap(&mut negated.clients, &mut negated.not_clients),
            Exceptions::Hosts => swap(&mut http.hosts, &mut http.not_hosts),
            Exceptions::Methods => swap(&mut http.methods, &mut http.not_methods),
            Exceptions::Paths => swap(&mut http.paths, &mut http.not_paths),
            // A request needs all of several headers.
            Exceptions::Headers if http.headers.len() == 1 => swap(&mut http.headers, &mut http.not_headers),
            Exceptions::Sources | Exceptions::Headers => return None,
        }
        let no_conditions = TrafficRule { http: Some(Arc::default()), ..TrafficRule::default() };
        (self.removed_from(&negated) == no_conditions).then_some(negated)
    }

    /// For each entry of one rule's list: its text, or `None` if the other rule leaves out all that the entry does.
    fn uncovered(self, one: &TrafficRule, other: &TrafficRule) -> Vec<Option<String>> {
        fn compare<T>(
            ours: &[T],
            theirs: &[T],
            is_within: impl Fn(&T, &T) -> bool,
            text: impl Fn(&T) -> String,
        ) -> Vec<Option<String>> {
            ours.iter().map(|a| (!theirs.iter().any(|b| is_within(a, b))).then(|| text(a))).collect()
        }
        let is_within = |a: &Option<String>, b: &Option<String>| b.is_none() || a == b;
        let or_all = |name: &Option<String>| name.clone().unwrap_or_else(|| "*".to_owned());
        let no_conditions = RequestMatch::default();
        let [ours, theirs] = [one, other].map(|rule| rule.http.as_deref().unwrap_or(&no_conditions));
        match self {
            Exceptions::Sources => compare(
                &one.not_sources,
                &other.not_sources,
                |a, b| {
                    a.is_gateway == b.is_gateway && is_within(&a.namespace, &b.namespace) && is_within(&a.name, &b.name)
                },
                |it| format!("{}/{}", or_all(&it.namespace), or_all(&it.name)),
            ),
            Exceptions::Ports => compare(&one.not_ports, &other.not_ports, u16::eq, u16::to_string),
            Exceptions::Clients => compare(
                &one.not_clients,
                &other.not_clients,
                |a, b| b.contains(a.host(0)) && b.prefix().1 <= a.prefix().1,
                ToString::to_string,
            ),
            Exceptions::Hosts => compare(
                &ours.not_hosts,
                &theirs.not_hosts,
                |a, b| HostPattern::of_gateway(b).covers(&HostPattern::of_gateway(a)),
                String::clone,
            ),
            Exceptions::Methods => compare(&ours.not_methods, &theirs.not_methods, String::eq, String::clone),
            Exceptions::Paths => {
                let text = |range: &PathRange| path_texts(std::slice::from_ref(range)).collect::<String>();
                let is_within = |a: &PathRange, b: &PathRange| {
                    let listed = RequestMatch { paths: vec![b.clone()], ..RequestMatch::default() };
                    !matches!((a, b), (PathRange::Prefix(_), PathRange::Exact(_)))
                        && listed.selects(InspectedRequest::new("GET", &text(a), None), true)
                };
                compare(&ours.not_paths, &theirs.not_paths, is_within, text)
            }
            Exceptions::Headers => compare(
                &ours.not_headers,
                &theirs.not_headers,
                |a, b| a.name == b.name && is_within(&a.value, &b.value),
                |it| format!("{}: {}", it.name, or_all(&it.value)),
            ),
        }
    }

    fn conflict(
        self,
        one: &RuleWithExceptions<'_>,
        other: &RuleWithExceptions<'_>,
        all: &[RuleWithExceptions<'_>],
    ) -> Option<Bypass> {
        let denies = one.policy.rules.denies;
        if denies != other.policy.rules.denies || !share_target(&one.policy, &other.policy) {
            return None;
        }
        let name = || format!("spec.rules[{}] of {}", other.index, other.policy.key);
        let (kind, message) = if denies {
            let message = || {
                format!("{} denies all that this list leaves out; put the entries of both lists into one rule", name())
            };
            let is_alike = other.has_exceptions() && one.rest == other.rest;
            (BypassKind::LockedOut, (is_alike && self.are_disjoint(one.rule, other.rule)).then(message)?)
        } else {
            let entry = self.allowed_entry(one, other, all)?;
            (
                BypassKind::CancelledException,
                format!("{entry} is allowed by {}; leave it out of that rule too, or move it to a DENY", name()),
            )
        };
        Some(bypass(&one.policy, kind, &format!("spec.rules[{}].{}", one.index, self.field()), message))
    }

    /// Whether two rules leave out no common request. The lists of two DENY rules may be meant to narrow each other.
    fn are_disjoint(self, one: &TrafficRule, other: &TrafficRule) -> bool {
        let mut names =
            [one, other].into_iter().flat_map(|it| &it.http).flat_map(|it| &it.not_headers).map(|it| &it.name);
        let first = names.next();
        // A request can have two different headers.
        (!matches!(self, Exceptions::Headers) || names.all(|name| Some(name) == first))
            && [(one, other), (other, one)].into_iter().all(|(a, b)| self.uncovered(a, b).iter().all(Option::is_some))
    }

    /// An entry of one ALLOW rule's list that another rule allows for equal clients. The two rules may differ in their
    /// conditions on requests. An entry that a DENY among `all` closes does not count.
    fn allowed_entry(
        self,
        one: &RuleWithExceptions<'_>,
        other: &RuleWithExceptions<'_>,
        all: &[RuleWithExceptions<'_>],
    ) -> Option<String> {
        if !shares_connections(&one.rest, &other.rest) {
            return None;
        }
        let no_conditions = RequestMatch::default();
        let [http, theirs] = [one, other].map(|it| it.rest.http.as_deref().unwrap_or(&no_conditions));
        // A rule for fewer requests, such as for reading, may be meant to allow what the first rule leaves out.
        let is_as_wide = is_as_wide(theirs, http);
        if !is_as_wide && !other.has_exceptions() {
            return None;
        }
        let headers = headers_that_meet(&http.headers);
        let method = HttpRule { policy: one.policy, index: one.index, rule: one.rule, http }.method();
        let (host, path) =
            (http.hosts.first().map_or("*", String::as_str), path_texts(&http.paths).next().unwrap_or("/undeclared"));
        let allows = |method: &str, host: &str, path: &str| {
            let host = host.replace('*', "undeclared");
            theirs.selects(InspectedRequest::new(method, path, Some(&headers)).with_host(Some(&host)), false)
        };
        let is_denied = |entry: &String| {
            let denials = all.iter().filter(|it| it.policy.rules.denies && covers_target(&it.policy, &one.policy));
            let mut lists = denials.filter_map(|it| self.negated(it.rule, &one.rule.ports));
            lists.any(|denied| !self.uncovered(one.rule, &denied).iter().flatten().any(|it| it == entry))
        };
        // A rule that lists the entry itself is meant to allow it.
        let is_allowed = |entry: &String| match self {
            Exceptions::Hosts => !theirs.hosts.contains(entry) && allows(method, entry, path),
            Exceptions::Methods => !theirs.methods.contains(entry) && allows(entry, host, path),
            Exceptions::Paths => path_texts(&theirs.paths).all(|listed| listed != entry) && allows(method, host, entry),
            _ => theirs == http || is_as_wide && allows(method, host, path),
        };
        self.uncovered(one.rule, other.rule).into_iter().flatten().find(|entry| is_allowed(entry) && !is_denied(entry))
    }
}

/// Whether the other rule includes every source, port and address that the first rule lists.
fn shares_connections(one: &TrafficRule, other: &TrafficRule) -> bool {
    other
        .sources
        .as_ref()
        .is_none_or(|all| !all.is_empty() && includes(all, one.sources.as_deref().unwrap_or_default()))
        && includes(&other.ports, &one.ports)
        && (includes(&other.clients, &one.clients) || other.clients.iter().any(|range| range.prefix().1 == 0))
        && (one.sources.is_none() || is_subset(&other.not_sources, &one.not_sources))
        && (one.ports.is_empty() || is_subset(&other.not_ports, &one.not_ports))
        && (one.clients.is_empty() || is_subset(&other.not_clients, &one.not_clients))
}

/// Whether `theirs` includes the methods, hosts and paths of `ours`, and needs no further header. Negated lists do not count.
fn is_as_wide(theirs: &RequestMatch, ours: &RequestMatch) -> bool {
    let is_root = |range: &PathRange| matches!(range, PathRange::Prefix(prefix) if matches!(&**prefix, "" | "/"));
    includes(&theirs.methods, &ours.methods)
        && includes(&theirs.hosts, &ours.hosts)
        && is_subset(&theirs.headers, &ours.headers)
        && (includes(&theirs.paths, &ours.paths) || theirs.paths.iter().any(is_root))
}

/// Whether one list of alternatives matches all that another does. An empty list matches everything.
fn includes<T: PartialEq>(wide: &[T], narrow: &[T]) -> bool {
    wide.is_empty() || !narrow.is_empty() && is_subset(narrow, wide)
}

fn is_subset<T: PartialEq>(some: &[T], all: &[T]) -> bool {
    some.iter().all(|it| all.contains(it))
}

/// Whether a policy applies to every target of the other policy.
fn covers_target(wide: &Authorization<'_>, other: &Authorization<'_>) -> bool {
    match (wide.target, other.target) {
        (AuthorizationTarget::Pods(all), AuthorizationTarget::Pods(some)) => {
            all == some || *all == LabelSelector::default()
        }
        (AuthorizationTarget::Gateways(_), AuthorizationTarget::Gateways(_)) => {
            target_gateways(other).all(|theirs| target_gateways(wide).any(|it| it == theirs))
        }
        _ => false,
    }
}

/// Whether the other policy has one of the first policy's Gateways, or all of its pods.
fn share_target(one: &Authorization<'_>, other: &Authorization<'_>) -> bool {
    match one.target {
        AuthorizationTarget::Pods(_) => covers_target(other, one),
        AuthorizationTarget::Gateways(_) => {
            target_gateways(one).any(|ours| target_gateways(other).any(|it| it == ours))
        }
    }
}
