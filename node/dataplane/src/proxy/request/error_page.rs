//! Replaces an error response with a page from the rule's error backend, as nginx's `error_page` does.
//!
//! A backend's response that is to be replaced has become a local reply by now. The page is fetched within the same
//! exchange, so the access log and the metrics show the response that the client gets.

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header, request};
use meshgate_core::snapshot::{ErrorBackend, Filter, Timeouts};
use meshgate_http::replay::{self, Replay};

use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::reply::send_local_reply;
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::hooks::Hooks;
use crate::proxy::filter::{FilteredRequest, Routed, describe_error};
use crate::proxy::local_reply;
use crate::proxy::upstream::attempt::Sender;
use crate::proxy::upstream::destination::upstream_tls;
use crate::proxy::upstream::forward::{self, Forward};
use crate::proxy::upstream::retry::RetryPolicy;
use crate::proxy::upstream::subrequest::remove_body_headers;

/// Headers that ask for an upgrade or for trailers, neither of which the error backend is asked for.
const OMITTED: [HeaderName; 3] = [header::CONNECTION, header::TE, header::UPGRADE];

/// Headers of the error that the client needs with the page too.
const KEPT: [HeaderName; 3] = [header::CONNECTION, header::SET_COOKIE, header::WWW_AUTHENTICATE];

/// Returns the page for `response`.
pub(super) async fn replace(
    request: &FilteredRequest<'_>,
    mut response: Response<ResponseBody>,
    code: u16,
) -> Response<ResponseBody> {
    let Some(mut exchange) = response.body_mut().take_exchange() else { return response };
    // Without a backend for pages, the client gets a 404.
    if request.routed.view.table.error_backend(request.routed.matched.action).is_none() {
        exchange.record_replaced(code);
    }
    let target = request.sent_target();
    let query = request.variables().canonical.query.as_deref();
    let mut page = fetch(request.routed, request.parts, (code, &target, query), exchange).await;
    for filter in
        request.routed.view.table.gateway_traffic(&request.routed.connection.gateway).iter().flat_map(|it| &it.filters)
    {
        let Filter::ResponseDefaults(defaults) = filter else { continue };
        defaults.hide.iter().for_each(|name| drop(page.headers_mut().remove(name)));
    }
    for name in KEPT {
        for value in response.headers().get_all(&name) {
            page.headers_mut().append(&name, value.clone());
        }
    }
    page
}

async fn fetch(
    routed: Routed<'_>,
    original: &request::Parts,
    (code, target, query): (u16, &[u8], Option<&str>),
    exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let Routed { local, connection, view, matched, canonical, .. } = routed;
    let context = local.context();
    let Some((backend, port)) = view.table.error_backend(matched.action) else {
        return send_local_reply(context, exchange, &local_reply::NO_ERROR_PAGE);
    };
    let tls = match upstream_tls(
        context,
        (view, &connection.gateway, Some(matched.route)),
        (&backend.target, port.tls.as_ref()),
    ) {
        Ok(tls) => tls,
        Err(reply) => return send_local_reply(context, exchange, &reply),
    };
    let (mut parts, ()) = Request::new(()).into_parts();
    parts.method = original.method.clone();
    let with_query = query.and_then(|query| Uri::try_from(format!("/?{query}")).ok());
    parts.uri = with_query.unwrap_or_default();
    parts.headers = headers(routed, &original.headers, (code, target), backend);
    let hooks = Hooks::new(connection);
    let forward = Forward {
        context,
        sender: Sender {
            local,
            connection,
            interim: None,
            table: &view.table,
            original: canonical.into(),
            admitted: None,
            app: port.app,
            tls,
            proxy_protocol: port.proxy_protocol,
        },
        port,
        backend: &backend.target,
        sticky: None,
        strategy: None,
        backend_policy: None,
        response_hooks: hooks.upstream_response(),
        intercepted: &[],
        expected_status: StatusCode::from_u16(code).ok(),
        timeouts: Timeouts::default(),
        has_client_deadline: false,
        policy: RetryPolicy::new(None),
        parts: &parts,
        body: Replay::new(replay::empty(), &context.retained),
        round: forward::Round::default(),
        picker: None,
    };
    forward::forward(&forward, None, exchange).await.unwrap_or_else(|unserved| unserved.reply(context))
}

/// The request's headers, and those that describe the error.
pub(super) fn headers(
    routed: Routed<'_>,
    original: &HeaderMap,
    (code, target): (u16, &[u8]),
    backend: &ErrorBackend,
) -> HeaderMap {
    let mut headers = original.clone();
    remove_body_headers(&mut headers);
    OMITTED.iter().for_each(|name| drop(headers.remove(name)));
    describe_error(code, backend, routed.matched.route, &mut headers);
    let host = routed.canonical.authority();
    for (name, value) in [("x-original-uri", target), ("host", host.as_bytes())] {
        headers.insert(name, HeaderValue::from_bytes(value).unwrap_or_else(|_| HeaderValue::from_static("")));
    }
    headers
}
