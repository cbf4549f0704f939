//! The `oidc` of a RoutePolicy.

use std::collections::BTreeMap;
use std::time::Duration;

use http::header::AUTHORIZATION;
use meshgate_core::intent::{ProviderUrl, SecretKey};
use meshgate_core::object::{ClientId, OidcPolicy};
use meshgate_core::sanitize::path;
use meshgate_core::snapshot::{AccessRules, KeySource, LoginOptions};

use super::authentication::{Connection, TEXT, claims, identity_header, parse_url, secret_key, texts};
use super::fields::{LOCAL_PATH, LOCAL_TARGET};
use crate::translation::check::{Checker, quote};
use crate::translation::code;
use crate::translation::duration::bounded;
use crate::translation::pattern::{self, StringConstraints};
use crate::types::route_policy as types;

const AT: &str = "spec.oidc";

/// The parameters of an authorization request that meshgate sets, or that would keep the code from its callback.
const OWN_PARAMETERS: [&str; 9] = [
    "response_type",
    "response_mode",
    "client_id",
    "redirect_uri",
    "scope",
    "state",
    "nonce",
    "code_challenge",
    "code_challenge_method",
];

/// RFC 6749, section 3.3.
const SCOPE: StringConstraints = StringConstraints {
    test: |text| text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"' && byte != b'\\'),
    max: types::MAX_TEXT,
    allowed: "one scope without spaces, quotes and backslashes is allowed",
};

fn field(name: &str) -> String {
    format!("{AT}.{name}")
}

pub(super) fn oidc(mut item: types::Oidc, access: &mut AccessRules, check: &mut Checker) -> OidcPolicy {
    let mut options = options(&mut item, check);
    let skips_discovery = item.endpoints.discovery.is_none() && item.endpoints.jwks.is_some();
    let issuer = provider(&mut item, &mut options, check);
    let client_id = match item.client_id_ref {
        Some(_) if !item.client_id.is_empty() => {
            check.refuse(code::CONFLICT, &field("clientIDRef"), "is not allowed with clientID");
            ClientId::Inline(item.client_id)
        }
        Some(reference) => {
            let (secret, key) = secret_key(&field("clientIDRef"), reference, check);
            ClientId::Secret(SecretKey::new(secret, key.unwrap_or_else(|| "client-id".to_owned())))
        }
        None => {
            check.text(&field("clientID"), &item.client_id, &TEXT);
            ClientId::Inline(item.client_id)
        }
    };
    let client_secret = item.client_secret_ref.map(|reference| {
        let (secret, key) = secret_key(&field("clientSecretRef"), reference, check);
        (secret, key.unwrap_or_else(|| "client-secret".to_owned()))
    });
    let mut scopes = item.scopes.unwrap_or_else(|| ["openid", "email", "profile"].map(str::to_owned).into());
    texts(&field("scopes"), &scopes, types::MAX_SCOPES, &SCOPE, check);
    if !scopes.iter().any(|scope| scope == "openid") {
        scopes.insert(0, "openid".to_owned());
    }
    let callback_path = endpoint(&field("callbackPath"), item.callback_path.as_deref(), "/oauth2/callback", check);
    let logout_path = endpoint(&field("logoutPath"), item.logout_path.as_deref(), "/oauth2/logout", check);
    if callback_path == logout_path {
        check.refuse(code::CONFLICT, &field("logoutPath"), "must differ from callbackPath");
    }
    check.optional(&field("afterLogoutPath"), item.after_logout_path.as_deref(), &LOCAL_TARGET);
    let after_logout_path = item.after_logout_path.unwrap_or_else(|| "/".to_owned());
    if [&callback_path, &logout_path].contains(&&path::pattern(after_logout_path.split('?').next().unwrap_or_default()))
    {
        check.refuse(code::CONFLICT, &field("afterLogoutPath"), "must differ from callbackPath and logoutPath");
    }
    let lifetime = bounded(&field("sessionLifetime"), item.session_lifetime.as_deref(), ["1s", "8760h"], check);
    let (claims, patterns) = claims(AT, item.require, &item.claims_to_headers, &[], check);
    options.claims = patterns;
    access.login = options;
    let mut login = OidcPolicy::new(issuer, client_id);
    login.client_secret = client_secret;
    login.scopes = scopes;
    login.callback_path = callback_path;
    login.logout_path = logout_path;
    login.after_logout_path = after_logout_path;
    login.cookie_domain = item.cookie_domain;
    login.session_lifetime = lifetime.unwrap_or(Duration::from_secs(24 * 3600));
    login.forward_access_token = item.forward_access_token;
    login.claims = claims;
    login.skips_discovery = skips_discovery;
    login
}

/// Reads the options. Also completes `cookieDomain` and `callbackPath`, which depend on them.
fn options(item: &mut types::Oidc, check: &mut Checker) -> LoginOptions {
    // Browsers ignore a leading dot.
    item.cookie_domain = item.cookie_domain.take().map(|domain| domain.strip_prefix('.').unwrap_or(&domain).to_owned());
    check.optional(&field("cookieDomain"), item.cookie_domain.as_deref(), &pattern::PRECISE_HOSTNAME);
    let mut options = LoginOptions::default();
    let method = item.token_endpoint_auth_method.as_deref();
    options.secret_in_body = check.choice(&field("tokenEndpointAuthMethod"), method, &types::CLIENT_AUTH_METHODS);
    options.parameters = parameters(std::mem::take(&mut item.extra_parameters), check);
    options.redirect_uri = redirect_uri(item, check);
    options.logout_url = item.logout_url.take().inspect(|url| {
        if url.starts_with('/') {
            check.text(&field("logoutURL"), url, &LOCAL_TARGET)
        } else {
            check_url("logoutURL", url, false, check)
        }
    });
    options.id_token_header = item.id_token_header.as_deref().and_then(|name| {
        if !name.eq_ignore_ascii_case(AUTHORIZATION.as_str()) {
            return Some(identity_header(&field("idTokenHeader"), name, &[], check)?.as_str().to_owned());
        }
        if item.forward_access_token {
            check.refuse(code::CONFLICT, &field("idTokenHeader"), "must not be Authorization with forwardAccessToken");
        }
        Some(AUTHORIZATION.as_str().to_owned())
    });
    options
}

