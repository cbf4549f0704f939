//! The `basicAuth`, `apiKeys`, `jwt` and `require` of a RoutePolicy, and what `oidc` shares with them.

use std::net::IpAddr;

use http::header::{AUTHORIZATION, COOKIE};
use http::{HeaderName, Uri};
use meshgate_core::intent::{
    ApiKeysPolicy, BackendRef, DeclaredKeys, JwtPolicy, JwtProviderPolicy, ObjectReference, ProviderUrl,
    cluster_service,
};
use meshgate_core::misleading;
use meshgate_core::object::{BasicAuthPolicy, ObjectKind};
use meshgate_core::snapshot::{AccessRules, ClaimRequirement, ClaimRule, ClaimRules, CredentialSource, Jwt};

use super::fields::{self, CLAIM, is_plain_text};
use super::jwks;
use crate::translation::check::{Checker, quote};
use crate::translation::code;
use crate::translation::pattern::{self, StringConstraints};
use crate::types::MAX_NAME;
use crate::types::route_policy::{
    self as types, AuthorityRef, ClaimHeader, Jwks, MAX_JWT_PROVIDERS, MAX_URL, SecretRef,
};

pub(super) const TEXT: StringConstraints =
    StringConstraints { test: is_plain_text, max: MAX_URL, allowed: "text without control characters is allowed" };

const REALM: StringConstraints = StringConstraints {
    test: |text| is_plain_text(text) && !text.contains(['"', '\\']),
    max: types::MAX_TEXT,
    allowed: "text without quotes, backslashes and control characters is allowed",
};

const PREFIX: StringConstraints = StringConstraints {
    test: |text| !text.starts_with(' ') && text.bytes().all(|byte| (b' '..=b'~').contains(&byte)),
    max: types::MAX_PREFIX,
    allowed: "printable ASCII that does not start with a space is allowed",
};

/// The name of a query parameter that needs no escapes, or the key of a Secret's entry.
const PLAIN_NAME: StringConstraints = StringConstraints {
    test: |text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)),
    max: MAX_NAME,
    allowed: "letters, digits, '-', '_' and '.' are allowed",
};

pub(super) fn basic_auth(item: types::BasicAuth, access: &mut AccessRules, check: &mut Checker) -> BasicAuthPolicy {
    check.optional("spec.basicAuth.realm", item.realm.as_deref(), &REALM);
    let (secret, key) = secret_key("spec.basicAuth.secretRef", item.secret_ref, check);
    let user_header = item.user_header.and_then(|name| identity_header("spec.basicAuth.userHeader", &name, &[], check));
    access.user_header = user_header.map(|name| name.as_str().to_owned());
    let mut auth = BasicAuthPolicy::new(secret, item.realm.unwrap_or_else(|| "Authentication Required".to_owned()));
    auth.key = key;
    auth
}

pub(super) fn api_keys(item: types::ApiKeys, check: &mut Checker) -> Option<ApiKeysPolicy> {
    const AT: &str = "spec.apiKeys";
    check.count(&format!("{AT}.secretRefs"), item.secret_refs.len(), 1, types::MAX_KEY_SECRETS);
    let secrets = item.secret_refs.into_iter().enumerate();
    let secrets = secrets.map(|(i, item)| secret(&format!("{AT}.secretRefs[{i}]"), item, check)).collect();
    let from = sources(AT, item.from, (HeaderName::from_static("x-api-key"), ""), check);
    let name = item.client_header.as_deref().unwrap_or("X-API-Client");
    let client_header = identity_header(&format!("{AT}.clientHeader"), name, &from, check)?;
    Some(ApiKeysPolicy { secrets, from, client_header })
}

