//! Tracks the streams of one HTTP/2 or HTTP/3 connection, for the idle timeout and to detect floods of aborted
//! requests, and reports the limits that clients reach.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use http::{Method, request};
use meshgate_http::upload::UploadMeter;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::stats::count;
use super::stream_slots::INCLUDED_STREAMS;
use super::worker::Worker;
use crate::proxy::GrpcProtocol;
use crate::proxy::metrics::ClientLimit;

/// Failed streams after which a connection gets a graceful GOAWAY, so that its client moves to a new one and loses no
/// request. The codecs never forget them: h2 counts them towards a limit, quinn keeps an entry for each stream that this
/// side resets, and h3 for each stream whose head is never read.
pub(super) const MAX_FAILED_STREAMS: usize = 4_096;

/// Requests that may be aborted before their response. More delay further requests. Each response earns one back, and so
/// does time.
///
/// A client can also provoke the server into resetting a stream (MadeYouReset, CVE-2025-8671), which drops the request
/// just the same. So aborted requests are counted, whichever side reset them.
const MAX_ABORTED: u64 = 256;

/// Requests that may be aborted within [`MIN_DEADLINE_NANOS`]. More close the connection.
const MAX_QUICK_ABORTS: u64 = 512;

/// Requests that a client may cancel within [`MIN_DEADLINE_NANOS`] while they wait for the budget of aborts. More close the
/// connection. After a lost packet, all of a healthy client's streams can arrive together with their cancellations.
const MAX_WITHDRAWN: u64 = 4_096;

/// The time that earns one aborted request back.
const ABORT_REFILL_NANOS: u64 = 5_000_000;

/// A request that was open for this long may have run into a healthy client's deadline. Too many such aborts delay
/// further requests, and do not close the connection.
const MIN_DEADLINE_NANOS: u64 = 50_000_000;

/// So many quick aborts of a fan-out count as one, because a healthy client may cancel all of its streams at once. Each
/// still counts in full towards [`MAX_ABORTED`].
const FAN_OUT_PER_ABORT: u64 = 16;

/// A connection's streams.
pub(super) struct Streams {
    /// Streams whose request is being handled or whose response body is being sent.
    pub open: AtomicUsize,
    /// When a stream last ended, in nanoseconds of the context's clock.
    pub last: AtomicU64,
    /// For requests that are aborted within [`MIN_DEADLINE_NANOS`].
    quick_aborts: AbortBudget<MAX_QUICK_ABORTS>,
    /// For the quick aborts that [`MAX_WITHDRAWN`] limits.
    withdrawn: AbortBudget<MAX_WITHDRAWN>,
    /// For aborted requests that may have reached a pod.
    aborts: AbortBudget<MAX_ABORTED>,
    /// The requests that wait because `aborts` is overdrawn.
    delayed: AtomicU64,
    /// Cancelled when a budget of quick aborts is used up.
    pub abused: CancellationToken,
    /// Notified when a request body turns out to be large.
    pub uploading: Arc<Notify>,
    /// Each HTTP/3 upload holds a reference while it waits for its pod.
    pub waiting_uploads: Arc<()>,
}

impl Streams {
    /// Creates the state for a new connection.
    pub(super) fn new(now: u64) -> Arc<Self> {
        Arc::new(Streams {
            open: AtomicUsize::new(0),
            last: AtomicU64::new(now),
            quick_aborts: AbortBudget::default(),
            aborts: AbortBudget::default(),
            withdrawn: AbortBudget::default(),
            delayed: AtomicU64::new(0),
            abused: CancellationToken::new(),
            uploading: Arc::default(),
            waiting_uploads: Arc::default(),
        })
    }

    /// Records a request that has ended without a response.
    fn record_abort(&self, now: u64, request: &PendingRequest) {
        if now.saturating_sub(request.began) < MIN_DEADLINE_NANOS {
            if request.is_fan_out {
                self.quick_aborts.spend(now, ABORT_REFILL_NANOS / FAN_OUT_PER_ABORT);
            } else if request.is_withdrawn {
                self.withdrawn.spend(now, ABORT_REFILL_NANOS);
            } else {
                self.quick_aborts.spend(now, ABORT_REFILL_NANOS);
            }
            if self.quick_aborts.overdrawn_for(now) > 0 || self.withdrawn.overdrawn_for(now) > 0 {
                self.abused.cancel();
            }
        }
        if !request.is_delayed {
            self.aborts.spend(now, ABORT_REFILL_NANOS);
        }
    }
}

