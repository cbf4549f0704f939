//! Describes the policies of a rule and where each of its settings comes from, for `meshctl explain` and the dashboard.
//!
//! The text names no secret, and nothing that is derived from one.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::applied::AppliedPolicy;
use super::{Action, RouteLine, Table};
use crate::snapshot::{
    BackendSettings, BackendTarget, Balancing, ClaimRules, CredentialSource, ErrorPage, ExternalAuth, Filter,
    HealthCheck, Jwt, Key, PageContent, PolicyScope, PolicySettings, RateLimit, RateLimitKey, RetrySettings,
};
use crate::template::Variable;

/// The most items of a list that a summary names.
const MAX_LISTED: usize = 6;

/// The policies that cover a rule, and the settings that result.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyReport {
    /// In the order in which they run.
    pub policies: Vec<PolicyLine>,
    /// What the policies or the rule set. Empty if the rule has no policy.
    pub settings: Vec<SettingLine>,
}

/// A RoutePolicy, or an `ExternalAuth` filter of a listener.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyLine {
    /// The policy, or the Gateway of the filter.
    pub object: Key,
    /// What it is attached to: `listener filter`, `default`, `gateway`, `listener set`, `listener`, `route` or `rule`.
    pub scope: &'static str,
    /// A summary of each restriction, in the order in which they run.
    pub restrictions: Vec<String>,
    /// Why it closes the rule.
    pub problem: Option<&'static str>,
}

/// The value that a setting has for a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct SettingLine {
    /// Its field in a RoutePolicy, such as `timeouts.request`.
    pub name: String,
    /// Its value.
    pub value: String,
    /// The policy or route that it comes from.
    pub source: Key,
    /// The policies whose value it overrides, the most specific first.
    pub overrides: Vec<Key>,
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
            let layers = action.policies.iter().flat_map(|policies| &policies.layers);
            report.policies.extend(layers.map(|layer| PolicyLine { scope: FILTER, ..policy_line(layer, false) }));
        }
        report.policies.extend(applied.layers.iter().map(|layer| policy_line(layer, sources.opaque)));
        for layer in sources.with_settings() {
            settings(&layer.policy.settings).into_iter().for_each(|setting| report.set(setting, &layer.key));
        }
        if !sources.opaque {
            report.add_own_settings(route, action);
        }
        if report.settings.iter().any(|it| it.name == "compression.enabled" && it.value == "false") {
            report.settings.retain(|it| !it.name.starts_with("compression.") || it.name == "compression.enabled");
        }
        report.settings.sort_by(|a, b| a.name.cmp(&b.name));
        let pages = sources.with_settings().rev().flat_map(|layer| {
            layer.policy.settings.error_pages.iter().map(|page| (error_page(page), layer.key.clone()))
        });
        for ((name, value), source) in pages {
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

/// The name and the value of a setting.
type Setting = (String, String);

impl PolicyReport {
    fn set(&mut self, (name, value): Setting, source: &Key) {
        match self.settings.iter_mut().find(|known| known.name == name) {
            Some(known) => {
                let before = std::mem::replace(&mut known.source, source.clone());
                known.overrides.insert(0, before);
                known.overrides.retain(|other| other != source);
                known.value = value;
            }
            None => self.settings.push(SettingLine { name, value, source: source.clone(), overrides: Vec::new() }),
        }
    }

    /// Adds what the rule sets itself, which takes precedence.
    fn add_own_settings(&mut self, route: &Key, action: &Action) {
        let declared = action.declared();
        let mut own = PolicySettings { timeouts: declared.timeouts, ..PolicySettings::default() };
        if let Some(retry) = declared.retry {
            // A rule's `retry` replaces that of the policies as a whole.
            self.settings.retain(|it| it.name != "retry.backoff" || retry.backoff.is_some());
            own.retry =
                RetrySettings { attempts: Some(retry.attempts), codes: Some(retry.codes), backoff: retry.backoff };
        }
        own.backend.balancing = action.filters.iter().find_map(|filter| match filter {
            Filter::Balancing(how) => Some(how.clone()),
            _ => None,
        });
        settings(&own).into_iter().for_each(|setting| self.set(setting, route));
    }
}

fn policy_line(layer: &AppliedPolicy, opaque: bool) -> PolicyLine {
    let mut filters: Vec<&Filter> = layer.policy.filters.iter().collect();
    filters.retain(|filter| !opaque || filter.needs_termination() || matches!(filter, Filter::Clients(_)));
    filters.sort_by_key(|filter| super::forecast::access_order(filter));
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
        restrictions: filters.into_iter().map(restriction).collect(),
        problem,
    }
}