fn parameters(declared: BTreeMap<String, String>, check: &mut Checker) -> Vec<(String, String)> {
    check.count(&field("extraParameters"), declared.len(), 0, types::MAX_PARAMETERS);
    for (name, value) in &declared {
        let at = format!("{AT}.extraParameters[{}]", quote(name));
        check.text(&at, name, &TEXT);
        check.text(&at, value, &TEXT);
        if OWN_PARAMETERS.contains(&name.as_str()) {
            check.refuse(code::CONFLICT, &at, "is not allowed: meshgate decides about this parameter");
        }
    }
    declared.into_iter().collect()
}

fn redirect_uri(item: &mut types::Oidc, check: &mut Checker) -> Option<String> {
    let uri = item.redirect_uri.take()?;
    check_url("redirectURI", &uri, false, check);
    let parsed = parse_url(&uri)?;
    let host = parsed.host()?.to_ascii_lowercase();
    let is_within =
        |domain: &String| host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let problem = if parsed.query().is_some() || parsed.path() == "/" {
        Some("must have a path of its own, such as /oauth2/callback, and no query")
    } else if item.callback_path.as_ref().is_some_and(|path| path != parsed.path()) {
        Some("has another path than callbackPath; remove that")
    } else {
        (!item.cookie_domain.as_ref().is_some_and(is_within))
            .then_some("needs a cookieDomain that contains its host, so that the other hosts get the session")
    };
    if let Some(problem) = problem {
        check.refuse(code::CONFLICT, &field("redirectURI"), problem);
    }
    item.callback_path = Some(parsed.path().to_owned());
    Some(uri)
}

fn check_url(name: &str, url: &str, needs_tls: bool, check: &mut Checker) {
    if parse_url(url).is_none() {
        check.refuse(
            code::VALUE,
            &field(name),
            "must be an https:// or http:// URL with a host, and without a user or a fragment",
        );
    } else if needs_tls && !url.starts_with("https://") {
        check.refuse(code::VALUE, &field(name), "must use https://, as the provider does");
    }
}

/// Where the leader fetches the keys: below the issuer, or at the URL of the discovery document or of the key set.
fn provider(item: &mut types::Oidc, options: &mut LoginOptions, check: &mut Checker) -> ProviderUrl {
    let types::Endpoints { discovery, jwks, authorization, token, user_info, end_session, revocation } =
        std::mem::take(&mut item.endpoints);
    let needs_tls = discovery.as_ref().or(jwks.as_ref()).unwrap_or(&item.issuer).starts_with("https://");
    let mut checked = |name: &str, url: Option<String>| {
        url.inspect(|url| check_url(&format!("endpoints.{name}"), url, needs_tls, check))
    };
    options.endpoints.authorization = checked("authorization", authorization);
    options.endpoints.token = checked("token", token);
    options.endpoints.user_info = checked("userInfo", user_info);
    options.endpoints.end_session = checked("endSession", end_session);
    options.endpoints.revocation = checked("revocation", revocation);
    let backend = item.backend_ref.take();
    let connection = Connection { at: AT, backend, authorities: std::mem::take(&mut item.ca_certificate_refs) };
    let (name, url) = match (discovery, jwks) {
        (None, None) => return connection.reach_issuer(item.issuer.clone(), check),
        (Some(url), jwks) => {
            if jwks.is_some() || !KeySource::is_discovery_url(&url) {
                let message = format!("must end with {}, and is not allowed with jwks", KeySource::DISCOVERY_PATH);
                check.refuse(code::VALUE, &field("endpoints.discovery"), message);
            }
            ("endpoints.discovery", url)
        }
        (None, Some(url)) => {
            if options.endpoints.authorization.is_none() || options.endpoints.token.is_none() {
                check.refuse(code::REQUIRED, &field("endpoints"), "needs authorization and token beside jwks");
            }
            ("endpoints.jwks", url)
        }
    };
    check.text(&field("issuer"), &item.issuer, &TEXT);
    if item.issuer.contains(LoginOptions::TENANT)
        && item.require.iter().all(|rule| rule.claim != "tid" || rule.values.is_none())
    {
        let message = "admits the users of every tenant; list yours as the values of the claim tid under require";
        check.refuse(code::REQUIRED, &field("issuer"), message);
    }
    options.issuer = Some(item.issuer.clone());
    connection.reach(name, url, check)
}

/// A path that meshgate serves itself, normalized like that of a request.
fn endpoint(field: &str, declared: Option<&str>, default: &str, check: &mut Checker) -> String {
    check.optional(field, declared, &LOCAL_PATH);
    if declared == Some("/") {
        check.refuse(code::VALUE, field, format!("\"/\" is not allowed: use a path of its own, such as {default}"));
    }
    path::pattern(declared.unwrap_or(default))
}
