//! Live views of this peer's traffic: single events for `meshctl tap`, counts for `meshctl top`, and distinct calls for
//! `meshctl policy suggest`.
//!
//! While no session is open, a request only loads one atomic. Otherwise it describes itself as an `Observation` of
//! borrowed values. Names are formatted only for events that pass a filter and its rate limit, and for counts when a
//! session collects them.

mod calls;
mod counts;
mod filter;
mod interest;
mod observation;
mod pod_group;
mod sessions;
mod tap;
mod top;

use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use meshgate_core::snapshot::Protocol;
use meshgate_core::table::Table;
use meshgate_proto::admin as pb;

pub use calls::CallsSession;
use calls::Direction;
pub(crate) use calls::{Call, CallProtocol, OpenCalls};
pub use counts::Counts;
pub use filter::TapFilter;
pub(crate) use interest::Interest;
use interest::SharedInterest;
pub(crate) use observation::{Observation, Stage};
pub use tap::{MAX_TAP_RATE, RateLimit, TapSession};
pub use top::{BACKEND_GROUPING, GROUPINGS, MAX_GROUPS, TopSession};

/// The open sessions of a peer. Clones share them.
#[derive(Clone, Default)]
pub struct TrafficWatch {
    interest: Arc<SharedInterest>,
    taps: Arc<tap::Taps>,
    tops: Arc<top::Tops>,
    calls: Arc<calls::Calls>,
}

impl TrafficWatch {
    /// Starts to queue at most `rate` matching events a second. Returns `None` if too many taps are open.
    pub fn tap(&self, filter: TapFilter, rate: u32) -> Option<TapSession> {
        self.taps.open(&self.interest, filter, rate)
    }

    /// Starts to count traffic in the requested groupings. Returns `None` if too many such sessions are open.
    pub fn top(&self, request: &pb::TopRequest) -> Option<TopSession> {
        self.top_detailed(request, false)
    }

    /// Like [`TrafficWatch::top`]. With `backends`, it also counts in [`BACKEND_GROUPING`].
    pub fn top_detailed(&self, request: &pb::TopRequest, backends: bool) -> Option<TopSession> {
        self.tops.open(&self.interest, request, backends)
    }

    /// Starts to collect who calls the pods of a namespace. Returns `None` if too many such sessions are open.
    pub fn calls(&self, namespace: &str) -> Option<CallsSession> {
        self.calls.open(&self.interest, namespace, Direction::Inbound)
    }

    /// Starts to collect what EgressPolicies let the pods of a namespace reach. Returns `None` if too many such sessions
    /// are open.
    pub fn outside_calls(&self, namespace: &str) -> Option<CallsSession> {
        self.calls.open(&self.interest, namespace, Direction::Outside)
    }

    /// Registers the long-lived traffic of one worker thread.
    pub(crate) fn add_open_calls(&self, open: Weak<dyn OpenCalls>, table: &Arc<ArcSwap<Table>>) {
        self.calls.add_thread(open, table);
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

    /// Notes a call that policies have allowed.
    #[cold]
    pub(crate) fn record_call(&self, call: Call<'_>, table: &Table) {
        self.watch.calls.offer(call, table);
    }

    /// Notes a further name that a call out of the cluster may have been meant for.
    #[cold]
    pub(crate) fn record_outside_call(&self, call: Call<'_>, host: &str, table: &Table) {
        self.watch.calls.offer_outside(call, host, table);
    }

    /// Counts the traffic for top, and offers it to the taps if `tappable` is set.
    pub(crate) fn record(&self, seen: &Observation<'_>, tappable: bool) {
        let (interest, table) = (self.interest(), self.shard.table.load());
        if let Some(nanos) = seen.latency().filter(|_| interest.top()) {
            self.shard.count(seen, nanos, &table);
        }
        if let Some(to) = seen.endpoint.filter(|_| interest.calls()) {
            let protocol = if seen.protocol == Protocol::Udp.name() { CallProtocol::Udp } else { CallProtocol::Tcp };
            let call = Call { gateway: seen.gateway, client: seen.client, to, protocol };
            if seen.stage == Stage::Opened {
                self.record_call(call, &table);
            } else if seen.stage.has_left_cluster() {
                self.watch.calls.offer_outside(call, seen.host, &table);
            }
        }
        if tappable && interest.tap() {
            self.watch.taps.offer(seen, &self.shard.node, &table);
        }
    }
}

#[cfg(test)]
mod tests;
