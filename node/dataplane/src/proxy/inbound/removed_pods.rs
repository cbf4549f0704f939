//! Remembers the enrolled pods that have just left the table.
//!
//! Their last datagrams may still wait for the peer on their node, which then opens a flow in the name of a pod that
//! this peer no longer has.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Instant;

use meshgate_core::snapshot::{Key, Workload};
use meshgate_core::table::{PodSet, Table};
use meshgate_http::relay::LAST_DATAGRAMS;
use meshgate_identity::{Account, NodeName};
use meshgate_tunnel::{StreamHeader, StreamPrincipal};
use parking_lot::Mutex;

/// The most pods that are remembered. The oldest go first.
const MAX_PODS: usize = 4096;

#[derive(Clone, Debug)]
pub(super) struct RemovedPod {
    pub key: Key,
    pub workload: Workload,
    removed: Instant,
}

#[derive(Debug)]
pub(super) struct RemovedPods(Mutex<State>);

#[derive(Debug)]
struct State {
    published: PodSet,
    removed: VecDeque<RemovedPod>,
}

impl RemovedPods {
    pub(super) fn new(table: &Table) -> Self {
        RemovedPods(Mutex::new(State { published: table.population(), removed: VecDeque::new() }))
    }

    pub(super) fn apply_table(&self, table: &Table, now: Instant) {
        let State { published, removed } = &mut *self.0.lock();
        let before = std::mem::replace(published, table.population());
        for (key, workload) in before.missing_from(published).filter(|(_, pod)| pod.mesh.mode.is_enrolled()) {
            removed.push_back(RemovedPod { key: key.clone(), workload: workload.clone(), removed: now });
        }
        let expired = removed.partition_point(|pod| now - pod.removed >= LAST_DATAGRAMS);
        removed.drain(..expired.max(removed.len().saturating_sub(MAX_PODS)));
    }

    /// The pod in whose name `peer` opens a stream, if it ran there and no other pod has its address.
    pub(super) fn source(&self, table: &Table, peer: &NodeName, header: &StreamHeader) -> Option<RemovedPod> {
        let StreamPrincipal::Pod(account) = &header.speaker else { return None };
        let pod = self.last_at(table, header.client.ip(), Instant::now())?;
        let has_account = Account::new(&pod.key.namespace, &pod.workload.service_account) == *account;
        (has_account && *pod.workload.node == *peer.0).then_some(pod)
    }

    fn last_at(&self, table: &Table, address: IpAddr, now: Instant) -> Option<RemovedPod> {
        if table.workload(address).is_some() {
            return None;
        }
        self.apply_table(table, now);
        self.0.lock().removed.iter().rfind(|pod| pod.workload.addresses.contains(&address)).cloned()
    }
}