fn restriction(filter: &Filter) -> String {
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

/// The settings that a policy has, except its error pages.
fn settings(settings: &PolicySettings) -> Vec<Setting> {
    let PolicySettings { timeouts, retry, compression, response_headers, error_pages: _, backend } = settings;
    let fields = [
        ("timeouts.request", timeouts.request.map(duration)),
        ("timeouts.backendRequest", timeouts.backend_request.map(duration)),
        ("timeouts.idle", timeouts.idle.map(duration)),
        ("timeouts.send", timeouts.send.map(duration)),
        ("retry.attempts", text(retry.attempts)),
        ("retry.codes", retry.codes.as_ref().map(list)),
        ("retry.backoff", retry.backoff.map(duration)),
        ("compression.enabled", text(compression.enabled)),
        ("compression.codings", compression.codings.as_ref().map(|all| list(all.iter().map(|it| it.name())))),
        ("compression.minSize", compression.min_size.map(size)),
        ("compression.types", compression.types.as_ref().map(list)),
    ];
    let fields = fields.into_iter().chain(backend_settings(backend));
    let headers = response_headers.iter().map(|(name, value)| {
        let value = value.as_ref().map_or("(removed)".into(), |value| String::from_utf8_lossy(value.as_bytes()));
        (format!("responseHeaders[{name}]"), value.into_owned())
    });
    fields.filter_map(|(name, value)| Some((name.to_owned(), value?))).chain(headers).collect()
}

fn backend_settings(backend: &BackendSettings) -> [(&'static str, Option<String>); 7] {
    let check = |check: &Option<HealthCheck>| check.as_ref().map_or_else(|| "none".to_owned(), health_check);
    [
        ("backend.loadBalancing", backend.balancing.as_ref().map(balancing)),
        ("backend.slowStart", backend.slow_start.map(duration)),
        ("backend.healthCheck", backend.health_check.as_ref().map(check)),
        ("backend.ejection.consecutiveFailures", text(backend.eject_after)),
        ("backend.ejection.duration", backend.eject_for.map(duration)),
        ("backend.ejection.maxPercent", text(backend.max_ejected_percent)),
        ("backend.maxRequestsPerEndpoint", text(backend.max_requests_per_endpoint)),
    ]
}

fn balancing(how: &Balancing) -> String {
    let Balancing::Hash { key, .. } = how else {
        return if *how == Balancing::RoundRobin { "RoundRobin" } else { "LeastLoaded" }.to_owned();
    };
    let by = match key.variables().collect::<Vec<_>>().as_slice() {
        [Variable::Header(name)] => format!("header {name}"),
        [Variable::Cookie(name)] => format!("cookie {name}"),
        [Variable::Argument(name)] => format!("query {name}"),
        _ => key.to_string(),
    };
    format!("ConsistentHash by {by}")
}

fn health_check(check: &HealthCheck) -> String {
    let probe = check.path.as_ref().map_or_else(|| "connect".to_owned(), |path| format!("GET {path}"));
    format!("{probe} every {}", duration(check.interval))
}

fn error_page(page: &ErrorPage) -> Setting {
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

fn text(value: Option<impl Display>) -> Option<String> {
    value.map(|value| value.to_string())
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let shown: Vec<String> = items.by_ref().take(MAX_LISTED).map(|item| item.to_string()).collect();
    match items.count() {
        _ if shown.is_empty() => "none".to_owned(),
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// In the largest unit that is exact. Zero turns a setting off.
fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        _ if duration.is_zero() => "none".to_owned(),
        _ if duration.subsec_nanos() > 0 => format!("{}ms", duration.as_millis()),
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

fn size(bytes: u64) -> String {
    let exact = [(30, "Gi"), (20, "Mi"), (10, "Ki")].into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
    exact.filter(|_| bytes > 0).map_or_else(|| bytes.to_string(), |(bits, unit)| format!("{}{unit}", bytes >> bits))
}
