//! UDP sockets, QUIC endpoints and transport settings.
//!
//! Three settings matter most for bulk throughput on loopback, in this order: socket buffers of 4 MiB (the kernel's
//! default size drops packets), segmentation offload, and large packets where the path allows them. Window sizes and
//! ACK frequency matter little there.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::join_all;
use meshgate_identity::{IdentityError, NodeIdentity, NodeName};
use meshgate_runtime::handover::Handover;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    AckFrequencyConfig, AsyncUdpSocket, ClientConfig, Endpoint, EndpointConfig, MtuDiscoveryConfig, ServerConfig,
    TokioRuntime, TransportConfig, VarInt,
};
use socket2::{Domain, Protocol, Socket, Type};

use crate::socket::cid_filter::{ConnectionIds, FilteredSocket};
use crate::socket::congestion::WindowPerStreamFactory;
use crate::socket::shared_socket::shared_group_socket;
use crate::socket::window::{CONNECTION_WINDOW, MAX_STREAMS, Window};
use crate::{TunnelConfig, TunnelError};

const LOG: &str = "meshgate_tunnel::endpoint";

/// ALPN protocol of gossip connections.
pub(crate) const CONTROL_ALPN: &[u8] = b"meshgate-control/1";
/// ALPN protocol of data connections, whatever their traffic class.
pub(crate) const HTTP_ALPN: &[u8] = b"meshgate-http/1";

/// How long a request waits for a connection to be dialled.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long the receiver waits for the last packet of a handshake. The dialler does not wait for its arrival and
/// already sends requests, so this is as long as the silence that ends any other connection.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long closing connections get to send their last packets.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A placeholder server name. quinn requires one, but it is not sent: peers are verified by SPIFFE ID.
pub(crate) const SERVER_NAME: &str = "meshgate";

/// Application error code of a normal close.
pub(crate) const CLOSE_NORMAL: VarInt = VarInt::from_u32(0);

/// Upper bound of MTU discovery: the UDP payload of an IPv4 packet of 9,001 bytes.
const MAX_MTU: u16 = 8973;
/// The largest packet that every release takes. The TCP fallback and the probe use it, because neither learns the other
/// side's limit.
pub(crate) const COMMON_MTU: u16 = 6500;
pub(crate) const INITIAL_MTU: u16 = 1200;
/// Size of a connection's datagram buffers, for UDP flows. When one is full, the oldest datagrams are dropped.
const DATAGRAM_BUFFER: usize = 1024 * 1024;
/// The largest packet, in bytes.
pub(crate) const MAX_PACKET: usize = MAX_MTU as usize;
const MTU_PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// Packets covered by one ACK. Delaying the ACK lets it ride on outgoing data; otherwise each batch of responses would
/// cost an extra packet before the next requests leave.
const PACKETS_PER_ACK: u32 = 10;
/// How long the other side may hold an ACK back. With QUIC's default of 25 ms, a connection that has fewer than
/// [`PACKETS_PER_ACK`] packets on their way stalls that long, and an idle one takes the delay for its round trip.
const MAX_ACK_DELAY: Duration = Duration::from_millis(1);
/// A packet counts as lost once this many later ones have arrived, or after this many round trips. QUIC's defaults
/// take reordering for loss, and quinn does not adapt them.
const REORDERED_PACKETS: u32 = 32;
const REORDERED_ROUND_TRIPS: f32 = 1.5;
/// Much less makes a handshake with a busy peer time out several times. Each doubles the wait for a retransmission until
/// the handshake ends, and a request that was sent meanwhile waits that long.
const INITIAL_RTT: Duration = Duration::from_millis(30);
/// Keeps an unused connection open. One that matters is [probed](crate::liveness) more often.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Idle timeout of a connection. Liveness detection moves new streams elsewhere much earlier.
const IDLE_MS: u32 = 15_000;
/// The keep-alive of a gossip connection. It must be shorter than [`IDLE_MS`], which applies with a peer before 0.4.0.
const GOSSIP_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Idle timeout of a gossip connection. It outlasts a stall, after which all neighbors would need a handshake at once.
const GOSSIP_IDLE_MS: u32 = 30_000;
/// The time that the sender of gossip allows for an ACK, on top of the round trip. With less, it would repeat its packets
/// to a receiver that only waits for a CPU.
const GOSSIP_ACK_DELAY: Duration = Duration::from_millis(25);
const SOCKET_BUFFER: usize = meshgate_runtime::socket_buffers::WANTED;
/// Maximum incoming connection attempts that wait to be accepted.
const MAX_INCOMING: usize = 1024;

