//! Finds the matches, rate limits and conditions that read an identity header without always getting its verified value,
//! for `meshctl analyze`.

use std::collections::{BTreeMap, BTreeSet};

use super::absent_headers::IdentityCondition;
use super::backend_paths::Placement;
use super::denied_requests::{HttpRule, path_texts};
use super::unprotected::{Bypass, BypassKind};
use crate::admission::identity::{self, includes};
use crate::header_name::is_covered;
use crate::misleading;
use crate::snapshot::rules::{AfterRewrite, Statement};
use crate::snapshot::{Filter, Key, Kind, RateLimitKey};
use crate::table::{Matched, Table};
use crate::template::{Template, Variable};

impl Table {
    pub(super) fn unverified_headers(&self, placements: &[&Placement<'_>]) -> Vec<Bypass> {
        let mut of_gateways: BTreeMap<&Key, BTreeSet<String>> = BTreeMap::new();
        for placement in placements.iter().filter(|_| self.has_header_policies()) {
            of_gateways.entry(placement.gateway).or_default().extend(self.identity_headers_of(placement));
        }
        let mut found = Vec::new();
        for placement in placements {
            found.extend(self.unverified_match(placement));
            found.extend(self.unverified_limit(placement));
            found.extend(placement.empty_variable());
            let Some(identities) = of_gateways.get(placement.gateway) else { continue };
            for rule in self.http_rules_at(placement) {
                let names = BTreeSet::from_iter(
                    rule.http.headers.iter().chain(&rule.http.not_headers).map(|it| it.name.as_str()),
                );
                let message = names.into_iter().find_map(|name| {
                    if includes(identities.iter().map(String::as_str), name) {
                        self.unverified_condition(placement, rule, name)
                            .or_else(|| placement.refused_rewrite(rule, name))
                    } else {
                        self.mistaken_header(placement, rule, name)
                    }
                });
                let field = format!("spec.rules[{}].httpAttributes", rule.index);
                found.extend(
                    message
                        .and_then(|message| Bypass::at(rule.policy.key, BypassKind::UnverifiedHeader, field, message)),
                );
            }
        }
        found
    }

    fn unverified_limit(&self, placement: &Placement<'_>) -> Option<Bypass> {
        let listener = placement.listener.listener.name.as_str();
        let filters = self.route_policies.listener(placement.gateway, listener).into_iter().flat_map(|it| &it.filters);
        for rule in filters.chain([placement.candidate]).map(|rule| Matched::new(listener, rule)) {
            for (layer, _) in rule.action.layers() {
                for filter in &layer.policy.filters {
                    if let Filter::RateLimit(limit) = filter
                        && let RateLimitKey::Header(name) = &limit.key
                        && self.is_set_after_limits(placement.gateway, &rule, name.as_str(), || placement.action())
                    {
                        let message = format!(
                            "for {}, authentication sets {name} only after this limit, so requests are counted by address; \
                             put the limit and the authentication into one policy",
                            placement.candidate.rule.route
                        );
                        return Bypass::at(
                            &layer.key,
                            BypassKind::UnverifiedHeader,
                            "spec.rateLimits".to_owned(),
                            message,
                        );
                    }
                }
            }
        }
        None
    }

    fn unverified_match(&self, placement: &Placement<'_>) -> Option<Bypass> {
        let matched = Matched::new(&placement.listener.listener.name, placement.candidate);
        let of_producers = matched
            .header_conditions()
            .filter(|(name, _)| self.is_set_by_producer(placement.gateway, &matched, name.as_str()));
        let (name, _) = matched.unverified_conditions().chain(of_producers).next()?;
        let (subject, advice) = match (matched.route.kind, placement.gateway.kind) {
            (Kind::Ingress, _) => ("a canary of this Ingress", "Choose the canary by another header"),
            (_, Kind::Frontend) => ("this rule", "Match on another header; to restrict the rule, use require"),
            _ => (
                "this rule",
                "To route by identity, put the authentication into the listener's filters; to restrict the rule, use require",
            ),
        };
        let message = format!(
            "{subject} matches on {name}, which is set only after routing. A client must send the header itself, and gets \
             403 if the verified value does not match. {advice}"
        );
        placement.bypass(BypassKind::UnverifiedHeader, message)
    }

    /// Reports a header that nothing on the Gateway sets, if a rule seems to expect it from a match's authentication.
    fn mistaken_header(&self, placement: &Placement<'_>, rule: HttpRule<'_>, name: &str) -> Option<String> {
        let mut actions = self.listener_actions(placement).chain([placement.action()]);
        let authenticates = actions.any(|action| {
            let of_policies = action.sources().flat_map(|it| &it.applied.policy.filters);
            of_policies.chain(action.own_filters()).any(Filter::authenticates)
        });
        // A DENY for every request that has the header is meant to stop forgers.
        let forbids_header =
            rule.policy.rules.denies && rule.http.headers.iter().any(|it| it.name == name && it.value.is_none());
        if !authenticates || forbids_header || Matched::new("", placement.candidate).sets_header(name) {
            return None;
        }
        let set = Vec::from_iter(BTreeSet::from_iter(self.identity_headers_of(placement)));
        if !misleading::resembles_identity_header(name, &set) || rule.paths_at(placement).is_empty() {
            return None;
        }
        let set = if set.is_empty() { "no header".to_owned() } else { set.join(", ") };
        Some(format!(
            "nothing sets {name}, so this rule reads a value that clients can forge; the authentication of {} sets {set}",
            placement.candidate.rule.route
        ))
    }

    /// Says why a rule does not get the verified value of an identity header on a match.
    fn unverified_condition(&self, placement: &Placement<'_>, rule: HttpRule<'_>, name: &str) -> Option<String> {
        let route = &placement.candidate.rule.route;
        let action = placement.action();
        let path = rule.paths_at(placement).into_iter().next()?;
        let by_filter =
            self.listener_actions(placement).chain((route.namespace == placement.gateway.namespace).then_some(action));
        if action.backends.is_empty()
            || route.namespace.is_empty()
            || includes(by_filter.flat_map(|it| identity::of_filters(&it.filters)), name)
        {
            return None;
        }
        let setters =
            action.sources().filter(|it| includes(identity::of_policy(&it.applied, &it.details.access), name));
        match Vec::from_iter(setters.filter(|it| identity::is_trusted(&it.applied, placement.gateway)))[..] {
            [first, .., last] if first.applied.key != last.applied.key => {
                return Some(format!(
                    "{} and then {} set {name} for {route}, so this rule does not see the first value if there is a second; \
                     give each policy a header of its own",
                    first.applied.key, last.applied.key
                ));
            }
            [.., setter] => {
                let condition = IdentityCondition { table: self, placement, rule, setter, name };
                return condition.absent_header();
            }
            [] => {}
        }
        let problem = if includes(action.headers_set_after_routing(), name) {
            format!("{route} sets {name} itself, and cannot lift this rule, so the client's own {name} must pass too")
        } else if includes(action.identity_headers(), name) {
            format!("for {route}, a listener filter of another namespace sets {name}, and so decides about this rule")
        } else {
            format!("nothing sets {name} for {path} of {route}, so this rule reads the client's own value there")
        };
        Some(format!("{problem}; set the header in a RoutePolicy of the Gateway, or in the class's defaultPolicy"))
    }
}

impl Placement<'_> {
    /// Reports a snippet that routes a request again, from outside a rule by identity to a path within the rule.
    fn refused_rewrite(&self, rule: HttpRule<'_>, name: &str) -> Option<String> {
        let rules = Matched::new("", self.candidate).request_rules()?;
        let host = rule.host_at(self);
        let applies = |path: &str| rule.may_apply(rule.method(), &host, path);
        let enters_rule = |statement: &Statement| {
            let Statement::Rewrite(_, to) = statement else { return false };
            let start = to.path.as_str().split('$').next().unwrap_or_default();
            matches!(to.then, AfterRewrite::Continue | AfterRewrite::Route) && start.len() > 1 && applies(start)
        };
        let is_refused = includes(self.action().headers_set_after_routing(), name)
            && rules.host.iter().chain(&rules.path).any(|statement| statement.any(&enters_rule))
            && !self.paths_among(path_texts(&rule.http.not_paths)).iter().all(|path| applies(path));
        is_refused.then(|| format!(
            "a snippet of {} rewrites requests to a path of this rule before {name} is verified, so every user gets 403; \
             let the rule cover the original paths too, or redirect instead",
            self.candidate.rule.route
        ))
    }

    /// Reports a rewrite, a redirect or a snippet's `if` or `set` that reads a header which authentication sets later.
    fn empty_variable(&self) -> Option<Bypass> {
        let rules = Matched::new("", self.candidate).request_rules()?;
        let is_read = |pattern: &&str| {
            let reads = |it: &Statement| {
                let mut variables = it.templates().into_iter().flat_map(Template::variables);
                matches!(it, Statement::Rewrite(..) | Statement::Redirect(..) | Statement::If(..) | Statement::Set(..))
                    && variables.any(|it| matches!(it, Variable::Header(name) if is_covered(pattern, name)))
            };
            rules.host.iter().chain(&rules.path).any(|statement| statement.any(&reads))
        };
        let name = self.action().headers_set_after_routing().find(is_read)?;
        let message = format!(
            "a rewrite, redirect or snippet reads {name} before authentication sets it, and gets an empty value; let the \
             backend read the header, or put the authentication into the filters of a Gateway's listener"
        );
        self.bypass(BypassKind::UnverifiedHeader, message)
    }
}
