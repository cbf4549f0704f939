//! Live views of this peer's traffic: single events for `meshctl tap`, and counts for `meshctl top`.
//!
//! While no session is open, a request only loads one atomic. Otherwise it describes itself as an `Observation` of
//! borrowed values. Names are formatted only for events that pass a filter and its rate limit, and for counts when a
//! session collects them.

mod counts;
mod filter;
mod interest;
mod observation;
mod tap;
mod top;

use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::table::Table;
use meshgate_proto::admin as pb;

pub use counts::Counts;
pub use filter::TapFilter;
pub(crate) use interest::Interest;
use interest::SharedInterest;
pub(crate) use observation::{Observation, Stage};
pub use tap::{MAX_TAP_RATE, RateLimit, TapSession};
pub use top::{GROUPINGS, MAX_GROUPS, TopSession};

/// The open sessions of a peer. Clones share them.
#[derive(Clone, Default)]
pub struct TrafficWatch {
    interest: Arc<SharedInterest>,
    taps: Arc<tap::Taps>,
    tops: Arc<top::Tops>,
}

impl TrafficWatch {
    /// Starts to queue at most `rate` matching events a second. Returns `None` if too many taps are open.
    pub fn tap(&self, filter: TapFilter, rate: u32) -> Option<TapSession> {
        self.taps.open(&self.interest, filter, rate)
    }

    /// Starts to count traffic in the requested groupings. Returns `None` if too many such sessions are open.
    pub fn top(&self, request: &pb::TopRequest) -> Option<TopSession> {
        self.tops.open(&self.interest, request)
    }

    /// Creates the recorder of one worker thread.
    pub(crate) fn recorder(&self, node: &Arc<str>, table: &Arc<ArcSwap<Table>>) -> Recorder {
        Recorder { watch: self.clone(), shard: self.tops.add_shard(node, table) }
    }
}

/// Passes one thread's traffic to the open sessions.
pub(crate) struct Recorder {
    watch: TrafficWatch,
    shard: Arc<top::Shard>,
}

impl Recorder {
    /// The kinds of session that are open.
    pub(crate) fn interest(&self) -> Interest {
        self.watch.interest.load()
    }

    /// Counts the traffic for top, and offers it to the taps if `tappable` is set.
    pub(crate) fn record(&self, seen: &Observation<'_>, tappable: bool) {
        let (interest, table) = (self.interest(), self.shard.table.load());
        if let Some(nanos) = seen.latency().filter(|_| interest.top()) {
            self.shard.count(seen, nanos, &table);
        }
        if tappable && interest.tap() {
            self.watch.taps.offer(seen, &self.shard.node, &table);
        }
    }
}

#[cfg(test)]
mod tests;
