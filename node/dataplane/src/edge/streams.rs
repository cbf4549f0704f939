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
const MAX_ABORTED: u64 = 256;

/// The time that earns one aborted request back.
const ABORT_REFILL_NANOS: u64 = 5_000_000;

/// A request that was open for this long may have run into a healthy client's deadline. Too many such aborts delay
/// further requests, and do not close the connection.
const MIN_DEADLINE_NANOS: u64 = 50_000_000;

/// So many quick aborts of gRPC calls count as one, because healthy clients cancel hundreds of calls at once. Pods get no
/// more of them, because each also counts as a late abort.
const GRPC_CALLS_PER_ABORT: u64 = 8;

/// A connection's streams.
pub(super) struct Streams {
    /// Streams whose request is being handled or whose response body is being sent.
    pub open: AtomicUsize,
    /// When a stream last ended, in nanoseconds of the context's clock.
    pub last: AtomicU64,
    /// For requests that are aborted within [`MIN_DEADLINE_NANOS`].
    quick_aborts: AbortBudget,
    late_aborts: AbortBudget,
    /// Cancelled when the budget of quick aborts is used up.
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
            quick_aborts: AbortBudget::default(),
            late_aborts: AbortBudget::default(),
            abused: CancellationToken::new(),
            uploading: Arc::default(),
        })
    }

    /// Records a request that has ended without a response, `age` after it began.
    fn record_abort(&self, now: u64, age: u64, is_delayed: bool, is_grpc: bool) {
        let is_quick = age < MIN_DEADLINE_NANOS;
        if is_quick {
            self.quick_aborts.spend(now, ABORT_REFILL_NANOS / if is_grpc { GRPC_CALLS_PER_ABORT } else { 1 });
            if self.quick_aborts.overdrawn_for(now) > 0 {
                self.abused.cancel();
            }
        }
        if !is_delayed && (is_grpc || !is_quick) {
            self.late_aborts.spend(now, ABORT_REFILL_NANOS);
        }
    }
}

/// A budget of [`MAX_ABORTED`] requests, as the time at which it is full again. Times are nanoseconds of the context's clock.
#[derive(Default)]
struct AbortBudget(AtomicU64);

impl AbortBudget {
    fn earn(&self) {
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |at| at.checked_sub(ABORT_REFILL_NANOS));
    }

    fn spend(&self, now: u64, cost: u64) {
        // All streams of a connection run on one thread.
        self.0.store(self.0.load(Ordering::Relaxed).max(now) + cost, Ordering::Relaxed);
    }

    fn overdrawn_for(&self, now: u64) -> u64 {
        self.0.load(Ordering::Relaxed).saturating_sub(now + MAX_ABORTED * ABORT_REFILL_NANOS)
    }
}

/// Counts a stream as open until dropped.
pub(super) struct OpenStream {
    streams: Arc<Streams>,
    pub(super) worker: Arc<Worker>,
    began: u64,
    /// The request waits for the budget of late aborts, so no pod has it.
    is_delayed: bool,
    pub(super) is_grpc: bool,
    answered: bool,
}

impl OpenStream {
    /// Counts a new stream.
    pub(super) fn new(streams: &Arc<Streams>, worker: &Arc<Worker>) -> Self {
        streams.open.fetch_add(1, Ordering::Relaxed);
        let began = worker.local.context().clock.now();
        OpenStream {
            streams: Arc::clone(streams),
            worker: Arc::clone(worker),
            began,
            is_delayed: false,
            is_grpc: false,
            answered: false,
        }
    }

    /// Waits while the budget of late aborts is overdrawn, which [`MAX_STREAMS`] bounds to about half a second.
    pub(super) async fn wait_for_budget(&mut self) {
        let delay = self.streams.late_aborts.overdrawn_for(self.began);
        if delay > 0 {
            self.is_delayed = true;
            Box::pin(tokio::time::sleep(Duration::from_nanos(delay))).await;
            self.is_delayed = false;
        }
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
            self.streams.quick_aborts.earn();
            self.streams.late_aborts.earn();
        } else {
            self.streams.record_abort(now, now.saturating_sub(self.began), self.is_delayed, self.is_grpc);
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
        let abort = |now| streams.record_abort(now, 0, false, false);
        (0..MAX_ABORTED).for_each(|_| abort(0));
        streams.quick_aborts.earn();
        abort(0);
        abort(ABORT_REFILL_NANOS);
        assert!(!streams.abused.is_cancelled());
        abort(ABORT_REFILL_NANOS);
        assert!(streams.abused.is_cancelled());
    }

    #[test]
    fn late_aborts_delay_requests_unless_they_have_reached_no_pod() {
        let streams = Streams::new(0);
        for is_delayed in [false, true] {
            (0..MAX_ABORTED + 3).for_each(|_| streams.record_abort(0, MIN_DEADLINE_NANOS, is_delayed, false));
            assert_eq!(streams.late_aborts.overdrawn_for(0), 3 * ABORT_REFILL_NANOS);
        }
        assert!(!streams.abused.is_cancelled());
    }
}
