//! The encoding of a socket address in gossip and handover messages. Other versions read it, so it never changes.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Length of an encoded address: an IPv6 or IPv4-mapped address, then the port in network byte order.
pub const LEN: usize = 18;

/// Encodes an address.
pub fn encode(address: SocketAddr) -> [u8; LEN] {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    let mut bytes = [0; LEN];
    bytes[..16].copy_from_slice(&ip.octets());
    bytes[16..].copy_from_slice(&address.port().to_be_bytes());
    bytes
}

/// Returns the address at the start of `bytes` and the rest, or `None` if they are too short.
pub fn decode(bytes: &[u8]) -> Option<(SocketAddr, &[u8])> {
    let (ip, rest) = bytes.split_first_chunk::<16>()?;
    let (port, rest) = rest.split_first_chunk()?;
    Some((SocketAddr::new(Ipv6Addr::from(*ip).to_canonical(), u16::from_be_bytes(*port)), rest))
}
