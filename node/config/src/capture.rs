//! How connections to Services are captured.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::ensure;
use serde::{Deserialize, Serialize};

/// How connections of this node's pods to Services that have routes come to this peer. Needs root with the
/// capability NET_ADMIN in the node's network, and the program `nft`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Capture {
    /// Captures clients in the node's own network too; they have the node's address.
    pub host_network: bool,
    /// While this peer does not serve, captured Services can't be reached from this node, instead of being
    /// served as without a mesh. Holds when the peer ends, too: turn it off before you remove meshgate.
    pub fail_closed: bool,
    /// Where captured connections are led to: addresses that nothing else on the node has, one a family.
    /// This peer puts them on `lo`.
    pub addresses: Vec<IpAddr>,
    /// The port there.
    pub port: u16,
}

impl Default for Capture {
    fn default() -> Self {
        let addresses = vec![
            // Link-local: never routed, so nobody else's.
            Ipv4Addr::new(169, 254, 77, 1).into(),
            // Unique local: link-local addresses of IPv6 belong to one interface.
            Ipv6Addr::new(0xfd6d, 0x6573, 0x6867, 0, 0, 0, 0, 1).into(),
        ];
        Capture { host_network: false, fail_closed: false, addresses, port: 15001 }
    }
}

impl Capture {
    /// Where captured connections are led to.
    pub fn entrances(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().map(|address| SocketAddr::new(*address, self.port))
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.port > 0, "capture.port: must not be 0");
        ensure!(!self.addresses.is_empty(), "capture.addresses: at least one is needed");
        for (at, address) in self.addresses.iter().enumerate() {
            let usable = !address.is_unspecified() && !address.is_multicast() && !address.is_loopback();
            ensure!(usable, "capture.addresses[{at}]: {address} can't be put on an interface for this");
            let again = self.addresses.iter().take(at).any(|other| other.is_ipv4() == address.is_ipv4());
            ensure!(!again, "capture.addresses[{at}]: one address a family is enough");
        }
        Ok(())
    }
}
