//! Backends outside the cluster, and the addresses that they may have.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use super::{AppProtocol, Authorities, BackendTarget, BackendTls, Key};
use crate::sanitize::Cidr;

/// A host outside the cluster. Each peer looks up its addresses, and checks them against `access`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ExternalTarget {
    /// A DNS name in lower case and without a final dot, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The application protocol.
    pub app: AppProtocol,
    /// The TLS settings, or `None` for plain text.
    pub tls: Option<BackendTls>,
    /// The host expects a PROXY protocol v2 header.
    pub proxy_protocol: bool,
    /// The addresses that it may have.
    pub access: ExternalAccess,
    /// The ExternalName Service that names it, if any.
    pub service: Option<Key>,
}

/// `spec.externalBackends` of a class's parameters. The default admits public addresses only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ExternalAccess {
    /// Allows ExternalName Services and mirrors to outside hosts, and admits private addresses.
    pub enabled: bool,
    /// Ranges that are admitted even if they are [restricted](AddressScope::Restricted). They need `enabled`.
    pub allowed_ranges: Vec<Cidr>,
}

/// Who can reach an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressScope {
    /// Anyone on the internet.
    Public,
    /// Hosts on the cluster's own networks.
    Private,
    /// Only the node, or nobody: loopback, link-local, unspecified, multicast, reserved and cloud metadata addresses.
    Restricted,
}

/// Metadata services of clouds that are not link-local: Alibaba, Azure, Oracle, and AWS and Google over IPv6.
const METADATA: [IpAddr; 6] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

impl AddressScope {
    /// The scope of an address. An IPv4 address inside an IPv6 address (mapped, or NAT64) counts as itself.
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            address if METADATA.contains(&address) => AddressScope::Restricted,
            IpAddr::V4(address) => match address.octets() {
                [0 | 127 | 224.., ..] | [169, 254, ..] => AddressScope::Restricted,
                [10, ..] | [172, 16..=31, ..] | [192, 168, ..] => AddressScope::Private,
                [100, 64..=127, ..] | [198, 18 | 19, ..] | [192, 0, 0, _] => AddressScope::Private,
                _ => AddressScope::Public,
            },
            IpAddr::V6(address) => match address.segments() {
                [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
                    AddressScope::of(Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low)).into())
                }
                [0x2000..=0x3fff, ..] => AddressScope::Public,
                [0xfc00..=0xfdff, ..] => AddressScope::Private,
                _ => AddressScope::Restricted,
            },
        }
    }
}

impl ExternalAccess {
    /// Whether the operator has listed the address.
    pub fn lists(&self, address: IpAddr) -> bool {
        self.enabled && self.allowed_ranges.iter().any(|range| range.contains(address.to_canonical()))
    }

    /// Why an address is refused, as a clause that follows it. Peers also refuse the addresses of nodes, pods and
    /// Services, which only they know.
    pub fn refusal(&self, address: IpAddr) -> Option<&'static str> {
        match AddressScope::of(address) {
            AddressScope::Private if !self.enabled => {
                Some("is a private address, which needs spec.externalBackends.enabled in the parameters of the class")
            }
            AddressScope::Restricted if !self.lists(address) => Some(
                "is a loopback, link-local, metadata or reserved address, which must be in \
                 spec.externalBackends.allowedRanges in the parameters of the class",
            ),
            _ => None,
        }
    }

    /// What both allow.
    #[must_use]
    pub fn common(mut self, other: &ExternalAccess) -> Self {
        self.enabled &= other.enabled;
        self.allowed_ranges.retain(|range| other.allowed_ranges.contains(range));
        self
    }
}

impl ExternalTarget {
    /// A host that speaks HTTP/1.1 without TLS.
    pub fn new(host: &str, port: u16, access: &ExternalAccess) -> Self {
        let host = host.trim_start_matches('[').trim_end_matches([']', '.']).to_ascii_lowercase();
        let (app, access) = (AppProtocol::Http1, access.clone());
        ExternalTarget { host, port, app, tls: None, proxy_protocol: false, access, service: None }
    }

    /// Adds TLS, with the host as the server name.
    #[must_use]
    pub fn with_tls(self, authorities: Authorities) -> Self {
        let tls = Some(BackendTls {
            hostname: self.host.clone(),
            names: Vec::new(),
            authorities,
            client_certificate: None,
            any_gateway: false,
        });
        ExternalTarget { tls, ..self }
    }

    /// The host, if it is an IP address.
    pub fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Why the host is refused, if it is an IP address that [`ExternalAccess::refusal`] refuses.
    pub fn refusal(&self) -> Option<&'static str> {
        self.access.refusal(self.address()?)
    }
}

impl fmt::Display for ExternalTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExternalTarget { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl BackendTarget {
    /// A host outside the cluster. With `https`, its certificate is verified with the system's roots.
    pub fn external(host: &str, port: u16, https: bool, access: &ExternalAccess) -> Self {
        let target = ExternalTarget::new(host, port, access);
        BackendTarget::External(Arc::new(if https { target.with_tls(Authorities::System) } else { target }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scope_needs_its_own_permission() {
        let everything = vec!["0.0.0.0/0".parse().unwrap(), "::/0".parse().unwrap()];
        let levels = [
            ExternalAccess { enabled: false, allowed_ranges: everything.clone() },
            ExternalAccess { enabled: true, allowed_ranges: Vec::new() },
            ExternalAccess { enabled: true, allowed_ranges: everything },
        ];
        let scopes = [
            "192.0.2.1 172.32.0.1 2001:db8::1 ::ffff:192.0.2.1 64:ff9b::c000:201",
            "10.0.0.1 172.31.0.1 192.168.0.1 100.64.0.1 fd12::1 ::ffff:10.0.0.1 64:ff9b::a00:1",
            "127.9.9.9 0.0.0.0 0.1.2.3 169.254.1.1 224.0.0.1 255.255.255.255 100.100.100.200 :: ::1 fe80::1 ff02::1 \
             ::ffff:127.0.0.1 ::ffff:169.254.1.1 ::127.0.0.1 64:ff9b::7f00:1 fd00:ec2::254",
        ];
        for (needed, addresses) in scopes.into_iter().enumerate() {
            for address in addresses.split(' ') {
                let admitted = levels.each_ref().map(|access| access.refusal(address.parse().unwrap()).is_none());
                assert_eq!(admitted, [0, 1, 2].map(|level| level >= needed), "{address}");
            }
        }
    }
}
