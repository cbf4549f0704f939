//! Chooses the one method that decides about a request, among those that a policy lists in `anyOf`.
//!
//! The choice depends only on what the request presents. A wrong credential is refused, and no other is tried.

use std::net::IpAddr;

use http::HeaderValue;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};

use super::check::find;
use super::need::Request;
use crate::credential;
use crate::local_reply::{self, LocalReply};
use crate::sanitize::Cidr;
use crate::snapshot::{AccessMethod, ApiKeys, CredentialSource, Filter, Jwt};

/// The method of a filter. A login includes the JWT filter of its policy.
pub fn method_of(filter: &Filter) -> Option<AccessMethod> {
    Some(match filter {
        Filter::Clients(_) => AccessMethod::Addresses,
        Filter::BasicAuth(_) => AccessMethod::Password,
        Filter::ApiKeys(_) => AccessMethod::ApiKey,
        Filter::Jwt(_) => AccessMethod::Token,
        Filter::Oidc(_) => AccessMethod::Login,
        Filter::ExternalAuth(_) => AccessMethod::ExternalAuth,
        _ => return None,
    })
}

/// Whether the request has credentials of the scheme `Basic`.
pub(super) fn has_password(request: &dyn Request) -> bool {
    let mut values = request.parts().headers.get_all(AUTHORIZATION).iter();
    values.any(|value| value.as_bytes().get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"basic")))
}

/// Whether a `deny` list has the client. No other method admits it then.
pub(crate) fn is_denied(filters: &[Filter], client: IpAddr) -> bool {
    let denies = |ranges: &[Cidr]| ranges.iter().any(|range| range.contains(client));
    filters.iter().any(|filter| matches!(filter, Filter::Clients(ranges) if denies(&ranges.deny)))
}

/// Returns the method whose filter runs.
///
/// # Errors
/// The request presents nothing that could admit it.
pub(super) fn choose(
    listed: &[AccessMethod],
    filters: &[Filter],
    request: &dyn Request,
) -> Result<AccessMethod, LocalReply> {
    let client = request.client();
    let has = |sources: &[CredentialSource]| !matches!(find(sources, request), Ok(None));
    let keys =
        alternatives(listed, filters).find_map(|it| if let Filter::ApiKeys(keys) = it { Some(keys) } else { None });
    // Keys and tokens may come in one header. A value there is a key unless it has the form of a token.
    let is_key = |value: &[u8]| {
        !has_token_form(value)
            && keys.is_some_and(|keys| matches!(find(&keys.from, request), Ok(Some(key)) if key.as_bytes() == value))
    };
    let has_token = |jwt: &Jwt| !has_only(&jwt.from, request, is_key);
    // A token comes first, so that none reaches the backend unverified.
    let rank = |filter: &Filter| match filter {
        Filter::Jwt(jwt) if has_token(jwt) => Some(0),
        Filter::Oidc(login) if login.bearer.as_deref().is_some_and(has_token) => Some(0),
        Filter::Clients(ranges) if client.is_some_and(|client| ranges.admits(client)) => Some(1),
        Filter::ApiKeys(keys) if has(&keys.from) => Some(2),
        Filter::BasicAuth(_) if has_password(request) => Some(3),
        Filter::Oidc(_) if credential::has_session(request.parts()) => Some(4),
        Filter::ExternalAuth(_) => Some(5),
        Filter::Oidc(_) => Some(6),
        _ => None,
    };
    let best =
        alternatives(listed, filters).filter_map(|filter| Some((rank(filter)?, filter))).min_by_key(|(rank, _)| *rank);
    best.and_then(|(_, filter)| method_of(filter)).ok_or_else(|| {
        let mut reply = LocalReply::unauthenticated(None);
        add_challenges(listed, filters, &mut reply);
        reply
    })
}

/// The filters of the listed methods.
fn alternatives<'f>(listed: &[AccessMethod], filters: &'f [Filter]) -> impl Iterator<Item = &'f Filter> {
    filters.iter().filter(|filter| method_of(filter).is_some_and(|it| listed.contains(&it)))
}

/// Whether a value has three parts, and begins like a JSON object in Base64.
fn has_token_form(value: &[u8]) -> bool {
    (value.starts_with(b"ey") || value.starts_with(b"ew")) && value.split(|byte| *byte == b'.').count() == 3
}

/// Whether every source is empty or has an expected value.
fn has_only(sources: &[CredentialSource], request: &dyn Request, is_expected: impl Fn(&[u8]) -> bool) -> bool {
    sources
        .chunks(1)
        .all(|source| find(source, request).is_ok_and(|found| found.is_none_or(|it| is_expected(it.as_bytes()))))
}

/// Whether the sources of API keys hold nothing but the policy's token. The JWT filter then decides whether the backend
/// gets that value.
pub(super) fn has_only_token(keys: &ApiKeys, filters: &[Filter], request: &dyn Request) -> bool {
    let jwt = filters.iter().find_map(|filter| match filter {
        Filter::Jwt(jwt) => Some(jwt),
        Filter::Oidc(login) => login.bearer.as_ref(),
        _ => None,
    });
    let token = jwt.and_then(|jwt| find(&jwt.from, request).ok()?).filter(|token| has_token_form(token.as_bytes()));
    token.is_some_and(|token| has_only(&keys.from, request, |value| value == token.as_bytes()))
}

/// Adds the challenge of each listed method to a 401, unless the reply has a challenge of that scheme.
pub(super) fn add_challenges(listed: &[AccessMethod], filters: &[Filter], reply: &mut LocalReply) {
    fn scheme(challenge: &HeaderValue) -> &[u8] {
        challenge.as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default()
    }
    for filter in alternatives(listed, filters) {
        let own = match filter {
            Filter::BasicAuth(auth) => LocalReply::unauthorized(&auth.realm),
            Filter::ApiKeys(_) => local_reply::API_KEY_MISSING.for_api_key(),
            Filter::Jwt(_) | Filter::Oidc(_) => local_reply::JWT_MISSING.for_missing_token(),
            _ => continue,
        };
        let Some(challenge) = own.headers.and_then(|mut headers| headers.remove(WWW_AUTHENTICATE)) else { continue };
        let headers = reply.headers.get_or_insert_default();
        if !headers.get_all(WWW_AUTHENTICATE).iter().any(|it| scheme(it).eq_ignore_ascii_case(scheme(&challenge))) {
            headers.append(WWW_AUTHENTICATE, challenge);
        }
    }
}
