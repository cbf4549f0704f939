//! Serves a request that has a rule: its filters, its backend, and the changes to its response.

use http::{HeaderValue, Response};
use meshgate_core::admission::{ErrorResponse, Page};
use meshgate_core::table::{Matched, Table};
use meshgate_http::relay::Interim;
use meshgate_runtime::{coop, memory};

use super::{dispatch, error_page, policy_page};
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::reply::{VIA, send_local_reply};
use crate::proxy::exchange::response_body::ResponseBody;
use crate::proxy::filter::{self, FilteredRequest, Routed};
use crate::proxy::local_reply;
use crate::proxy::state::context::ProxyContext;

/// Runs the pipeline, and returns the response of a backend or a local reply.
pub(super) async fn serve(
    request: &mut FilteredRequest<'_>,
    interim: &Interim,
    mut exchange: Box<Exchange>,
) -> Response<ResponseBody> {
    let (context, matched) = (request.routed.local.context(), request.routed.matched);
    exchange.record_match(matched);
    if memory::is_shedding() {
        return send_local_reply(context, exchange, &local_reply::low_memory(request.parts.version));
    }
    // Requests that arrived together are then also written together.
    coop::yield_once().await;
    let admitted = filter::admit(request).await;
    exchange.record_set_headers(matched, &request.parts.headers, admitted.is_ok());
    exchange.record_policy(|| request.gateway_policy.take());
    let response = match admitted {
        Ok(()) => dispatch::to_backend(request, interim, exchange, None).await,
        Err(reply) if request.is_denied_by_gateway && matched.action.policies.is_none() => {
            return send_local_reply(context, exchange, &reply);
        }
        Err(reply) => send_local_reply(context, exchange, &reply),
    };
    let mut response = complete(request, response).await;
    add_route_to_debug_header(request.routed, &mut response);
    response
}

/// Gives an error its page, and runs the response phases of the filters.
pub(super) async fn complete(
    request: &mut FilteredRequest<'_>,
    mut response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    let status = response.status().as_u16();
    if status >= 400 {
        let source = match response.body().local_reason() {
            Some(reason) if request.relays_denial => ErrorResponse::Relayed(reason),
            Some(reason) => ErrorResponse::Local(reason),
            None => ErrorResponse::Backend,
        };
        let page = request.progress.page(request.routed.matched.action, request, status, source);
        match page {
            Some(Page::Response(code)) => response = Box::pin(error_page::replace(request, response, code)).await,
            Some(Page::Body(page)) => Box::pin(policy_page::replace(request, page, &mut response)).await,
            _ => {}
        }
    }
    filter::finish(request, response)
}

/// Adds the node, the rule and the revision to the debug header, if that is enabled.
#[inline]
pub(super) fn add_route_to_debug_header(routed: Routed<'_>, response: &mut Response<ResponseBody>) {
    let context = routed.local.context();
    if context.debug_headers {
        let via = response.headers().get(VIA).and_then(|via| via.to_str().ok()).unwrap_or("none");
        let way = via.split(' ').next().unwrap_or("none");
        if let Some(value) = debug_header(way, context, &routed.view.table, routed.matched) {
            response.headers_mut().insert(VIA, value);
        }
    }
}

/// The value of the debug header for a request that took this way.
pub(super) fn debug_header(
    way: &str,
    context: &ProxyContext,
    table: &Table,
    matched: &Matched<'_>,
) -> Option<HeaderValue> {
    let (node, namespace, name) = (&context.node, &matched.route.namespace, &matched.route.name);
    format!("{way} node={node} route={namespace}/{name}#{} rev={}", matched.rule(), table.head()).try_into().ok()
}
