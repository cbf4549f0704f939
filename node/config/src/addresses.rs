//! The sections `kubernetes.gatewayAddresses` and `kubernetes.publish`: how Gateways get addresses on a cluster.

use std::net::IpAddr;

use anyhow::{anyhow, bail, ensure};
use meshgate_core::compile::{AddressMode, TARGET_PORTS};
pub use meshgate_core::intent::ServiceType;
use meshgate_core::sanitize::Cidr;
use serde::{Deserialize, Serialize};

/// How Gateways get addresses on a cluster (docs/design/addresses.md).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields, tag = "mode")]
pub enum GatewayAddresses {
    /// Each Gateway gets a Service, whose type decides the Gateway's address.
    Service {
        /// Type of the Services. `LoadBalancer` publishes the load balancer's address, `NodePort` the addresses of the
        /// nodes, and `ClusterIP` the cluster IP.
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

impl std::str::FromStr for GatewayAddresses {
    type Err = anyhow::Error;

    /// Reads and validates the value of `kubernetes.gatewayAddresses`, as YAML.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        let addresses: Self = crate::from_yaml(text)?;
        addresses.mode()?;
        Ok(addresses)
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

/// The addresses to publish for Gateways in mode `host`, and for those with a Service of type NodePort.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Publish {
    /// Which addresses of the serving nodes to publish: `InternalIP` for those that the peers run on, `ExternalIP` for
    /// those of that type in the status of the Nodes, or `None`.
    pub node_addresses: NodeAddresses,
    /// Further IP addresses or hostnames to publish, such as a keepalived address or a load balancer that you manage.
    pub addresses: Vec<String>,
}

/// Which addresses of a node to publish.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeAddresses {
    /// Those that its peer runs on.
    #[default]
    InternalIP,
    /// Those of the type `ExternalIP` in the Node's status.
    ExternalIP,
    /// None.
    None,
}

impl Publish {
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        for (i, address) in self.addresses.iter().enumerate() {
            let valid = address.parse::<IpAddr>().is_ok() || is_hostname(address);
            ensure!(valid, "addresses[{i}]: {address:?} is neither an IP address nor a lowercase hostname");
        }
        let any = self.node_addresses != NodeAddresses::None || !self.addresses.is_empty();
        ensure!(any, "addresses: at least one is required with `nodeAddresses: None`");
        Ok(())
    }
}

/// Whether `text` is a DNS name, and not a mistyped IPv4 address.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        let plain = label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
        plain && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    text.len() <= 253 && text.split('.').all(is_label) && text.contains(|c: char| c.is_ascii_lowercase())
}

fn target_ports() -> String {
    format!("{}-{}", TARGET_PORTS.start(), TARGET_PORTS.end())
}
