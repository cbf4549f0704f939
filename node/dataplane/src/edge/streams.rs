//! Tracks the streams of one HTTP/2 or HTTP/3 connection, for the idle timeout and to detect floods of aborted
//! requests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use meshgate_http::upload::UploadMeter;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::stats::count;
use super::worker::Worker;

/// Maximum concurrent streams on a connection.
pub(super) const MAX_STREAMS: u32 = 100;

/// Requests that may be aborted before their response. Each request that gets a response earns one back.
///
/// A client can also provoke the server into resetting a stream (MadeYouReset, CVE-2025-8671), which drops the request
/// just the same. So all aborted requests are counted, whichever side reset them.
const MAX_ABORTED: i64 = 256;

/// A connection's streams.
pub(super) struct Streams {
    /// Streams whose request is being handled or whose response body is being sent.
    pub open: AtomicUsize,
    /// When a stream last ended, in nanoseconds of the context's clock.
    pub last: AtomicU64,
    /// The remaining budget of aborted requests.
    abort_budget: AtomicI64,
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
            abort_budget: AtomicI64::new(MAX_ABORTED),
            abused: CancellationToken::new(),
            uploading: Arc::default(),
        })
    }

    fn ended(&self, answered: bool) {
        if answered {
            let _ = self
                .abort_budget
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| (left < MAX_ABORTED).then_some(left + 1));
        } else if self.abort_budget.fetch_sub(1, Ordering::Relaxed) <= 1 {
            self.abused.cancel();
        }
    }
}

/// Counts a stream as open until dropped.
pub(super) struct OpenStream {
    streams: Arc<Streams>,
    pub(super) worker: Arc<Worker>,
    answered: bool,
}

impl OpenStream {
    /// Counts a new stream.
    pub(super) fn new(streams: &Arc<Streams>, worker: &Arc<Worker>) -> Self {
        streams.open.fetch_add(1, Ordering::Relaxed);
        OpenStream { streams: Arc::clone(streams), worker: Arc::clone(worker), answered: false }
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
        self.streams.last.store(self.worker.local.context().clock.now(), Ordering::Relaxed);
        self.streams.ended(self.answered);
    }
}

/// Counts a connection that is [`Streams::abused`], and returns the error that ends it.
pub(super) fn flooded(worker: &Worker) -> io::Result<()> {
    count(&worker.stats.floods);
    Err(io::Error::other("too many requests were aborted before their response"))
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
