//! Tracks the streams of one HTTP/2 or HTTP/3 connection, for the idle timeout and to detect floods of aborted
//! requests, and reports the limits that clients reach.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use meshgate_http::upload::UploadMeter;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::stats::count;
use super::worker::Worker;
use crate::proxy::metrics::ClientLimit;

/// Maximum concurrent streams on a connection, unless the client is an enrolled pod.
pub(super) const MAX_STREAMS: u32 = 100;

/// Requests that may be aborted before their response. Each response earns one back, and so does time.
///
/// A client can also provoke the server into resetting a stream (MadeYouReset, CVE-2025-8671), which drops the request
/// just the same. So aborted requests are counted, whichever side reset them.
pub(super) const MAX_ABORTED: u64 = 256;

/// The time that earns one aborted request back.
const ABORT_REFILL_NANOS: u64 = 5_000_000;

/// A request that was open for this long has run into a deadline, and does not count as aborted. [`MAX_STREAMS`]
/// bounds the rate of such requests.
const MIN_DEADLINE_NANOS: u64 = 50_000_000;

/// A connection's streams.
pub(super) struct Streams {
    /// Streams whose request is being handled or whose response body is being sent.
    pub open: AtomicUsize,
    /// When a stream last ended, in nanoseconds of the context's clock.
    pub last: AtomicU64,
    /// When the budget of aborted requests is full again, in nanoseconds of the context's clock.
    refilled_at: AtomicU64,
    /// Cancelled when that budget is used up.
    pub abused: CancellationToken,
    /// Notified when a request body turns out to be large.
    pub uploading: Arc<Notify>,
}

impl Streams {
    /// Creates the state for a new connection.
    pub(super) fn new(now: u64) -> Arc<Self> {
        Arc::new(Streams {
            open: AtomicUsize::new(0),
            last: AtomicU64::new(now),
            refilled_at: AtomicU64::new(0),
            abused: CancellationToken::new(),
            uploading: Arc::default(),
        })
    }

    fn record_response(&self) {
        let _ = self
            .refilled_at
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |at| at.checked_sub(ABORT_REFILL_NANOS));
    }

    fn record_abort(&self, now: u64) {
        // All streams of a connection run on one thread.
        let refilled_at = self.refilled_at.load(Ordering::Relaxed).max(now) + ABORT_REFILL_NANOS;
        self.refilled_at.store(refilled_at, Ordering::Relaxed);
        if refilled_at - now > MAX_ABORTED * ABORT_REFILL_NANOS {
            self.abused.cancel();
        }
    }
}

/// Counts a stream as open until dropped.
pub(super) struct OpenStream {
    streams: Arc<Streams>,
    pub(super) worker: Arc<Worker>,
    began: u64,
    answered: bool,
}

impl OpenStream {
    /// Counts a new stream.
    pub(super) fn new(streams: &Arc<Streams>, worker: &Arc<Worker>) -> Self {
        streams.open.fetch_add(1, Ordering::Relaxed);
        let began = worker.local.context().clock.now();
        OpenStream { streams: Arc::clone(streams), worker: Arc::clone(worker), began, answered: false }
    }

    /// A meter for the request's body.
    pub(super) fn meter(&self) -> UploadMeter {
        UploadMeter::new(&self.streams.uploading)
    }

    /// Records that the request has its response, so it does not count as aborted.
    pub(super) fn answered(mut self) -> Self {
        self.answered = true;
        self
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.streams.open.fetch_sub(1, Ordering::Relaxed);
        let now = self.worker.local.context().clock.now();
        self.streams.last.store(now, Ordering::Relaxed);
        if self.answered {
            self.streams.record_response();
        } else if now.saturating_sub(self.began) < MIN_DEADLINE_NANOS {
            self.streams.record_abort(now);
        }
    }
}

/// Counts and logs a limit that ends a connection or stream.
pub(super) fn limit_reached(worker: &Worker, limit: ClientLimit, client: SocketAddr) {
    if matches!(limit, ClientLimit::ControlFrames | ClientLimit::AbortedRequests) {
        count(&worker.stats.floods);
    }
    worker.local.context().metrics.client_limits.record(limit, client);
}

/// Reports the error of a response or WebSocket if it is a timeout of the proxy, and not one of the kernel.
pub(super) fn record_stall(worker: &Worker, error: &io::Error, client: SocketAddr) {
    if error.kind() == io::ErrorKind::TimedOut && error.raw_os_error().is_none() {
        limit_reached(worker, ClientLimit::StallTimeout, client);
    }
}

/// Resolves once a connection has had no open stream for `timeout`.
pub(super) async fn idle(worker: &Worker, streams: &Streams, timeout: Duration) {
    let limit = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX);
    loop {
        let since = worker.local.context().clock.now().saturating_sub(streams.last.load(Ordering::Relaxed));
        let unused = streams.open.load(Ordering::Relaxed) == 0;
        if unused && since >= limit {
            return;
        }
        let rest = if unused { limit - since } else { limit };
        worker.local.timer.at(Instant::now() + Duration::from_nanos(rest)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_and_responses_refill_the_budget_of_aborts() {
        let streams = Streams::new(0);
        (0..MAX_ABORTED).for_each(|_| streams.record_abort(0));
        streams.record_response();
        streams.record_abort(0);
        streams.record_abort(ABORT_REFILL_NANOS);
        assert!(!streams.abused.is_cancelled());
        streams.record_abort(ABORT_REFILL_NANOS);
        assert!(streams.abused.is_cancelled());
    }
}
