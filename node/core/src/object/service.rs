//! Services and pods as declared.

use std::net::IpAddr;
use std::time::Duration;

use crate::intent::ServicePort;
use crate::sleep::SleepState;
use crate::snapshot::{
    NamedPort, OutboundExclusion, ServiceExposure, ServiceSelector, SessionAffinity, TrafficDistribution, Transport,
};

/// A Service as declared.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Service {
    /// `spec.ports`.
    pub ports: Vec<ServicePort>,
    /// The name of an `ExternalName` Service, in lower case.
    pub external_name: Option<String>,
    /// For an `ExternalName` Service: each TCP `port` that has a numeric `targetPort`, with that.
    pub external_ports: Vec<(u16, u16)>,
    /// `sessionAffinity`.
    pub affinity: SessionAffinity,
    /// `trafficDistribution`.
    pub distribution: TrafficDistribution,
    /// `internalTrafficPolicy` is `Local`.
    pub internal_local: bool,
    /// `clusterIPs`. Empty if the source has none, as in a manifest that was never applied.
    pub cluster_ips: Vec<IpAddr>,
    /// `clusterIP: None`: clients connect to pod addresses directly.
    pub headless: bool,
    /// Annotation `meshgate.dev/proxy-protocol: v2`: pods get the client's address in a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Its load balancer's addresses, external IPs and node ports.
    pub exposure: ServiceExposure,
    /// `spec.selector`, with the target ports.
    pub selector: Option<ServiceSelector>,
    /// Annotation `meshgate.dev/wait-for-endpoints`: how long traffic waits for an endpoint.
    pub endpoint_wait: Option<Duration>,
    /// The state of its workloads, if one of them may sleep. The leader sets it, not the Service's author.
    pub sleep: Option<SleepState>,
}

/// A Pod's identity and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pod {
    /// `status.podIPs`; empty until its network is set up.
    pub addresses: Vec<IpAddr>,
    /// `spec.nodeName`; empty before it is scheduled.
    pub node: String,
    /// `spec.serviceAccountName`.
    pub service_account: String,
    /// `spec.hostNetwork`: its addresses are the node's.
    pub host_network: bool,
    /// `status.phase` is `Succeeded` or `Failed`, so other pods may reuse its addresses.
    pub ended: bool,
    /// Its `Ready` condition is true, and it is not being deleted.
    pub ready: bool,
    /// The named ports of its containers.
    pub ports: Vec<NamedPort>,
    /// `spec.runtimeClassName`.
    pub runtime_class: Option<String>,
    /// The annotation `meshgate.dev/plain-ports`; sorted.
    pub plain_ports: Vec<(Transport, u16)>,
    /// The TCP ports of its containers' probes and lifecycle hooks; sorted.
    pub probe_ports: Vec<u16>,
    /// The annotation `meshgate.dev/exclude-outbound`.
    pub exclusions: Vec<OutboundExclusion>,
    /// The UID by which the container runtime knows the pod. It is set only while the pod has no address.
    pub sandbox_uid: Option<String>,
    /// Whether it is being deleted.
    pub is_terminating: bool,
    /// Whether a container may have `NET_RAW` or `NET_ADMIN`, which let it go around the pod's rules.
    pub may_bypass_rules: bool,
}
