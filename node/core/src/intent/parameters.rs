//! The settings of the Service that is created for a Gateway.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::sanitize::Cidr;

/// Settings for the Service that is created for a Gateway. `None` keeps the operator's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceParameters {
    /// `type`.
    pub service_type: Option<ServiceType>,
    /// `loadBalancerClass`.
    pub load_balancer_class: Option<String>,
    /// `externalTrafficPolicy` is `Cluster`, not `Local`.
    pub any_node: Option<bool>,
    /// `name`.
    pub name: Option<String>,
    /// `labels`.
    pub labels: BTreeMap<String, String>,
    /// `annotations`.
    pub annotations: BTreeMap<String, String>,
    /// `loadBalancerIP`.
    pub load_balancer_ip: Option<IpAddr>,
    /// `loadBalancerSourceRanges`. An empty list admits every client.
    pub source_ranges: Option<Vec<Cidr>>,
    /// `keepWithoutIngresses`, which only an IngressClass uses.
    pub keep_without_ingresses: bool,
}

/// The type of a Gateway's Service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceType {
    /// The Gateway's address is the load balancer's.
    #[default]
    LoadBalancer,
    /// The Gateway's address is the Service's cluster IP.
    ClusterIP,
    /// The Gateway's addresses are those of the nodes that serve it.
    NodePort,
}
