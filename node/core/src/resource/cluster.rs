//! Services, pods, nodes and their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::EndpointPicker;
use crate::sanitize::Cidr;
use crate::sleep::SleepState;
use crate::snapshot::{
    ForeignPolicy, OutboundExclusion, RetryConstraint, ServiceExposure, ServicePort, ServiceSelector, SessionAffinity,
    TrafficDistribution, Workload,
};

/// A Service.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Service {
    /// Its TCP ports.
    pub ports: Vec<ServicePort>,
    /// Its UDP ports.
    pub udp: Vec<ServicePort>,
    /// Session affinity.
    pub affinity: SessionAffinity,
    /// Which endpoints are preferred.
    pub distribution: TrafficDistribution,
    /// `internalTrafficPolicy: Local`: traffic from within the cluster stays on its node.
    pub internal_local: bool,
    /// Its `clusterIPs`; empty for a headless Service.
    pub cluster_ips: Vec<IpAddr>,
    /// The retry budget of an XBackendTrafficPolicy; `None` is the peer's default.
    pub retry: Option<RetryConstraint>,
    /// Its load balancer's addresses, external IPs and node ports. It is published only for the ambient mesh.
    pub exposure: Option<Box<ServiceExposure>>,
    /// Its pod selector and target ports. It is published only for the ambient mesh.
    pub selector: Option<Box<ServiceSelector>>,
    /// The ports that get an [implicit route](crate::snapshot::Kind::IMPLICIT_ROUTE).
    pub http_ports: BTreeSet<u16>,
    /// The ALPN protocol ID of each TCP port whose `appProtocol` says more than [`ServicePort::app`].
    pub alpn_protocols: BTreeMap<u16, String>,
    /// How long traffic waits for an endpoint, if it does.
    pub endpoint_wait: Option<Duration>,
    /// The state of its workloads, if one of them may sleep.
    pub sleep: Option<SleepState>,
    /// The endpoint picker, if the Service stands for an InferencePool that has one.
    pub picker: Option<Box<EndpointPicker>>,
}

/// A pod. Its namespace and name are in its key.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Pod {
    /// Its addresses, identity, labels and enrollment.
    pub workload: Workload,
    /// The destinations that are not captured in the pod.
    pub exclusions: Box<[OutboundExclusion]>,
    /// The addresses of a host-network pod, which are its node's.
    pub host_addresses: Box<[IpAddr]>,
    /// Whether a policy of the pod network may apply. It is set only for a pod outside the mesh.
    pub foreign_policy: ForeignPolicy,
}

impl From<Workload> for Pod {
    fn from(workload: Workload) -> Self {
        Pod { workload, ..Pod::default() }
    }
}

/// A node. Its name is in its key.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Node {
    /// Its zone.
    pub zone: Option<Arc<str>>,
}

/// The addresses of one node's pods or, if the key has no name, of all Services.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct AddressPlan {
    /// The ranges from which the addresses are assigned.
    pub ranges: Vec<Cidr>,
    /// The addresses that the node claims for enrolled pods, contrary to what is published.
    pub contested: Vec<IpAddr>,
}
