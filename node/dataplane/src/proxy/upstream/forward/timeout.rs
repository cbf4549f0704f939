//! How much time a request has, and each of its attempts.

use std::time::{Duration, Instant};

use meshgate_core::snapshot::Timeouts;

use super::Forward;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::grpc::Call;
use crate::proxy::upstream::attempt::Patience;

/// How long an answer's head may take where the rule sets no timeout.
pub(crate) const DEFAULT_HEAD_TIMEOUT: Duration = Duration::from_secs(60);

impl Forward<'_> {
    /// The request's time is not over after a pause.
    pub(super) fn in_time(&self, pause: Duration, exchange: &Exchange) -> bool {
        let then = self.context.clock.instant(exchange.now()) + pause;
        self.end(exchange).is_none_or(|end| then < end)
    }

    /// How long an attempt's answer may be waited for. Where the rule does not say, silence is
    /// bounded, not the time that a long body takes.
    pub(super) fn patience(&self, exchange: &Exchange) -> Patience<'_> {
        let Timeouts { request, backend_request, idle } = self.timeouts;
        let silence = match (request, backend_request, idle) {
            (_, _, Some(idle)) => positive(idle),
            (None, None, None) => Some(DEFAULT_HEAD_TIMEOUT),
            _ => None,
        };
        let sent = self.context.clock.instant(exchange.sent());
        let deadline = self.ends(exchange);
        // Whoever sets no limit means backends, not clients that stop in the middle; but either end of a call may be silent.
        let of_client = silence.is_none() && deadline.is_none() && Call::of(&self.parts.headers).is_none();
        let silence = if of_client { Some(DEFAULT_HEAD_TIMEOUT) } else { silence };
        Patience { timer: &self.sender.local.timer, sent, deadline, silence, of_client, body: &self.body }
    }

    /// The client's own deadline is the first that the attempt meets.
    pub(super) fn is_clients_time(&self, exchange: &Exchange) -> bool {
        self.hurried && self.ends(exchange) == self.end(exchange)
    }

    /// When the attempt's answer must have ended, for whatever reason.
    pub(super) fn ends(&self, exchange: &Exchange) -> Option<Instant> {
        [self.attempt_end(exchange), self.end(exchange)].into_iter().flatten().min()
    }

    /// When the attempt's answer must have ended (`backendRequest`).
    fn attempt_end(&self, exchange: &Exchange) -> Option<Instant> {
        let timeout = self.timeouts.backend_request.and_then(positive)?;
        Some(self.context.clock.instant(exchange.sent()) + timeout)
    }

    /// When the answer must have ended (`request`), whatever attempts there were.
    pub(super) fn end(&self, exchange: &Exchange) -> Option<Instant> {
        let timeout = self.timeouts.request.and_then(positive)?;
        Some(self.context.clock.instant(exchange.started()) + timeout)
    }
}

/// Zero means none.
pub(crate) fn positive(timeout: Duration) -> Option<Duration> {
    (!timeout.is_zero()).then_some(timeout)
}