/// Binds a UDP socket that is not yet registered with a runtime.
pub(crate) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    bind_with(address, |_| Ok(()))
}

/// Binds an ephemeral port for outgoing connections.
pub(crate) fn bind_for_dialling(config: &TunnelConfig) -> Result<UdpSocket, TunnelError> {
    let address = (config.dial_from, 0).into();
    bind(address).map_err(|source| TunnelError::Bind { address, source })
}

/// Like [`bind`], with options that `prepare` sets first.
pub(crate) fn bind_with(address: SocketAddr, prepare: impl FnOnce(&Socket) -> io::Result<()>) -> io::Result<UdpSocket> {
    static LOGGED: Once = Once::new();
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    prepare(&socket)?;
    // The kernel caps these sizes. A smaller grant is logged below.
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER);
    // Linux reports twice what was asked for.
    let granted = socket.recv_buffer_size()? / 2;
    if granted < SOCKET_BUFFER {
        LOGGED.call_once(|| {
            tracing::info!(
                target: LOG,
                granted,
                wanted = SOCKET_BUFFER,
                "small UDP socket buffer; raise net.core.rmem_max and wmem_max"
            )
        });
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Creates an endpoint on the socket at `position` of the tunnel's port. Also returns whether GSO is available.
pub(crate) fn listening(
    (position, socket): (u8, UdpSocket),
    config: &TunnelConfig,
    handover: &Handover,
) -> Result<(Endpoint, bool), TunnelError> {
    let server = server_config(&config.identity, Underlay::Udp, Window::Small)?;
    let socket = shared_group_socket(socket, position, handover).map_err(socket_error)?;
    let ids = ConnectionIds::new(config).of_generation(handover.generation()).at(position);
    endpoint_on(Arc::new(FilteredSocket { socket, ids }), config, Some(server), ids)
}

/// Creates an endpoint that only dials.
pub(crate) fn dialling(socket: UdpSocket, config: &TunnelConfig) -> Result<Endpoint, TunnelError> {
    let socket = shared_group_socket(socket, 0, &Handover::default()).map_err(socket_error)?;
    let ids = ConnectionIds::new(config);
    Ok(endpoint_on(Arc::new(FilteredSocket { socket, ids }), config, None, ids)?.0)
}

fn socket_error(error: io::Error) -> TunnelError {
    TunnelError::Config(error.to_string())
}

/// Creates an endpoint on any packet socket. Also returns whether GSO is available.
pub(crate) fn endpoint_on(
    socket: Arc<dyn AsyncUdpSocket>,
    config: &TunnelConfig,
    server: Option<ServerConfig>,
    ids: ConnectionIds,
) -> Result<(Endpoint, bool), TunnelError> {
    let gso = socket.max_transmit_segments() > 1;
    let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &config.reset_secret);
    let mut endpoint = EndpointConfig::new(Arc::new(key));
    endpoint.cid_generator(move || Box::new(ids));
    endpoint.max_udp_payload_size(MAX_MTU).map_err(|error| TunnelError::Config(error.to_string()))?;
    let endpoint = Endpoint::new_with_abstract_socket(endpoint, server, socket, Arc::new(TokioRuntime))
        .map_err(|error| TunnelError::Config(error.to_string()))?;
    Ok((endpoint, gso))
}

pub(crate) fn server_config(
    identity: &NodeIdentity,
    below: Underlay,
    window: Window,
) -> Result<ServerConfig, TunnelError> {
    let tls = identity.server_config(&[HTTP_ALPN, CONTROL_ALPN]).map_err(identity_error)?;
    let crypto = QuicServerConfig::try_from(tls).map_err(|error| TunnelError::Config(error.to_string()))?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    // Only the dialling side sends keep-alives. If both did, a node would keep receiving packets even when all of its
    // own are lost.
    let mut transport = transport(below, window);
    transport.keep_alive_interval(None);
    config.transport_config(Arc::new(transport));
    config.migration(false);
    config.max_incoming(MAX_INCOMING);
    Ok(config)
}

pub(crate) fn client_config(
    config: &TunnelConfig,
    expected: Option<&NodeName>,
    alpn: &[u8],
    below: Underlay,
    window: Window,
    worker: Option<u8>,
) -> Result<ClientConfig, TunnelError> {
    let tls = config.identity.client_config(expected, alpn).map_err(identity_error)?;
    let crypto = QuicClientConfig::try_from(tls).map_err(|error| TunnelError::Config(error.to_string()))?;
    let names = ConnectionIds::new(config);
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.initial_dst_cid_provider(Arc::new(move || names.initial_cid(window, worker)));
    config.transport_config(Arc::new(transport(below, window)));
    Ok(config)
}

