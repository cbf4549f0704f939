//! Remembers the enrolled pods that have just left the table.
//!
//! Their last datagrams may still wait for the peer on their node. Both peers of such a flow then need the pod, for its
//! identity, its mode and the policies that select it.

use std::collections::VecDeque;
use std::time::Instant;

use meshgate_core::table::{PodRecord, Table};
use meshgate_http::relay::LAST_DATAGRAMS;

/// The most pods that are remembered. The oldest go first.
const MAX_PODS: usize = 4096;

#[derive(Debug)]
struct RemovedPod {
    pod: PodRecord,
    removed: Instant,
}

#[derive(Debug, Default)]
pub(super) struct RemovedPods(VecDeque<RemovedPod>);

impl RemovedPods {
    /// Records the change from one table to the next.
    pub(super) fn update(&mut self, before: &Table, after: &Table, now: Instant) {
        let missing = before.population().missing_from(&after.population());
        let enrolled = missing.into_iter().filter(|pod| pod.workload().is_some_and(|it| it.mesh.mode.is_enrolled()));
        self.0.extend(enrolled.map(|pod| RemovedPod { pod, removed: now }));
        let expired = self.0.len() - self.recent(now).count();
        self.0.drain(..expired.max(self.0.len().saturating_sub(MAX_PODS)));
    }

    /// The pods that are still remembered, the latest first.
    pub(super) fn recent(&self, now: Instant) -> impl Iterator<Item = &PodRecord> {
        self.0.iter().rev().take_while(move |it| now - it.removed < LAST_DATAGRAMS).map(|it| &it.pod)
    }
}
