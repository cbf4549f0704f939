//! A bound socket and an accepted connection, as the acceptor describes them to the workers.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};

use meshgate_ambient::network::{Logged, initial_sequence};
use meshgate_ambient::peer::{CapturedPod, PodListeners};
use meshgate_core::snapshot::{Key, Protocol};
use meshgate_http::h1::Closing;
use meshgate_runtime::shares::Shares;
use rustix::net::sockopt::{ip_original_dst, ipv6_original_dst};
use tokio::sync::{Semaphore, mpsc};

use super::held_syns::{HeldSyns, SynId};
use super::stats::OpenConnection;
use crate::proxy::Adoption;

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
    pub room: Arc<Semaphore>,
    /// The connections of all enrolled pods.
    pub shares: Arc<Shares>,
    /// The connections that it is opening.
    pub held: Arc<HeldSyns>,
    /// Reaches the task that serves its UDP.
    pub datagrams: OnceLock<mpsc::Sender<DatagramEvent>>,
}

/// What the acceptor tells the task that serves a pod's UDP.
pub(super) enum DatagramEvent {
    /// These replace the pod's listeners. Its flows go on.
    Listeners(Arc<PodListeners>),
    Logged(Logged),
    /// A flow of an earlier process.
    Adopted(Box<Adoption>),
}

impl PodEntrance {
    pub(super) async fn notify(&self, event: DatagramEvent) {
        if let Some(task) = self.datagrams.get() {
            // The task ends only with the pod or the process.
            let _ = task.send(event).await;
        }
    }
}

impl BoundSocket {
    /// Gives an accepted connection to the task that has held its SYN. Returns it if there is none.
    pub(super) fn deliver_held(&self, stream: TcpStream) -> Result<(), TcpStream> {
        if let Some(pod) = &self.pod
            && let Some(sequence) = initial_sequence(&stream)
            && let Some(destination) = original_destination(&stream, self.address)
        {
            return pod.held.deliver(SynId { destination, sequence }, stream);
        }
        Err(stream)
    }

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
