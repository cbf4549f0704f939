//! Begins the access log line of a request.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderValue, Method, Version, header, request};

use crate::proxy::reason::OK;
use crate::proxy::state::context::{ConnectionInfo, ProxyContext};
use crate::proxy::telemetry::access_log::{BodyBytes, LogOutcome, Record, reporter, text, timestamp, trace};
use crate::proxy::telemetry::mesh_metrics::gateway_name;
use crate::proxy::telemetry::spans::TRACEPARENT;

/// What the line takes from the request's head.
pub(crate) struct LoggedHead<'a> {
    pub method: &'a Method,
    pub version: Version,
    pub client: IpAddr,
    pub user_agent: Option<&'a [u8]>,
    pub traceparent: Option<&'a [u8]>,
}

impl<'a> LoggedHead<'a> {
    pub(super) fn of(connection: &ConnectionInfo, parts: &'a request::Parts) -> Self {
        LoggedHead {
            method: &parts.method,
            version: parts.version,
            client: connection.client_address(&parts.headers),
            user_agent: parts.headers.get(header::USER_AGENT).map(HeaderValue::as_bytes),
            traceparent: parts.headers.get(TRACEPARENT).map(HeaderValue::as_bytes),
        }
    }
}

/// The `protocol` field of the access log.
pub(super) fn protocol_name(version: Version) -> &'static str {
    match version {
        Version::HTTP_3 => "HTTP/3.0",
        Version::HTTP_2 => "HTTP/2.0",
        _ => "HTTP/1.1",
    }
}

/// The line of a request that has just arrived.
pub(super) fn record(context: &ProxyContext, connection: &ConnectionInfo, head: &LoggedHead<'_>) -> Record {
    let trace = head.traceparent.and_then(trace);
    Record {
        ts: timestamp(context.clock.wall()),
        kind: "http",
        node: Arc::clone(&context.node.0),
        reporter: reporter(&connection.gateway),
        gateway: gateway_name(&connection.gateway),
        listener: String::new(),
        route: String::new(),
        rule: None,
        backend: None,
        method: text(head.method.as_str().as_bytes()),
        host: String::new(),
        path: String::new(),
        status: 0,
        dur_us: 0,
        proxy_us: 0,
        upstream_us: 0,
        ttfb_us: 0,
        req_bytes: BodyBytes::default(),
        resp_bytes: 0,
        retries: 0,
        src_ip: head.client,
        src_pod: None,
        src_workload: None,
        client_cert: connection.certificate.clone(),
        dst: None,
        dst_pod: None,
        dst_workload: None,
        dst_node: None,
        via: None,
        tunnel: None,
        protocol: protocol_name(head.version),
        tls_version: connection.tls_version,
        sni: connection.sni.as_deref().map(|name| text(name.as_bytes())),
        reason: OK,
        judged: LogOutcome::default(),
        epoch: 0,
        rev: 0,
        trace_id: trace.as_ref().map(|(trace, _)| trace.clone()),
        span_id: trace.map(|(_, span)| span),
        user_agent: head.user_agent.map(text),
    }
}
