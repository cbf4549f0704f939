//! The Services whose traffic waits for an endpoint, and the use of those whose workloads may sleep.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::Table;
use crate::balance::EndpointState;
use crate::sleep::SleepState;
use crate::snapshot::Key;

/// What this peer has sent to the endpoints of a Service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceUse {
    /// Changes with every request, connection or flow that begins, and when an endpoint that had any goes.
    fingerprint: u64,
    /// A request, connection or flow is open.
    is_open: bool,
}

impl ServiceUse {
    /// Whether there may have been any traffic since an `earlier` reading.
    pub fn follows_traffic(self, earlier: ServiceUse) -> bool {
        self.is_open || self != earlier
    }
}

impl Table {
    /// How long traffic waits for an endpoint of a Service, if it does.
    pub fn endpoint_wait(&self, service: &Key) -> Option<Duration> {
        self.services.resource(service)?.endpoint_wait
    }

    /// The state of a Service's workloads, if one of them may sleep.
    pub fn sleep_state(&self, service: &Key) -> Option<SleepState> {
        self.services.resource(service)?.sleep
    }

    /// The Services with a workload that may sleep, in no order.
    pub fn services_that_may_sleep(&self) -> impl Iterator<Item = &Key> {
        self.services.may_sleep.iter().map(|(service, ())| service)
    }

    /// Reads the counters of a Service's endpoints, whether or not they are ready.
    pub fn service_use(&self, service: &Key) -> ServiceUse {
        let mut total = ServiceUse::default();
        for state in self.services.states(service).chain(self.datagrams.states(service)) {
            // The state's memory address tells it from that of a pod that has replaced its pod.
            let identity = Arc::as_ptr(state) as u64 | 1;
            total.fingerprint = total.fingerprint.wrapping_add(identity.wrapping_mul(state.begun().into()));
            total.is_open |= state.in_flight.load(std::sync::atomic::Ordering::Relaxed) > 0;
        }
        total
    }

    /// The state in which a connection to a pod's address must be counted, because the pod may otherwise be put to sleep.
    pub fn state_of_sleeper(&self, address: SocketAddr) -> Option<&Arc<EndpointState>> {
        if self.services.may_sleep.is_empty() {
            return None;
        }
        let node = &self.workload(address.ip())?.1.node;
        let may_sleep = self.services.listed_by(node, address).any(|service| self.sleep_state(service).is_some());
        self.services.state_at(node, address).filter(|_| may_sleep)
    }
}
