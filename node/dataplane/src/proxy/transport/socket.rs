//! Opens sockets to pods, within the peer's share of its file descriptors and of the node's ephemeral ports.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meshgate_runtime::limits;
use meshgate_runtime::memory::sockets;
use rustix::io::Errno;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::udp_ends::UdpEnds;
use crate::proxy::telemetry::shortage::Shortage;

/// Narrows the range of ephemeral ports for one socket. The value has the upper bound in its high 16 bits.
const IP_LOCAL_PORT_RANGE: libc::c_int = 51;

/// The ports above Linux's default ephemeral range. Binding one takes nothing from a pod's `connect`.
const SPARE_PORTS: RangeInclusive<u16> = 61_000..=65_535;

/// How many spare ports are tried for one connection.
const SPARE_PORT_TRIES: usize = 16;

/// How long a TCP connection may be silent before keepalive probes start. They keep it in the tables of NAT and
/// firewalls, and end it if the pod has vanished.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);

/// The probes, after which a vanished pod is noticed within a minute in all.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(Duration::from_secs(10)).with_retries(3);

/// A UDP socket takes its port from every program of the node, whatever their destinations.
static UDP_PORTS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(limits::get().udp_sockets));

/// Counts a UDP socket against the limit until dropped.
pub(crate) struct UdpPermit {
    _port: SemaphorePermit<'static>,
    _ends: Option<UdpEnds>,
}

/// Returns whether a dial failed because this peer is at a limit. That says nothing about the endpoint's health.
pub(crate) fn is_overload(error: &io::Error) -> bool {
    error.kind() == ErrorKind::QuotaExceeded
}

/// Whether `address` belongs to this node. The kernel then picks it as its own source address. No packet is sent.
pub(crate) fn is_local_address(address: IpAddr) -> bool {
    source_address(address).is_ok_and(|source| source == address)
}

/// The address from which the kernel would reach `to`. No packet is sent.
pub(crate) fn source_address(to: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if to.is_ipv4() { [0, 0, 0, 0].into() } else { [0_u16; 8].into() };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect((to, 9))?;
    Ok(socket.local_addr()?.ip())
}

/// Like [`is_local_address`], but also true for a secondary address, and if the check itself fails.
pub(crate) fn may_be_local_address(address: IpAddr) -> bool {
    let bind = |address: IpAddr| std::net::UdpSocket::bind((address, 0)).map_err(|error| Errno::from_io_error(&error));
    let foreign: IpAddr =
        if address.is_ipv4() { [192, 0, 2, 254].into() } else { [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into() };
    match bind(address) {
        // With `ip_nonlocal_bind`, any address can be bound, even one that is reserved for documentation.
        Ok(_) => bind(foreign).is_err() || is_local_address(address),
        Err(errno) => !matches!(errno, Some(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT)),
    }
}

/// Opens a TCP connection.
///
/// # Errors
/// The connection was refused or timed out, or there is no file descriptor or port for it.
pub(super) async fn dial_tcp(address: SocketAddr, source: Option<IpAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    connect_tcp(socket, source.map(|source| SocketAddr::new(source, 0)), address, timeout).await
}

/// Like [`dial_tcp`], with a socket that the caller has opened. It gets the port of `source` if that is a free, ephemeral one.
/// A socket with `SO_REUSEADDR` takes a spare port if all ephemeral ones are in TIME_WAIT.
pub(super) async fn connect_tcp(
    socket: io::Result<TcpSocket>,
    source: Option<SocketAddr>,
    address: SocketAddr,
    timeout: Duration,
) -> io::Result<TcpStream> {
    let socket = outside_reserve(socket, address)?;
    socket.set_nodelay(true)?;
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)?;
    sockets::bound_dialling(&socket, address.ip());
    let port = source.map_or(0, |source| source.port());
    if let Some(source) = source.map(|source| source.ip()).filter(|source| can_reach(*source, address.ip())) {
        // A port that `bind` chooses is taken for all destinations and programs, until TIME_WAIT ends. With this option
        // `connect` chooses it, and connections to different destinations share it.
        set_ip_option(&socket, libc::IP_BIND_ADDRESS_NO_PORT, 1)?;
        socket.bind(SocketAddr::new(source, 0))?;
    }
    let connected = tokio::time::timeout(timeout, establish(socket, port, address)).await;
    let connected = connected.map_err(|_| io::Error::new(ErrorKind::TimedOut, "connect timed out"))?;
    match &connected {
        Ok(stream) => sockets::measure_distance(stream, address.ip()),
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Shortage::TcpPorts.record(address),
        Err(_) => {}
    }
    connected
}

