//! The `kubernetes.gatewayAddresses` section: how Gateways get addresses on a cluster.

use anyhow::{anyhow, bail, ensure};
use meshgate_core::compile::{AddressMode, TARGET_PORTS};
pub use meshgate_core::intent::ServiceType;
use meshgate_core::sanitize::Cidr;
use serde::{Deserialize, Serialize};

/// How Gateways get addresses on a cluster (docs/design/addresses.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields, tag = "mode")]
pub enum GatewayAddresses {
    /// Each Gateway gets a Service, and uses its load balancer address or cluster IP.
    Service {
        /// Type of the Services: `LoadBalancer` or `ClusterIP`.
        #[serde(default)]
        service_type: ServiceType,
        /// Range of ports on the nodes that the Services forward to. Nothing else on the nodes may bind them.
        #[serde(default = "target_ports")]
        target_ports: String,
        /// Adds the addresses that a Gateway requests to the `externalIPs` of its Service. This lets anyone who can
        /// edit a Gateway intercept traffic to any address within the cluster.
        #[serde(default, rename = "externalIPs")]
        external_ips: bool,
    },
    /// Each Gateway gets a virtual address from a pool, which every node binds.
    Pool {
        /// CIDR ranges of the pool, such as `10.97.1.0/24`.
        ranges: Vec<String>,
        /// Declares that the network routes the ranges to the nodes. Until it is set, no Gateway is reported as
        /// programmed, because clients could not reach it.
        #[serde(default)]
        announced: bool,
    },
    /// Gateways use the nodes' own addresses, so two Gateways cannot have the same port.
    Host,
}

impl Default for GatewayAddresses {
    fn default() -> Self {
        let (service_type, external_ips) = Default::default();
        GatewayAddresses::Service { service_type, target_ports: target_ports(), external_ips }
    }
}

impl GatewayAddresses {
    /// Converts the settings for the compiler.
    ///
    /// # Errors
    /// A range is malformed or missing. The message names the key.
    pub fn mode(&self) -> anyhow::Result<AddressMode> {
        Ok(match self {
            GatewayAddresses::Service { target_ports, .. } => {
                let ends = target_ports.split_once('-').and_then(|(first, last)| {
                    Some((first.trim().parse::<u16>().ok()?, last.trim().parse::<u16>().ok()?))
                });
                match ends {
                    Some((first, last)) if 0 < first && first <= last => AddressMode::Service { ports: first..=last },
                    _ => bail!("targetPorts: {target_ports:?} is not a port range such as 20000-29999"),
                }
            }
            GatewayAddresses::Pool { ranges, announced } => {
                ensure!(!ranges.is_empty(), "ranges: at least one address range is required");
                let parse = |(i, range): (usize, &String)| range.parse().map_err(|e| anyhow!("ranges[{i}]: {e}"));
                let ranges: Vec<Cidr> = ranges.iter().enumerate().map(parse).collect::<anyhow::Result<_>>()?;
                AddressMode::Pool { ranges, announced: *announced }
            }
            GatewayAddresses::Host => AddressMode::Host,
        })
    }
}

fn target_ports() -> String {
    format!("{}-{}", TARGET_PORTS.start(), TARGET_PORTS.end())
}
