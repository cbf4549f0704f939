//! Computes the deadlines of a request and of each of its attempts.

use std::time::{Duration, Instant};

use meshgate_core::snapshot::Timeouts;

use super::Forward;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::grpc::Call;
use crate::proxy::upstream::attempt::Patience;

/// How long to wait for a response head if the rule sets no timeout.
pub(crate) const DEFAULT_HEAD_TIMEOUT: Duration = Duration::from_secs(60);

impl Forward<'_> {
    /// Whether the request's deadline is still ahead after `pause`.
    pub(super) fn in_time(&self, pause: Duration, exchange: &Exchange) -> bool {
        let then = self.context.clock.instant(exchange.now()) + pause;
        self.end(exchange).is_none_or(|end| then < end)
    }

    /// The timeouts of the current attempt. If the rule sets none, the default is an idle timeout, so that a long
    /// upload is not cut off.
    pub(super) fn patience(&self, exchange: &Exchange) -> Patience<'_> {
        let Timeouts { request, backend_request, idle } = self.timeouts;
        let silence = match (request, backend_request, idle) {
            (_, _, Some(idle)) => positive(idle),
            (None, None, None) => Some(DEFAULT_HEAD_TIMEOUT),
            _ => None,
        };
        let sent = self.context.clock.instant(exchange.sent());
        let deadline = self.ends(exchange);
        // Disabling timeouts is meant for slow backends, so a client that stalls in its body still times out. gRPC is
        // exempt, because either side of a stream may be idle.
        let of_client = silence.is_none() && deadline.is_none() && Call::of(&self.parts.headers).is_none();
        let silence = if of_client { Some(DEFAULT_HEAD_TIMEOUT) } else { silence };
        Patience { timer: &self.sender.local.timer, sent, deadline, silence, of_client, body: &self.body }
    }

    /// Whether the attempt's deadline is the client's own `grpc-timeout`.
    pub(super) fn is_clients_time(&self, exchange: &Exchange) -> bool {
        self.hurried && self.ends(exchange) == self.end(exchange)
    }

    /// The earlier of the attempt's deadline and the request's.
    pub(super) fn ends(&self, exchange: &Exchange) -> Option<Instant> {
        [self.attempt_end(exchange), self.end(exchange)].into_iter().flatten().min()
    }

    /// When the current attempt's response must be complete (`backendRequest`).
    fn attempt_end(&self, exchange: &Exchange) -> Option<Instant> {
        let timeout = self.timeouts.backend_request.and_then(positive)?;
        Some(self.context.clock.instant(exchange.sent()) + timeout)
    }

    /// When the response must be complete, over all attempts (`request`).
    pub(super) fn end(&self, exchange: &Exchange) -> Option<Instant> {
        let timeout = self.timeouts.request.and_then(positive)?;
        Some(self.context.clock.instant(exchange.started()) + timeout)
    }
}

/// Returns `None` for zero, which disables a timeout.
pub(crate) fn positive(timeout: Duration) -> Option<Duration> {
    (!timeout.is_zero()).then_some(timeout)
}
