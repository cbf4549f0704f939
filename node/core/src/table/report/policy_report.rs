//! Describes the policies of a rule and where each of its settings comes from, for `meshctl explain` and the dashboard.
//!
//! The text names no secret, and nothing that is derived from one.

use std::ops::RangeInclusive;

use crate::snapshot::{
    AccessRules, BackendTarget, ClaimRules, CredentialSource, ErrorPage, Exemption, ExternalAuth, Filter, Jwt, Key,
    PageContent, PolicyScope, RateLimit, RateLimitKey,
};
use crate::table::applied::AppliedPolicy;
use crate::table::setting_text::{duration, list, size};
use crate::table::{Action, RouteLine, SettingLine, Table};

/// The policies that cover a rule, and the settings that result.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyReport {
    /// In the order in which they run.
    pub policies: Vec<PolicyLine>,
    /// What the policies or the rule set. Empty if the rule has no policy.
    pub settings: Vec<SettingLine>,
}

/// A RoutePolicy, an `ExternalAuth` filter of a listener, or another policy that decides about a request.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyLine {
    /// The policy, or the Gateway of the filter.
    pub object: Key,
    /// What it is attached to: `listener filter`, `default`, `gateway`, `listener set`, `listener`, `route`, `rule` or `pod`.
    pub scope: &'static str,
    /// A summary of each restriction, in the order in which they run.
    pub restrictions: Vec<String>,
    /// Why it closes the rule.
    pub problem: Option<&'static str>,
}

impl Table {
    /// The policies of one of [`Table::lines`].
    pub fn policies_of(&self, line: &RouteLine) -> PolicyReport {
        let rules = self.routes.get(&line.route).map(|route| route.rules_on(&line.gateway, &line.listener));
        let rule = rules.and_then(|rules| rules.get(line.rule));
        rule.map(|rule| self.report(&line.gateway, &line.listener, &rule.route, &rule.action)).unwrap_or_default()
    }

    /// The policies of a rule of `route` on a listener.
    pub(super) fn report(&self, gateway: &Key, listener: &str, route: &Key, action: &Action) -> PolicyReport {
        let mut report = PolicyReport::default();
        let Some(applied) = &action.policies else { return report };
        let (sources, bound) = (&applied.sources, self.route_policies.listener(gateway, listener));
        let own = |restrictions, problem| PolicyLine { object: gateway.clone(), scope: FILTER, restrictions, problem };
        if sources.broken {
            report.policies.push(own(Vec::new(), Some("a filter of the listener cannot be enforced")));
        }
        for filter in bound.filter(|_| !sources.opaque).into_iter().flat_map(|bound| &bound.filters) {
            let action = &filter.rule.action;
            report.policies.extend(action.filters.iter().map(|filter| own(vec![restriction(filter)], None)));
            let layers = action.policies.iter().flat_map(|policies| policies.layers_with_access());
            report.policies.extend(
                layers.map(|(layer, access)| PolicyLine { scope: FILTER, ..policy_line(layer, access, false) }),
            );
        }
        report
            .policies
            .extend(applied.layers_with_access().map(|(layer, access)| policy_line(layer, access, sources.opaque)));
        if !sources.opaque {
            let merged = applied.merged().with_rule(&action.declared(), &action.filters, action.ingress.inherited());
            report.settings = merged.lines(route);
        }
        for (policy, page) in sources.error_pages() {
            let (name, value) = error_page(page);
            let source = policy.clone();
            match report.settings.iter_mut().find(|known| known.name == name && known.value == value) {
                Some(known) if known.source != source => known.overrides.push(source),
                Some(_) => {}
                None => report.settings.push(SettingLine { name, value, source, overrides: Vec::new() }),
            }
        }
        report
    }
}

/// The scope of what runs before routing.
const FILTER: &str = "listener filter";

fn policy_line(layer: &AppliedPolicy, access: &AccessRules, opaque: bool) -> PolicyLine {
    let mut filters: Vec<&Filter> = layer.policy.filters.iter().collect();
    filters.retain(|filter| !opaque || filter.needs_termination() || matches!(filter, Filter::Clients(_)));
    filters.sort_by_key(|filter| crate::admission::position(filter));
    let problem = if layer.is_missing() {
        Some("this peer does not have the policy")
    } else if layer.policy.broken {
        Some("it cannot be enforced; `meshctl analyze` says why")
    } else {
        (opaque && filters.iter().any(|it| it.needs_termination()))
            .then_some("it can be enforced only on HTTP requests")
    };
    let scope = match layer.scope {
        PolicyScope::Default => "default",
        PolicyScope::Gateway => "gateway",
        PolicyScope::ListenerSet => "listener set",
        PolicyScope::Listener => "listener",
        PolicyScope::Route => "route",
        PolicyScope::Rule(_) => "rule",
    };
    PolicyLine {
        object: layer.key.clone(),
        scope,
        restrictions: filters.into_iter().map(restriction).chain(access_rules(access).filter(|_| !opaque)).collect(),
        problem,
    }
}