/// Connects a socket. Unlike with [`TcpSocket::connect`], a server that has accepted and reset the connection by the time
/// that this is polled counts as connected, so that what it wrote can be read.
#[expect(unsafe_code, reason = "tokio gives up the descriptor of a socket only as a number")]
async fn establish(socket: TcpSocket, preferred_port: u16, address: SocketAddr) -> io::Result<TcpStream> {
    let connect_from = |first: u16, last: u16| {
        // Linux before 6.3 rejects the option, and picks any port.
        let _ = set_ip_option(&socket, IP_LOCAL_PORT_RANGE, (u32::from(last) << 16) | u32::from(first));
        rustix::net::connect(&socket, &address)
    };
    // Some ports stay free even when one destination uses all others.
    let last = limits::get().last_source_port;
    let preferred = (preferred_port != 0).then(|| connect_from(preferred_port, preferred_port));
    let mut started =
        preferred.filter(|started| *started != Err(Errno::ADDRNOTAVAIL)).unwrap_or_else(|| connect_from(0, last));
    if started == Err(Errno::ADDRNOTAVAIL) && socket.reuseaddr()? && bind_spare_port(&socket)? {
        started = rustix::net::connect(&socket, &address);
    }
    match started {
        Ok(()) | Err(Errno::INPROGRESS) => {}
        Err(error) => return Err(error.into()),
    }
    // SAFETY: `into_raw_fd` passes on the ownership of an open descriptor.
    let stream = TcpStream::from_std(unsafe { std::net::TcpStream::from_raw_fd(socket.into_raw_fd()) })?;
    let ready = stream.ready(Interest::WRITABLE | Interest::ERROR).await?;
    // After data, the error stays in the socket for the reader.
    if !(ready.is_error() || ready.is_write_closed()) || rustix::io::ioctl_fionread(&stream)? > 0 {
        return Ok(stream);
    }
    match stream.take_error()? {
        Some(error) if !matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => Err(error),
        _ => Ok(stream),
    }
}

/// Returns whether a port was bound. The kernel lets a bound port replace a connection in TIME_WAIT, whatever
/// `tcp_tw_reuse` is.
fn bind_spare_port(socket: &TcpSocket) -> io::Result<bool> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let source = socket.local_addr()?.ip();
    let ports =
        std::iter::repeat_with(|| { SPARE_PORTS }.nth(TURN.fetch_add(1, Ordering::Relaxed) % SPARE_PORTS.len()));
    Ok(ports.flatten().take(SPARE_PORT_TRIES).any(|port| socket.bind(SocketAddr::new(source, port)).is_ok()))
}

/// Opens a UDP socket that is connected to an endpoint, so that ICMP errors show when the endpoint is unreachable.
///
/// # Errors
/// There is no route to the endpoint, or no file descriptor or port for the socket.
pub(crate) fn dial_udp(address: SocketAddr, source: Option<IpAddr>) -> io::Result<(UdpSocket, UdpPermit)> {
    let any: IpAddr = if address.is_ipv4() { [0, 0, 0, 0].into() } else { [0u16; 8].into() };
    let source = source.filter(|source| can_reach(*source, address.ip())).unwrap_or(any);
    connect_udp(|| std::net::UdpSocket::bind(SocketAddr::new(source, 0)), address, None)
}

/// Like [`dial_udp`], with the socket that `open` returns. The permit keeps `ends`.
pub(super) fn connect_udp(
    open: impl FnOnce() -> io::Result<std::net::UdpSocket>,
    address: SocketAddr,
    ends: Option<UdpEnds>,
) -> io::Result<(UdpSocket, UdpPermit)> {
    let permit = UDP_PORTS.try_acquire().map_err(|_| overload(Shortage::UdpPorts, address))?;
    let socket = match open() {
        Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(overload(Shortage::UdpPorts, address)),
        bound => outside_reserve(bound, address)?,
    };
    socket.connect(address)?;
    socket.set_nonblocking(true)?;
    Ok((UdpSocket::from_std(socket)?, UdpPermit { _port: permit, _ends: ends }))
}

/// Passes a new socket on, unless its descriptor is one of the reserve.
fn outside_reserve<S: AsRawFd>(opened: io::Result<S>, destination: SocketAddr) -> io::Result<S> {
    let exhausted = match &opened {
        Ok(socket) => limits::get().is_reserved(socket),
        Err(error) => matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE)),
    };
    if exhausted { Err(overload(Shortage::Files, destination)) } else { opened }
}

fn overload(shortage: Shortage, destination: SocketAddr) -> io::Error {
    shortage.record(destination);
    ErrorKind::QuotaExceeded.into()
}

/// Whether `source` can reach `target`: both have the same IP family, and both or neither are loopback addresses.
fn can_reach(source: IpAddr, target: IpAddr) -> bool {
    source.is_ipv4() == target.is_ipv4() && source.is_loopback() == target.is_loopback()
}

/// Sets a 32-bit option of the level `IPPROTO_IP`, which IPv6 sockets accept too.
#[expect(unsafe_code, reason = "neither socket2 nor rustix has these options")]
fn set_ip_option(socket: &TcpSocket, option: libc::c_int, value: u32) -> io::Result<()> {
    let (pointer, length) = ((&raw const value).cast(), size_of_val(&value) as libc::socklen_t);
    // SAFETY: the borrow keeps the descriptor open, and the kernel only reads the `length` bytes of `value`.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, option, pointer, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_to_pods_have_tcp_keepalive() {
        let pod = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = dial_tcp(pod.local_addr().unwrap(), None, Duration::from_secs(20)).await.unwrap();
        let socket = SockRef::from(&stream);
        assert_eq!((socket.keepalive().unwrap(), socket.tcp_keepalive_time().unwrap()), (true, KEEPALIVE_TIME));
    }
}
