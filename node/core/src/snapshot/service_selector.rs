//! The pods that a Service selects. They are known before an EndpointSlice lists them.

use serde::{Deserialize, Serialize};

use super::{LabelSelector, Transport, Workload};

/// A Service's `selector`, with the `targetPort` of each TCP port.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceSelector {
    /// Selects pods of the Service's namespace.
    pub labels: LabelSelector,
    /// Each with the Service's port.
    pub target_ports: Vec<(u16, PodPort)>,
}

/// A port of the selected pods.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PodPort {
    /// The same in every pod.
    Number(u16),
    /// The container port with this name.
    Name(String),
}

impl ServiceSelector {
    /// A selector from its parts.
    pub fn new(labels: LabelSelector, target_ports: Vec<(u16, PodPort)>) -> Self {
        ServiceSelector { labels, target_ports }
    }

    /// Whether any TCP port of the Service leads to this port of a selected pod.
    pub fn leads_to(&self, pod: &Workload, port: u16) -> bool {
        self.target_ports.iter().any(|(service_port, _)| self.port_of(pod, *service_port) == Some(port))
    }

    /// The port of a selected pod to which a TCP port of the Service leads.
    pub(crate) fn port_of(&self, pod: &Workload, service_port: u16) -> Option<u16> {
        match &self.target_ports.iter().find(|(port, _)| *port == service_port)?.1 {
            PodPort::Number(number) => Some(*number),
            PodPort::Name(name) => {
                pod.ports.iter().find(|it| it.name == *name && it.transport == Transport::Tcp).map(|it| it.port)
            }
        }
    }
}
