//! The streams of one connection of HTTP/2 or HTTP/3: how many are in use, and how many were asked for in vain.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::stats::count;
use super::worker::Worker;

/// Streams at the same time on a connection.
pub(super) const MAX_STREAMS: u32 = 100;

/// Windows, in bytes: of a stream, of a connection.
pub(super) const WINDOWS: (u32, u32) = (64 * 1024, 1024 * 1024);

/// Requests that may break off before they were answered, beyond those that were. Who is reset by
/// an error of its own making (MadeYouReset, CVE-2025-8671) has its request dropped as well, so that
/// nothing but the number of requests begun tells it from a client.
const IN_VAIN: i64 = 256;

/// A connection's streams.
pub struct Streams {
    /// In use: a request is answered, or its answer's body is sent.
    pub open: AtomicUsize,
    /// When one was last in use, in nanoseconds of the context's clock.
    pub last: AtomicU64,
    /// Requests that may still break off.
    patience: AtomicI64,
    /// Too many have.
    pub abused: CancellationToken,
}

impl Streams {
    /// Of a connection that begins now.
    pub fn new(now: u64) -> Arc<Self> {
        Arc::new(Streams {
            open: AtomicUsize::new(0),
            last: AtomicU64::new(now),
            patience: AtomicI64::new(IN_VAIN),
            abused: CancellationToken::new(),
        })
    }

    fn ended(&self, answered: bool) {
        if answered {
            let _ = self
                .patience
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| (left < IN_VAIN).then_some(left + 1));
        } else if self.patience.fetch_sub(1, Ordering::Relaxed) <= 1 {
            self.abused.cancel();
        }
    }
}

/// A stream in use.
pub struct Busy {
    streams: Arc<Streams>,
    pub(super) worker: Arc<Worker>,
    answered: bool,
}

impl Busy {
    /// One more.
    pub fn new(streams: &Arc<Streams>, worker: &Arc<Worker>) -> Self {
        streams.open.fetch_add(1, Ordering::Relaxed);
        Busy { streams: Arc::clone(streams), worker: Arc::clone(worker), answered: false }
    }

    /// It has its answer.
    pub fn answered(mut self) -> Self {
        self.answered = true;
        self
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.streams.open.fetch_sub(1, Ordering::Relaxed);
        self.streams.last.store(self.worker.local.context().clock.now(), Ordering::Relaxed);
        self.streams.ended(self.answered);
    }
}

/// Counts a connection that is [`Streams::abused`]; how it ends.
pub(super) fn flooded(worker: &Worker) -> io::Result<()> {
    count(&worker.stats.floods);
    Err(io::Error::other("too many requests broke off before they were answered"))
}

/// Ends once a connection has had no stream for as long as a connection may be idle.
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