/// A summary of each rule that says how a policy's filters apply.
pub(super) fn access_rules(access: &AccessRules) -> impl Iterator<Item = String> {
    let any_of =
        (!access.any_of.is_empty()).then(|| format!("anyOf: {}", list(access.any_of.iter().map(|it| it.field()))));
    let claims =
        (!access.claims.is_empty()).then(|| format!("require: {}", list(access.claims.iter().map(|it| &it.claim))));
    any_of.into_iter().chain(claims).chain(access.exemptions.iter().map(exemption))
}

fn exemption(exemption: &Exemption) -> String {
    let prefixes = exemption.path_prefixes.iter().map(|prefix| format!("{}/*", prefix.trim_end_matches('/')));
    let paths: Vec<String> = exemption.exact_paths.iter().cloned().chain(prefixes).collect();
    let parts = [&exemption.methods, &exemption.hosts, &paths].into_iter().filter(|items| !items.is_empty());
    format!("except {}", parts.map(list).collect::<Vec<_>>().join(" "))
}

pub(super) fn restriction(filter: &Filter) -> String {
    match filter {
        Filter::Clients(ranges) => {
            let lists = [("allow", &ranges.allow), ("deny", &ranges.deny)].into_iter().filter(|(_, it)| !it.is_empty());
            let lists: Vec<String> = lists.map(|(verb, ranges)| format!("{verb} {}", list(ranges))).collect();
            format!("addresses: {}", if lists.is_empty() { "all".to_owned() } else { lists.join("; ") })
        }
        Filter::BodySize(most) => format!("maxBodySize: {}", size(*most)),
        Filter::BasicAuth(auth) => format!("basicAuth: realm {}", auth.realm),
        Filter::ApiKeys(keys) => format!("apiKeys: in {}", list(keys.from.iter().map(credential))),
        Filter::Jwt(it) => jwt(it),
        Filter::Oidc(login) => {
            let bearer = login.bearer.as_ref().map(|bearer| format!("; or {}", jwt(bearer))).unwrap_or_default();
            format!("oidc: {}{}{bearer}", login.provider.url, required(&login.claims))
        }
        Filter::RateLimit(limit) => rate_limit(limit),
        Filter::Limits(limits) => format!("maxConcurrentRequests: {}", limits.concurrent),
        Filter::DirectResponse(response) => format!("directResponse: {}", response.status),
        Filter::ExternalAuth(ExternalAuth { target: Some(target), .. }) => {
            format!("ExternalAuth: {}", target.reference())
        }
        other => other.summary(BackendTarget::reference),
    }
}

fn jwt(jwt: &Jwt) -> String {
    let issuers = list(jwt.providers.iter().map(|provider| &provider.issuer));
    format!("jwt: {issuers}{}{}", if jwt.optional { ", optional" } else { "" }, required(&jwt.claims))
}

fn required(rules: &ClaimRules) -> String {
    if rules.require.is_empty() {
        return String::new();
    }
    format!(", requires {}", list(rules.require.iter().map(|required| &required.claim)))
}

fn credential(source: &CredentialSource) -> String {
    match source {
        CredentialSource::Header { name, .. } => format!("header {name}"),
        CredentialSource::Cookie(name) => format!("cookie {name}"),
        CredentialSource::Query(name) => format!("query {name}"),
    }
}

fn rate_limit(limit: &RateLimit) -> String {
    let key = match &limit.key {
        RateLimitKey::Global => "in total".to_owned(),
        RateLimitKey::Address => "by address".to_owned(),
        RateLimitKey::Header(name) => format!("by header {name}"),
        RateLimitKey::Claim(claim) => format!("by claim {claim}"),
        RateLimitKey::ApiKey => "by API key".to_owned(),
    };
    let burst = format!(", burst {}", limit.burst);
    let notes = [
        (limit.burst != limit.requests, burst.as_str()),
        (limit.per_route, ", per route"),
        (limit.per_peer, ", per peer"),
        (limit.count_only, ", only counted"),
    ];
    let notes: String = notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect();
    let name = limit.id.splitn(3, '/').last().unwrap_or_default();
    format!("rateLimits[{name}]: {} per {} {key}{notes}", limit.requests, duration(limit.period))
}

/// The name and the value of an error page as a setting.
fn error_page(page: &ErrorPage) -> (String, String) {
    let content = match &page.content {
        PageContent::Inline(bodies) => list(bodies.iter().map(|(of, _)| String::from_utf8_lossy(of.as_bytes()))),
        PageContent::Backend(target) => target.reference(),
    };
    let range = |codes: &RangeInclusive<u16>| match (codes.start(), codes.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    let intercept = if page.intercept { ", also for the backend's errors" } else { "" };
    (format!("errorPages[{}]", list(page.codes.iter().map(range))), format!("{content}{intercept}"))
}
