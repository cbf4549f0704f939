//! The entry point for HTTP requests of clients: sanitize, route, filter, forward.

mod captured;
mod dispatch;
mod error_page;

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderValue, Request, Response, Version, header, request};
use http_body::Body as _;
use meshgate_core::sanitize::{Canonical, Refused};
use meshgate_core::snapshot::{Kind, SnapshotId};
use meshgate_core::table::{Decision, Matched, Table};
use meshgate_http::h1;
use meshgate_http::relay::Interim;
use meshgate_runtime::{coop, memory};

use super::exchange::client_body::ClientBody;
use super::exchange::reply::{VIA, send_local_reply};
use super::exchange::response_body::ResponseBody;
use super::exchange::{Exchange, grpc};
use super::filter::{self, FilteredRequest, Routed};
use super::local_reply;
use super::state::context::{ConnectionInfo, LocalState, ProxyContext};

/// Serves a client's request. A backend's interim responses are put into `interim`.
///
/// Dropping the future cancels the upstream request, as is right when the client has gone.
pub async fn handle(
    local: Arc<LocalState>,
    connection: Arc<ConnectionInfo>,
    parts: Box<request::Parts>,
    body: ClientBody,
    interim: &Interim,
) -> Response<ResponseBody> {
    let call = grpc::GrpcProtocol::of(&parts.headers);
    let alternative = connection.alternative.clone();
    let mut response = serve(local, connection, parts, body, interim).await;
    if let Some(alternative) = alternative {
        response.headers_mut().insert(header::ALT_SVC, alternative);
    }
    match call {
        Some(call) => grpc::to_grpc_reply(call, response),
        None => response,
    }
}

async fn serve(
    local: Arc<LocalState>,
    connection: Arc<ConnectionInfo>,
    mut parts: Box<request::Parts>,
    body: ClientBody,
    interim: &Interim,
) -> Response<ResponseBody> {
    let context = local.context();
    let view = local.view();
    let (connection, passing) = captured::refresh(&view.table, connection);
    let span = context.spans.as_ref().and_then(|spans| spans.begin(&mut parts));
    if let Some(forwarding) = &connection.forwarding {
        forwarding.normalize(&mut parts.headers);
    }
    let mut exchange = Exchange::begin(&local, &connection, &parts, span);
    let canonical = match sanitized(&view.table, &connection, &mut parts) {
        Ok(canonical) => canonical,
        Err(refused) => return send_local_reply(context, exchange, &local_reply::refused(refused)),
    };
    exchange.record_target(&canonical.host, &canonical.path, &view.table);
    let mut decision = match &passing {
        Some(passing) => Decision::Rule(passing.matched()),
        None => connection.route(&view.table, &canonical, &parts),
    };
    let planned = filter::steer(&view.table, &connection, (&canonical, &parts), &mut decision);
    let matched = match decision {
        Decision::Rule(matched) => matched,
        Decision::Reject(status, reason) => {
            let reply = filter::reject(&view.table, &connection, (&canonical, &mut parts), (status, reason));
            return send_local_reply(context, exchange, &reply);
        }
    };
    exchange.record_match(&matched);
    if memory::is_shedding() {
        return send_local_reply(context, exchange, &local_reply::low_memory(parts.version));
    }
    // Requests that arrived together are then also written together.
    coop::yield_once().await;
    let routed = Routed {
        local: &local,
        connection: &connection,
        view: &view,
        matched: &matched,
        canonical: &canonical,
        traffic: view.table.traffic(&connection.gateway, matched.route),
        // Without a route, a pod is assumed to speak HTTP/2 if its client does.
        rpc: matched.route.kind == Kind::GrpcRoute || passing.is_some() && parts.version == Version::HTTP_2,
        declared_length: body.size_hint().lower(),
    };
    let mut request = FilteredRequest::new(routed, &mut parts);
    request.follow(planned);
    if let Err(reply) = filter::before_authorization(&mut request).await {
        return filter::finish(&mut request, send_local_reply(context, exchange, &reply));
    }
    if let Err(denial) = connection.authorize_gateway(&view.table, &request.parts.method, &canonical.path) {
        return send_local_reply(context, exchange, &local_reply::denied(denial.name()));
    }
    let mut response = match filter::after_authorization(&mut request).await {
        Ok(()) => dispatch::to_backend(&mut request, body, interim, exchange).await,
        Err(reply) => send_local_reply(context, exchange, &reply),
    };
    if request.upstream.errors.is_some() && response.status().as_u16() >= 400 {
        response = Box::pin(error_page::replace(&mut request, response)).await;
    }
    response = filter::finish(&mut request, response);
    if context.debug_headers {
        add_route_to_debug_header(context, &matched, view.table.head(), &mut response);
    }
    response
}

/// Checks and normalizes a request's head.
fn sanitized(table: &Table, connection: &ConnectionInfo, parts: &mut request::Parts) -> Result<Canonical, Refused> {
    if parts.version == Version::HTTP_10 {
        supply_host(connection, parts);
    }
    let canonical = table.sanitize(
        (&connection.gateway, connection.port),
        parts,
        (&connection.canonical, connection.sni.as_deref()),
    )?;
    if let Some(forwarded) = &connection.forwarded_certificate {
        forwarded.apply(&mut parts.headers, connection.canonical.underscores);
    }
    Ok(canonical)
}

/// Gives an HTTP/1.0 request without `Host` the authority of its target, or else the name or address that the client
/// dialled (RFC 9112 3.3).
fn supply_host(connection: &ConnectionInfo, parts: &mut request::Parts) {
    let header::Entry::Vacant(host) = parts.headers.entry(header::HOST) else { return };
    let name = match (connection.sni.as_deref(), connection.dialled.ip().to_canonical()) {
        (Some(sni), _) if !sni.is_empty() => sni.to_owned(),
        (_, IpAddr::V4(address)) => address.to_string(),
        (_, IpAddr::V6(address)) => format!("[{address}]"),
    };
    let authority = match (parts.uri.authority(), connection.tls, connection.port) {
        (Some(authority), ..) => authority.to_string(),
        (None, false, 80) | (None, true, 443) => name,
        (None, _, port) => format!("{name}:{port}"),
    };
    if let Ok(authority) = HeaderValue::try_from(authority) {
        host.insert(authority);
    }
}

/// Replies to a client that sent a malformed request.
pub fn refuse(
    local: &Arc<LocalState>,
    connection: &Arc<ConnectionInfo>,
    refused: h1::Refused,
) -> Response<ResponseBody> {
    let (parts, ()) = Request::new(()).into_parts();
    send_local_reply(
        local.context(),
        Exchange::begin(local, connection, &parts, None),
        &local_reply::malformed(refused),
    )
}

/// Adds the node, the rule and the revision to the debug header.
fn add_route_to_debug_header(
    context: &ProxyContext,
    matched: &Matched<'_>,
    head: SnapshotId,
    response: &mut Response<ResponseBody>,
) {
    let via = response.headers().get(VIA).and_then(|via| via.to_str().ok()).unwrap_or("none");
    let way = via.split(' ').next().unwrap_or("none");
    let (namespace, name) = (&matched.route.namespace, &matched.route.name);
    let text = format!("{way} node={} route={namespace}/{name}#{} rev={head}", context.node, matched.rule());
    if let Ok(value) = HeaderValue::try_from(text) {
        response.headers_mut().insert(VIA, value);
    }
}
