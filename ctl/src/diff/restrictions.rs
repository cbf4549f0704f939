//! Describes restrictions by whom they admit, whether an annotation, a snippet, a policy or a listener declares them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use meshgate_core::admission::method_of;
use meshgate_core::intent::{ServiceParameters, ServiceType};
use meshgate_core::local_reply::CLIENT_LIMITED;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::rules::Statement;
use meshgate_core::snapshot::{
    AccessRules, AuthOptions, Authorities, Blocklist, ClaimRule, ClaimRules, ClientCertificateCheck,
    ClientCertificateMode, ClientLimits, ClientValidation, ClientValidationMode, ExternalAccess, ExternalAuth, Filter,
    Jwt, JwtKeys, Key, KeySource, Oidc, RateLimit, RateLimitKey, TrafficSettings,
};
use meshgate_core::table::{Action, Guards, Table};
use meshgate_core::template::Template;

use super::config::Config;
use super::outcome::{Aspect, Facts};
use super::settings;
use super::spelling::{self, Spell};
use super::text::{self, options};

/// The restriction on what an outside host may resolve to.
pub const OUTSIDE_ADDRESSES: &str = "outside addresses";

const ALLOWED: &str = "allowed addresses";
const DENIED: &str = "denied addresses";
const CERTIFICATE: &str = "client certificate";
const RATE_LIMIT: &str = "rate limit";
const LIMIT_RESPONSE: &str = "rate limit response";
const PASSWORD: &str = "password";
const EXTERNAL_AUTH: &str = "external authorization";
const REQUIRED: &str = "required";
const VERIFIED: &str = "verified";
const CLAIMS: &str = "required claims";

/// Adds the restrictions among the filters of one Gateway, policy, rule or backend.
pub fn of_filters(config: &Config, filters: &[&Filter], access: Option<&AccessRules>, facts: &mut Facts) {
    let is_listed = |method| access.is_some_and(|access| access.any_of.contains(&method));
    let mut alternatives = Facts::default();
    for filter in filters {
        let any_of = match filter {
            Filter::BasicAuth(auth) => auth.any_of.as_deref(),
            Filter::ExternalAuth(auth) => auth.options.any_of.as_deref(),
            _ => None,
        };
        alternatives.restriction(ALLOWED, text::ranges(any_of.unwrap_or_default()));
        let is_alternative = any_of.is_some() || method_of(filter).is_some_and(is_listed);
        of_filter(config, filter, if is_alternative { &mut alternatives } else { facts });
        of_consulted(config, filter, facts);
        if matches!(filter, Filter::ExternalAuth(auth) if auth.options.standard.is_none()) {
            let is_nginx = access.is_none_or(|access| access.has_nginx_auth);
            facts.setting("authorization protocol", if is_nginx { "IngressNginx" } else { "ForwardAuth" }.to_owned());
        }
    }
    of_changes_before_authorization(filters, facts);
    let is_offered = |name: &str| alternatives.values.contains_key(&(Aspect::Restriction, name.to_owned()));
    if is_offered(PASSWORD) && is_offered(EXTERNAL_AUTH) {
        // `satisfy: any` tries both methods, but a policy's `anyOf` chooses one by what the request presents.
        let handling = match access {
            None => "a password is asked for, and the service decides after a wrong one",
            Some(_) => "no password is asked for, and a wrong one is final",
        };
        facts.setting("password or external authorization", handling.to_owned());
    }
    // No other method admits a denied address.
    let is_alternative = |(aspect, name): &(Aspect, String)| *aspect == Aspect::Restriction && name != DENIED;
    if alternatives.values.keys().filter(|name| is_alternative(name)).count() > 1 {
        let methods = alternatives.values.extract_if(.., |name, _| is_alternative(name));
        let methods = Vec::from_iter(methods.map(|((_, name), values)| format!("{name} ({})", text::set(values))));
        facts.restriction("any of", methods.join(" or "));
    }
    facts.merge(alternatives);
    if let Some(access) = access {
        let login = filters.iter().find_map(|it| if let Filter::Oidc(login) = it { Some(&**login) } else { None });
        of_access_rules(access, login.map_or("", login_scope), facts);
    }
}

