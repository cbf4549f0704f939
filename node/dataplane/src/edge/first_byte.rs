//! How long a new connection may stay silent.

use std::time::{Duration, Instant};

use meshgate_http::h1::Closing;

use super::config::HEADER_TIMEOUT;
use super::worker::Worker;
use crate::proxy::ConnectionInfo;

/// Browsers connect up to a minute before their first request, so a silent connection counts as idle. Returns `None` if a
/// header timeout is configured, because that timeout includes the silence.
pub(super) fn first_byte_timeout(worker: &Worker, info: &ConnectionInfo) -> Option<Duration> {
    let is_default = info.header_timeout == HEADER_TIMEOUT
        && worker.local.table().parameters(&info.gateway).is_none_or(|parameters| parameters.header_timeout.is_none());
    is_default.then_some(info.idle_timeout.max(HEADER_TIMEOUT))
}

/// Resolves when the grace period after the listener's closing is over.
pub(super) async fn close_grace_elapsed(worker: &Worker, closing: &Closing) {
    closing.closed().await;
    worker.local.timer.at(Instant::now() + worker.config.last_words).await;
}