pub(super) fn jwt(item: types::Jwt, access: &mut AccessRules, check: &mut Checker) -> JwtPolicy {
    const AT: &str = "spec.jwt";
    check.count(&format!("{AT}.providers"), item.providers.len(), 1, MAX_JWT_PROVIDERS);
    let mut providers: Vec<JwtProviderPolicy> = Vec::new();
    for (i, item) in item.providers.into_iter().enumerate().take(MAX_JWT_PROVIDERS) {
        let at = format!("{AT}.providers[{i}]");
        fields::check_unique(
            &format!("{at}.issuer"),
            &item.issuer,
            providers.iter().map(|it| it.issuer.as_str()),
            check,
        );
        providers.push(provider(&at, item, check));
    }
    let from = sources(AT, item.from, (AUTHORIZATION, "Bearer "), check);
    let (claims, patterns) = claims(AT, item.require, &item.claims_to_headers, &from, check);
    access.token_claims = patterns;
    let forward_token = item.forward_token.unwrap_or(true);
    JwtPolicy { providers, filter: Jwt { providers: Vec::new(), from, optional: item.optional, forward_token, claims } }
}

fn provider(at: &str, item: types::JwtProvider, check: &mut Checker) -> JwtProviderPolicy {
    texts(&format!("{at}.audiences"), &item.audiences, types::MAX_AUDIENCES, &TEXT, check);
    let issuer = format!("{at}.issuer");
    if item.jwks.is_some() {
        check.text(&issuer, &item.issuer, &TEXT);
    }
    let connection = Connection { at, backend: item.backend_ref, authorities: item.ca_certificate_refs };
    let keys = match item.jwks {
        None => DeclaredKeys::Discovery(connection.reach_issuer(item.issuer.clone(), check)),
        Some(Jwks { url: Some(url), inline: None }) => DeclaredKeys::Url(connection.reach("jwks.url", url, check)),
        Some(Jwks { url: None, inline: Some(keys) }) => {
            if connection.backend.is_some() || !connection.authorities.is_empty() {
                check.refuse(code::CONFLICT, at, "backendRef and caCertificateRefs are not allowed with jwks.inline");
            }
            jwks::check_inline(&format!("{at}.jwks.inline"), &keys, check);
            DeclaredKeys::Inline(keys)
        }
        Some(_) => {
            check.refuse(code::CONFLICT, &format!("{at}.jwks"), "needs either url or inline, and not both");
            DeclaredKeys::Inline(String::new())
        }
    };
    JwtProviderPolicy { issuer: item.issuer, audiences: item.audiences, keys }
}

/// The fields beside a provider's URL that say how to reach it.
pub(super) struct Connection<'a> {
    pub at: &'a str,
    pub backend: Option<types::BackendRef>,
    pub authorities: Vec<AuthorityRef>,
}

impl Connection<'_> {
    pub(super) fn reach_issuer(self, url: String, check: &mut Checker) -> ProviderUrl {
        if url.contains('?') {
            check.refuse(code::VALUE, &format!("{}.issuer", self.at), "must not have a query");
        }
        self.reach("issuer", url, check)
    }

    pub(super) fn reach(self, name: &str, url: String, check: &mut Checker) -> ProviderUrl {
        let at = self.at;
        let field = format!("{at}.{name}");
        let parsed = parse_url(&url);
        if parsed.is_none() {
            // The URL is not quoted, because it may have a password.
            let allowed = "must be an https:// or http:// URL with a host, and without a user or a fragment";
            check.refuse(if url.is_empty() { code::REQUIRED } else { code::VALUE }, &field, allowed);
        }
        let backend = self.backend.or_else(|| parsed.as_ref().and_then(service_of));
        let backend: Option<BackendRef> = backend.map(|item| fields::backend(&format!("{at}.backendRef"), item, check));
        if backend.is_none() && parsed.as_ref().is_some_and(is_exposed) {
            check.warn(code::VALUE, &field, "uses http://, so anyone on the way can replace the keys; use https://");
        }
        check.count(&format!("{at}.caCertificateRefs"), self.authorities.len(), 0, types::MAX_AUTHORITIES);
        let authority = |(i, item)| authority(&format!("{at}.caCertificateRefs[{i}]"), item, check);
        ProviderUrl { url, backend, authorities: self.authorities.into_iter().enumerate().map(authority).collect() }
    }
}

