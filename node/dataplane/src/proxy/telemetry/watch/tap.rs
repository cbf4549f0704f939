//! Taps: a filter, a rate limit and a bounded queue of events for each.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use meshgate_core::table::Table;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::{DetailedWatchResponse, WatchResponse};

use super::filter::TapFilter;
use super::interest::{SharedInterest, TAP};
use super::observation::Observation;
use super::sessions::Sessions;

/// The most events a second of one tap.
pub const MAX_TAP_RATE: u32 = 1_000;

/// The most events that wait in one tap: a whole burst.
const QUEUE: usize = MAX_TAP_RATE as usize;

/// Nanoseconds in a second.
const SECOND: u64 = 1_000_000_000;

/// A lock-free token bucket that holds one second's worth of tokens.
#[derive(Debug)]
pub struct RateLimit {
    /// Nanoseconds for each token.
    interval: u64,
    /// When the bucket will be full again.
    full_at: AtomicU64,
}

impl RateLimit {
    /// Allows `rate` events a second, but at least one and at most [`MAX_TAP_RATE`].
    pub fn new(rate: u32) -> Self {
        RateLimit { interval: SECOND / u64::from(rate.clamp(1, MAX_TAP_RATE)), full_at: AtomicU64::new(0) }
    }

    /// Takes a token if there is one. `now` is in nanoseconds of a monotonic clock.
    pub fn take(&self, now: u64) -> bool {
        let taken = |full_at: u64| Some(full_at.max(now) + self.interval).filter(|later| *later <= now + SECOND);
        self.full_at.try_update(Ordering::Relaxed, Ordering::Relaxed, taken).is_ok()
    }
}

/// The open taps of a peer.
#[derive(Default)]
pub(super) struct Taps {
    open: Sessions<Tap, TAP>,
}

struct Event {
    base: pb::TapEvent,
    details: pb::TapEventDetails,
}

struct Tap {
    filter: TapFilter,
    limit: RateLimit,
    queue: SyncSender<Box<Event>>,
    dropped: AtomicU64,
}

impl Taps {
    pub(super) fn open(
        self: &Arc<Self>,
        interest: &Arc<SharedInterest>,
        filter: TapFilter,
        rate: u32,
    ) -> Option<TapSession> {
        let (queue, events) = sync_channel(QUEUE);
        let tap = Tap { filter, limit: RateLimit::new(rate), queue, dropped: AtomicU64::new(0) };
        let tap = self.open.add(tap, interest)?;
        Some(TapSession { taps: Arc::clone(self), interest: Arc::clone(interest), tap, events })
    }

    /// Queues an event for each tap that wants it. The filter comes first, so that other traffic uses up no tokens.
    pub(super) fn offer(&self, seen: &Observation<'_>, node: &str, table: &Table) {
        let event = || Box::new(Event { base: seen.event(node, table), details: seen.details() });
        let open = self.open.load();
        for tap in open.iter().filter(|tap| tap.filter.matches(seen, table)) {
            if !tap.limit.take(seen.now) || tap.queue.try_send(event()).is_err() {
                tap.dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// An open tap. Dropping it closes the tap.
pub struct TapSession {
    taps: Arc<Taps>,
    interest: Arc<SharedInterest>,
    tap: Arc<Tap>,
    events: Receiver<Box<Event>>,
}

impl TapSession {
    /// Takes the queued events, and the number that were dropped since the last call. The caller polls, so that a
    /// request never has to wake it.
    pub fn take(&mut self) -> (Vec<pb::TapEvent>, u64) {
        let taken = self.take_detailed().base.unwrap_or_default();
        (taken.events, taken.dropped)
    }

    /// Like [`TapSession::take`], with the details of each event.
    pub fn take_detailed(&mut self) -> DetailedWatchResponse {
        let (events, details) = self.events.try_iter().take(QUEUE).map(|event| (event.base, event.details)).unzip();
        let dropped = self.tap.dropped.swap(0, Ordering::Relaxed);
        let mut response = DetailedWatchResponse::from(WatchResponse { events, dropped, ..WatchResponse::default() });
        response.details = details;
        response
    }
}

impl Drop for TapSession {
    fn drop(&mut self) {
        self.taps.open.remove(&self.tap, &self.interest);
    }
}
