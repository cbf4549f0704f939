//! The entry point for HTTP requests of clients: sanitize, route, filter, forward.

mod accel_redirect;
mod arrival;
mod buffering;
mod captured;
mod dispatch;
mod error_page;
mod listener;
mod picker;
mod policy_page;
mod routed;
pub(crate) mod short;
mod standby;
mod successor;

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderValue, Request, Response, Version, header, request};
use http_body::Body as _;
use meshgate_core::sanitize::{self, Canonical, Refused};
use meshgate_http::h1;
use meshgate_http::relay::Interim;

use self::accel_redirect::OriginalHead;
use self::arrival::Arrival;
use self::listener::Unrouted;
use super::exchange::client_body::ClientBody;
use super::exchange::rejected::RejectedHead;
use super::exchange::reply::send_local_reply;
use super::exchange::response_body::ResponseBody;
use super::exchange::{Exchange, grpc};
use super::filter::{FilteredRequest, new_request_id, oidc};
use super::local_reply;
use super::state::context::{ConnectionInfo, LocalState};
use super::state::view::View;
use super::upstream::span_export::begin_span;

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
    advertise(alternative, &mut response);
    match call {
        Some(call) => grpc::to_grpc_reply(call, response),
        None => response,
    }
}

/// Adds the `Alt-Svc` header of a connection, unless a filter has set one.
fn advertise(alternative: Option<HeaderValue>, response: &mut Response<ResponseBody>) {
    if let Some(alternative) = alternative.filter(|_| !grpc::is_trailers_only(response)) {
        response.headers_mut().entry(header::ALT_SVC).or_insert(alternative);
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
    if let Some(forwarding) = &connection.forwarding {
        forwarding.normalize(&mut parts.headers);
    }
    if connection.trusted.is_some() {
        view.table.apply_trusted_hops(&connection.gateway, &mut parts.headers);
    }
    if parts.version == Version::HTTP_10 {
        supply_host(&connection, &mut parts);
    }
    let connection = successor::connection(&view.table, connection, &parts);
    let span = begin_span(context, &view.table, &connection, &mut parts);
    let mut exchange = Exchange::begin(&local, &connection, &parts, span);
    exchange.select_log_fields(&view.table, &parts.headers);
    let canonical = match sanitized(&view, &connection, &mut parts, interim) {
        Ok(canonical) => canonical,
        Err(refused) => {
            exchange.record_rejected(&view.table, || RejectedHead::of_parts(&parts));
            exchange.redact_malformed(&view.table);
            return send_local_reply(context, exchange, &local_reply::refused(refused));
        }
    };
    exchange.record_sanitized(&parts.headers);
    exchange.record_target(&canonical.host, &canonical.path, &view.table);
    let arrival = Arrival {
        local: &local,
        connection: &connection,
        view: &view,
        canonical: &canonical,
        passing: passing.as_ref(),
        declared_length: body.size_hint().lower(),
    };
    // The rare cases are boxed, to keep the future of every other request small.
    if view.table.logins_at(&connection.gateway, &canonical.path).next().is_some()
        && let Some(reply) = Box::pin(oidc::intercept(&local, &connection, &view, &canonical, &parts)).await
    {
        return listener::reject(arrival, &mut parts, Unrouted::Refused(reply), exchange).await;
    }
    if let Some(filters) = view.table.before_routing(&connection.gateway, connection.port, &canonical.host) {
        return Box::pin(listener::serve(arrival, &filters, (&mut parts, body), interim, exchange)).await;
    }
    let (matched, planned) = match arrival.route(&mut parts) {
        Ok(found) => found,
        Err(reply) => return listener::reject(arrival, &mut parts, Unrouted::rejected(reply), exchange).await,
    };
    let routed = arrival.routed(&matched, parts.version);
    let original = OriginalHead::if_needed(&routed, &parts);
    let mut request = FilteredRequest::new(routed, &mut parts);
    request.put_body(body);
    request.follow(planned);
    let response = routed::serve(&mut request, interim, exchange).await;
    let Some(original) = original.filter(|_| accel_redirect::is_requested(&response)) else { return response };
    Box::pin(accel_redirect::follow(arrival, &matched, original, response, interim)).await
}

/// Checks and normalizes a request's head, and decides how its interim responses are sanitized.
fn sanitized(
    view: &View,
    connection: &ConnectionInfo,
    parts: &mut request::Parts,
    interim: &Interim,
) -> Result<Canonical, Refused> {
    if connection.gateway.is_implicit_frontend() {
        interim.keep_end_to_end_headers();
        let inspection = view.inspection(&connection.gateway, connection.port, connection.client.ip());
        let canonical = sanitize::implicit_request(parts, &connection.canonical, inspection)?;
        if canonical.waits && parts.headers.contains_key(header::EXPECT) {
            interim.relay_continue();
        }
        return Ok(canonical);
    }
    let canonical = view.table.sanitize(
        (&connection.gateway, connection.port),
        parts,
        (&connection.canonical, connection.sni.as_deref()),
    )?;
    if connection.canonical.generates_request_id {
        sanitize::assign_request_id(&mut parts.headers, &connection.canonical, new_request_id);
    }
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
    refuse_input(local, connection, refused, &[])
}

/// Like [`refuse`], and records what the client's `input` tells about the request.
pub(crate) fn refuse_input(
    local: &Arc<LocalState>,
    connection: &Arc<ConnectionInfo>,
    refused: h1::Refused,
    input: &[u8],
) -> Response<ResponseBody> {
    let (parts, ()) = Request::new(()).into_parts();
    let mut exchange = Exchange::begin(local, connection, &parts, None);
    exchange.record_rejected(&local.view().table, || RejectedHead::of_input(input));
    send_local_reply(local.context(), exchange, &local_reply::malformed(refused))
}
