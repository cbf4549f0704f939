//! Decides whether a restriction that came later would have refused a connection or request that is still open.
//!
//! Traffic ends if its rule now asks for a method or a claim that it has not shown, or no longer lists its password or key.
//! Tokens are not kept, so it stays if only a key set changes.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, Method, request};
use smol_str::SmolStr;

use super::applied::Source;
use super::listener_policies::BoundListener;
use super::path::Candidate;
use super::route::CompiledRule;
use super::{Action, Matched, OwnedMatch, RequestHead, Successor, Table};
use crate::admission::{ExemptionQuery, is_denied, method_of};
use crate::sanitize::{Canonical, Cidr};
use crate::snapshot::{
    AccessRules, Backend, ClaimRequirement, ClaimRule, ClaimRules, Filter, Jwt, Key, Kind, Specificity,
    method_overrides,
};

/// Traffic that a rule has admitted.
#[derive(Clone, Debug)]
pub struct AdmittedTraffic {
    gateway: Key,
    port: u16,
    listener: SmolStr,
    /// The listener's filters at that time.
    bound: Option<Arc<BoundListener>>,
    rule: Candidate,
    /// How narrowly the route names the host.
    specificity: Option<Specificity>,
    client: IpAddr,
    /// `None` for a connection that is not read as HTTP.
    request: Option<AdmittedRequest>,
}

#[derive(Clone, Debug)]
struct AdmittedRequest {
    method: Method,
    /// The methods that its headers ask the backend for.
    overrides: Vec<String>,
    host: SmolStr,
    path: SmolStr,
    /// The path after rewrites.
    sent_path: SmolStr,
}

impl AdmittedTraffic {
    /// The rule that has admitted the traffic.
    pub(super) fn rule(&self) -> OwnedMatch {
        OwnedMatch(self.rule.clone())
    }

    /// Adds the request that started it. `sent` is the head that the backend gets.
    pub fn for_request(mut self, canonical: &Canonical, sent: &request::Parts) -> Self {
        self.request = Some(AdmittedRequest {
            method: sent.method.clone(),
            overrides: method_overrides(&sent.headers).collect(),
            host: SmolStr::new(&canonical.host),
            path: SmolStr::new(&canonical.path),
            sent_path: SmolStr::new(sent.uri.path()),
        });
        self
    }

    /// The route of its rule.
    pub fn route(&self) -> &Key {
        &self.rule.rule.route
    }

    /// The name of its listener.
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// Whether it has passed the restrictions on this port of a frontend.
    pub fn has_passed(&self, table: &Table, frontend: &Key, port: u16) -> bool {
        self.port == port && self.gateway == *frontend
            || table.is_only_restricting_route(&self.rule.rule.route, frontend, port)
    }

    fn is_exempt(&self, policy: &Source) -> bool {
        let Some(AdmittedRequest { method, overrides, host, path, sent_path }) = &self.request else { return false };
        let query = ExemptionQuery { host, method: method.as_str(), overrides, route: self.specificity };
        [path, sent_path].iter().all(|path| policy.details.access.exempts(policy.applied.scope, query, path))
    }