pub(super) fn parse_url(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let authority = uri.authority()?;
    let has_valid_port = authority.as_str() == authority.host() || authority.port_u16().is_some_and(|port| port > 0);
    let is_valid = (url.starts_with("https://") || url.starts_with("http://"))
        && url.len() <= MAX_URL
        && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
        && !authority.as_str().contains('@')
        && !authority.host().is_empty();
    (is_valid && has_valid_port).then_some(uri)
}

/// The Service whose cluster DNS name is the host of a URL.
fn service_of(url: &Uri) -> Option<types::BackendRef> {
    let host = url.host()?.to_ascii_lowercase();
    let (namespace, name) = cluster_service(&host)?;
    let port = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    let (namespace, name) = (Some(namespace.to_owned()), name.to_owned());
    Some(types::BackendRef { namespace, name, port: Some(port.into()), ..types::BackendRef::default() })
}

/// Whether requests for a URL leave the machine unencrypted.
fn is_exposed(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback =
        host.rsplit('.').next() == Some("localhost") || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    url.scheme_str() == Some("http") && !is_loopback
}

/// A ConfigMap or Secret with CA certificates.
fn authority(at: &str, item: AuthorityRef, check: &mut Checker) -> ObjectReference {
    let kinds = types::AUTHORITY_KINDS.map(|kind| (kind.name(), kind));
    let kind = check.choice(&format!("{at}.kind"), Some(item.kind.as_str()).filter(|kind| !kind.is_empty()), &kinds);
    if !item.group.is_empty() {
        check.refuse(code::VALUE, &format!("{at}.group"), format!("{} is not allowed: remove it", quote(&item.group)));
    }
    check.text(&format!("{at}.name"), &item.name, &pattern::SUBDOMAIN);
    let kind = kind.unwrap_or(ObjectKind::ConfigMap).name().to_owned();
    ObjectReference { group: String::new(), kind, namespace: None, name: item.name }
}

fn secret(at: &str, SecretRef { name, namespace }: SecretRef, check: &mut Checker) -> ObjectReference {
    check.text(&format!("{at}.name"), &name, &pattern::SUBDOMAIN);
    check.optional(&format!("{at}.namespace"), namespace.as_deref(), &pattern::LABEL);
    ObjectReference { group: String::new(), kind: ObjectKind::Secret.name().to_owned(), namespace, name }
}

/// A Secret, and the key in it if one is named.
pub(super) fn secret_key(
    at: &str,
    item: types::SecretKeyRef,
    check: &mut Checker,
) -> (ObjectReference, Option<String>) {
    check.optional(&format!("{at}.key"), item.key.as_deref(), &PLAIN_NAME);
    (secret(at, SecretRef { name: item.name, namespace: item.namespace }, check), item.key)
}

pub(super) fn texts(field: &str, items: &[String], max: usize, rule: &StringConstraints, check: &mut Checker) {
    check.count(field, items.len(), 0, max);
    items.iter().enumerate().for_each(|(i, item)| check.text(&format!("{field}[{i}]"), item, rule));
}

/// Translates `from`. By default, the credential is in a header with a prefix.
fn sources(
    at: &str,
    items: Option<Vec<types::CredentialSource>>,
    (name, prefix): (HeaderName, &str),
    check: &mut Checker,
) -> Vec<CredentialSource> {
    let Some(items) = items else { return vec![CredentialSource::Header { name, prefix: prefix.to_owned() }] };
    check.count(&format!("{at}.from"), items.len(), 1, types::MAX_CREDENTIAL_SOURCES);
    items.into_iter().enumerate().filter_map(|(i, item)| source(&format!("{at}.from[{i}]"), item, check)).collect()
}

