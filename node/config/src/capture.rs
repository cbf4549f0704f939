//! The `capture` section: how connections to Services are redirected to this peer.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::ensure;
use serde::{Deserialize, Serialize};

/// Settings for capturing connections from this node's pods to Services that have routes. Capture requires root with
/// the capability `NET_ADMIN` in the node's network namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Capture {
    /// Also captures clients in the node's own network namespace. They have the node's address and identity.
    pub host_network: bool,
    /// Drops traffic to captured Services while this peer is not serving, instead of falling back to kube-proxy. The
    /// drop rules outlive the peer, so turn this off before you remove meshgate.
    pub fail_closed: bool,
    /// Addresses that captured connections are redirected to, at most one for each IP family. The peer adds them to
    /// `lo`, and nothing else on the node may use them.
    pub addresses: Vec<IpAddr>,
    /// Port that captured connections are redirected to.
    pub port: u16,
}

impl Default for Capture {
    fn default() -> Self {
        let addresses = vec![
            // Link-local addresses are never routed, so this one cannot belong to another host.
            Ipv4Addr::new(169, 254, 77, 1).into(),
            // A unique local address, because an IPv6 link-local address is tied to one interface.
            Ipv6Addr::new(0xfd6d, 0x6573, 0x6867, 0, 0, 0, 0, 1).into(),
        ];
        Capture { host_network: false, fail_closed: false, addresses, port: 15001 }
    }
}

impl Capture {
    /// The socket addresses that captured connections are redirected to.
    pub fn entrances(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().map(|address| SocketAddr::new(*address, self.port))
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.port > 0, "capture.port: must not be 0");
        ensure!(!self.addresses.is_empty(), "capture.addresses: at least one address is required");
        for (at, address) in self.addresses.iter().enumerate() {
            let usable = !address.is_unspecified() && !address.is_multicast() && !address.is_loopback();
            ensure!(usable, "capture.addresses[{at}]: {address} is unspecified, multicast or loopback");
            let again = self.addresses.iter().take(at).any(|other| other.is_ipv4() == address.is_ipv4());
            ensure!(!again, "capture.addresses[{at}]: only one address is allowed for each IP family");
        }
        Ok(())
    }
}