    /// Whether it would pass a filter, given those that it has passed.
    fn passes<'f>(&self, filter: &Filter, mut passed: impl Iterator<Item = &'f Filter>) -> bool {
        match filter {
            Filter::Clients(ranges) => ranges.admits(self.client),
            _ => !filter.selects_clients() || passed.any(|earlier| implies(earlier, filter)),
        }
    }

    /// Whether its address alone passes one of several alternatives.
    fn passes_by_address(&self, filter: &Filter) -> bool {
        match filter {
            Filter::Clients(ranges) => ranges.admits(self.client),
            _ => satisfying_ranges(filter).into_iter().flatten().any(|range| range.contains(self.client)),
        }
    }

    /// Whether having passed some checks means passing others.
    fn passes_checks(&self, passed: &Checks<'_>, wanted: &Checks<'_>) -> bool {
        let only_alternative =
            passed.any_of.iter().filter(|it| passed.any_of.len() == 1 && !self.passes_by_address(it));
        let certain = passed.all_of.iter().chain(only_alternative).copied();
        // It is not known which of the earlier alternatives has admitted the client, so each must still do.
        let still_admits = |earlier: &&Filter| {
            !self.passes_by_address(earlier)
                && (matches!(earlier, Filter::Clients(_)) || wanted.any_of.iter().any(|now| implies(earlier, now)))
        };
        let passes_one = wanted.any_of.is_empty()
            || wanted
                .any_of
                .iter()
                .any(|filter| self.passes_by_address(filter) || self.passes(filter, certain.clone()))
            || !passed.any_of.is_empty() && passed.any_of.iter().all(still_admits);
        passes_one && wanted.all_of.iter().all(|filter| self.passes(filter, certain.clone()))
    }

    /// Whether it would pass the filters and policies of a rule.
    fn passes_rule(&self, now: &Action) -> bool {
        let own = Checks::of_rule(&self.rule.rule.action);
        self.passes_checks(&own, &Checks::of_rule(now)) && now.sources().all(|source| self.passes_policy(&own, source))
    }

    /// Whether a rule is broken, as by the loss of its Secret, or applies a wanted filter to the traffic.
    fn is_broken_or_applies(&self, rule: &Action, is_wanted: impl Fn(&Filter) -> bool) -> bool {
        let sources = rule.sources().filter(|source| !self.is_exempt(source));
        let mut policies = sources.map(|source| &source.applied.policy);
        rule.broken
            || rule.own_filters().any(&is_wanted)
            || policies.any(|policy| policy.broken || policy.filters.iter().any(&is_wanted))
    }

    /// Whether a rule would send the traffic's request to the backends of the traffic's own rule, with equal changes.
    fn is_served_equally_by(&self, now: &CompiledRule) -> bool {
        let earlier = &self.rule.rule;
        let is_compared = |filter: &&Filter| !filter.is_guard() || filter.rewrites_path();
        let has_backend = |old: &Backend| {
            now.action.backends.iter().any(|new| new.target == old.target && new.filters == old.filters)
        };
        now.host == earlier.host
            && now.matches.iter().any(|it| it.selects_equally(self.rule.compiled()))
            && now.action.own_filters().filter(is_compared).eq(earlier.action.own_filters().filter(is_compared))
            && earlier.action.backends.iter().all(has_backend)
    }

    fn passes_policy(&self, own: &Checks<'_>, now: &Source) -> bool {
        let access = &now.details.access;
        let mut earlier = self.rule.rule.action.sources().filter(|source| !self.is_exempt(source));
        if now.applied.policy.broken {
            // A mistake in a policy that has admitted it is no new restriction.
            return earlier.any(|source| source.applied.key == now.applied.key);
        }
        let wanted = Checks::of_policy(now);
        let is_implied_by = |passed: &Checks<'_>, claims: &AccessRules| {
            self.passes_checks(passed, &wanted) && access_claims_imply(claims, access)
        };
        self.is_exempt(now)
            || !is_denied(&now.applied.policy.filters, self.client)
                && (is_implied_by(own, &AccessRules::default())
                    || earlier.any(|source| is_implied_by(&Checks::of_policy(source), &source.details.access)))
    }
}

/// The filters of a rule or a policy, by how they combine.
struct Checks<'f> {
    all_of: Vec<&'f Filter>,
    /// Those of an Ingress's `satisfy: any`, or of a policy's `anyOf`.
    any_of: Vec<&'f Filter>,
}

impl<'f> Checks<'f> {
    fn of_rule(rule: &'f Action) -> Self {
        let (any_of, all_of) = rule.own_filters().partition(|filter| satisfying_ranges(filter).is_some());
        Checks { all_of, any_of }
    }

    fn of_policy(source: &'f Source) -> Self {
        let is_listed = |method| source.details.access.any_of.contains(&method);
        let (any_of, all_of) =
            source.applied.policy.filters.iter().partition(|it| method_of(it).is_some_and(is_listed));
        Checks { all_of, any_of }
    }
}

fn access_claims_imply(earlier: &AccessRules, now: &AccessRules) -> bool {
    let has_all = |earlier: &[ClaimRule], rules: &[ClaimRule]| {
        rules.iter().all(|rule| earlier.iter().any(|it| rule_implies(it, rule)))
    };
    has_all(&earlier.claims, &now.claims)
        && has_all(&earlier.token_claims, &now.token_claims)
        && has_all(&earlier.login.claims, &now.login.claims)
}

/// With an Ingress's `satisfy: any`, the addresses that need not pass a filter.
pub(super) fn satisfying_ranges(filter: &Filter) -> Option<&[Cidr]> {
    match filter {
        Filter::BasicAuth(auth) => auth.any_of.as_deref(),
        Filter::ExternalAuth(auth) => auth.options.any_of.as_deref(),
        _ => None,
    }
}

