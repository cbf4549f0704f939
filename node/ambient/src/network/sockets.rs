//! Opens the peer's sockets inside a pod. A socket stays in the namespace that it was opened in, in any process.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;

use rustix::net::sockopt::{set_socket_recv_buffer_size_force, set_socket_send_buffer_size_force};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};

use super::marks::{CAPTURED, INBOUND, PLAIN};
use super::packet::sequence_number;
use crate::cni::plugin::teardown;
pub(super) use crate::cni::plugin::teardown::LISTENERS;

/// The TCP and UDP port on the pod's loopback addresses that captured traffic goes to.
pub const PORT: u16 = teardown::PORT;

/// Length of the accept queue, in which connections wait while no peer accepts them.
const BACKLOG: i32 = 4096;

const TO_SECOND_SOCKET: libc::sock_filter =
    libc::sock_filter { code: (libc::BPF_RET | libc::BPF_K) as u16, jt: 0, jf: 0, k: 1 };

/// The buffer of a socket that all UDP flows of a pod share. It is only a limit, and takes no memory.
const SHARED_BUFFER: usize = 4 * 1024 * 1024;

/// The sockets that receive a pod's captured traffic, one of each kind for each address family.
#[derive(Debug, Default)]
pub struct Listeners {
    /// `SO_ORIGINAL_DST` gives the destination of an accepted connection.
    pub tcp: Vec<TcpListener>,
    /// Each datagram comes with its destination, as `IP_ORIGDSTADDR` or `IPV6_ORIGDSTADDR`.
    pub udp: Vec<UdpSocket>,
}

impl Listeners {
    /// Leaves all further datagrams to the listeners that have replaced these, so that none arrives after the last read.
    /// TPROXY runs no steering program for UDP, but it skips a connected socket.
    pub(crate) fn retire(&self, current: &Listeners) {
        // A request may have returned newer listeners than the report that caused it, and then the next returns the same.
        let inode = |socket: &UdpSocket| rustix::fs::fstat(socket).map(|status| status.st_ino).ok();
        for socket in self.udp.iter().filter(|old| current.udp.iter().all(|new| inode(new) != inode(old))) {
            // After an error it still gets a share until it is closed.
            let _ = socket.local_addr().and_then(|own| socket.connect(own));
        }
    }

    /// Sets whether datagrams also come with their TTL and TOS. A peer that holds no packets cannot read them then.
    pub(crate) fn report_ip_fields(&self, on: bool) -> io::Result<()> {
        for socket in self.udp.iter().map(SockRef::from) {
            if socket.domain()? == Domain::IPV6 {
                switch(&socket, libc::IPPROTO_IPV6, libc::IPV6_RECVHOPLIMIT, on)?;
                socket.set_recv_tclass_v6(on)?;
            } else {
                switch(&socket, libc::IPPROTO_IP, libc::IP_RECVTTL, on)?;
                socket.set_recv_tos_v4(on)?;
            }
        }
        Ok(())
    }
}

/// What the peer uses a socket for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SocketKind {
    /// Bound to a client's address and connected to a server of the pod.
    TcpInbound,
    /// The same for UDP.
    UdpInbound,
    /// Bound to a captured flow's destination and connected to its client. It gets the flow's later datagrams.
    UdpReply,
    /// Sends the same replies without taking the destination's port. It is a raw socket, and receives nothing.
    UdpRawReply,
    /// Leaves the pod by the pod network.
    TcpPlain,
    /// The same for UDP.
    UdpPlain,
}

/// Opens nonblocking listeners for the families of `addresses`. Earlier ones of the same user may still be open, and
/// then get no more connections, but a share of the datagrams until they are retired.
///
/// # Errors
/// A program in the pod has the port, or a capability is missing.
pub fn listen(addresses: &[IpAddr]) -> io::Result<Listeners> {
    let mut listeners = Listeners::default();
    for local in LISTENERS.into_iter().filter(|local| addresses.iter().any(|of| of.is_ipv4() == local.is_ipv4())) {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {local}: {error}"));
        listeners.tcp.push(bind(Type::STREAM, local).map_err(named)?.into());
        listeners.udp.push(bind(Type::DGRAM, local).map_err(named)?.into());
    }
    Ok(listeners)
}

/// Opens an unbound, nonblocking socket with every option set that needs a capability.
///
/// # Errors
/// A capability is missing, or the process has no descriptors left.
pub fn socket(kind: SocketKind, ipv6: bool) -> io::Result<Socket> {
    let (transport, mark) = match kind {
        SocketKind::TcpInbound => (Type::STREAM, INBOUND),
        SocketKind::UdpInbound => (Type::DGRAM, INBOUND),
        SocketKind::UdpReply => (Type::DGRAM, CAPTURED),
        SocketKind::UdpRawReply => (Type::RAW, CAPTURED),
        SocketKind::TcpPlain => (Type::STREAM, PLAIN),
        SocketKind::UdpPlain => (Type::DGRAM, PLAIN),
    };
    let socket = if transport == Type::RAW { open_raw(Protocol::UDP, ipv6)? } else { open(transport, ipv6)? };
    socket.set_mark(mark)?;
    if mark != PLAIN {
        set_transparent(&socket, ipv6)?;
        if transport == Type::DGRAM {
            // Several flows share one foreign address and port.
            socket.set_reuse_address(true)?;
        }
    }
    Ok(socket)
}

