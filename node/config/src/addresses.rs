//! How Gateways get addresses on a cluster: what an operator chooses.

use anyhow::{anyhow, bail, ensure};
use meshgate_core::compile::{AddressMode, TARGET_PORTS};
pub use meshgate_core::intent::ServiceType;
use meshgate_core::sanitize::Cidr;
use serde::{Deserialize, Serialize};

/// How Gateways get addresses on a cluster (docs/design/addresses.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields, tag = "mode")]
pub enum GatewayAddresses {
    /// A Service for each Gateway, whose LoadBalancer or cluster address is the Gateway's.
    Service {
        /// The type of the Services.
        #[serde(default)]
        service_type: ServiceType,
        /// Ports of the nodes that Gateways' ports lead to, `20000-29999`. Nothing else on the nodes
        /// may bind them.
        #[serde(default = "target_ports")]
        target_ports: String,
        /// Addresses that a Gateway asks for become `externalIPs` of its Service too. With them,
        /// whoever may write Gateways can take any address's traffic within the cluster.
        #[serde(default, rename = "externalIPs")]
        external_ips: bool,
    },
    /// An address of a range of virtual ones for each Gateway, bound on every node.
    Pool {
        /// The ranges, `10.97.1.0/24`.
        ranges: Vec<String>,
        /// The operator's word that the network brings the addresses to the nodes. Without it no
        /// Gateway is programmed: nobody could reach it.
        #[serde(default)]
        announced: bool,
    },
    /// The nodes' own addresses; Gateways that want the same port conflict.
    Host,
}

impl Default for GatewayAddresses {
    fn default() -> Self {
        let (service_type, external_ips) = Default::default();
        GatewayAddresses::Service { service_type, target_ports: target_ports(), external_ips }
    }
}

impl GatewayAddresses {
    /// As the compiler takes it.
    ///
    /// # Errors
    /// A range is none; the message names the field.
    pub fn mode(&self) -> anyhow::Result<AddressMode> {
        Ok(match self {
            GatewayAddresses::Service { target_ports, .. } => {
                let ends = target_ports.split_once('-').and_then(|(first, last)| {
                    Some((first.trim().parse::<u16>().ok()?, last.trim().parse::<u16>().ok()?))
                });
                match ends {
                    Some((first, last)) if 0 < first && first <= last => AddressMode::Service { ports: first..=last },
                    _ => bail!("targetPorts: {target_ports:?} is no range of ports; write for instance 20000-29999"),
                }
            }
            GatewayAddresses::Pool { ranges, announced } => {
                ensure!(!ranges.is_empty(), "ranges: at least one range of addresses");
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
