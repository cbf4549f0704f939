//! Delays the teardown of a pod's network until its peer has passed on the pod's last datagrams.
//!
//! The first datagrams of every flow go through the peer. Those that leave the mesh then need the pod's interface.
//! The plugin waits until the listeners are empty, and then until the peer echoes a query.

use std::ffi::{c_int, c_short, c_ulong};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The port of the pod's listeners.
pub(crate) const PORT: u16 = 15001;

/// The listeners' address in each family.
pub(crate) const LISTENERS: [SocketAddr; 2] =
    [SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT), SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), PORT)];

/// A datagram to a listener's own address, which the peer echoes if the pod's flows hold no datagram.
pub(crate) const FLUSH_QUERY: &[u8] = b"meshgate: flushed?";

/// The longest wait for a peer that is stalled or down. A 0.2.0 peer gets all of it, because it confirms nothing.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// For what the peer's confirmation does not cover: a guest's first datagrams, those that a replaced peer has, and
/// those that wait for a neighbor's address.
const FORWARD_TIME: Duration = Duration::from_secs(1);

const CLONE_NEWNET: c_int = 0x4000_0000;
const SIOCSIFFLAGS: c_ulong = 0x8914;
const IFF_UP: c_short = 1;
const NETLINK_NETFILTER: &str = "12";

#[expect(unsafe_code, reason = "the static program cannot link rustix or libc")]
unsafe extern "C" {
    safe fn setns(namespace: c_int, kind: c_int) -> c_int;
    fn ioctl(socket: c_int, request: c_ulong, ...) -> c_int;
}

/// The kernel's `ifreq`.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; 16],
    flags: c_short,
    unused: [u8; 22],
}

/// Returns at once if the pod's traffic is not captured. The calling thread stays in the pod's namespace.
pub(super) fn wait_for_peer(netns: &Path) -> io::Result<()> {
    let namespace = File::open(netns)?;
    if setns(namespace.as_raw_fd(), CLONE_NEWNET) != 0 {
        return Err(io::Error::last_os_error());
    }
    if unread_bytes().is_none() {
        return Ok(());
    }
    let deadline = Instant::now() + TEARDOWN_TIMEOUT;
    // containerd takes `lo` down before it calls the other plugins. After an error, the query is never echoed.
    let _ = raise_loopback();
    let sockets = Vec::from_iter(LISTENERS.into_iter().flat_map(connect));
    while Instant::now() < deadline {
        match unread_bytes() {
            None => break,
            Some(0) if sockets.iter().any(|socket| socket.recv(&mut [0; FLUSH_QUERY.len()]).is_ok()) => break,
            // The pod may have no listener in one family.
            Some(0) => sockets.iter().for_each(|socket| drop(socket.send(FLUSH_QUERY))),
            Some(_) => {}
        }
        sleep(POLL_INTERVAL);
    }
    sleep(FORWARD_TIME);
    Ok(())
}

#[expect(unsafe_code, reason = "the static program cannot link rustix or libc")]
fn raise_loopback() -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    let mut request = InterfaceRequest { name: [0; 16], flags: IFF_UP, unused: [0; 22] };
    request.name[..2].copy_from_slice(b"lo");
    // SAFETY: the socket is open, and the kernel touches at most the 40 bytes of an `ifreq`.
    match unsafe { ioctl(socket.as_raw_fd(), SIOCSIFFLAGS, &raw mut request) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn connect(listener: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((listener.ip(), 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(listener)?;
    Ok(socket)
}

/// The bytes that wait for the peer. `None` if the pod's traffic is not captured.
fn unread_bytes() -> Option<u64> {
    let sockets = ["udp", "udp6"].map(socket_table).concat();
    let in_listeners = sockets.lines().filter_map(queued_in_listener).reduce(u64::saturating_add)?;
    Some(socket_table("netlink").lines().filter_map(queued_by_netfilter).fold(in_listeners, u64::saturating_add))
}

/// A file of `/proc/net` in this thread's namespace. It is empty if it is missing, as those for IPv6 can be.
pub(crate) fn socket_table(name: &str) -> String {
    fs::read_to_string(format!("/proc/thread-self/net/{name}")).unwrap_or_default()
}

/// The bytes in the receive queue, if the line describes a listener.
fn queued_in_listener(line: &str) -> Option<u64> {
    let mut fields = line.split_whitespace();
    let local = socket_address(fields.nth(1)?)?;
    let (_sending, received) = fields.nth(2)?.split_once(':')?;
    u64::from_str_radix(received, 16).ok().filter(|_| LISTENERS.contains(&local))
}

/// The same for a socket of netfilter, such as the packet queue in which a guest's first datagrams wait.
fn queued_by_netfilter(line: &str) -> Option<u64> {
    let mut fields = line.split_whitespace();
    let protocol = fields.nth(1)?;
    fields.nth(2)?.parse().ok().filter(|_| protocol == NETLINK_NETFILTER)
}

/// The kernel prints an address as 32-bit words in the host's byte order.
pub(crate) fn socket_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.split_once(':')?;
    let mut octets = u128::from_str_radix(host, 16).ok()?.to_be_bytes();
    for word in octets.as_chunks_mut().0 {
        *word = u32::from_be_bytes(*word).to_ne_bytes();
    }
    let ip = if host.len() == 8 { IpAddr::from(*octets.last_chunk::<4>()?) } else { IpAddr::from(octets) };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}
