//! Merges the distinct calls that all peers see, and remembers every gap in their watches.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use meshgate_dataplane::proxy::watch::MAX_GROUPS;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::DetailedWatchResponse;
use prost::Message;
use tokio::sync::mpsc;

use super::local::REPORT_INTERVAL;
use super::peers::STALL_TIMEOUT;
use super::view::{Coverage, View};

/// The largest call that is accepted from a peer.
const MAX_CALL_BYTES: usize = 4 * 1024;

const INTERRUPTED: &str = "did not watch all the time";

/// The view of one `policy suggest`.
#[derive(Default)]
pub(super) struct Calls {
    /// The time of the first tick.
    started: Option<Instant>,
    /// They wait until the viewer takes them.
    pending: HashSet<pb::ObservedCall>,
    truncated: bool,
    /// When each peer last sent something.
    heard: BTreeMap<String, Instant>,
    /// The first problem of each peer.
    missing: BTreeMap<String, String>,
}

impl View for Calls {
    type Response = pb::WatchCallsResponse;

    const FIRST_TICK: Duration = Duration::ZERO;
    const TICK: Duration = REPORT_INTERVAL;
    const QUEUE: usize = 2;
    const IS_LOSSLESS: bool = true;

    fn accept(&mut self, node: &NodeName, response: impl Into<DetailedWatchResponse>) {
        let response = response.into();
        // Each watch begins with an empty response. A peer can fail and return between two ticks.
        if self.started.is_some() && response == DetailedWatchResponse::default() {
            self.missing.entry(node.to_string()).or_insert_with(|| INTERRUPTED.to_owned());
        }
        self.heard.insert(node.to_string(), Instant::now());
        self.truncated |= response.base.is_some_and(|base| base.truncated);
        for call in response.calls {
            if self.pending.len() < MAX_GROUPS && call.encoded_len() <= MAX_CALL_BYTES {
                self.pending.insert(call);
            } else {
                self.truncated |= !self.pending.contains(&call);
            }
        }
    }

    fn tick(&mut self, coverage: Coverage, viewer: &mpsc::Sender<pb::WatchCallsResponse>) {
        let started = *self.started.get_or_insert_with(Instant::now);
        let (missing, nodes) = coverage;
        for pb::MissingNode { node, problem } in missing {
            self.missing.entry(node).or_insert(problem);
        }
        // A peer that has left the mesh is not in the coverage.
        for (node, _) in self.heard.iter().filter(|(_, at)| at.elapsed() > STALL_TIMEOUT) {
            self.missing.entry(node.clone()).or_insert_with(|| INTERRUPTED.to_owned());
        }
        self.heard.retain(|node, _| !self.missing.contains_key(node));
        let Ok(permit) = viewer.try_reserve() else { return };
        let covered =
            self.heard.values().copied().min().unwrap_or_else(Instant::now).saturating_duration_since(started);
        let mut response = pb::WatchCallsResponse::default();
        response.calls = self.pending.drain().collect();
        response.missing =
            self.missing.clone().into_iter().map(|(node, problem)| pb::MissingNode { node, problem }).collect();
        response.nodes = nodes;
        response.truncated = self.truncated;
        response.covered_ms = u64::try_from(covered.as_millis()).unwrap_or(u64::MAX);
        permit.send(response);
    }
}