/// What decides the cost of aborting a request.
#[derive(Default)]
struct PendingRequest {
    began: u64,
    /// The request waits for the budget of aborts, so no pod has it.
    is_delayed: bool,
    /// The client has cancelled the request while it was delayed, possibly at a deadline.
    is_withdrawn: bool,
    /// The request is a gRPC call, or began while [`INCLUDED_STREAMS`] others were open.
    is_fan_out: bool,
}

/// A budget of `MAX` requests, as the time at which it is full again. Times are nanoseconds of the context's clock.
#[derive(Default)]
struct AbortBudget<const MAX: u64>(AtomicU64);

impl<const MAX: u64> AbortBudget<MAX> {
    fn earn(&self) {
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, |at| at.checked_sub(ABORT_REFILL_NANOS));
    }

    fn spend(&self, now: u64, cost: u64) {
        // All streams of a connection run on one thread.
        self.0.store(self.0.load(Ordering::Relaxed).max(now) + cost, Ordering::Relaxed);
    }

    fn overdrawn_for(&self, now: u64) -> u64 {
        self.0.load(Ordering::Relaxed).saturating_sub(now + MAX * ABORT_REFILL_NANOS)
    }
}

/// Counts a stream as open until dropped.
pub(super) struct OpenStream {
    streams: Arc<Streams>,
    pub(super) worker: Arc<Worker>,
    request: PendingRequest,
    answered: bool,
}

impl OpenStream {
    /// Counts a new stream.
    pub(super) fn new(streams: &Arc<Streams>, worker: &Arc<Worker>) -> Self {
        let is_fan_out = streams.open.fetch_add(1, Ordering::Relaxed) >= INCLUDED_STREAMS as usize;
        let began = worker.local.context().clock.now();
        OpenStream {
            streams: Arc::clone(streams),
            worker: Arc::clone(worker),
            request: PendingRequest { began, is_fan_out, ..PendingRequest::default() },
            answered: false,
        }
    }

    /// Records whether the request is a gRPC call.
    #[inline]
    pub(super) fn detect_grpc(&mut self, head: &request::Parts) {
        if head.method == Method::POST && GrpcProtocol::of(&head.headers).is_some() {
            self.request.is_fan_out = true;
        }
    }

    /// Ends a request that was reset during [`OpenStream::wait_for_budget`]. It is withdrawn if a deadline can explain
    /// the reset.
    pub(super) fn end_while_delayed(mut self, is_withdrawn: bool) {
        self.request.is_withdrawn = is_withdrawn;
    }

    /// While the budget of aborts is overdrawn, lets requests pass at the rate at which it refills. So a single request
    /// hardly waits, however large the debt is.
    pub(super) async fn wait_for_budget(&mut self) {
        let debt = self.streams.aborts.overdrawn_for(self.request.began);
        if debt > 0 {
            self.request.is_delayed = true;
            let position = self.streams.delayed.fetch_add(1, Ordering::Relaxed) + 1;
            Box::pin(tokio::time::sleep(Duration::from_nanos(debt.min(position * ABORT_REFILL_NANOS)))).await;
            self.end_delay();
        }
    }

    fn end_delay(&mut self) {
        if std::mem::take(&mut self.request.is_delayed) {
            self.streams.delayed.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// A meter for the request's body.
    pub(super) fn meter(&self) -> UploadMeter {
        UploadMeter::new(&self.streams.uploading)
    }

    /// A handle to [`Streams::waiting_uploads`].
    pub(super) fn waiting_uploads(&self) -> Weak<()> {
        Arc::downgrade(&self.streams.waiting_uploads)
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
            self.streams.aborts.earn();
        } else {
            self.streams.record_abort(now, &self.request);
            self.end_delay();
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
        let abort = |now| streams.record_abort(now, &PendingRequest { began: now, ..PendingRequest::default() });
        (0..MAX_QUICK_ABORTS).for_each(|_| abort(0));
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
            let request = PendingRequest { is_delayed, ..PendingRequest::default() };
            (0..MAX_ABORTED + 3).for_each(|_| streams.record_abort(MIN_DEADLINE_NANOS, &request));
            assert_eq!(streams.aborts.overdrawn_for(MIN_DEADLINE_NANOS), 3 * ABORT_REFILL_NANOS);
        }
        (0..4_000).for_each(|_| streams.record_abort(MIN_DEADLINE_NANOS, &PendingRequest::default()));
        assert_eq!(streams.aborts.overdrawn_for(MIN_DEADLINE_NANOS), 4_003 * ABORT_REFILL_NANOS);
        assert!(!streams.abused.is_cancelled());
    }
}