/// Adds the credentials and identity headers that a policy removes even from a request that it exempts.
pub fn of_exempting(policy: &Guards<'_>, facts: &mut Facts) {
    let header = |name: &dyn Display| format!("the header {name}");
    let of_claims = |rules: &ClaimRules| Vec::from_iter(rules.to_headers.iter().map(|(_, name)| header(name)));
    let of_token = |jwt: &Jwt| {
        let credentials = jwt.from.iter().filter(|_| !jwt.forward_token).map(Spell::spell);
        Vec::from_iter(credentials.chain(of_claims(&jwt.claims)))
    };
    let of_access = policy.access.iter().flat_map(|it| it.user_header.iter().chain(&it.login.id_token_header));
    let mut removed = Vec::from_iter(of_access.map(|name| header(name)));
    for filter in &policy.filters {
        match filter {
            Filter::BasicAuth(_) => removed.push("the password".to_owned()),
            Filter::ApiKeys(keys) => {
                removed.extend(keys.from.iter().map(Spell::spell).chain([header(&keys.client_header)]));
            }
            Filter::Jwt(jwt) => removed.extend(of_token(jwt)),
            Filter::Oidc(login) => {
                removed.push("the login cookies".to_owned());
                removed.extend(login.bearer.iter().flat_map(|jwt| of_token(jwt)).chain(of_claims(&login.claims)));
            }
            Filter::ExternalAuth(auth) => removed.extend(auth.headers.iter().map(|name| header(name))),
            _ => {}
        }
    }
    removed.into_iter().for_each(|it| facts.setting("removed from exempt requests", it));
}

/// Adds the destinations that a filter asks for a decision or for keys.
fn of_consulted(config: &Config, filter: &Filter, facts: &mut Facts) {
    match filter {
        Filter::ExternalAuth(auth) => auth.target.iter().for_each(|it| settings::of_auxiliary(config, it, facts)),
        Filter::Jwt(jwt) => of_providers(config, jwt, facts),
        Filter::Oidc(login) => {
            of_provider(config, &login.provider, facts);
            login.bearer.iter().for_each(|bearer| of_providers(config, bearer, facts));
        }
        _ => {}
    }
}

fn of_providers(config: &Config, jwt: &Jwt, facts: &mut Facts) {
    for provider in &jwt.providers {
        if let JwtKeys::Remote(source) = &provider.keys {
            of_provider(config, source, facts);
        }
    }
}

fn of_provider(config: &Config, source: &KeySource, facts: &mut Facts) {
    source.backend.iter().for_each(|backend| settings::of_auxiliary(config, backend, facts));
    // Discovery may name other hosts than the backend's.
    if source.backend.is_none() || source.discovery {
        let mut own = Facts::default();
        of_outside_host(&source.access, &mut own);
        facts.merge_named(&source.url, own);
    }
}

/// Adds the addresses that an outside host may resolve to.
pub fn of_outside_host(access: &ExternalAccess, facts: &mut Facts) {
    let ExternalAccess { enabled, allowed_ranges } = access;
    if !enabled {
        facts.restriction(OUTSIDE_ADDRESSES, "not private".to_owned());
    }
    let exceptions = enabled.then(|| text::ranges(allowed_ranges));
    facts.restriction(OUTSIDE_ADDRESSES, options(&[("not", Some("restricted".to_owned())), ("except", exceptions)]));
}

/// Adds the limit on the size of request bodies.
pub fn of_body_limit(limit: Option<u64>, facts: &mut Facts) {
    facts.restriction("body size", limit.map(|bytes| format!("{bytes} bytes")).unwrap_or_default());
}

