//! Makes addresses local to the node: those that captured connections are redirected to, and the ranges of Gateways.

use std::io::{self, ErrorKind};
use std::net::IpAddr;

use anyhow::{anyhow, bail};
use meshgate_ambient::netlink::{LO, family, route_request};
use meshgate_core::sanitize::Cidr;
use netlink_bindings::rt_addr::{self, Ifaddrmsg};
use netlink_bindings::rt_route::{self, RtmType, Rtmsg};

use super::NOT_PERMITTED;

/// `RT_SCOPE_HOST`: the node never uses the address as the source of traffic to other hosts.
const HOST: u8 = 254;

/// `RT_TABLE_LOCAL`.
const LOCAL_TABLE: u8 = 255;

/// `RTPROT_BOOT`, the origin that `ip route` gives its routes.
const BOOT: u8 = 3;

/// Adds an address to `lo`. Succeeds if it is already there.
///
/// # Errors
/// The process lacks `NET_ADMIN`, or the kernel returned another error.
pub(super) fn add_to_loopback(address: IpAddr) -> Result<(), String> {
    let mut request = rt_addr::Request::new().set_change().op_newaddr_do(&on_loopback(address));
    request.encode().push_local(address).push_address(address);
    route_request(&request).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => NOT_PERMITTED.to_owned(),
        _ => format!("cannot add {address} to lo: {error}"),
    })
}

/// Removes an address from `lo`.
///
/// # Errors
/// The kernel returned an error, for example because the address is not there.
pub(super) fn remove_from_loopback(address: IpAddr) -> io::Result<()> {
    let mut request = rt_addr::Request::new().op_deladdr_do(&on_loopback(address));
    request.encode().push_local(address).push_address(address);
    route_request(&request)
}

/// Makes the node accept traffic for whole address ranges, as `ip route replace local RANGE dev lo` does.
///
/// # Errors
/// A range is invalid, in which case no route is added. Or the kernel rejected a route.
pub fn add_local_routes(ranges: &[String]) -> anyhow::Result<()> {
    let ranges: Result<Vec<Cidr>, String> = ranges.iter().map(|range| range.parse()).collect();
    for range in ranges.map_err(|error| anyhow!(error))? {
        let (network, length) = range.prefix();
        let header = Rtmsg {
            rtm_family: family(network),
            rtm_dst_len: length,
            rtm_table: LOCAL_TABLE,
            rtm_protocol: BOOT,
            rtm_scope: HOST,
            rtm_type: RtmType::Local as u8,
            ..Rtmsg::default()
        };
        let mut request = rt_route::Request::new().set_change().op_newroute_do(&header);
        request.encode().push_dst(network).push_oif(LO);
        if let Err(error) = route_request(&request) {
            let hint = if error.kind() == ErrorKind::PermissionDenied { "; run as root with NET_ADMIN" } else { "" };
            bail!("cannot add a local route for {network}/{length}: {error}{hint}");
        }
    }
    Ok(())
}

fn on_loopback(address: IpAddr) -> Ifaddrmsg {
    let ifa_prefixlen = if address.is_ipv4() { 32 } else { 128 };
    Ifaddrmsg { ifa_family: family(address), ifa_prefixlen, ifa_flags: 0, ifa_scope: HOST, ifa_index: LO }
}
