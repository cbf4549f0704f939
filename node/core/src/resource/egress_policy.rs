//! An EgressPolicy in the form that peers evaluate.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::sanitize::Cidr;
use crate::snapshot::{LabelSelector, Transport, covers_host};

/// What the selected pods may reach outside the cluster. The default selects all pods of its namespace, and allows nothing.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct EgressPolicy {
    /// The pods in its namespace that it applies to.
    pub pods: LabelSelector,
    /// A destination is allowed if one of the rules matches.
    pub allow: Vec<EgressRule>,
    /// Audit mode: peers report what the policy would deny, and do not enforce it.
    pub audit: bool,
}

/// One entry of `allow`. It matches a destination that is among its hosts or in its networks, on one of its ports.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct EgressRule {
    /// DNS names in lower case. A leading `*.` stands for one or more labels.
    pub hosts: Vec<String>,
    /// Address ranges.
    pub networks: Vec<Cidr>,
    /// An empty list means all ports of TCP and UDP.
    pub ports: Vec<(Transport, RangeInclusive<u16>)>,
}

impl EgressRule {
    /// Whether it lists a host, which is in lower case and has no trailing dot.
    pub(crate) fn has_host(&self, host: &str) -> bool {
        self.hosts.iter().any(|pattern| covers_host(pattern, host))
    }

    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(address))
    }

    pub(crate) fn has_port(&self, transport: Transport, port: u16) -> bool {
        self.ports.is_empty() || self.ports.iter().any(|(of, ports)| *of == transport && ports.contains(&port))
    }
}