/// Whether a client that has passed one filter would pass another.
fn implies(earlier: &Filter, now: &Filter) -> bool {
    match (earlier, now) {
        (Filter::BasicAuth(_), Filter::BasicAuth(_)) | (Filter::ApiKeys(_), Filter::ApiKeys(_)) => true,
        (Filter::Jwt(earlier), Filter::Jwt(now)) => token_implies(earlier, now),
        (Filter::Oidc(earlier), Filter::Oidc(now)) => {
            let keeps_bearer = |earlier: &Arc<Jwt>| now.bearer.as_ref().is_some_and(|now| token_implies(earlier, now));
            earlier.provider.url == now.provider.url
                && claims_imply(&earlier.claims, &now.claims)
                && earlier.bearer.as_ref().is_none_or(keeps_bearer)
        }
        (Filter::ExternalAuth(earlier), Filter::ExternalAuth(now)) => {
            earlier.target == now.target && earlier.host == now.host && earlier.path == now.path
        }
        // An edit of a snippet is mostly about something else, and its conditions need the headers.
        (Filter::Rules(earlier), Filter::Rules(_)) => earlier.restricts(),
        _ => earlier == now,
    }
}

fn token_implies(earlier: &Jwt, now: &Jwt) -> bool {
    let keeps_providers = earlier.providers.iter().all(|old| {
        now.providers.iter().filter(|new| new.issuer == old.issuer).any(|new| {
            new.audiences.is_empty()
                || !old.audiences.is_empty() && old.audiences.iter().all(|it| new.audiences.contains(it))
        })
    });
    keeps_providers && (now.optional || !earlier.optional) && claims_imply(&earlier.claims, &now.claims)
}

fn claims_imply(earlier: &ClaimRules, now: &ClaimRules) -> bool {
    let rule = |it: &ClaimRequirement| ClaimRule {
        claim: it.claim.clone(),
        values: it.values.clone(),
        ..ClaimRule::default()
    };
    now.require.iter().all(|now| earlier.require.iter().any(|earlier| rule_implies(&rule(earlier), &rule(now))))
}

fn rule_implies(earlier: &ClaimRule, now: &ClaimRule) -> bool {
    let is_within = !earlier.accepts_all()
        && earlier.values.iter().all(|value| now.accepts(value))
        && earlier.prefixes.iter().all(|prefix| now.prefixes.contains(prefix))
        && earlier.suffixes.iter().all(|suffix| now.suffixes.contains(suffix));
    earlier.claim == now.claim && (now.accepts_all() || is_within)
}

/// The `ExternalAuth` filters of a listener.
fn listener_filters(bound: Option<&Arc<BoundListener>>) -> impl Iterator<Item = &Filter> {
    bound.into_iter().flat_map(|bound| &bound.filters).flat_map(|filter| &filter.rule.action.filters)
}

impl Table {
    /// Records that a rule on a port of a Gateway or frontend has admitted a client.
    pub fn admitted(&self, gateway: &Key, port: u16, matched: &Matched<'_>, client: IpAddr) -> AdmittedTraffic {
        AdmittedTraffic {
            gateway: gateway.clone(),
            port,
            listener: SmolStr::new(matched.listener),
            bound: self.route_policies.listener(gateway, matched.listener).cloned(),
            rule: matched.by.clone(),
            specificity: self.host_specificity(matched),
            client,
            request: None,
        }
    }

    /// Whether this table has a restriction that would have refused the traffic. The removal of its route is none.
    ///
    /// For traffic that has shown a password or key, `refuses_credentials` says whether a filter lacks it. The removal of
    /// its rule then refuses too, unless another rule has taken the path and lists the password or key.
    pub fn would_refuse(
        &self,
        traffic: &AdmittedTraffic,
        refuses_credentials: Option<&dyn Fn(&Filter) -> bool>,
    ) -> bool {
        let of_gateway = self.gateway_traffic(&traffic.gateway).filter(|_| traffic.request.is_some());
        let blocks = |filter: &Filter| matches!(filter, Filter::Block(list) if list.blocks_client(traffic.client));
        if of_gateway.is_some_and(|settings| settings.filters.iter().any(blocks)) {
            return true;
        }
        if let Some(moved) = self.at_successor(traffic) {
            return self.would_refuse(&moved, refuses_credentials);
        }
        let bound = self.route_policies.listener(&traffic.gateway, &traffic.listener);
        if !listener_filters(bound).all(|filter| traffic.passes(filter, listener_filters(traffic.bound.as_ref()))) {
            return true;
        }
        let now = self.current_rule(traffic);
        if now.is_some_and(|now| std::ptr::eq(now, &traffic.rule.rule.action)) {
            return false;
        }
        now.is_some_and(|now| !traffic.passes_rule(now))
            || refuses_credentials.is_some_and(|refuses| self.has_lost_credentials(traffic, now, refuses))
    }

