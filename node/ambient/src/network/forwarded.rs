//! Lists and ends the TCP connections that a pod forwards for its guests.
//!
//! They have no socket in the pod, only a conntrack entry. Without the entry, the rules reset the guest at its next segment.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};

use netlink_bindings::consts::{NLM_F_ACK, NLM_F_DUMP};
use netlink_bindings::nftables::Nfgenmsg;
use netlink_bindings::utils::{NLA_F_NESTED, find_attr};
use rustix::net::netlink::NETFILTER;

use crate::netlink::attribute::Attribute::Bytes;
use crate::netlink::{dump_encoded, exchange, message};

/// Requests and attributes of `linux/netfilter/nfnetlink_conntrack.h`.
const GET: u16 = (libc::NFNL_SUBSYS_CTNETLINK as u16) << 8 | 1;
const DELETE: u16 = (libc::NFNL_SUBSYS_CTNETLINK as u16) << 8 | 2;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_ZONE: u16 = 18;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V4_DST: u16 = 2;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_IP_V6_DST: u16 = 4;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_DST_PORT: u16 = 3;

/// Ends the connections from other sources than `addresses` to the destinations in `ended`, and returns the destinations
/// of the others. Only the destinations count that the pod reaches through the pod network.
///
/// # Errors
/// The kernel cannot list its conntrack entries, or cannot delete one.
pub(crate) fn end_forwarded(
    addresses: &[IpAddr],
    is_on_pod_network: impl Fn(IpAddr) -> bool,
    ended: &BTreeSet<SocketAddr>,
) -> io::Result<BTreeSet<SocketAddr>> {
    // For each destination, the requests that delete its entries. There are none unless it is to be ended.
    let mut deletions = BTreeMap::<SocketAddr, Vec<Vec<u8>>>::new();
    dump_encoded(Some(NETFILTER), &message(GET, NLM_F_DUMP as u16, Nfgenmsg::new().as_slice()), |entry| {
        if let Some((_, destination)) = tcp_ends(entry).filter(|(source, _)| !addresses.contains(source)) {
            deletions.entry(destination).or_default().extend(deletion(entry).filter(|_| ended.contains(&destination)));
        }
    })?;
    deletions.retain(|destination, _| is_on_pod_network(destination.ip()));
    for request in deletions.values().flatten() {
        match exchange(Some(NETFILTER), request) {
            // It has expired meanwhile.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
            outcome => outcome?,
        }
    }
    Ok(deletions.into_keys().filter(|destination| !ended.contains(destination)).collect())
}

/// The source and the destination of an entry's first packet, if that was TCP.
fn tcp_ends(entry: &[u8]) -> Option<(IpAddr, SocketAddr)> {
    let tuple = find_attr(entry.get(Nfgenmsg::len()..)?, CTA_TUPLE_ORIG)?;
    let (ip, protocol) = (find_attr(tuple, CTA_TUPLE_IP)?, find_attr(tuple, CTA_TUPLE_PROTO)?);
    let address = |ipv4, ipv6| match find_attr(ip, ipv4) {
        Some(octets) => octets.first_chunk::<4>().map(|octets| IpAddr::from(*octets)),
        None => find_attr(ip, ipv6)?.first_chunk::<16>().map(|octets| IpAddr::from(*octets)),
    };
    let port = u16::from_be_bytes(*find_attr(protocol, CTA_PROTO_DST_PORT)?.first_chunk()?);
    let ends = (address(CTA_IP_V4_SRC, CTA_IP_V6_SRC)?, SocketAddr::new(address(CTA_IP_V4_DST, CTA_IP_V6_DST)?, port));
    (find_attr(protocol, CTA_PROTO_NUM)? == [libc::IPPROTO_TCP as u8]).then_some(ends)
}

/// The request that deletes an entry. It must have the tuple, because one without it deletes all entries.
fn deletion(entry: &[u8]) -> Option<Vec<u8>> {
    let (header, attributes) = entry.split_at_checked(Nfgenmsg::len())?;
    let mut payload = header.to_vec();
    Bytes(CTA_TUPLE_ORIG | NLA_F_NESTED, find_attr(attributes, CTA_TUPLE_ORIG)?).encode(&mut payload);
    find_attr(attributes, CTA_ZONE).into_iter().for_each(|zone| Bytes(CTA_ZONE, zone).encode(&mut payload));
    Some(message(DELETE, NLM_F_ACK as u16, &payload))
}
