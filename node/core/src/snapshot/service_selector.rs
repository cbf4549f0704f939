//! The pods that a Service selects. They are known before an EndpointSlice lists them.

use serde::{Deserialize, Serialize};

use super::{LabelRequirement, LabelSelector, Transport, Workload};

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

    /// Whether a port of this Service and a port of an `other` are known to lead to common pods, before any pod exists. That
    /// is so if their target ports are equal, and one selector has all the requirements of the other.
    pub(crate) fn shares_pods(&self, port: u16, other: &ServiceSelector, other_port: u16) -> bool {
        let [own, others] = [self, other].map(|it| &it.labels.requirements);
        self.target_of(port).is_some_and(|target| other.target_of(other_port) == Some(target))
            && (own.iter().all(|it| others.contains(it)) || others.iter().all(|it| own.contains(it)))
    }

    /// Whether the labels that the Service demands of its pods keep another selector from matching any of them.
    pub(crate) fn rules_out(&self, other: &LabelSelector) -> bool {
        let demanded = |name: &str| {
            self.labels.requirements.iter().find_map(|requirement| match requirement {
                LabelRequirement::In(own, values) if own == name && values.len() == 1 => values.first(),
                _ => None,
            })
        };
        other.requirements.iter().any(|requirement| match requirement {
            LabelRequirement::In(name, values) => demanded(name).is_some_and(|value| !values.contains(value)),
            LabelRequirement::NotIn(name, values) => demanded(name).is_some_and(|value| values.contains(value)),
            LabelRequirement::Exists(_) => false,
            LabelRequirement::DoesNotExist(name) => demanded(name).is_some(),
        })
    }

    fn target_of(&self, service_port: u16) -> Option<&PodPort> {
        self.target_ports.iter().find(|(port, _)| *port == service_port).map(|(_, target)| target)
    }

    /// The port of a selected pod to which a TCP port of the Service leads.
    pub(crate) fn port_of(&self, pod: &Workload, service_port: u16) -> Option<u16> {
        match self.target_of(service_port)? {
            PodPort::Number(number) => Some(*number),
            PodPort::Name(name) => {
                pod.ports.iter().find(|it| it.name == *name && it.transport == Transport::Tcp).map(|it| it.port)
            }
        }
    }
}
