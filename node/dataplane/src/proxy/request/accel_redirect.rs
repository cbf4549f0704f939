//! Follows the `X-Accel-Redirect` of a backend's response, in a class that replaces ingress-nginx.
//!
//! The new path is routed like a client's, with the headers that the client sent. So it meets all restrictions of its
//! own rule, and nothing that the first rule has set can satisfy them. It cannot leave the namespace, because the first
//! response's headers would let a cache keep another team's page.

use http::header::{ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, EXPIRES, SET_COOKIE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, header, request};
use meshgate_core::admission::GatewayPlan;
use meshgate_core::credential::Reserved;
use meshgate_core::sanitize::Canonical;
use meshgate_core::sanitize::path::{escaped, normalise};
use meshgate_core::table::{Action, Matched};
use meshgate_http::relay::Interim;

use super::arrival::Arrival;
use super::listener::{self, Unrouted};
use super::routed;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::local_reply;
use crate::proxy::upstream::forward::AccelRedirect;
use crate::proxy::upstream::subrequest::remove_body_headers;

/// The most redirects for one request, as in nginx.
const MAX_ACCEL_REDIRECTS: usize = 10;

/// The headers of the redirecting response that replace those of a successful final one.
const KEPT: [HeaderName; 4] = [ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, EXPIRES];

/// The sanitized head of a request, before any filter.
pub(super) struct OriginalHead(Box<request::Parts>);

impl OriginalHead {
    /// Copies the head, if the backends of its rule can ask for another path.
    #[inline]
    pub(super) fn if_needed(routed: &Routed<'_>, parts: &request::Parts) -> Option<Self> {
        routed.gateway_plan.is_some_and(GatewayPlan::replaces_nginx).then(|| OriginalHead::of(parts))
    }

    fn of(parts: &request::Parts) -> Self {
        let (mut copy, ()) = Request::new(()).into_parts();
        copy.method = if parts.method == Method::HEAD { Method::HEAD } else { Method::GET };
        copy.version = parts.version;
        copy.headers = parts.headers.clone();
        OriginalHead(Box::new(copy))
    }
}

/// Whether a response asks for another path.
pub(super) fn is_requested(response: &Response<ResponseBody>) -> bool {
    response.extensions().get::<AccelRedirect>().is_some()
}

/// Returns the response of the path that `response`, of the rule `first`, leads to.
pub(super) async fn follow(
    arrival: Arrival<'_>,
    first: &Matched<'_>,
    OriginalHead(mut original): OriginalHead,
    mut response: Response<ResponseBody>,
    interim: &Interim,
) -> Response<ResponseBody> {
    remove_body_headers(&mut original.headers);
    original.headers.remove(header::CONNECTION);
    original.headers.remove(header::UPGRADE);
    let mut redirecting = Vec::new();
    while let Some(AccelRedirect(target)) = response.extensions_mut().remove()
        && let Some(mut exchange) = response.body_mut().take_exchange()
    {
        // The new rule takes its own.
        exchange.hold_permit(None);
        let refuse =
            |exchange| send_local_reply(arrival.local.context(), exchange, &local_reply::ACCEL_REDIRECT_INVALID);
        let parsed = parse(&target, arrival.canonical).filter(|_| redirecting.len() < MAX_ACCEL_REDIRECTS);
        let Some((uri, canonical)) = parsed else { return refuse(exchange) };
        redirecting.push(response.into_parts().0.headers);
        let mut parts = (*original).clone();
        parts.uri = uri;
        let arrival = Arrival { canonical: &canonical, declared_length: 0, ..arrival };
        let (matched, planned) = match arrival.route(&mut parts) {
            Ok(found) => found,
            Err(reply) => {
                response = listener::reject(arrival, &mut parts, Unrouted::rejected(reply), exchange).await;
                break;
            }
        };
        // The default backend of a class has no namespace.
        if matched.route.namespace != first.route.namespace && !matched.route.namespace.is_empty() {
            return refuse(exchange);
        }
        remove_credentials(first.action, matched.action, &mut parts.headers);
        matched.action.reserved().for_each(|reserved| reserved.redact(&mut original.headers));
        let mut request = FilteredRequest::new(arrival.routed(&matched, parts.version), &mut parts);
        request.follow(planned);
        response = routed::serve(&mut request, interim, exchange).await;
    }
    redirecting.iter().rev().for_each(|headers| keep_headers(headers, &mut response));
    response
}

/// Removes what the first rule keeps from pods, unless the next one checks and removes the same credentials itself.
fn remove_credentials(first: &Action, next: &Action, headers: &mut HeaderMap) {
    let is_read = |earlier: &Reserved<'_>| next.reserved().any(|own| own.has_same_credentials(*earlier));
    first.reserved().filter(|earlier| !is_read(earlier)).for_each(|earlier| earlier.redact(headers));
}

fn parse(target: &HeaderValue, first: &Canonical) -> Option<(Uri, Canonical)> {
    let target = Some(target.as_bytes()).filter(|target| target.starts_with(b"/"))?;
    let uri = Uri::try_from(escaped(target, |byte| b"\"#<>".contains(&byte))).ok()?;
    let path = normalise(uri.path()).ok()?;
    let query = uri.query().map(str::to_owned);
    Some((uri, Canonical { path, query, upgrade: None, waits: false, ..first.clone() }))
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
