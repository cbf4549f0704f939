//! Routes diverted packets to the pod's `lo`, and reads the pod's addresses.

use std::io;
use std::net::IpAddr;

use netlink_bindings::consts::NLM_F_ACK;
use netlink_bindings::rt_addr::{self, Ifaddrmsg};
use netlink_bindings::rt_route::{self, RtmType, Rtmsg};
use netlink_bindings::rt_rule::{self, FibRuleHdr, FrAct};
use netlink_bindings::utils::find_attr;

use super::marks::DIVERT;
use crate::netlink::{LO, dump, exchange, message, route_request};

/// The routing table whose only route leads to `lo`.
const TABLE: u32 = 15_001;

/// The priority of the `ip rule`: after the local table, and before the rules that pod networks add.
const PRIORITY: u32 = 15;

const IPV4: u8 = libc::AF_INET as u8;
const IPV6: u8 = libc::AF_INET6 as u8;

/// Adds the route and its rule for each family that the namespace has. Succeeds if they are there.
pub(super) fn add() -> io::Result<()> {
    raise_loopback()?;
    for family in [IPV4, IPV6] {
        let mut route = rt_route::Request::new().set_change().op_newroute_do(&local_route(family));
        route.encode().push_table(TABLE).push_oif(LO);
        let mut rule = rt_rule::Request::new().set_create().set_excl().op_newrule_do(&lookup_rule(family));
        rule.encode().push_priority(PRIORITY).push_fwmark(DIVERT).push_table(TABLE);
        tolerate(family, libc::EEXIST, route_request(&route).and_then(|()| route_request(&rule)))?;
    }
    Ok(())
}

/// Removes what [`add`] added, if it is there.
pub(super) fn remove() -> io::Result<()> {
    for family in [IPV4, IPV6] {
        let mut rule = rt_rule::Request::new().op_delrule_do(&lookup_rule(family));
        rule.encode().push_priority(PRIORITY).push_fwmark(DIVERT).push_table(TABLE);
        tolerate(family, libc::ENOENT, route_request(&rule))?;
        let mut route = rt_route::Request::new().op_delroute_do(&local_route(family));
        route.encode().push_table(TABLE).push_oif(LO);
        tolerate(family, libc::ESRCH, route_request(&route))?;
    }
    Ok(())
}

/// The addresses of this namespace, sorted, without loopback and IPv6 link-local addresses.
///
/// # Errors
/// The kernel rejected the request.
pub fn addresses() -> io::Result<Vec<IpAddr>> {
    let mut found = Vec::new();
    let request = rt_addr::Request::new().op_getaddr_dump(&Ifaddrmsg::new());
    dump(None, &request, |reply| found.extend(address_in(reply)))?;
    found.retain(|address| !address.is_loopback() && !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local()));
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

fn address_in(reply: &[u8]) -> Option<IpAddr> {
    let attributes = reply.get(Ifaddrmsg::len()..)?;
    // On a point-to-point link `IFA_ADDRESS` is the other end.
    let octets = find_attr(attributes, libc::IFA_LOCAL).or_else(|| find_attr(attributes, libc::IFA_ADDRESS))?;
    <[u8; 4]>::try_from(octets).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// A route needs its interface up, and a container runtime may raise `lo` only after the other CNI plugins have run.
fn raise_loopback() -> io::Result<()> {
    // `ifinfomsg`: the family and type, the index, the flags, and which flags to change.
    let link = [0, LO, libc::IFF_UP as u32, libc::IFF_UP as u32].map(u32::to_ne_bytes);
    exchange(None, &message(libc::RTM_SETLINK, NLM_F_ACK as u16, link.as_flattened()))
}

/// Ignores the error that means `done` already, and those of a kernel or namespace that has IPv6 disabled.
fn tolerate(family: u8, done: i32, result: io::Result<()>) -> io::Result<()> {
    match result.as_ref().err().and_then(io::Error::raw_os_error) {
        Some(error) if error == done => Ok(()),
        Some(libc::EAFNOSUPPORT | libc::EOPNOTSUPP | libc::EACCES) if family == IPV6 => Ok(()),
        _ => result,
    }
}

fn local_route(rtm_family: u8) -> Rtmsg {
    let (rtm_protocol, rtm_scope) = (libc::RTPROT_BOOT, libc::RT_SCOPE_HOST);
    Rtmsg { rtm_family, rtm_protocol, rtm_scope, rtm_type: RtmType::Local as u8, ..Rtmsg::default() }
}

fn lookup_rule(family: u8) -> FibRuleHdr {
    FibRuleHdr { family, action: FrAct::ToTbl as u8, ..FibRuleHdr::default() }
}
