//! What a pod's rules are made from.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use meshgate_core::table::{ClusterServers, EgressMode};
use serde::{Deserialize, Serialize};

/// The settings of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodRules {
    /// Whether the pod refuses plain traffic and never falls back to it.
    pub strict: bool,
    /// TCP ports on which a strict pod accepts plain connections from anywhere.
    pub plain_tcp: Vec<u16>,
    /// The same for UDP.
    pub plain_udp: Vec<u16>,
    /// TCP ports on which a strict pod accepts plain connections from its node.
    pub probe_ports: Vec<u16>,
}

/// The settings that all pods of a node share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRules {
    /// The destinations that are captured, as networks and prefix lengths.
    pub ranges: Vec<(IpAddr, u8)>,
    /// Addresses in `ranges` that are not captured.
    pub bypass: Vec<IpAddr>,
    /// The addresses that the kubelet's probes may come from.
    pub node_addresses: Vec<IpAddr>,
}

/// Destinations that are not captured. A part that is `None` matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Exclusion {
    /// A network and its prefix length.
    pub range: Option<(IpAddr, u8)>,
    pub ports: Option<RangeInclusive<u16>>,
    /// `IPPROTO_TCP` or `IPPROTO_UDP`.
    pub protocol: Option<i32>,
}

/// How a pod is attached to the pod network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attachment {
    /// Its addresses there.
    pub addresses: Vec<IpAddr>,
    /// The indexes of the interfaces that have them. If there are none, every interface counts.
    pub interfaces: Vec<u32>,
    /// Whether it has firewall or NAT rules of its own for arriving packets.
    pub has_own_rules: bool,
}

/// The settings of a pod that an EgressPolicy selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EgressSettings {
    pub mode: EgressMode,
    pub servers: ClusterServers,
}

/// All inputs of a pod's rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub pod: PodRules,
    pub node: NodeRules,
    pub excluded: Vec<Exclusion>,
    pub attachment: Attachment,
    pub egress: Option<EgressSettings>,
    /// The NFLOG group of the pod's packet queue. Without one, no packet is held.
    pub queue: Option<u16>,
}
