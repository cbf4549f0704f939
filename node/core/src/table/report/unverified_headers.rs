//! Finds the matches, rate limits and conditions that read an identity header without always getting its verified value,
//! for `meshctl analyze`.

use http::HeaderMap;

use std::collections::{BTreeMap, BTreeSet};

use super::backend_paths::Placement;
use super::denied_requests::{HttpRule, path_texts};
use super::exempt_requests::ListedRequest;
use super::unprotected::{Bypass, BypassKind, object_of};
use crate::admission::identity::{self, includes};
use crate::snapshot::{Filter, InspectedRequest, Key, Principal, RateLimitKey, RequestMatch};
use crate::table::policy_set::Target;
use crate::table::{Matched, Table};

impl Table {
    pub(super) fn unverified_headers(&self, placements: &[&Placement<'_>]) -> Vec<Bypass> {
        let mut of_gateways: BTreeMap<&Key, BTreeSet<String>> = BTreeMap::new();
        for placement in placements.iter().filter(|_| self.has_header_policies()) {
            of_gateways.entry(placement.gateway).or_default().extend(self.identity_headers_of(placement));
        }
        let mut found = Vec::new();
        for placement in placements {
            found.extend(placement.unverified_match());
            found.extend(self.unverified_limit(placement));
            let Some(identities) = of_gateways.get(placement.gateway).filter(|it| !it.is_empty()) else { continue };
            for rule in self.http_rules_at(placement) {
                let names = rule.http.headers.iter().chain(&rule.http.not_headers).map(|it| it.name.as_str());
                let mut names = names.filter(|name| includes(identities.iter().map(String::as_str), name));
                let message = names.find_map(|name| self.unverified_condition(placement, rule, name));
                let field = format!("spec.rules[{}].httpAttributes", rule.index);
                found.extend(message.and_then(|message| finding(rule.policy.key, field, message)));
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
                        return finding(&layer.key, "spec.rateLimits".to_owned(), message);
                    }
                }
            }
        }
        None
    }

    /// Says why a rule does not get the verified value of a header on a match.
    fn unverified_condition(&self, placement: &Placement<'_>, rule: HttpRule<'_>, name: &str) -> Option<String> {
        let route = &placement.candidate.rule.route;
        let action = placement.action();
        let others = RequestMatch { headers: Vec::new(), not_headers: Vec::new(), ..rule.http.clone() };
        let applies = |method: &str, host: &str, path: &str| {
            others.selects(InspectedRequest::new(method, path, None).with_host(Some(host)), true)
        };
        let paths = Vec::from_iter(path_texts(&rule.http.paths));
        let host = rule.host_at(placement);
        let path = placement
            .paths_among(paths.iter().copied())
            .into_iter()
            .find(|path| applies(rule.method(), &host, path))?;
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
        if let Some(setter) = setters.filter(|it| identity::is_trusted(&it.applied, placement.gateway)).last() {
            let permission = self.mesh.policies.authorize(
                Target::Gateway(placement.gateway),
                Principal::FavorableAddress,
                placement.listener.listener.port,
            );
            let no_headers = HeaderMap::new();
            // It is no surprise that a ban on one user does not hold where everyone is admitted, unless it lists that path.
            let matters = |it: &ListedRequest<'_>| {
                let request = InspectedRequest::new(it.method, &it.path, Some(&no_headers)).with_host(Some(&it.host));
                permission.of_request(request).denial.is_some() || rule.policy.rules.denies && !paths.is_empty()
            };
            let is_unverified = |it: &ListedRequest<'_>| {
                placement.is_exempt(setter, it)
                    && !placement.is_preflight(it)
                    && applies(it.method, &it.host, &it.path)
                    && matters(it)
            };
            let ListedRequest { method, path, .. } =
                placement.listed_requests(setter, &paths).into_iter().find(is_unverified)?;
            return Some(format!(
                "{} exempts {method} {path} of {route}, so {name} is absent there for every user; leave those requests out \
                 of this rule or of the exemption",
                setter.applied.key
            ));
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
    fn unverified_match(&self) -> Option<Bypass> {
        let matched = Matched::new("", self.candidate);
        let (name, _) = matched.unverified_conditions().next()?;
        let message = format!(
            "this rule matches on {name}, which is set only after routing. A client must send the header itself, and gets \
             403 if the verified value does not match. To route by identity, put the authentication into the listener's \
             filters; to restrict the rule, use require"
        );
        self.bypass(BypassKind::UnverifiedHeader, message)
    }
}

fn finding(policy: &Key, field: String, message: String) -> Option<Bypass> {
    Some(Bypass { kind: BypassKind::UnverifiedHeader, object: object_of(policy)?, field, message })
}
