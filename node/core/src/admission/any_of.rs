//! Chooses the one method that decides about a request, among those that a policy lists in `anyOf`.
//!
//! The choice depends only on what the request presents. A wrong credential is refused, and no other is tried.

use std::net::IpAddr;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};

use super::check::find;
use super::need::Request;
use crate::credential;
use crate::local_reply::{self, LocalReply};
use crate::sanitize::Cidr;
use crate::snapshot::{AccessMethod, CredentialSource, Filter};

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
    let alternatives = || filters.iter().filter(|filter| method_of(filter).is_some_and(|it| listed.contains(&it)));
    let client = request.client();
    let has = |sources: &[CredentialSource]| !matches!(find(sources, request), Ok(None));
    // A token comes first, so that none reaches the backend unverified.
    let rank = |filter: &Filter| match filter {
        Filter::Jwt(jwt) if has(&jwt.from) => Some(0),
        Filter::Oidc(login) if login.bearer.as_ref().is_some_and(|jwt| has(&jwt.from)) => Some(0),
        Filter::Clients(ranges) if client.is_some_and(|client| ranges.admits(client)) => Some(1),
        Filter::ApiKeys(keys) if has(&keys.from) => Some(2),
        Filter::BasicAuth(_) if has_password(request) => Some(3),
        Filter::Oidc(_) if credential::has_session(request.parts()) => Some(4),
        Filter::ExternalAuth(_) => Some(5),
        Filter::Oidc(_) => Some(6),
        _ => None,
    };
    let best = alternatives().filter_map(|filter| Some((rank(filter)?, filter))).min_by_key(|(rank, _)| *rank);
    best.and_then(|(_, filter)| method_of(filter)).ok_or_else(|| unauthenticated(alternatives()))
}

/// A 401 with the challenge of each method.
fn unauthenticated<'f>(filters: impl Iterator<Item = &'f Filter>) -> LocalReply {
    let mut reply = LocalReply::unauthenticated(None);
    for filter in filters {
        let own = match filter {
            Filter::BasicAuth(auth) => LocalReply::unauthorized(&auth.realm),
            Filter::ApiKeys(_) => local_reply::API_KEY_MISSING.for_api_key(),
            Filter::Jwt(_) => local_reply::JWT_MISSING.for_missing_token(),
            _ => continue,
        };
        if let Some(challenge) = own.headers.and_then(|mut headers| headers.remove(WWW_AUTHENTICATE)) {
            reply.headers.get_or_insert_default().append(WWW_AUTHENTICATE, challenge);
        }
    }
    reply
}