    /// Whether the traffic's password or key is revoked, or has no rule left that could revoke it. `now` is the rule that
    /// has the path. If that rule is public, the traffic's own rule decides.
    fn has_lost_credentials(
        &self,
        traffic: &AdmittedTraffic,
        now: Option<&Action>,
        refuses: &dyn Fn(&Filter) -> bool,
    ) -> bool {
        let has_secret = |filter: &Filter| matches!(filter, Filter::BasicAuth(_) | Filter::ApiKeys(_));
        let asks_for_secret = |rule: &&Action| traffic.is_broken_or_applies(rule, has_secret);
        let earlier = &traffic.rule.rule.action;
        // Mesh traffic passes several rules, and may have shown its credentials to another one.
        if !asks_for_secret(&earlier) {
            return false;
        }
        if let Some(rule) =
            now.into_iter().chain(self.similar_rules(traffic).map(|it| &it.action)).find(asks_for_secret)
        {
            return traffic.is_broken_or_applies(rule, refuses);
        }
        let has_become_public = self.similar_rules(traffic).any(|rule| traffic.is_served_equally_by(rule));
        // A rule that the table has made itself is in no route.
        !has_become_public && matches!(traffic.route().kind, Kind::HttpRoute | Kind::GrpcRoute | Kind::Ingress)
    }

    /// The traffic as if it had arrived at the Gateway that its host has moved to, if that has a rule for it.
    fn at_successor(&self, traffic: &AdmittedTraffic) -> Option<AdmittedTraffic> {
        let host = &traffic.request.as_ref()?.host;
        let Successor { gateway, port } = self.successor(&traffic.gateway, traffic.port, host)?;
        let listener = SmolStr::new(&self.gateways.get(&gateway)?.listener(port, host)?.listener.name);
        Some(AdmittedTraffic { gateway, port, listener, ..traffic.clone() })
            .filter(|it| self.current_rule(it).is_some())
    }

    /// Like [`Table::would_refuse`], for a connection or flow of which only the route and the listener are known.
    pub fn route_refuses_connection(&self, route: &Key, gateway: &Key, listener: &str, client: IpAddr) -> bool {
        let refuses = |filter: &Filter| match filter {
            Filter::Clients(ranges) => !ranges.admits(client),
            _ => filter.selects_clients(),
        };
        let rules = self.routes.get(route).filter(|_| route.kind.is_layer4()).map(|it| it.rules_on(gateway, listener));
        listener_filters(self.route_policies.listener(gateway, listener)).any(refuses)
            || rules.and_then(<[_]>::first).is_some_and(|rule| !rule.action.admits_connection(client))
    }

    /// The rule that the traffic would get now. Headers are not kept, so a rule that depends on them is found by its match.
    fn current_rule(&self, traffic: &AdmittedTraffic) -> Option<&Action> {
        let headers = HeaderMap::new();
        if let Some(AdmittedRequest { method, host, path, .. }) = &traffic.request {
            let head = RequestHead { host, path, query: None, method, headers: &headers, sni: None, verified: None };
            if traffic.rule.mismatch(&head).is_none()
                && let Some(found) =
                    self.select_listener(&traffic.gateway, traffic.port, host).and_then(|(it, _)| it.find(&head))
            {
                return Some(&found.rule.action);
            }
        }
        self.similar_rules(traffic).next().map(|rule| &rule.action)
    }

    /// The rules of the traffic's route that have a match like the traffic's. The rule with its number comes first.
    fn similar_rules<'t>(&'t self, traffic: &AdmittedTraffic) -> impl Iterator<Item = &'t Arc<CompiledRule>> {
        let rule = &traffic.rule.rule;
        let rules = self.routes.get(&rule.route).map_or(&[][..], |it| it.rules_on(&traffic.gateway, &traffic.listener));
        let has_match = |now: &&Arc<CompiledRule>| now.matches.iter().any(|it| it.is_like(traffic.rule.compiled()));
        rules.get(rule.number).into_iter().chain(rules).filter(has_match)
    }
}
