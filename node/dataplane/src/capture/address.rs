//! Adds and removes the `lo` addresses that captured connections are redirected to, with one rtnetlink(7) message each.

use std::io::{self, ErrorKind};
use std::net::IpAddr;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

use super::nft::NOT_PERMITTED;

/// `lo` is the first interface of every network namespace.
const LO: u32 = 1;

/// `RTM_NEWADDR` with `NLM_F_REQUEST`, `NLM_F_ACK`, `NLM_F_CREATE` and `NLM_F_REPLACE`.
const NEW_ADDRESS: (u16, u16) = (20, 0x505);

/// `RTM_DELADDR` with `NLM_F_REQUEST` and `NLM_F_ACK`.
const DELETE_ADDRESS: (u16, u16) = (21, 0x005);

/// `RT_SCOPE_HOST`: the node never uses the address as the source of traffic to other hosts.
const HOST: u8 = 254;

/// Adds an address to `lo`. Succeeds if it is already there.
///
/// # Errors
/// The process lacks `NET_ADMIN`, or the kernel returned another error.
pub fn add_to_loopback(address: IpAddr) -> Result<(), String> {
    request(NEW_ADDRESS, address).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => NOT_PERMITTED.to_owned(),
        _ => format!("cannot add {address} to lo: {error}"),
    })
}

/// Removes an address from `lo`.
///
/// # Errors
/// The kernel returned an error, for example because the address is not there.
pub fn remove_from_loopback(address: IpAddr) -> io::Result<()> {
    request(DELETE_ADDRESS, address)
}

/// Sends a request and reads the kernel's acknowledgement, which is ready as soon as the send returns.
fn request(what: (u16, u16), address: IpAddr) -> io::Result<()> {
    // Without a protocol it is NETLINK_ROUTE.
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    send(&socket, &message(what, address), SendFlags::empty())?;
    let mut answer = [0; 512];
    let (read, _) = recv(&socket, answer.as_mut_slice(), RecvFlags::DONTWAIT)?;
    // `nlmsghdr`, then the error as a negative number, or 0.
    let error = answer.get(16..20.min(read)).and_then(|error| error.try_into().ok()).map(i32::from_ne_bytes);
    match error {
        Some(0) => Ok(()),
        Some(error) => Err(io::Error::from_raw_os_error(-error)),
        None => Err(ErrorKind::InvalidData.into()),
    }
}

/// Encodes `nlmsghdr`, `ifaddrmsg`, and the address as `IFA_LOCAL` and `IFA_ADDRESS`.
fn message((kind, flags): (u16, u16), address: IpAddr) -> Vec<u8> {
    let (family, octets) = match address {
        IpAddr::V4(address) => (AddressFamily::INET, address.octets().to_vec()),
        IpAddr::V6(address) => (AddressFamily::INET6, address.octets().to_vec()),
    };
    let mut body = vec![family.as_raw() as u8, octets.len() as u8 * 8, 0, HOST];
    body.extend(LO.to_ne_bytes());
    for attribute in [2u16, 1] {
        body.extend((4 + octets.len() as u16).to_ne_bytes());
        body.extend(attribute.to_ne_bytes());
        body.extend(&octets);
    }
    let mut message = (16 + body.len() as u32).to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    // Sequence number and port ID can be zero, because each socket carries one request.
    message.extend([0; 8]);
    message.extend(body);
    message
}
