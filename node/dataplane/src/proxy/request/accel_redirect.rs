//! Follows the `X-Accel-Redirect` of a backend's response, in a class that replaces ingress-nginx.
//!
//! The new path is routed like a client's, with the headers that the client sent. So it meets all restrictions of its
//! own rule, and nothing that the first rule has set can satisfy them.

use http::header::{ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, EXPIRES, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header, request};
use meshgate_core::sanitize::Canonical;
use meshgate_core::sanitize::path::{escaped, normalise};
use meshgate_http::relay::Interim;

use super::arrival::Arrival;
use super::listener::{self, Unrouted};
use super::routed;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::FilteredRequest;
use crate::proxy::local_reply;
use crate::proxy::upstream::forward::ACCEL_REDIRECT;
use crate::proxy::upstream::subrequest::remove_body_headers;

/// The most redirects for one request, as in nginx.
const MAX_ACCEL_REDIRECTS: usize = 10;

/// The headers of the redirecting response that replace those of a successful final one.
const KEPT: [HeaderName; 4] = [ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, EXPIRES];

/// The sanitized head of a request, before any filter.
pub(super) struct OriginalHead(Box<request::Parts>);

impl OriginalHead {
    pub(super) fn of(parts: &request::Parts) -> Self {
        let (mut copy, ()) = Request::new(()).into_parts();
        copy.method = if parts.method == Method::HEAD { Method::HEAD } else { Method::GET };
        copy.version = parts.version;
        copy.headers = parts.headers.clone();
        OriginalHead(Box::new(copy))
    }
}

/// Whether a response asks for another path.
pub(super) fn is_requested(response: &Response<ResponseBody>) -> bool {
    response.headers().contains_key(ACCEL_REDIRECT) && response.status() != StatusCode::SWITCHING_PROTOCOLS
}

/// Returns the response of the path that `response` leads to.
pub(super) async fn follow(
    arrival: Arrival<'_>,
    OriginalHead(mut original): OriginalHead,
    mut response: Response<ResponseBody>,
    interim: &Interim,
) -> Response<ResponseBody> {
    remove_body_headers(&mut original.headers);
    original.headers.remove(header::CONNECTION);
    original.headers.remove(header::UPGRADE);
    let mut redirecting = Vec::new();
    while is_requested(&response) {
        let Some(exchange) = response.body_mut().take_exchange() else {
            // An error page or a snippet has set it.
            response.headers_mut().remove(ACCEL_REDIRECT);
            break;
        };
        let headers = response.into_parts().0.headers;
        let target = headers.get(ACCEL_REDIRECT).filter(|_| redirecting.len() < MAX_ACCEL_REDIRECTS);
        let Some((uri, canonical)) = target.and_then(|target| parse(target, arrival.canonical)) else {
            return send_local_reply(arrival.local.context(), exchange, &local_reply::ACCEL_REDIRECT_INVALID);
        };
        redirecting.push(headers);
        let mut parts = (*original).clone();
        parts.uri = uri;
        let arrival = Arrival { canonical: &canonical, declared_length: 0, ..arrival };
        response = serve(arrival, &mut parts, interim, exchange).await;
    }
    redirecting.iter().rev().for_each(|headers| keep_headers(headers, &mut response));
    response
}

fn parse(target: &HeaderValue, first: &Canonical) -> Option<(Uri, Canonical)> {
    let target = Some(target.as_bytes()).filter(|target| target.starts_with(b"/"))?;
    let uri = Uri::try_from(escaped(target, |byte| b"\"<>".contains(&byte))).ok()?;
    let path = normalise(uri.path()).ok()?;
    let query = uri.query().map(str::to_owned);
    Some((uri, Canonical { path, query, upgrade: None, waits: false, ..first.clone() }))
}

async fn serve(
    arrival: Arrival<'_>,
    parts: &mut request::Parts,
    interim: &Interim,
    exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let (matched, planned) = match arrival.route(parts) {
        Ok(found) => found,
        Err(reply) => return listener::reject(arrival, parts, Unrouted::rejected(reply), exchange).await,
    };
    let mut request = FilteredRequest::new(arrival.routed(&matched, parts.version), parts);
    request.follow(planned);
    routed::serve(&mut request, interim, exchange).await
}

fn keep_headers(redirecting: &HeaderMap, response: &mut Response<ResponseBody>) {
    let is_success = response.status().as_u16() < 400;
    let headers = response.headers_mut();
    for cookie in redirecting.get_all(SET_COOKIE) {
        headers.append(SET_COOKIE, cookie.clone());
    }
    let lacks_type = !headers.contains_key(CONTENT_TYPE);
    let names = KEPT.into_iter().chain(lacks_type.then_some(CONTENT_TYPE));
    for name in names.filter(|name| is_success && redirecting.contains_key(name)) {
        headers.remove(&name);
        for value in redirecting.get_all(&name) {
            headers.append(&name, value.clone());
        }
    }
}
