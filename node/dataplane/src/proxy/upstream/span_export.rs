//! Traces the requests of Gateways that have an XTelemetryPolicy. Spans reach the policy's collector as any request
//! reaches a backend: through the tunnel, with its TLS settings, and within network policies and address checks.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header, request};
use http_body_util::Full;
use meshgate_core::header_value;
use meshgate_core::snapshot::{BackendTarget, Key, SecretValue, Tracing};
use meshgate_core::table::Table;
use meshgate_http::replay::Replay;

use super::retry::Purpose;
use super::subrequest::{self, SendOptions, Subrequest, SubrequestError};
use crate::proxy::exchange::grpc::messages;
use crate::proxy::state::context::{ConnectionInfo, LocalState, ProxyContext};
use crate::proxy::state::keyring::decrypt;
use crate::proxy::state::request_origin::GatewayOrigin;
use crate::proxy::telemetry::mesh_metrics::gateway_name;
use crate::proxy::telemetry::spans::{Batch, EXPORT_TIMEOUT, Span};

/// How often the spans of each Gateway are exported.
const EXPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The largest response of a collector.
const MAX_RESPONSE_BYTES: usize = 128 * 1024;

/// The method that receives spans by OTLP over gRPC.
const EXPORT_METHOD: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Starts the span of a request, as the Gateway's policy or else the peer's configuration says.
pub(crate) fn begin_span(
    context: &ProxyContext,
    table: &Table,
    connection: &ConnectionInfo,
    parts: &mut request::Parts,
) -> Option<Span> {
    match deciding_policy(table, connection) {
        None => context.spans.as_ref()?.begin(parts),
        Some((_, false)) => None,
        Some((policy, true)) => {
            let spans = &context.policies.gateway_spans;
            let mut span = spans.begin((&connection.gateway, policy), context.spans.as_ref(), parts)?;
            span.copy_request_attributes(parts, connection.client_address(&parts.headers), connection.port);
            Some(span)
        }
    }
}

/// Whether [`begin_span`] may start a span for a request of the connection.
pub(crate) fn may_trace(context: &ProxyContext, table: &Table, connection: &ConnectionInfo) -> bool {
    deciding_policy(table, connection).map_or(context.spans.is_some(), |(_, is_enabled)| is_enabled)
}

/// The Gateway's tracing settings, if they turn tracing on or off, and which they do.
#[inline]
fn deciding_policy<'t>(table: &'t Table, connection: &ConnectionInfo) -> Option<(&'t Arc<Tracing>, bool)> {
    let policy = table.gateway_tracing(&connection.gateway)?;
    Some((policy, policy.enabled?))
}

/// Exports the spans of XTelemetryPolicies. Each Gateway has one export at a time, so a slow collector delays no other.
/// It runs until it is dropped.
pub async fn run_span_export(context: Arc<ProxyContext>) {
    let (mut running, mut busy) = (FuturesUnordered::new(), HashSet::new());
    // It is created on first use, because its pool takes a share of the process's idle connections.
    let mut local: Option<Arc<LocalState>> = None;
    context.policies.gateway_spans.first_span().await;
    let mut tick = tokio::time::interval_at(tokio::time::Instant::now() + EXPORT_INTERVAL, EXPORT_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(gateway) = running.next() => {
                busy.remove(&gateway);
            }
            _ = tick.tick() => {
                local.iter().for_each(|local| local.tick());
                for (gateway, batch) in context.policies.gateway_spans.take_batches(|gateway| !busy.contains(gateway)) {
                    let local = local.get_or_insert_with(|| Arc::new(LocalState::new(Arc::clone(&context))));
                    busy.insert(gateway.clone());
                    running.push(export(Arc::clone(local), gateway, batch));
                }
            }
        }
    }
}

/// Sends one batch, which is lost if that fails. Returns the Gateway.
async fn export(local: Arc<LocalState>, gateway: Key, batch: Batch) -> Key {
    let spans = batch.count();
    if let Err(cause) = send(&local, &gateway, batch).await {
        local.context().policies.gateway_spans.count_lost("export_failed", spans);
        let gateway = gateway_name(&gateway);
        meshgate_runtime::warn_throttled!(gateway, spans, "cannot export traces of an XTelemetryPolicy: {cause}");
    }
    gateway
}

async fn send(local: &Arc<LocalState>, gateway: &Key, batch: Batch) -> Result<(), String> {
    let (context, view) = (local.context(), local.view());
    let policy = view.table.parameters(gateway).and_then(|parameters| parameters.tracing.clone());
    let policy = policy.ok_or("the policy was removed")?;
    let (target, host) = match &policy.collector {
        Some(target @ BackendTarget::Service { service, port }) => {
            (target.clone(), format!("{}.{}:{port}", service.name, service.namespace))
        }
        Some(target @ BackendTarget::External(host)) => (target.clone(), host.to_string()),
        _ => return Err("tracing.provider.backendRef does not resolve; check the policy's status".to_owned()),
    };
    let (mut parts, ()) = Request::post(EXPORT_METHOD).body(()).map_err(|error| error.to_string())?.into_parts();
    if let Some(sealed) = &policy.collector_headers {
        parts.headers = open_headers(context, &view.table, sealed).ok_or("the key for its headers is unavailable")?;
    }
    parts.headers.insert(header::HOST, HeaderValue::try_from(host).map_err(|error| error.to_string())?);
    parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    parts.headers.insert(header::TE, HeaderValue::from_static("trailers"));
    let message = batch.encode(&context.node.0, policy.service_name.as_deref());
    let body = Full::new(messages::frame(&message).ok_or("the batch is too large")?);
    let connection = GatewayOrigin::new(context, gateway.clone());
    let body = Replay::new(body, &context.retained);
    let request = Subrequest { local: Arc::clone(local), connection, view, target, rpc: true, parts, body };
    let describe = |error: SubrequestError| format!("no response ({})", error.reason());
    let response =
        subrequest::send(&request, SendOptions::new(Purpose::Request, EXPORT_TIMEOUT)).await.map_err(describe)?;
    let response = response.collect(MAX_RESPONSE_BYTES).await.map_err(describe)?;
    let head = response.head;
    let status = response.trailers.iter().chain([&head.headers]).find_map(|fields| fields.get("grpc-status"));
    match status.and_then(|status| status.to_str().ok()?.parse::<u32>().ok()) {
        Some(0) if head.status == StatusCode::OK => Ok(()),
        Some(code) => Err(format!("the collector responded with gRPC status {code}")),
        None => Err(format!("the collector responded with {} and no gRPC status", head.status)),
    }
}

/// Decrypts `tracing.provider.headers`.
fn open_headers(context: &ProxyContext, table: &Table, sealed: &SecretValue) -> Option<HeaderMap> {
    let lines = decrypt(table, context.keys.as_deref(), sealed)?;
    let parse = |line: &str| {
        let (name, value) = line.split_once(':')?;
        let mut value = header_value::from_text(value)?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    };
    Some(lines.lines().filter_map(parse).collect())
}
