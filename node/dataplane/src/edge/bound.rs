//! A bound socket and an accepted connection, as the acceptor describes them to the workers.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::Arc;

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{Key, Protocol};
use meshgate_http::h1::Closing;
use rustix::net::sockopt::{ip_original_dst, ipv6_original_dst};
use tokio::sync::Semaphore;

use super::stats::OpenConnection;

/// The properties of a listening socket that its connections need.
#[derive(Debug)]
pub(super) struct BoundSocket {
    /// The Gateway that owns the socket.
    pub gateway: Key,
    /// The port as the Gateway declares it.
    pub port: u16,
    /// The listener's protocol.
    pub protocol: Protocol,
    /// The address that is actually bound.
    pub address: SocketAddr,
    /// The socket receives captured connections. The frontend of each is looked up by its original destination.
    pub captures: bool,
    /// The enrolled pod in whose network namespace the socket is.
    pub pod: Option<Arc<PodEntrance>>,
    /// Signals that the socket accepts no more connections. Open ones may finish.
    pub closing: Closing,
}

/// An enrolled pod, as the source of connections.
#[derive(Debug)]
pub(super) struct PodEntrance {
    /// The pod.
    pub pod: Arc<CapturedPod>,
    /// One permit for each further connection that it may open.
    pub room: Semaphore,
}

impl BoundSocket {
    /// Returns the address that clients dial, with the declared port.
    pub(super) fn dialled(&self) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.port)
    }
}

/// Returns the address that the client dialled, from the kernel's connection tracking.
pub(super) fn original_destination(stream: &impl AsFd, entrance: SocketAddr) -> Option<SocketAddr> {
    let to: io::Result<SocketAddr> = match entrance {
        SocketAddr::V4(_) => ip_original_dst(stream).map(Into::into).map_err(Into::into),
        SocketAddr::V6(_) => ipv6_original_dst(stream).map(Into::into).map_err(Into::into),
    };
    let to = to.ok().map(|to| SocketAddr::new(to.ip(), to.port()))?;
    (to != entrance).then_some(to)
}

/// An accepted connection.
pub(super) struct Accepted {
    /// The socket.
    pub stream: TcpStream,
    /// The client's address.
    pub client: SocketAddr,
    /// The listening socket that accepted it.
    pub bound: Arc<BoundSocket>,
    /// Counts the connection as open until dropped.
    pub open: OpenConnection,
}
