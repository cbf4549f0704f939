//! The enrolled pods that are a Service's endpoints, or will be once an EndpointSlice lists them.

use std::net::SocketAddr;

use super::Table;
use super::shared::SharedMap;
use crate::snapshot::{Key, ServiceSelector};

pub(super) type SelectedPods = SharedMap<Key, ()>;

impl Table {
    /// Whether an enrolled pod can become an endpoint of a Service. Without a selector, any of its namespace can.
    pub fn may_select_enrolled_pod(&self, service: &Key) -> bool {
        let selector = self.selector_of(service);
        self.mesh
            .enrolled_in(&service.namespace)
            .any(|(_, pod)| selector.is_none_or(|it| it.labels.selects(&pod.labels)))
    }

    /// Whether a pod is enrolled, and a Service selects it.
    pub(super) fn selects_pod(&self, service: &Key, pod: &Key) -> bool {
        let Some(selector) = self.selector_of(service).filter(|_| service.namespace == pod.namespace) else {
            return false;
        };
        self.mesh.enrolled_pod(pod).is_some_and(|pod| selector.labels.selects(&pod.labels))
    }

    /// The enrolled pods that a Service selects. With those from before an update, only the `changed` pods are tested.
    pub(super) fn select_pods(&self, service: &Key, before: Option<&SelectedPods>, changed: &[&Key]) -> SelectedPods {
        if self.selector_of(service).is_none() {
            return SelectedPods::default();
        }
        let before = before.filter(|_| !changed.contains(&service));
        let to_test = match before {
            Some(_) => Vec::from_iter(changed.iter().copied().filter(|key| key.namespace == service.namespace)),
            None => self.mesh.enrolled_in(&service.namespace).map(|(key, _)| key).collect(),
        };
        let mut selected = before.cloned().unwrap_or_default();
        for key in to_test {
            selected.set(key.clone(), self.selects_pod(service, key).then_some(()));
        }
        selected
    }

    /// The addresses of those pods to which a TCP port of the Service leads, each with its node.
    pub(super) fn selected_addresses(&self, service: &Key, port: u16, pods: &SelectedPods) -> Vec<(SocketAddr, &str)> {
        let mut found = Vec::new();
        for (key, pod) in pods.iter().filter_map(|(key, ())| Some((key, self.mesh.enrolled_pod(key)?))) {
            let Some(port) = self.selector_of(service).and_then(|it| it.port_of(pod, port)) else { continue };
            // A newer pod may have taken the address.
            let own = pod.addresses.iter().filter(|it| self.workload(**it).is_some_and(|(owner, _)| owner == key));
            found.extend(own.map(|address| (SocketAddr::new(*address, port), pod.node.as_str())));
        }
        found
    }

    /// The selectors of a namespace's Services. They are published only with the ambient mesh. It scans all Services.
    pub fn service_selectors(&self, namespace: &str) -> Vec<(&Key, &ServiceSelector)> {
        self.exposed.selectors().filter(|(service, _)| *service.namespace == *namespace).collect()
    }

    /// Whether two ports of Services are known to lead to common pods, before any pod exists.
    pub(super) fn share_future_pods(&self, one: (&Key, u16), other: (&Key, u16)) -> bool {
        let selectors = self.selector_of(one.0).zip(self.selector_of(other.0));
        one == other
            || one.0.namespace == other.0.namespace
                && selectors.is_some_and(|(own, others)| own.shares_pods(one.1, others, other.1))
    }

    pub(super) fn selector_of(&self, service: &Key) -> Option<&ServiceSelector> {
        self.exposed.service(service)?.selector.as_deref()
    }
}
