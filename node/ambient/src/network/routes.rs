//! Routes diverted packets to the pod's `lo`, and reads the pod's addresses.

use std::io;
use std::net::IpAddr;

use netlink_bindings::consts::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_bindings::rt_addr::{self, Ifaddrmsg};
use netlink_bindings::rt_route::{self, RtmType, Rtmsg};
use netlink_bindings::rt_rule::{FibRuleHdr, FrAct};
use netlink_bindings::utils::find_attr;

use super::marks::DIVERT;
use super::sockets::LISTENERS;
use crate::netlink::attribute::Attribute::{self, Bytes};
use crate::netlink::expression::octets;
use crate::netlink::{LO, dump, exchange, family, message, route_request};

/// The routing table whose routes lead to `lo`.
const TABLE: u32 = 15_001;

/// The priority of the `ip rule`: after the local table, and before the rules that pod networks add.
const PRIORITY: u32 = 15;

const IPV6: u8 = libc::AF_INET6 as u8;

/// The metric of an interface's route is this plus its index, which is above that of the route to `lo`.
const INTERFACE_METRIC: u32 = 2_000;

/// The kernel's MTU for `lo`, and one that fits the largest IPv6 packet. A diverted datagram is lost if it is
/// fragmented.
const DEFAULT_LO_MTU: u32 = 65_536;
const RAISED_LO_MTU: u32 = 65_575;

/// The most routes of one family that are removed.
const MAX_ROUTES: usize = 64;

/// Adds the routes and their rules for each family that the namespace has. Succeeds if they are there.
///
/// A socket that is bound to one of `interfaces` takes only routes that name it. They are local, and lead to `lo` too.
pub(crate) fn add(interfaces: &[u32]) -> io::Result<()> {
    raise_loopback()?;
    change_loopback_mtu(DEFAULT_LO_MTU, RAISED_LO_MTU)?;
    for listener in LISTENERS {
        let family = family(listener.ip());
        for &interface in [LO].iter().chain(interfaces) {
            let metric = if interface == LO { 0 } else { INTERFACE_METRIC + interface };
            let mut route = rt_route::Request::new().set_change().op_newroute_do(&local_route(family));
            route.encode().push_table(TABLE).push_oif(interface).push_priority(metric);
            tolerate(family, libc::ENETDOWN, route_request(&route))?;
        }
        change_rules(listener.ip(), libc::RTM_NEWRULE, (NLM_F_CREATE | NLM_F_EXCL) as u16, libc::EEXIST)?;
    }
    Ok(())
}

/// Removes what [`add`] added, if it is there.
pub(super) fn remove() -> io::Result<()> {
    change_loopback_mtu(RAISED_LO_MTU, DEFAULT_LO_MTU)?;
    for listener in LISTENERS {
        let family = family(listener.ip());
        change_rules(listener.ip(), libc::RTM_DELRULE, 0, libc::ENOENT)?;
        let mut route = rt_route::Request::new().op_delroute_do(&local_route(family));
        route.encode().push_table(TABLE);
        tolerate(family, libc::ESRCH, (0..MAX_ROUTES).try_for_each(|_| route_request(&route)))?;
    }
    Ok(())
}

/// Adds or deletes the rules for diverted packets, and for those that NAT sends to the listener.
fn change_rules(listener: IpAddr, kind: u16, flags: u16, done: i32) -> io::Result<()> {
    const FRA_DST: u16 = 1;
    const FRA_PRIORITY: u16 = 6;
    const FRA_FWMARK: u16 = 10;
    const FRA_TABLE: u16 = 15;
    let family = family(listener);
    let change = |dst_len: u8, selector: Attribute<'_>| {
        let header = FibRuleHdr { family, dst_len, action: FrAct::ToTbl as u8, ..FibRuleHdr::default() };
        let mut payload = header.as_slice().to_vec();
        selector.encode(&mut payload);
        Bytes(FRA_PRIORITY, &PRIORITY.to_ne_bytes()).encode(&mut payload);
        Bytes(FRA_TABLE, &TABLE.to_ne_bytes()).encode(&mut payload);
        tolerate(family, done, exchange(None, &message(kind, flags | NLM_F_ACK as u16, &payload)))
    };
    let address = octets(listener);
    change(0, Bytes(FRA_FWMARK, &DIVERT.to_ne_bytes()))?;
    change(8 * address.len() as u8, Bytes(FRA_DST, &address))
}