/// The service of an `ExternalAuth` filter sees the changes of the filters that are listed before it.
fn of_changes_before_authorization(filters: &[&Filter], facts: &mut Facts) {
    let asks = |filter: &&Filter| matches!(filter, Filter::ExternalAuth(auth) if auth.options.standard.is_some());
    for filter in filters.iter().take(filters.iter().rposition(asks).unwrap_or(0)) {
        let changed = match filter {
            Filter::RequestHeaders(_) => "headers",
            Filter::Rewrite(_) => "URL",
            _ => continue,
        };
        facts.setting("changes before authorization", changed.to_owned());
    }
}

fn of_filter(config: &Config, filter: &Filter, facts: &mut Facts) {
    let table = &config.table;
    match filter {
        Filter::Block(list) => blocklist(list, facts),
        Filter::Clients(ranges) => {
            facts.restriction(ALLOWED, text::ranges(&ranges.allow));
            facts.restriction(DENIED, text::ranges(&ranges.deny));
        }
        Filter::ClientCertificate(check) => client_certificate(table, check, facts),
        Filter::Limits(limits) => client_limits(limits, facts),
        Filter::RateLimit(limit) => rate_limit(limit, facts),
        Filter::BasicAuth(auth) => {
            facts.restriction(PASSWORD, format!("users {}", config.secret_digest(&auth.users)));
            facts.setting("realm", auth.realm.clone());
        }
        Filter::ApiKeys(keys) => {
            facts.restriction(
                "API key",
                format!("keys {} in {}", config.secret_digest(&keys.digests), keys.from.spell()),
            );
            facts.setting("identity headers", keys.client_header.to_string());
        }
        Filter::Jwt(jwt) => {
            let token = token(table, jwt, facts);
            facts.restriction("JWT", token);
        }
        Filter::Oidc(login) => oidc(config, login, facts),
        Filter::ExternalAuth(auth) => external_auth(auth, facts),
        // These show in the reply, or among the filters that were applied.
        Filter::BodySize(_) | Filter::Rules(_) | Filter::DirectResponse(_) | Filter::Redirect(_) => {}
        Filter::Compress(_) | Filter::ResponseDefaults(_) | Filter::RequestDefaults(_) | Filter::Cors(_) => {}
        Filter::RequestHeaders(_) | Filter::ResponseHeaders(_) | Filter::Rewrite(_) | Filter::Mirror(_) => {}
        Filter::ErrorPages(_) | Filter::Fallback(_) | Filter::Balancing(_) | Filter::Failover(_) => {}
        Filter::ResponseRewrite(_) => {}
    }
}

fn client_limits(limits: &ClientLimits, facts: &mut Facts) {
    let ClientLimits { per_second, per_minute, burst, concurrent, exempt } = limits;
    let exempt = if exempt.is_empty() { String::new() } else { format!(", except {}", text::ranges(exempt)) };
    for (requests, seconds) in [(*per_second, 1), (*per_minute, 60)].into_iter().filter(|(requests, _)| *requests > 0) {
        let rate = rate(requests, Duration::from_secs(seconds), requests.saturating_mul((*burst).max(1)));
        facts.restriction(RATE_LIMIT, format!("{rate}, by address, on each peer{exempt}"));
    }
    if *concurrent > 0 {
        facts.restriction("concurrency limit", format!("{concurrent} by address, on each peer{exempt}"));
    }
}

fn rate_limit(limit: &RateLimit, facts: &mut Facts) {
    let RateLimit { id: _, requests, period, burst, key, per_route, per_peer, count_only } = limit;
    let key = match key {
        RateLimitKey::Address => "by address".to_owned(),
        RateLimitKey::Global => "for all clients".to_owned(),
        RateLimitKey::ApiKey => "by API key".to_owned(),
        RateLimitKey::Header(name) => format!("by the header {name}"),
        RateLimitKey::Claim(name) => format!("by the claim {name}"),
    };
    let peers = if *per_peer { ", on each peer" } else { "" };
    let routes = if *per_route { ", for each route" } else { "" };
    let text = format!("{}, {key}{peers}{routes}", rate(*requests, *period, *burst));
    facts.add(if *count_only { Aspect::Setting } else { Aspect::Restriction }, RATE_LIMIT, text);
}

