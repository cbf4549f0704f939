//! Sends netlink(7) requests to the kernel and reads their acknowledgements.

use std::io::{self, ErrorKind};

use netlink_bindings::builtin::Nlmsghdr;
use netlink_bindings::consts::{NLM_F_ACK, NLM_F_REQUEST};
use netlink_bindings::traits::{NetlinkRequest, Protocol};
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_send_buffer_size, set_socket_send_buffer_size_force};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

/// The error for a process without `NET_ADMIN`, including the remedy.
pub const NOT_PERMITTED: &str = "the capability NET_ADMIN is missing: run as root with it (manifests/components/mesh)";

/// Messages up to this size fit the default send buffer.
const SMALL: usize = 32 * 1024;

/// Sends one rtnetlink(7) request.
///
/// # Errors
/// The kernel rejected it.
pub fn route_request(request: &impl NetlinkRequest) -> io::Result<()> {
    let Protocol::Raw { request_type, .. } = request.protocol() else { return Err(ErrorKind::Unsupported.into()) };
    let header = Nlmsghdr {
        len: (Nlmsghdr::len() + request.payload().len()) as u32,
        r#type: request_type,
        flags: request.flags() | NLM_F_REQUEST as u16 | NLM_F_ACK as u16,
        seq: 0,
        pid: 0,
    };
    // Without a protocol it is NETLINK_ROUTE.
    exchange(None, &[header.as_slice(), request.payload()].concat())
}

/// Sends messages that ask only for acknowledgements. The kernel handles them before the send returns.
///
/// # Errors
/// The first error that the kernel reports.
pub fn exchange(protocol: Option<rustix::net::Protocol>, messages: &[u8]) -> io::Result<()> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
    // A transaction must fit into one send. In a user namespace the size cannot be forced past `wmem_max`.
    if messages.len() > SMALL && set_socket_send_buffer_size_force(&socket, messages.len()).is_err() {
        set_socket_send_buffer_size(&socket, messages.len())?;
    }
    send(&socket, messages, SendFlags::empty())?;
    let mut acknowledged = false;
    loop {
        // `nlmsghdr`, then the error as a negative number, or 0. The rest of the datagram is discarded.
        let mut reply = [0; 20];
        match recv(&socket, reply.as_mut_slice(), RecvFlags::DONTWAIT) {
            Ok((20, _)) => {}
            Ok(_) => return Err(ErrorKind::InvalidData.into()),
            Err(Errno::AGAIN) if acknowledged => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        let [.., a, b, c, d] = reply;
        match i32::from_ne_bytes([a, b, c, d]) {
            0 => acknowledged = true,
            error => return Err(io::Error::from_raw_os_error(-error)),
        }
    }
}
