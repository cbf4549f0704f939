//! Remembers the enrolled pods that have just left the table.
//!
//! Their last datagrams may still wait for the peer on their node. Both peers of such a flow then need the pod, for its
//! identity, its mode and the policies that select it.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use meshgate_core::table::{PodRecord, Table};
use meshgate_http::relay::LAST_DATAGRAMS;

use super::view::View;

/// The most pods that are remembered. The oldest go first.
const MAX_PODS: usize = 4096;

struct RemovedPod {
    pod: PodRecord,
    removed: Instant,
    /// The current table with this pod, once that was needed.
    restored: Option<Arc<View>>,
}

#[derive(Default)]
pub(super) struct RemovedPods(VecDeque<RemovedPod>);

impl RemovedPods {
    /// Records the change from one table to the next.
    pub(super) fn update(&mut self, before: &Table, after: &Table, now: Instant) {
        self.0.iter_mut().for_each(|it| it.restored = None);
        let missing = before.population().missing_from(&after.population());
        let enrolled = missing.into_iter().filter(|pod| pod.workload().is_some_and(|it| it.mesh.mode.is_enrolled()));
        self.0.extend(enrolled.map(|pod| RemovedPod { pod, removed: now, restored: None }));
        let expired = self.0.len() - self.recent(now).count();
        self.0.drain(..expired.max(self.0.len().saturating_sub(MAX_PODS)));
    }

    /// `table`, which must be the latest, with the pod that had an address last.
    pub(super) fn restore(&mut self, table: &Table, address: IpAddr, now: Instant) -> Option<Arc<View>> {
        let had_address = |it: &&mut RemovedPod| it.pod.workload().is_some_and(|pod| pod.addresses.contains(&address));
        let RemovedPod { pod, restored, .. } = self.recent(now).find(had_address)?;
        Some(Arc::clone(restored.get_or_insert_with(|| Arc::new(View::new(Arc::new(table.with_pod(pod)))))))
    }

    /// The pods that are still remembered, the latest first.
    fn recent(&mut self, now: Instant) -> impl Iterator<Item = &mut RemovedPod> {
        self.0.iter_mut().rev().take_while(move |it| now - it.removed < LAST_DATAGRAMS)
    }
}
