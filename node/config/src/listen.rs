//! The `listen` section: where a peer in directory mode accepts clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

/// Replaces the loopback addresses and the ports of Gateways in directory mode.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Listen {
    /// Address that all Gateways and Ingresses listen on, such as `0.0.0.0` for every IPv4 address of the machine. Two
    /// Gateways then cannot have the same port. If unset, each has its own loopback address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// Ports to listen on in place of those that listeners declare, such as `{80: 8080, 443: 8443}`. Redirects and
    /// `X-Forwarded-Port` still name the declared port.
    pub ports: BTreeMap<u16, u16>,
}

impl Listen {
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        if let Some(address) = self.address {
            ensure!(!address.is_multicast(), "listen.address: {address} is a multicast address");
        }
        let mut used = BTreeSet::new();
        for (declared, port) in &self.ports {
            ensure!(*declared > 0 && *port > 0, "listen.ports.{declared}: ports must be 1 to 65535");
            ensure!(used.insert(port), "listen.ports.{declared}: port {port} already replaces another port");
        }
        Ok(())
    }
}
