//! The protocol `ForwardAuth` of a RoutePolicy: a GET for a fixed path, which describes the request as both ingress-nginx
//! and Traefik do. Any 2xx admits the request, and the client gets a redirect or a 4xx as the service sent it.

use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, StatusCode, request};
use meshgate_core::header_value;
use meshgate_core::snapshot::ExternalAuth;

use super::verdict::Verdict;
use super::{cache_key, head, pass_cookies, sign_in_location, standard};
use crate::proxy::filter::FilteredRequest;
use crate::proxy::local_reply::{AUTH_SERVICE_FAILED, LocalReply};
use crate::proxy::state::auth_cache::{AUTH_CACHE, AuthResponse};

/// Admits the request if the service does.
pub(in crate::proxy::filter) async fn forward(
    auth: &ExternalAuth,
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    let cache = auth.options.cache.as_ref().and_then(|cache| Some((cache_key(auth, &cache.key, request)?, cache)));
    if let Some(cached) = cache.and_then(|(key, _)| AUTH_CACHE.get(key, Instant::now())) {
        return admission(auth, &cached.headers).enforce(request);
    }
    let head = check_request(auth, request).ok_or(AUTH_SERVICE_FAILED)?;
    let received = standard::ask(auth, request.routed, head, Bytes::new()).await?;
    let response = AuthResponse { status: received.head.status, headers: received.head.headers };
    if let Some((key, cache)) = cache {
        AUTH_CACHE.put(key, &response, &cache.lifetimes, Instant::now());
    }
    let sign_in = auth.sign_in.as_deref().filter(|_| response.status == StatusCode::UNAUTHORIZED);
    let verdict = if response.status.is_success() {
        pass_cookies(auth, &response, request);
        admission(auth, &response.headers)
    } else if let Some(url) = sign_in {
        let location = sign_in_location(url, &response, request).ok_or(AUTH_SERVICE_FAILED)?;
        pass_cookies(auth, &response, request);
        Verdict::Reply(LocalReply::redirect(302, &location))
    } else if response.status.is_redirection() || response.status.is_client_error() {
        Verdict::Deny { status: response.status, headers: response.headers, body: received.body.unwrap_or_default() }
    } else {
        return Err(AUTH_SERVICE_FAILED);
    };
    verdict.enforce(request)
}

fn check_request(auth: &ExternalAuth, request: &FilteredRequest<'_>) -> Option<request::Parts> {
    let mut head = head::build(auth, request)?;
    head.headers.remove("x-sent-from");
    let target = request.normalized_target();
    let described = [
        ("x-forwarded-method", request.parts.method.as_str()),
        ("x-forwarded-proto", request.routed.connection.scheme(&request.parts.headers)),
        // As it was matched, whatever a proxy in front says. Another host could have other rules at the service.
        ("x-forwarded-host", &request.routed.canonical.authority()),
        ("x-forwarded-uri", &target),
    ];
    let is_set = |name: &str| auth.options.set_headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name));
    for (name, value) in described.into_iter().filter(|(name, _)| !is_set(name)) {
        head.headers.insert(name, header_value::from_text(value)?);
    }
    Some(head)
}

fn admission(auth: &ExternalAuth, response: &HeaderMap) -> Verdict {
    let mut verdict = super::admission(auth, response);
    if let Verdict::Admit(admission) = &mut verdict {
        admission.drops_consumed = false;
        standard::restrict(admission);
    }
    verdict
}