/// Adds how a client learns that it exceeds a filter's rate limit. `class` has the status for an Ingress's own limits.
pub fn of_limit_response(filter: &Filter, rule: &Action, class: Option<&TrafficSettings>, facts: &mut Facts) {
    let (status, has_headers) = match filter {
        Filter::Limits(limits) if limits.per_second > 0 || limits.per_minute > 0 => {
            (class.and_then(|it| it.rate_limit_status).unwrap_or(CLIENT_LIMITED.status.as_u16()), false)
        }
        Filter::RateLimit(limit) if !limit.count_only => {
            (rule.rate_limit_reply().status.as_u16(), rule.has_rate_limit_headers())
        }
        _ => return,
    };
    let headers = if has_headers { ", and X-RateLimit-* headers" } else { "" };
    facts.setting(LIMIT_RESPONSE, format!("{status}{headers}"));
}

fn rate(requests: u32, period: Duration, burst: u32) -> String {
    format!("{requests} in {period:?} with a burst of {burst}")
}

/// The name of the budget that a filter of a route counts requests against, if it has one.
pub fn budget(filter: &Filter, route: &Key) -> Option<String> {
    match filter {
        Filter::Limits(_) => Some(text::reference(route)),
        Filter::RateLimit(limit) if limit.count_only => None,
        Filter::RateLimit(limit) if limit.per_route => Some(format!("{} of {}", limit.id, text::reference(route))),
        Filter::RateLimit(limit) => Some(limit.id.clone()),
        _ => None,
    }
}

fn blocklist(list: &Blocklist, facts: &mut Facts) {
    facts.restriction(DENIED, text::ranges(&list.clients));
    for (name, patterns) in [("blocked user agents", &list.user_agents), ("blocked referers", &list.referers)] {
        if *patterns != Default::default() {
            facts.restriction(name, format!("list {}", text::fingerprint(patterns)));
        }
    }
}

fn client_certificate(table: &Table, check: &ClientCertificateCheck, facts: &mut Facts) {
    let demands: &[&str] = match check.rules.mode {
        ClientCertificateMode::Required => &[REQUIRED, VERIFIED],
        ClientCertificateMode::Optional => &[VERIFIED],
        ClientCertificateMode::OptionalAnyIssuer => &[],
    };
    certificate(table, demands, std::slice::from_ref(&check.trust), facts);
    facts.restriction("client certificate subject", check.rules.subject.clone().unwrap_or_default());
    let rest = [
        ("depth", Some(check.rules.depth.to_string())),
        ("error page", check.rules.error_page.clone()),
        (
            "headers",
            Some(if check.rules.forward { "ssl-client-* with the certificate" } else { "ssl-client-*" }.into()),
        ),
    ];
    facts.setting("client certificate handling", options(&rest));
}

/// Adds what keeps clients from the Service of a Gateway or class.
pub fn of_service(service: &ServiceParameters, facts: &mut Facts) {
    facts.restriction("loadBalancerSourceRanges", text::ranges(service.source_ranges.as_deref().unwrap_or_default()));
    if service.service_type == Some(ServiceType::ClusterIP) {
        facts.restriction("Service type", "ClusterIP".to_owned());
    }
}

/// Adds the check of client certificates in a listener's handshake.
pub fn of_listener(table: &Table, clients: &ClientValidation, facts: &mut Facts) {
    let demands: &[&str] = match clients.mode {
        ClientValidationMode::AllowValidOnly => &[REQUIRED, VERIFIED],
        ClientValidationMode::AllowInsecureFallback => &[],
    };
    certificate(table, demands, &clients.trust, facts);
}