/// The client's initial sequence number on a connection from one of the [`Listeners`]. It can be read once.
#[expect(unsafe_code, reason = "neither socket2 nor rustix has this option")]
pub fn initial_sequence(stream: &TcpStream) -> Option<u32> {
    let mut headers = [0_u8; 512];
    let mut length = headers.len() as libc::socklen_t;
    let value = headers.as_mut_ptr().cast();
    // SAFETY: the borrow keeps the descriptor open, and the kernel writes at most `length` bytes to `headers`.
    let status =
        unsafe { libc::getsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_SAVED_SYN, value, &raw mut length) };
    sequence_number(headers.get(..length as usize).filter(|_| status == 0)?)
}

fn bind(transport: Type, local: SocketAddr) -> io::Result<Socket> {
    let socket = open(transport, local.is_ipv6())?;
    socket.set_reuse_port(true)?;
    // TPROXY needs it for UDP. It also allows the bind while `lo` is still down.
    set_transparent(&socket, local.is_ipv6())?;
    if transport == Type::STREAM {
        socket.set_reuse_address(true)?;
        socket.bind(&local.into())?;
        turn_on(&socket, libc::IPPROTO_TCP, libc::TCP_SAVE_SYN)?;
        socket.listen(BACKLOG)?;
        // An earlier listener resets the connections that are in its queue when it closes. The hash is only a fallback.
        let _ = meshgate_runtime::reuse_port::steer(&socket, &[TO_SECOND_SOCKET]);
    } else {
        receive_original_destination(&socket, local.is_ipv6())?;
        // In a user namespace the size cannot be forced past `rmem_max`.
        set_socket_recv_buffer_size_force(&socket, SHARED_BUFFER)
            .or_else(|_| socket.set_recv_buffer_size(SHARED_BUFFER))?;
        socket.bind(&local.into())?;
    }
    Ok(socket)
}

fn open(transport: Type, ipv6: bool) -> io::Result<Socket> {
    Socket::new(if ipv6 { Domain::IPV6 } else { Domain::IPV4 }, transport.nonblocking(), None)
}

/// A raw socket gets a copy of each packet of its protocol, so this one has a filter that its holder cannot remove.
pub(super) fn open_raw(protocol: Protocol, ipv6: bool) -> io::Result<Socket> {
    const DROP: SockFilter = SockFilter::new((libc::BPF_RET | libc::BPF_K) as u16, 0, 0, 0);
    let domain = if ipv6 { Domain::IPV6 } else { Domain::IPV4 };
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(protocol))?;
    socket.attach_filter(&[DROP])?;
    turn_on(&socket, libc::SOL_SOCKET, libc::SO_LOCK_FILTER)?;
    // Discards what arrived before the filter.
    while socket.recv(&mut []).is_ok() {}
    Ok(socket)
}

fn set_transparent(socket: &Socket, ipv6: bool) -> io::Result<()> {
    if ipv6 { socket.set_ip_transparent_v6(true) } else { socket.set_ip_transparent_v4(true) }
}

/// Opens a raw socket that sends UDP from any address.
pub(super) fn open_raw_udp(ipv6: bool) -> io::Result<Socket> {
    let socket = open_raw(Protocol::UDP, ipv6)?;
    set_transparent(&socket, ipv6)?;
    set_socket_send_buffer_size_force(&socket, SHARED_BUFFER)
        .or_else(|_| socket.set_send_buffer_size(SHARED_BUFFER))?;
    // The kernel then skips the socket instead of copying each datagram for its filter.
    socket.bind(&SocketAddr::new(LISTENERS[usize::from(ipv6)].ip(), 0).into())?;
    Ok(socket)
}

fn receive_original_destination(socket: &Socket, ipv6: bool) -> io::Result<()> {
    if ipv6 {
        turn_on(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVORIGDSTADDR)
    } else {
        turn_on(socket, libc::IPPROTO_IP, libc::IP_RECVORIGDSTADDR)
    }
}

fn turn_on(socket: &Socket, level: libc::c_int, option: libc::c_int) -> io::Result<()> {
    switch(socket, level, option, true)
}

#[expect(unsafe_code, reason = "neither socket2 nor rustix has these options")]
fn switch(socket: &Socket, level: libc::c_int, option: libc::c_int, on: bool) -> io::Result<()> {
    let on = libc::c_int::from(on);
    let (pointer, length) = ((&raw const on).cast(), size_of_val(&on) as libc::socklen_t);
    // SAFETY: the borrow keeps the descriptor open, and the kernel only reads the `length` bytes of `on`.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, pointer, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
