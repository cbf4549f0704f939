//! Asks an authentication service whether a request may pass (an Ingress's `auth-url`, the `ExternalAuth` filter, and a
//! RoutePolicy's `externalAuth`).

pub(super) mod authorized;
mod destination;
mod forward_auth;
mod grpc;
mod grpc_fields;
mod head;
mod plain_http;
mod standard;
mod variables;
mod verdict;

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue, StatusCode, header, request};
use meshgate_core::evaluate::Plan;
use meshgate_core::snapshot::{BackendTarget, ExternalAuth, Filter};
use meshgate_core::template::{Template, Variable};
use meshgate_http::replay::{self, Replay};

use self::destination::Destination;
pub(super) use self::forward_auth::forward;
use self::variables::AuthVariables;
use self::verdict::{Admission, Verdict};
use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::auth_cache::{AUTH_CACHE, AuthResponse, CacheKey};
use crate::proxy::upstream::destination::UNVERIFIED;
use crate::proxy::upstream::forward::DEFAULT_HEAD_TIMEOUT;
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{SendOptions, Subrequest, discard, send};

/// How long a request waits for the body of the service's response, which is read only to reuse the connection.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

/// The statuses of the responses to which nginx adds the service's cookies by default.
const WITH_COOKIES: [u16; 10] = [200, 201, 204, 206, 301, 302, 303, 304, 307, 308];

/// Removes the headers that only the service may set, for a request that the service has not admitted.
pub(super) fn skip(auth: &ExternalAuth, request: &mut FilteredRequest<'_>) {
    let action = request.routed.matched.action;
    let headers = &mut request.parts.headers;
    for name in &auth.headers {
        let forged = verdict::present_headers(headers, name).into_iter().filter(|it| !action.is_set_beside(auth, it));
        forged.for_each(|found| drop(headers.remove(found)));
    }
}

pub(super) async fn apply(auth: &ExternalAuth, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    // Boxed, to keep the future of every other request small.
    let verdict = match &auth.options.standard {
        Some(standard) => Box::pin(standard::check(auth, standard, request)).await?,
        None => Box::pin(check(auth, request)).await?,
    };
    verdict.enforce(request)
}

/// The response of the filter's rules, or else that of the service.
async fn decide(auth: &ExternalAuth, request: &mut FilteredRequest<'_>) -> Result<Arc<AuthResponse>, LocalReply> {
    if auth.options.rules.is_empty() {
        return cached_or_fetched(auth, request).await;
    }
    let mut plan = AuthVariables::new(request, None).evaluate(&auth.options.rules, &Plan::default());
    let before = request.set_variables.len();
    request.set_variables.append(&mut plan.variables);
    let response = match &plan.reply {
        Some(reply) => {
            let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            Ok(Arc::new(AuthResponse { status, headers: HeaderMap::new() }))
        }
        None => cached_or_fetched(auth, request).await,
    };
    let mut set = request.set_variables.split_off(before);
    if request.routed.matched.action.reserves_credentials() {
        set = AuthVariables::redacted(request, request.redact().as_ref(), None)
            .evaluate(&auth.options.rules, &plan)
            .variables;
    }
    // As in nginx, the client's request shares the subrequest's named variables, but not its regex groups.
    request.set_variables.extend(set.into_iter().filter(|(variable, _)| matches!(variable, Variable::Custom(_))));
    response
}

async fn cached_or_fetched(
    auth: &ExternalAuth,
    request: &mut FilteredRequest<'_>,
) -> Result<Arc<AuthResponse>, LocalReply> {
    let cache = auth.options.cache.as_ref().and_then(|cache| Some((cache_key(auth, &cache.key, request)?, cache)));
    Ok(match cache.and_then(|(key, _)| AUTH_CACHE.get(key, Instant::now())) {
        Some(response) => response,
        None => {
            let head = head::build(auth, request).ok_or(local_reply::RULE_BROKEN)?;
            let response = fetch(auth, request.routed, head).await.ok_or(local_reply::AUTH_FAILED)?;
            if let Some((key, cache)) = cache {
                AUTH_CACHE.put(key, &response, &cache.lifetimes, Instant::now());
            }
            Arc::new(response)
        }
    })
}

/// Gets the verdict for an Ingress's `auth-url`, or for a policy with the protocol `IngressNginx`.
async fn check(auth: &ExternalAuth, request: &mut FilteredRequest<'_>) -> Result<Verdict, LocalReply> {
    let response = decide(auth, request).await?;
    request.redact_rule_variables();
    pass_cookies(auth, &response, request);
    set_variables(auth, &response, request);
    match response.status {
        status if status.is_success() => Ok(admission(auth, &response.headers)),
        StatusCode::FORBIDDEN if request.password_accepted.is_none() => Ok(Verdict::Reply(local_reply::AUTH_DENIED)),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            Ok(Verdict::Reply(unauthenticated(auth, &response, request)))
        }
        _ => Err(local_reply::AUTH_FAILED),
    }
}

