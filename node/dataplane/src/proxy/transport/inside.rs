//! Opens sockets inside the network namespaces of enrolled pods, and decides which dials need that.

use std::io;
use std::io::ErrorKind::{HostUnreachable, NetworkUnreachable, PermissionDenied};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use meshgate_ambient::network::SocketKind;
use meshgate_ambient::peer::{CapturedPod, CapturedPods};
use meshgate_core::snapshot::MeshMode;
use meshgate_core::table::Table;
use meshgate_http::relay::Flow;
use meshgate_runtime::migration::Saved;
use socket2::Socket;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

use super::fault::Fault;
use super::pod_ports::PodPorts;
use super::socket::{UdpPermit, connect_tcp, connect_udp, dial_tcp, dial_udp, source_address};
use super::udp_ends::UdpEnds;

/// The timeout of a connection to something outside the mesh. It is long enough for three retransmitted SYNs.
const OUTSIDE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pod in which a connection starts, instead of the node.
#[derive(Clone, Debug)]
pub enum Inside {
    /// The destination. Nothing crosses its network interface, so a strict pod accepts the connection.
    Destination {
        /// The node's enrolled pods.
        pods: CapturedPods,
        /// The address that the pod sees. `None` is the node's.
        client: Option<SocketAddr>,
    },
    /// The client. The pod network carries the connection as if there were no mesh, and applies its policies.
    Client(Arc<CapturedPod>),
}

/// The error of a dial that started on the node, because there was no socket in the pod.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct FromNode(io::Error);

/// Whether a failed TCP dial leaves it open if the server at `to` would accept.
pub(crate) fn lacks_response(error: &io::Error, table: &Table, to: IpAddr) -> bool {
    if error.kind() != io::ErrorKind::ConnectionRefused {
        return Fault::of_io(error) != Fault::Tls;
    }
    // A strict pod's rules refuse the node, whatever its server would do.
    error.get_ref().is_some_and(|inner| inner.is::<FromNode>()) && table.mesh_mode(to) == MeshMode::Strict
}

impl Inside {
    /// Decides how `node` dials `to` for a client. `client` is set only for a verified pod, whose address an enrolled
    /// destination gets to see. Other traffic enters a permissive pod from the node, which needs no helper.
    pub(crate) fn destination(
        (pods, table, node): (&CapturedPods, &Table, &str),
        client: Option<SocketAddr>,
        to: IpAddr,
    ) -> Option<Box<Inside>> {
        if !pods.is_enabled() {
            return None;
        }
        let (_, pod) = table.workload(to).filter(|(_, pod)| pod.node == node)?;
        // A route may lead to an endpoint of the other IP family.
        let client = client.and_then(|client| {
            let others = table.workload(client.ip()).into_iter().flat_map(|(_, pod)| pod.addresses.iter().copied());
            let address = std::iter::once(client.ip()).chain(others).find(|it| it.is_ipv4() == to.is_ipv4())?;
            Some(SocketAddr::new(address, client.port()))
        });
        let least = if client.is_some() { MeshMode::Permissive } else { MeshMode::Strict };
        (pod.mesh.mode >= least).then(|| Box::new(Inside::Destination { pods: pods.clone(), client }))
    }

    /// Equal for the dials whose connections to one endpoint are interchangeable.
    pub(super) fn pool_key(&self) -> Option<IpAddr> {
        match self {
            Inside::Destination { client, .. } => Some(client.map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.ip())),
            Inside::Client(pod) => pod.addresses.first().copied(),
        }
    }

    /// Opens a TCP connection, and returns it with the pod that has its socket. `source` is the node's address.
    pub(super) async fn dial_tcp(
        &self,
        to: SocketAddr,
        source: Option<IpAddr>,
        timeout: Duration,
    ) -> io::Result<(TcpStream, Option<Arc<CapturedPod>>)> {
        let (pod, socket, from, timeout) = match self {
            Inside::Client(pod) => {
                (Arc::clone(pod), pod.socket(SocketKind::TcpPlain, to.is_ipv6()).await?, None, OUTSIDE_TIMEOUT)
            }
            Inside::Destination { pods, client } => match inbound_socket(pods, SocketKind::TcpInbound, to).await {
                Some((pod, socket)) => {
                    // The socket has a port of the pod until its TIME_WAIT ends. A server must still be able to listen there.
                    socket.set_reuse_address(true)?;
                    (pod, socket, Some(seen_address(*client, source, to)?), timeout)
                }
                None => {
                    return dial_tcp(to, source, timeout)
                        .await
                        .map(|stream| (stream, None))
                        .map_err(|error| io::Error::new(error.kind(), FromNode(error)));
                }
            },
        };
        let connected = connect_tcp(Ok(TcpSocket::from_std_stream(socket.into())), from, to, timeout).await;
        connected.map(|stream| (stream, Some(pod))).map_err(|error| match (self, error.kind()) {
            // No network lies in between, so the pod's own firewall has rejected it by ICMP.
            (Inside::Destination { .. }, HostUnreachable | NetworkUnreachable | PermissionDenied) => {
                io::Error::new(io::ErrorKind::ConnectionRefused, error)
            }
            _ => error,
        })
    }

    /// Opens a UDP socket that is connected to `to`. `source` is the node's address.
    async fn dial_udp(&self, to: SocketAddr, source: Option<IpAddr>) -> io::Result<(UdpSocket, UdpPermit)> {
        let (socket, ends) = match self {
            Inside::Client(pod) => (pod.socket(SocketKind::UdpPlain, to.is_ipv6()).await?, None),
            Inside::Destination { pods, client } => {
                let Some((_, socket)) = inbound_socket(pods, SocketKind::UdpInbound, to).await else {
                    return dial_udp(to, source);
                };
                // The pod itself may listen on the client's port.
                let from = seen_address(*client, source, to)?;
                let ends = UdpEnds::claim(from, to).filter(|_| from.port() != 0 && socket.bind(&from.into()).is_ok());
                if ends.is_none() {
                    // With SO_REUSEADDR the kernel may pick a port that another flow has.
                    socket.set_reuse_address(false)?;
                    socket.bind(&SocketAddr::new(from.ip(), 0).into())?;
                }
                (socket, ends)
            }
        };
        connect_udp(|| Ok(socket.into()), to, ends)
    }
}

