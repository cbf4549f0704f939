//! Asks an authentication service whether a request may pass (an Ingress's `auth-url`).

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, HeaderValue, Method, Request, StatusCode, header, request};
use meshgate_core::filter::sign_in;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{BackendTarget, ExternalAuth, Filter, Key};
use meshgate_core::table::Decision;
use meshgate_http::replay::{self, Replay};

use super::request::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::upstream::forward::DEFAULT_HEAD_TIMEOUT;
use crate::proxy::upstream::subrequest::{Subrequest, discard};

/// How long a request waits for the body of the service's response, which is read only to reuse the connection.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

/// Headers that describe the client's body, which the service does not get.
const BODY_HEADERS: [HeaderName; 6] = [
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::EXPECT,
    header::TRAILER,
    header::TRANSFER_ENCODING,
];

pub(super) async fn apply(auth: &ExternalAuth, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    // Boxed, to keep the future of every other request small.
    let cookies = Box::pin(check(auth, request.routed, request.parts)).await?;
    if !cookies.is_empty() {
        request.hooks.on_response(move |response| {
            for cookie in cookies {
                response.headers_mut().append(header::SET_COOKIE, cookie);
            }
        });
    }
    Ok(())
}

/// Asks the service. If it allows the request, copies the configured headers of its response into `parts` and returns
/// the cookies that it sets.
async fn check(
    auth: &ExternalAuth,
    routed: Routed<'_>,
    parts: &mut request::Parts,
) -> Result<Vec<HeaderValue>, LocalReply> {
    let mut head = subrequest_head(auth, routed, parts).ok_or(local_reply::RULE_BROKEN)?;
    let (service, port) = match &auth.target {
        Some(BackendTarget::Service { service, port }) => (service.clone(), *port),
        Some(BackendTarget::Invalid { .. }) => return Err(local_reply::AUTH_FAILED),
        None => route_on_own_host(routed, &mut head).await.ok_or(local_reply::AUTH_FAILED)?,
    };
    let subrequest = Subrequest {
        local: Arc::clone(routed.local),
        connection: Arc::clone(routed.connection),
        view: Arc::clone(routed.view),
        service,
        port,
        rpc: false,
        parts: head,
        body: Replay::new(replay::empty(), &routed.local.context().retained),
    };
    let result = tokio::time::timeout(DEFAULT_HEAD_TIMEOUT, subrequest.run()).await;
    let Ok(Ok((response, body, _in_flight))) = result else { return Err(local_reply::AUTH_FAILED) };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard(body)).await;
    match response.status {
        status if status.is_success() => {
            for name in auth.headers.iter().filter_map(|name| HeaderName::try_from(name).ok()) {
                // The client must not be able to forge these headers.
                parts.headers.remove(&name);
                for value in response.headers.get_all(&name) {
                    parts.headers.append(&name, value.clone());
                }
            }
            Ok(response.headers.get_all(header::SET_COOKIE).iter().cloned().collect())
        }
        StatusCode::UNAUTHORIZED => Err(match &auth.sign_in {
            Some(template) => {
                let scheme = routed.connection.scheme(&parts.headers);
                LocalReply::redirect(
                    302,
                    &sign_in(template, scheme, &host(routed.canonical), &target(routed.canonical)),
                )
            }
            None => LocalReply::unauthenticated(response.headers.get(header::WWW_AUTHENTICATE)),
        }),
        StatusCode::FORBIDDEN => Err(local_reply::AUTH_DENIED),
        _ => Err(local_reply::AUTH_FAILED),
    }
}

fn target(Canonical { path, query, .. }: &Canonical) -> String {
    query.as_ref().map_or_else(|| path.clone(), |query| format!("{path}?{query}"))
}

/// The host as it was matched. In the client's spelling it could miss the rules of the authentication service.
fn host(Canonical { host, port, .. }: &Canonical) -> String {
    port.map_or_else(|| host.clone(), |port| format!("{host}:{port}"))
}

/// The client's head without a body, plus the headers that ingress-nginx adds. `None` if the filter's method or path is
/// invalid.
fn subrequest_head(auth: &ExternalAuth, routed: Routed<'_>, parts: &request::Parts) -> Option<request::Parts> {
    let (mut head, ()) = Request::new(()).into_parts();
    head.headers = parts.headers.clone();
    head.method = match &auth.method {
        Some(name) => Method::from_bytes(name.as_bytes()).ok()?,
        None => Method::GET,
    };
    head.uri = auth.path.parse().ok()?;
    let headers = &mut head.headers;
    BODY_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
    let (host, target) = (host(routed.canonical), target(routed.canonical));
    let is_own_forwarded_host = parts.headers.get("x-forwarded-host") == parts.headers.get(header::HOST);
    let mut set = |name, value: &str| -> Option<()> {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_str(value).ok()?);
        Some(())
    };
    set("x-original-url", &format!("{}://{host}{target}", routed.connection.scheme(&parts.headers)))?;
    set("x-original-method", parts.method.as_str())?;
    set("x-auth-request-redirect", &target)?;
    set("host", if auth.host.is_empty() { &host } else { &auth.host })?;
    if is_own_forwarded_host {
        set("x-forwarded-host", &host)?;
    }
    Some(head)
}

/// Finds the Service that serves the subrequest's path on the client's own host, and applies that rule's changes to
/// `head`. A rule that uses external authentication itself does not count, because that could loop. Neither does a rule
/// of an untrusted route, which could let every client in.
async fn route_on_own_host(routed: Routed<'_>, head: &mut request::Parts) -> Option<(Key, u16)> {
    let canonical = Canonical {
        host: routed.canonical.host.clone(),
        port: routed.canonical.port,
        path: head.uri.path().to_owned(),
        query: head.uri.query().map(str::to_owned),
        upgrade: None,
        waits: false,
    };
    let Decision::Rule(matched) = routed.connection.route(&routed.view.table, &canonical, head) else { return None };
    let is_recursive = matched.action.filters.iter().any(|filter| matches!(filter, Filter::ExternalAuth(_)));
    if is_recursive || !routed.matched.trusts(&matched) {
        return None;
    }
    let routed = Routed { matched: &matched, canonical: &canonical, ..routed };
    let mut subrequest = FilteredRequest::new(routed, head);
    super::run_redirect(routed.filters(), &mut subrequest).await.ok()?;
    let choice = super::prepare(&mut subrequest, None).await.ok()?;
    Some((choice.service.clone(), choice.number))
}