/// The addresses of this namespace, sorted, without loopback and IPv6 link-local addresses.
///
/// # Errors
/// The kernel rejected the request.
pub fn addresses() -> io::Result<Vec<IpAddr>> {
    let mut found = Vec::from_iter(assigned_addresses()?.into_iter().map(|assigned| assigned.address));
    found.retain(|address| !address.is_loopback() && !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local()));
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// An address, and the index of its interface.
pub(super) struct Assigned {
    pub address: IpAddr,
    pub interface: u32,
}

pub(super) fn assigned_addresses() -> io::Result<Vec<Assigned>> {
    let mut found = Vec::new();
    let request = rt_addr::Request::new().op_getaddr_dump(&Ifaddrmsg::new());
    dump(None, &request, |reply| found.extend(address_in(reply)))?;
    Ok(found)
}

fn address_in(reply: &[u8]) -> Option<Assigned> {
    let (header, attributes) = reply.split_at_checked(Ifaddrmsg::len())?;
    // On a point-to-point link `IFA_ADDRESS` is the other end.
    let octets = find_attr(attributes, libc::IFA_LOCAL).or_else(|| find_attr(attributes, libc::IFA_ADDRESS))?;
    let ipv6 = |_| <[u8; 16]>::try_from(octets).map(IpAddr::from);
    let address = <[u8; 4]>::try_from(octets).map(IpAddr::from).or_else(ipv6).ok()?;
    Some(Assigned { address, interface: u32::from_ne_bytes(*header.last_chunk()?) })
}

/// A route needs its interface up, and a container runtime may raise `lo` only after the other CNI plugins have run.
fn raise_loopback() -> io::Result<()> {
    // `ifinfomsg`: the family and type, the index, the flags, and which flags to change.
    let link = [0, LO, libc::IFF_UP as u32, libc::IFF_UP as u32].map(u32::to_ne_bytes);
    exchange(None, &message(libc::RTM_SETLINK, NLM_F_ACK as u16, link.as_flattened()))
}

/// Does nothing if the pod has chosen another MTU than `from`, or if the kernel has no IPv6.
fn change_loopback_mtu(from: u32, to: u32) -> io::Result<()> {
    let current = std::fs::read_to_string("/proc/sys/net/ipv6/conf/lo/mtu").ok();
    if current.and_then(|text| text.trim().parse().ok()) != Some(from) {
        return Ok(());
    }
    let mut link = [0, LO, 0, 0].map(u32::to_ne_bytes).as_flattened().to_vec();
    Bytes(libc::IFLA_MTU, &to.to_ne_bytes()).encode(&mut link);
    exchange(None, &message(libc::RTM_SETLINK, NLM_F_ACK as u16, &link))
}

/// Ignores the error that means `done` already, and those of a kernel or namespace that has IPv6 disabled.
fn tolerate(family: u8, done: i32, result: io::Result<()>) -> io::Result<()> {
    match result.as_ref().err().and_then(io::Error::raw_os_error) {
        Some(error) if error == done => Ok(()),
        Some(libc::EAFNOSUPPORT | libc::EOPNOTSUPP | libc::EACCES | libc::ENODEV) if family == IPV6 => Ok(()),
        _ => result,
    }
}

fn local_route(rtm_family: u8) -> Rtmsg {
    let (rtm_protocol, rtm_scope) = (libc::RTPROT_BOOT, libc::RT_SCOPE_HOST);
    Rtmsg { rtm_family, rtm_protocol, rtm_scope, rtm_type: RtmType::Local as u8, ..Rtmsg::default() }
}