/// Runs `auth_request_set`. Each value may use the ones before it.
fn set_variables(auth: &ExternalAuth, response: &AuthResponse, request: &mut FilteredRequest<'_>) {
    if auth.options.variables.is_empty() {
        return;
    }
    let redacted = request.redact();
    for (name, value) in &auth.options.variables {
        let value = value.expand(&AuthVariables::redacted(request, redacted.as_ref(), Some(response)));
        request.set_variables.push((Variable::Custom(name.clone()), value.unwrap_or_default()));
    }
}

/// A response is reused only for the same settings, rule and host.
fn cache_key(auth: &ExternalAuth, key: &Template, request: &FilteredRequest<'_>) -> Option<CacheKey> {
    let Routed { connection, matched, canonical, .. } = request.routed;
    let key = key.expand(&AuthVariables::new(request, None))?;
    Some(CacheKey::of((auth, &connection.gateway, matched.route, matched.rule(), &canonical.host, key)))
}

/// Sends the subrequest. Returns `None` if there is no response.
async fn fetch(auth: &ExternalAuth, routed: Routed<'_>, mut head: request::Parts) -> Option<AuthResponse> {
    let (target, needs_tls) = match destination::find(auth, routed, &mut head).await? {
        Destination::Named(target) => (target, auth.options.tls),
        Destination::Routed(target) => (target, false),
        Destination::Replied(reply) => {
            let (response, ()) = reply.response().0.into_parts();
            return Some(AuthResponse { status: response.status, headers: response.headers });
        }
    };
    let subrequest = subrequest(routed, target, head, Replay::new(replay::empty(), &routed.local.context().retained));
    // As in nginx, a POST is not repeated once a pod may have received it.
    let purpose = if subrequest.parts.method.is_idempotent() { Purpose::Check } else { Purpose::Request };
    let default_tls = needs_tls.then(|| &*UNVERIFIED);
    let options = SendOptions { default_tls, ..SendOptions::new(purpose, DEFAULT_HEAD_TIMEOUT) };
    let response = send(&subrequest, options).await.ok()?;
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard(response.body)).await;
    Some(AuthResponse { status: response.head.status, headers: response.head.headers })
}

fn subrequest(routed: Routed<'_>, target: BackendTarget, parts: request::Parts, body: Replay) -> Subrequest {
    let (local, connection, view) = (Arc::clone(routed.local), Arc::clone(routed.connection), Arc::clone(routed.view));
    Subrequest { local, connection, view, target, rpc: false, parts, body }
}

/// Replaces the configured headers of the request with those of the response, so that the client cannot forge them.
fn admission(auth: &ExternalAuth, response: &HeaderMap) -> Verdict {
    let mut admission = Admission { remove: auth.headers.clone(), drops_consumed: true, ..Admission::default() };
    for (name, value) in response {
        if verdict::is_listed(&auth.headers, name) {
            admission.set.append(name, value.clone());
        }
    }
    Verdict::Admit(Box::new(admission))
}

/// Adds the service's cookies to the response to the client, which may be the redirect to the sign-in page.
fn pass_cookies(auth: &ExternalAuth, response: &AuthResponse, request: &mut FilteredRequest<'_>) {
    let cookies: Vec<HeaderValue> = response.headers.get_all(header::SET_COOKIE).iter().cloned().collect();
    let Some(first) = cookies.first() else { return };
    request.set_variables.push((Variable::named("auth_cookie"), first.as_bytes().to_vec()));
    let always = auth.options.always_set_cookie;
    request.hooks.on_response(move |response| {
        if always || WITH_COOKIES.contains(&response.status().as_u16()) {
            for cookie in cookies {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
        }
    });
}

/// Expands the URL of the sign-in page, which must not learn a credential that is meant for the gateway.
fn sign_in_location(url: &str, response: &AuthResponse, request: &FilteredRequest<'_>) -> Option<String> {
    let redacted = request.redact();
    Template::parse(url).ok()?.location(&AuthVariables::redacted(request, redacted.as_ref(), Some(response)))
}

/// The redirect to the sign-in page, or else a 401 with all challenges that the client could meet.
fn unauthenticated(auth: &ExternalAuth, response: &AuthResponse, request: &FilteredRequest<'_>) -> LocalReply {
    if let Some(location) = auth.sign_in.as_deref().and_then(|url| sign_in_location(url, response, request)) {
        return LocalReply::redirect(302, &location);
    }
    let basic = request.rule().iter().find_map(|filter| match filter {
        Filter::BasicAuth(basic) if request.password_accepted.is_some() => Some(LocalReply::unauthorized(&basic.realm)),
        _ => None,
    });
    let mut reply = basic.unwrap_or_else(|| LocalReply::unauthenticated(None));
    for challenge in response.headers.get_all(header::WWW_AUTHENTICATE) {
        reply.headers.get_or_insert_default().append(header::WWW_AUTHENTICATE, challenge.clone());
    }
    reply
}