/// Opens a flow into an enrolled pod without a socket. Returns `None` if it needs [`dial_udp_from`] instead.
pub(crate) async fn enter_udp(
    inside: Option<&Inside>,
    to: SocketAddr,
    source: Option<IpAddr>,
) -> Option<Box<dyn Flow>> {
    let Inside::Destination { pods, client } = inside? else { return None };
    // A reply to the pod's own address would not reach the listener.
    let mut from = seen_address(*client, source, to).ok().filter(|from| from.ip() != to.ip())?;
    let ports = PodPorts::of(&pods.wait_for(to.ip()).await?)?;
    if ports.is_bound_by_predecessor(from).await {
        from.set_port(0);
    }
    Some(ports.open(UdpEnds::claim_any(from, to).await?))
}

/// The way to a pod that an earlier process has left.
pub(crate) enum AdoptedUdp {
    Entered(Box<dyn Flow>),
    Socket(UdpSocket, UdpPermit),
}

/// Continues a flow to `to` with the source that the pod knows.
pub(crate) fn adopt_udp(
    pods: &CapturedPods,
    saved: &Saved,
    socket: Option<OwnedFd>,
    to: SocketAddr,
) -> Option<AdoptedUdp> {
    let Some(socket) = socket.map(std::net::UdpSocket::from) else {
        let ends = UdpEnds::claim(saved.source.as_ref()?.parse().ok()?, to)?;
        return Some(AdoptedUdp::Entered(PodPorts::of(&pods.get(to.ip())?)?.open(ends)));
    };
    let ends = UdpEnds::claim(socket.local_addr().ok()?, to);
    connect_udp(|| Ok(socket), to, ends).map(|(socket, permit)| AdoptedUdp::Socket(socket, permit)).ok()
}

/// Opens a UDP socket that is connected to `to`: in a pod, or else on the node, whose address is `source`.
pub(crate) async fn dial_udp_from(
    inside: Option<&Inside>,
    to: SocketAddr,
    source: Option<IpAddr>,
) -> io::Result<(UdpSocket, UdpPermit)> {
    match inside {
        Some(inside) => inside.dial_udp(to, source).await,
        None => dial_udp(to, source),
    }
}

/// The pod at `to` and a socket in it, or `None` if the helper gives none. A dial from the node is then the best that is left:
/// it stays on the node, and a strict pod's rules decide about it.
async fn inbound_socket(pods: &CapturedPods, kind: SocketKind, to: SocketAddr) -> Option<(Arc<CapturedPod>, Socket)> {
    let pod = pods.wait_for(to.ip()).await?;
    let socket = pod.socket(kind, to.is_ipv6()).await.map(|socket| (pod, socket));
    socket.inspect_err(|error| meshgate_runtime::warn_throttled!(%to, %error, "cannot open a socket in the pod")).ok()
}

/// The source that the pod at `to` sees: the client, or else the address that a dial from the node would have.
fn seen_address(client: Option<SocketAddr>, source: Option<IpAddr>, to: SocketAddr) -> io::Result<SocketAddr> {
    if let Some(client) = client {
        return Ok(client);
    }
    let configured = source.filter(|source| source.is_ipv4() == to.is_ipv4() && !source.is_loopback());
    Ok(SocketAddr::new(configured.map_or_else(|| source_address(to.ip()), Ok)?, 0))
}
