//! Computes the deadlines of a request and of each of its attempts.

use std::time::{Duration, Instant};

use http::HeaderMap;
use meshgate_core::snapshot::{AppProtocol, Timeouts};
use meshgate_http::relay;

use super::Forward;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::grpc::GrpcProtocol;
use crate::proxy::upstream::attempt_timeouts::AttemptTimeouts;

/// How long to wait for a response head if the rule sets no timeout.
pub(crate) const DEFAULT_HEAD_TIMEOUT: Duration = Duration::from_secs(60);

impl Forward<'_> {
    /// The timeouts of the current attempt. If the rule sets none, the default is an idle timeout, so that a long
    /// upload is not cut off.
    pub(super) fn attempt_timeouts(&self, exchange: &Exchange) -> AttemptTimeouts<'_> {
        let silence = head_timeout(&self.timeouts, self.sender.app, &self.parts.headers);
        let sent = self.context.clock.instant(exchange.sent());
        let deadline = self.deadline(exchange);
        // Disabling timeouts is meant for slow backends, so a client that stalls in its body still times out. gRPC is
        // exempt, because either side of a stream may be idle. On an implicit route, the server decides.
        let of_client = silence.is_none()
            && deadline.is_none()
            && GrpcProtocol::of(&self.parts.headers).is_none()
            && !exchange.is_on_implicit_route();
        let silence = if of_client { Some(DEFAULT_HEAD_TIMEOUT) } else { silence };
        AttemptTimeouts {
            timer: &self.sender.local.timer,
            sent,
            deadline,
            idle: silence,
            send: self.timeouts.send.and_then(positive),
            client: if self.body.is_empty() { None } else { self.client_body_timeout() },
            client_only: of_client,
            body: &self.body,
        }
    }

    fn client_body_timeout(&self) -> Option<Duration> {
        self.sender.table.gateway_traffic(self.sender.connection.origin().gateway)?.client_body_timeout
    }

    /// Whether the attempt's deadline is the client's own `grpc-timeout`.
    pub(super) fn is_client_deadline(&self, exchange: &Exchange) -> bool {
        self.has_client_deadline && self.deadline(exchange) == self.request_deadline(exchange)
    }

    /// Whether the deadline that the client has set is over.
    pub(super) fn is_past_client_deadline(&self, exchange: &Exchange) -> bool {
        self.is_client_deadline(exchange) && self.deadline(exchange).is_some_and(|deadline| deadline <= Instant::now())
    }

    /// The earlier of the attempt's deadline and the request's.
    pub(super) fn deadline(&self, exchange: &Exchange) -> Option<Instant> {
        [self.attempt_deadline(exchange), self.request_deadline(exchange)].into_iter().flatten().min()
    }

    /// When the current attempt's response must be complete (`backendRequest`).
    fn attempt_deadline(&self, exchange: &Exchange) -> Option<Instant> {
        let timeout = self.timeouts.backend_request.and_then(positive)?;
        Some(self.context.clock.instant(exchange.sent()) + timeout)
    }

    /// When the response must be complete, over all attempts (`request`).
    fn request_deadline(&self, exchange: &Exchange) -> Option<Instant> {
        let timeout = self.timeouts.request.and_then(positive)?;
        Some(self.context.clock.instant(exchange.started()) + timeout)
    }
}

/// How long an attempt may be silent before its response head. A gRPC server sends the head only with its first
/// message, so a call gets as long as an idle WebSocket. Any client can claim gRPC, so that wait must end too.
#[inline]
fn head_timeout(timeouts: &Timeouts, app: AppProtocol, headers: &HeaderMap) -> Option<Duration> {
    let is_grpc = || app == AppProtocol::H2c && GrpcProtocol::of(headers).is_some();
    match (timeouts.request, timeouts.backend_request, timeouts.idle) {
        (_, _, Some(idle)) => positive(idle),
        (None, None, None) => Some(if is_grpc() { relay::IDLE } else { DEFAULT_HEAD_TIMEOUT }),
        _ => None,
    }
}

/// Returns `None` for zero, which disables a timeout.
pub(crate) fn positive(timeout: Duration) -> Option<Duration> {
    (!timeout.is_zero()).then_some(timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_grpc_call_to_an_http2_pod_has_a_long_default_timeout() {
        let mut grpc = HeaderMap::new();
        grpc.insert("content-type", http::HeaderValue::from_static("application/grpc"));
        let unset = Timeouts::default();
        assert_eq!(head_timeout(&unset, AppProtocol::H2c, &grpc), Some(relay::IDLE));
        assert_eq!(head_timeout(&unset, AppProtocol::Http1, &grpc), Some(DEFAULT_HEAD_TIMEOUT));
        assert_eq!(head_timeout(&unset, AppProtocol::H2c, &HeaderMap::new()), Some(DEFAULT_HEAD_TIMEOUT));
        let idle = Some(Duration::from_secs(5));
        assert_eq!(head_timeout(&Timeouts { idle, ..unset }, AppProtocol::H2c, &grpc), idle);
    }
}