/// Each demand is a value of its own, so that a weaker mode is a lost restriction.
fn certificate(table: &Table, demands: &[&str], trust: &[Key], facts: &mut Facts) {
    demands.iter().for_each(|demand| facts.restriction(CERTIFICATE, (*demand).to_owned()));
    facts.restriction("client certificate issuers", text::authorities(table, trust));
    // A CA needs a list only if its own bundle has lists, so each value also names the bundle's CAs.
    for bundle in trust.iter().filter_map(|key| table.trust_bundle(key)).filter(|it| !it.revocations.is_empty()) {
        let lists = text::digest_of_set(&bundle.revocations);
        let authorities = text::digest_of_set(&bundle.certificates);
        facts.restriction("revocation lists", format!("lists {lists} for CAs {authorities}"));
    }
}

/// Spells whom an outside host's certificate must be issued by.
pub fn issuers(table: &Table, authorities: &Authorities) -> String {
    match authorities {
        Authorities::System => "the system's CAs".to_owned(),
        Authorities::Bundles(keys) => text::authorities(table, keys),
        Authorities::Anybody => "no verification".to_owned(),
    }
}

fn key_source(table: &Table, source: &KeySource) -> String {
    let through = source.backend.as_ref().map(|backend| format!(" at {}", text::target(backend))).unwrap_or_default();
    let discovery = if source.discovery { " by discovery" } else { "" };
    format!("{}{discovery}{through} with {}", source.url, issuers(table, &source.authorities))
}

/// Spells which tokens are valid, and adds the rules on their claims.
fn token(table: &Table, jwt: &Jwt, facts: &mut Facts) -> String {
    let providers = jwt.providers.iter().map(|provider| {
        let keys = match &provider.keys {
            JwtKeys::Inline(keys) => text::digest(keys.as_bytes()),
            JwtKeys::Remote(source) => key_source(table, source),
        };
        let audiences = text::set(&provider.audiences);
        options(&[("issuer", Some(provider.issuer.clone())), ("audiences", Some(audiences)), ("keys", Some(keys))])
    });
    claims(&jwt.claims, "", facts);
    facts.setting(
        "token",
        format!("{}, from {}", if jwt.forward_token { "forwarded" } else { "removed" }, jwt.from.spell()),
    );
    format!("{}{}", text::set(providers), if jwt.optional { "; optional" } else { "" })
}

fn oidc(config: &Config, login: &Oidc, facts: &mut Facts) {
    let table = &config.table;
    let who = [
        ("issuer", Some(key_source(table, &login.provider))),
        ("client", Some(login.client_id.clone())),
        ("secret", login.client_secret.as_ref().map(|secret| config.secret_digest(secret))),
        ("or a token of", login.bearer.as_ref().map(|bearer| token(table, bearer, facts))),
    ];
    facts.restriction("login", options(&who));
    claims(&login.claims, login_scope(login), facts);
    let how = [
        ("scopes", Some(text::set(&login.scopes))),
        ("callback", Some(login.callback_path.clone())),
        ("logout", Some(format!("{} to {}", login.logout_path, login.after_logout_path))),
        ("cookie domain", login.cookie_domain.clone()),
        ("lifetime", Some(login.session_lifetime.spell())),
        ("access token", login.forward_access_token.then(|| "forwarded".to_owned())),
    ];
    facts.setting("login session", options(&how));
}

/// The suffix that tells the rules on a login's claims from those on the token that can replace it.
fn login_scope(login: &Oidc) -> &'static str {
    if login.bearer.is_some() { " of a login" } else { "" }
}

fn claims(rules: &ClaimRules, scope: &str, facts: &mut Facts) {
    for required in &rules.require {
        facts.restriction(CLAIMS, format!("{}{scope} [{}]", required.claim, text::set(&required.values)));
    }
    for (claim, header) in &rules.to_headers {
        facts.setting("identity headers", format!("{header} from {claim}{scope}"));
    }
}