/// The settings for accepting a gossip connection over UDP.
pub(crate) fn gossip_server_config(identity: &NodeIdentity) -> Result<ServerConfig, TunnelError> {
    let mut transport = gossip_transport(Underlay::Udp);
    transport.keep_alive_interval(None);
    let mut config = server_config(identity, Underlay::Udp, Window::Small)?;
    config.transport_config(Arc::new(transport));
    Ok(config)
}

/// The settings for dialling a gossip connection to any mesh node.
pub(crate) fn gossip_client_config(config: &TunnelConfig, below: Underlay) -> Result<ClientConfig, TunnelError> {
    let names = ConnectionIds::new(config);
    let mut client = client_config(config, None, CONTROL_ALPN, below, Window::Small, None)?;
    client.initial_dst_cid_provider(Arc::new(move || names.gossip_cid()));
    client.transport_config(Arc::new(gossip_transport(below)));
    Ok(client)
}

fn identity_error(error: IdentityError) -> TunnelError {
    TunnelError::Config(error.to_string())
}

/// The transport that carries QUIC's packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Underlay {
    Udp,
    /// The TCP fallback, which loses no packets and needs no MTU discovery.
    Tcp,
}

fn transport(below: Underlay, window: Window) -> TransportConfig {
    let (first, mtu) = match below {
        Underlay::Udp => {
            let mut mtu = MtuDiscoveryConfig::default();
            mtu.upper_bound(MAX_MTU).interval(MTU_PROBE_INTERVAL);
            (INITIAL_MTU, Some(mtu))
        }
        Underlay::Tcp => (COMMON_MTU, None),
    };
    let mut acknowledging = AckFrequencyConfig::default();
    acknowledging.ack_eliciting_threshold(VarInt::from_u32(PACKETS_PER_ACK - 1)).max_ack_delay(Some(MAX_ACK_DELAY));
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(MAX_STREAMS.into())
        .max_concurrent_uni_streams(MAX_STREAMS.into())
        .stream_receive_window(window.bytes().into())
        .receive_window(CONNECTION_WINDOW.into())
        // With less, a few downloads would fill it, and a small response would wait for room.
        .send_window(CONNECTION_WINDOW.into())
        .congestion_controller_factory(Arc::new(WindowPerStreamFactory))
        .packet_threshold(REORDERED_PACKETS)
        .time_threshold(REORDERED_ROUND_TRIPS)
        .initial_mtu(first)
        .mtu_discovery_config(mtu)
        .initial_rtt(INITIAL_RTT)
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_MS).into()))
        .ack_frequency_config(Some(acknowledging))
        .enable_segmentation_offload(true)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
        .datagram_send_buffer_size(DATAGRAM_BUFFER);
    transport
}

/// Gossip sends single small packets in one direction. A delayed ACK would find no data to ride on and wake the receiver
/// again, and MTU discovery would send more packets than gossip does.
fn gossip_transport(below: Underlay) -> TransportConfig {
    let mut acknowledging = AckFrequencyConfig::default();
    acknowledging.ack_eliciting_threshold(VarInt::from_u32(0)).max_ack_delay(Some(GOSSIP_ACK_DELAY));
    let mut transport = transport(below, Window::Small);
    transport
        .mtu_discovery_config(None)
        .ack_frequency_config(Some(acknowledging))
        .keep_alive_interval(Some(GOSSIP_KEEP_ALIVE))
        .max_idle_timeout(Some(VarInt::from_u32(GOSSIP_IDLE_MS).into()));
    transport
}

/// Transport settings whose MTU discovery tries `size` first. quinn bisects, but goes straight to the upper bound when
/// half the range is less than the minimum change.
pub(crate) fn probing(size: u16) -> TransportConfig {
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(size).minimum_change(size.saturating_sub(INITIAL_MTU).max(1));
    let mut transport = transport(Underlay::Udp, Window::Small);
    transport.mtu_discovery_config(Some(mtu));
    transport
}

/// Closes all connections of the endpoints, and waits a moment for their last packets.
pub(crate) async fn close_all(endpoints: &[Endpoint]) {
    endpoints.iter().for_each(|endpoint| endpoint.close(CLOSE_NORMAL, b"bye"));
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, join_all(endpoints.iter().map(Endpoint::wait_idle))).await;
}
