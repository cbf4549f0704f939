//! What an exchange keeps in addition while a tap or top is open.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::{Method, request};
use meshgate_core::table::Endpoint;

use super::Exchange;
use super::log_record::protocol_name;
use crate::proxy::state::context::ConnectionInfo;
use crate::proxy::telemetry::access_log::text;
use crate::proxy::telemetry::metrics::MeasuredRequest;
use crate::proxy::telemetry::watch::{Interest, Observation, Stage};

/// The parts of a request that are gone by the time it ends.
pub(super) struct Watched {
    /// A tap is open, and the Gateway has not turned off its access log. Otherwise the request is only counted.
    tappable: bool,
    client: IpAddr,
    /// `None` if the head was too malformed to tell.
    pub(super) method: Option<Method>,
    host: String,
    path: String,
    endpoint: Option<SocketAddr>,
    pod: Option<Arc<str>>,
    node: Option<Arc<str>>,
}

impl Watched {
    pub(super) fn begin(interest: Interest, connection: &ConnectionInfo, parts: &request::Parts) -> Self {
        Watched {
            tappable: interest.tap() && connection.logged,
            client: connection.client_address(&parts.headers),
            method: Some(parts.method.clone()),
            host: String::new(),
            path: String::new(),
            endpoint: None,
            pod: None,
            node: None,
        }
    }

    pub(super) fn hide_from_taps(&mut self) {
        self.tappable = false;
    }

    pub(super) fn record_target(&mut self, host: &str, path: &str) {
        if self.tappable {
            (self.host, self.path) = (text(host.as_bytes()), text(path.as_bytes()));
        }
    }

    pub(super) fn record_attempt(&mut self, endpoint: &Endpoint) {
        self.endpoint = Some(endpoint.address);
        self.node.clone_from(&endpoint.node);
        if self.tappable {
            self.pod.clone_from(&endpoint.pod);
        }
    }

    /// Passes the finished request to the watchers.
    pub(super) fn end(&self, exchange: &Exchange, end: &MeasuredRequest, now: u64) {
        let status = end.status.map_or(0, |status| status.as_u16());
        let seen = Observation {
            stage: Stage::Request,
            now,
            kind: "http",
            protocol: protocol_name(end.version),
            gateway: &exchange.connection.gateway,
            port: exchange.connection.port,
            rule: exchange.rule.as_ref(),
            backend: end.backend,
            method: self.method.as_ref().map_or("", Method::as_str),
            host: &self.host,
            path: &self.path,
            status,
            reason: end.reason,
            policy: exchange.policy.as_deref(),
            failed: exchange.is_error(),
            duration: end.duration,
            first_byte: end.first_byte,
            request_bytes: end.request_bytes,
            response_bytes: end.response_bytes,
            retries: exchange.retries,
            client: self.client,
            endpoint: self.endpoint,
            endpoint_pod: self.pod.as_deref(),
            endpoint_node: self.node.as_ref(),
            via: end.via,
        };
        exchange.local.recorder.record(&seen, self.tappable);
    }
}