fn of_access_rules(access: &AccessRules, login_scope: &str, facts: &mut Facts) {
    let mut rest = access.clone();
    let general = rest.claims.drain(..).chain(rest.token_claims.drain(..)).map(|rule| (rule, ""));
    let of_login = rest.login.claims.drain(..).map(|rule| (rule, login_scope));
    for (ClaimRule { claim, values, prefixes, suffixes, .. }, scope) in general.chain(of_login) {
        let ends = options(&[("prefixes", Some(text::set(prefixes))), ("suffixes", Some(text::set(suffixes)))]);
        facts.restriction(CLAIMS, format!("{claim}{scope} [{}] {ends}", text::set(values)).trim_end().to_owned());
    }
    facts.setting("identity headers", rest.user_header.take().unwrap_or_default());
    // It is described with its filter.
    rest.has_nginx_auth = false;
    // Requests show these.
    rest.exemptions.clear();
    rest.any_of.clear();
    if rest != AccessRules::default() {
        facts.restriction("other access rules", spelling::serialized(&serde_json::json!(rest)));
    }
}

fn external_auth(auth: &ExternalAuth, facts: &mut Facts) {
    let service = auth.target.as_ref().map_or_else(|| "the request's host".to_owned(), text::target);
    let path = auth.options.path.as_ref().map_or(auth.path.as_str(), |path| path.as_str());
    let protocol = auth.options.standard.as_ref().map(|standard| format!(" by {}", standard.protocol.spell()));
    let rules = Some(&auth.options.rules).filter(|rules| !rules.is_empty());
    let rules = rules.map(|rules| format!(" after the snippet {}", text::fingerprint(rules)));
    let question = format!("{service}{path}{}{}", protocol.unwrap_or_default(), rules.unwrap_or_default());
    facts.restriction(EXTERNAL_AUTH, question);
    let set_headers = auth_headers(auth);
    let rest = AuthOptions {
        path: None,
        local: None,
        any_of: None,
        rules: Vec::new(),
        set_headers,
        ..(*auth.options).clone()
    };
    let how = [
        ("host", Some(auth.host.clone())),
        ("served by", auth.options.local.as_ref().map(Spell::spell)),
        ("method", auth.method.clone().filter(|method| method != "GET")),
        ("response headers", Some(text::names(&auth.headers))),
        ("sign-in", auth.sign_in.clone()),
        ("with", (rest != AuthOptions::default()).then(|| rest.spell())),
    ];
    facts.setting("authorization request", options(&how));
}

/// The headers that are configured for an authorization service, by name. `auth-method` implies one.
pub fn auth_headers(auth: &ExternalAuth) -> Vec<(String, Template)> {
    let target = auth.method.as_ref().and_then(|_| Template::parse("$request_uri").ok());
    let mut headers = BTreeMap::from_iter(target.map(|target| ("x-original-uri".to_owned(), target)));
    headers.extend(auth.options.set_headers.iter().cloned());
    headers.into_iter().collect()
}

/// Adds the `allow` and `deny` of a block. The usual orders mean the same as an address list.
pub fn of_access_block(block: &[Statement], facts: &mut Facts) {
    let mut entries: Vec<(bool, Cidr)> = Vec::new();
    let mut admits_others = true;
    for statement in block {
        match statement {
            Statement::Access(allows, Some(range)) => entries.push((*allows, *range)),
            Statement::Access(allows, None) => {
                admits_others = *allows;
                break;
            }
            _ => {}
        }
    }
    let ranges = |wanted| Vec::from_iter(entries.iter().filter(|(allows, _)| *allows == wanted).map(|(_, it)| *it));
    if !entries.is_sorted_by_key(|(allows, _)| *allows) {
        let spell = |(allows, range): &(bool, Cidr)| format!("{} {range}", if *allows { "allow" } else { "deny" });
        let listed = Vec::from_iter(entries.iter().map(spell)).join("; ");
        facts.restriction("address rules", format!("{listed}; {} all", if admits_others { "allow" } else { "deny" }));
        return;
    }
    facts.restriction(DENIED, text::ranges(&ranges(false)));
    if !admits_others {
        let allowed = text::ranges(&ranges(true));
        facts.restriction(ALLOWED, if allowed.is_empty() { "none".to_owned() } else { allowed });
    }
}