fn source(at: &str, item: types::CredentialSource, check: &mut Checker) -> Option<CredentialSource> {
    match (item.header, item.prefix, item.cookie, item.query) {
        (Some(name), prefix, None, None) => {
            check.optional(&format!("{at}.prefix"), prefix.as_deref(), &PREFIX);
            let name = fields::writable_header(&format!("{at}.header"), &name, check)?;
            Some(CredentialSource::Header { name, prefix: prefix.unwrap_or_default() })
        }
        (None, None, Some(name), None) => {
            check.text(&format!("{at}.cookie"), &name, &pattern::HEADER_NAME);
            Some(CredentialSource::Cookie(name))
        }
        (None, None, None, Some(name)) => {
            check.text(&format!("{at}.query"), &name, &PLAIN_NAME);
            Some(CredentialSource::Query(name))
        }
        _ => {
            check.refuse(code::CONFLICT, at, "needs exactly one of header, cookie and query; prefix needs header");
            None
        }
    }
}

/// The `require` below the field path `at`.
pub(super) fn claim_rules(at: &str, require: Vec<types::ClaimRequirement>, check: &mut Checker) -> Vec<ClaimRule> {
    check.count(&format!("{at}.require"), require.len(), 0, types::MAX_CLAIM_RULES);
    let mut rules = Vec::new();
    for (i, item) in require.into_iter().enumerate() {
        check.text(&format!("{at}.require[{i}].claim"), &item.claim, &CLAIM);
        let mut list = |name: &str, values: Option<Vec<String>>| {
            let field = format!("{at}.require[{i}].{name}");
            // An empty list, as a template may leave it, would admit every value.
            if let Some(values) = &values {
                check.count(&field, values.len(), 1, types::MAX_CLAIM_VALUES);
                values.iter().enumerate().for_each(|(i, value)| check.text(&format!("{field}[{i}]"), value, &TEXT));
            }
            values.unwrap_or_default()
        };
        let mut rule = ClaimRule::default();
        rule.claim = item.claim;
        rule.values = list("values", item.values);
        rule.prefixes = list("prefixes", item.prefixes);
        rule.suffixes = list("suffixes", item.suffixes);
        for (j, value) in rule.values.iter().enumerate() {
            check.advise(&format!("{at}.require[{i}].values[{j}]"), value, misleading::claim_value(value));
        }
        rules.push(rule);
    }
    rules
}

/// The rules of a filter, and those with prefixes or suffixes. For these, the filter itself only requires the claim.
pub(super) fn claims(
    at: &str,
    require: Vec<types::ClaimRequirement>,
    to_headers: &[ClaimHeader],
    from: &[CredentialSource],
    check: &mut Checker,
) -> (ClaimRules, Vec<ClaimRule>) {
    let mut rules = ClaimRules::default();
    let mut patterns = Vec::new();
    for rule in claim_rules(at, require, check) {
        if rule.prefixes.is_empty() && rule.suffixes.is_empty() {
            rules.require.push(ClaimRequirement { claim: rule.claim, values: rule.values });
        } else {
            rules.require.push(ClaimRequirement { claim: rule.claim.clone(), values: Vec::new() });
            patterns.push(rule);
        }
    }
    check.count(&format!("{at}.claimsToHeaders"), to_headers.len(), 0, types::MAX_CLAIM_RULES);
    for (i, ClaimHeader { claim, header }) in to_headers.iter().enumerate().take(types::MAX_CLAIM_RULES) {
        check.text(&format!("{at}.claimsToHeaders[{i}].claim"), claim, &CLAIM);
        let field = format!("{at}.claimsToHeaders[{i}].header");
        let Some(header) = identity_header(&field, header, from, check) else { continue };
        fields::check_unique(&field, header.as_str(), rules.to_headers.iter().map(|(_, name)| name.as_str()), check);
        rules.to_headers.push((claim.clone(), header));
    }
    (rules, patterns)
}

/// A header that tells the backend who the client is. It is removed from requests, so it cannot carry a credential.
pub(super) fn identity_header(
    field: &str,
    name: &str,
    from: &[CredentialSource],
    check: &mut Checker,
) -> Option<HeaderName> {
    let header = fields::writable_header(field, name, check)?;
    let is_source =
        from.iter().any(|source| matches!(source, CredentialSource::Header { name, .. } if *name == header));
    if is_source || header == AUTHORIZATION || header == COOKIE {
        check.refuse(code::CONFLICT, field, format!("{} is not allowed: this header carries credentials", quote(name)));
    }
    Some(header)
}
