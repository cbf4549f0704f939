//! Divides the peer's connections among enrolled pods and their workloads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::Key;
use meshgate_http::relay;
use meshgate_runtime::shares::{Owner, Share};
use tokio::sync::OwnedSemaphorePermit;

use super::bound::PodEntrance;
use super::worker::Worker;
use crate::proxy::ConnectionInfo;

/// The pods of a workload may hold this many times the connections that are free.
const WORKLOAD_RATIO: usize = 4;

/// A connection is charged for the client's socket and the server's, so that descriptors do not run out first.
pub(super) const SOCKETS: usize = 2;

/// Counts a connection against its pod and its workload until dropped.
pub(super) struct PodShare {
    _of_pod: OwnedSemaphorePermit,
    of_workload: Share,
}

impl PodShare {
    /// Returns `None` if the pod, its workload or the peer is at its limit.
    pub(super) fn take(entrance: &PodEntrance, worker: &Worker) -> Option<Self> {
        let PodEntrance { pod, room, shares, .. } = entrance;
        let of_pod = Arc::clone(room).try_acquire_owned().ok()?;
        // The clients of Gateways have the same limit.
        let used_elsewhere = worker.stats.active.load(Ordering::Relaxed).saturating_sub(shares.used());
        let of_workload = shares.take(SOCKETS, used_elsewhere, || vec![workload_of(pod, worker, WORKLOAD_RATIO)])?;
        Some(PodShare { _of_pod: of_pod, of_workload })
    }

    /// Records that the connection needs only the client's socket.
    pub(super) fn release_server_socket(&mut self) {
        self.of_workload.shrink_to(1);
    }
}

/// Whether a client may pause in an open request for as long as its server lets it. Its pod's share bounds what it holds,
/// and its end is noticed without a timeout, because its socket is on this node.
pub(super) fn allows_pauses(info: &ConnectionInfo, pod: Option<&PodEntrance>) -> bool {
    pod.is_some() && info.gateway.is_implicit_frontend()
}

/// How long an enrolled pod may take to begin a request's head, or to finish it. Even an implicit route has a limit: a server
/// cannot close the connections that its client has leaked, and they would use up the pod's share.
pub(super) fn head_timeout(frontend: &Key, configured: Duration) -> Duration {
    if frontend.is_implicit_frontend() { relay::IDLE } else { configured }
}

/// The pod's service account, as an owner that may hold `ratio` times what is free.
pub(super) fn workload_of(pod: &CapturedPod, worker: &Worker, ratio: usize) -> Owner {
    let table = worker.local.table();
    let workload = pod.addresses.iter().find_map(|address| table.workload(*address));
    Owner::new((&pod.key.namespace, workload.map(|(_, workload)| &workload.service_account)), ratio)
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Frontend;

    use super::*;

    #[test]
    fn only_an_implicit_route_waits_an_hour_for_a_head() {
        let frontend = |routes| Frontend { namespace: "shop", service: "cart", routes }.key();
        for configured in [10, 75, 7200].map(Duration::from_secs) {
            assert_eq!(head_timeout(&frontend("enrolled pods"), configured).as_secs(), 3600);
            assert_eq!(head_timeout(&frontend("shop"), configured), configured);
        }
    }
}
