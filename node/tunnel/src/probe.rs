//! Checks the network path to a peer with packets of full size.
//!
//! A probe dials connections of its own from a new socket, so its lost packets affect neither the congestion window
//! nor the MTU of the connections that carry traffic. Each packet size is tested with one of QUIC's path MTU probes
//! (RFC 9000 section 14.4), which every version of a peer acknowledges.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use meshgate_identity::NodeName;
use quinn::Connection;
use rustix::net::sockopt;
use tokio::time::{Instant, timeout_at};

use crate::pool::dialler::Dialler;
use crate::socket::endpoint::{self, CLOSE_NORMAL, CLOSE_TIMEOUT, COMMON_MTU, HTTP_ALPN, INITIAL_MTU, Underlay};
use crate::socket::window::Window;
use crate::{Transport, Tunnel};

/// The longest that [`Tunnel::probe`] takes.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
/// The most probes that run at once. Further ones wait, within their timeout.
pub(super) const MAX_PROBES: usize = 64;
/// How often quinn sends a path MTU probe of one size before it gives up on that size.
const TRANSMISSIONS: u64 = 3;
/// How often a connection is checked for the fate of its path MTU probe. quinn has no event for it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The bytes sent over TCP, enough for several segments of full size even with jumbo frames.
const TCP_BYTES: usize = 32 * 1024;
/// Bytes of the IP and UDP headers.
const IPV4_HEADERS: u32 = 28;
const IPV6_HEADERS: u32 = 48;

/// The result of [`Tunnel::probe`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TunnelProbe {
    /// Why the peer received no data. `None` if it did, even if only in small packets or over TCP.
    pub problem: Option<String>,
    /// The transport that reached the peer. TCP is tried only if UDP fails.
    pub transport: Option<Transport>,
    /// The UDP payload of the largest packet that arrived, or 0 if none did. If it is less than `full_bytes`, the path
    /// silently drops larger packets.
    pub packet_bytes: u16,
    /// The timeout ended the search. Packets of full size were lost, but some larger than `packet_bytes` may arrive.
    pub cut_short: bool,
    /// The largest UDP payload that the tunnel would use, given the MTU of this node's route to the peer. It is at
    /// most 6,500, which every release takes.
    pub full_bytes: u16,
    /// The shortest round trip.
    pub rtt: Duration,
}

impl Tunnel {
    /// Sends packets of [full size](TunnelProbe::full_bytes) to the peer on `node`. If they are lost, finds the largest size
    /// that arrives. Returns what it knows after [`PROBE_TIMEOUT`] at the latest.
    pub async fn probe(&self, node: &NodeName) -> TunnelProbe {
        let mut found = TunnelProbe::default();
        let outcome = timeout_at(Instant::now() + PROBE_TIMEOUT, self.measure(node, &mut found)).await;
        found.cut_short = outcome.is_err() && found.packet_bytes > 0;
        found.problem = match outcome {
            Ok(result) => result.err(),
            Err(_) if found.cut_short => None,
            Err(_) => Some(format!("the peer did not acknowledge the data within {PROBE_TIMEOUT:?}")),
        };
        found
    }

    async fn measure(&self, node: &NodeName, found: &mut TunnelProbe) -> Result<(), String> {
        let config = &self.shared.config;
        let address = config.peers.borrow().get(node).copied().ok_or("the node is not a known peer")?;
        let _permit = self.shared.probe_permits.acquire().await.map_err(|error| error.to_string())?;
        let full = full_size(config.dial_from, address).map_err(|error| format!("no route to {address}: {error}"))?;
        found.full_bytes = full;
        let socket = endpoint::bind_for_dialling(config).map_err(|error| error.to_string())?;
        let dialler = Dialler::new(Arc::clone(config), socket, None).map_err(|error| error.to_string())?;
        let path = Path { dialler, node, address };
        match path.over_udp(found).await {
            Err(udp) if found.transport.is_none() => {
                path.over_tcp(found).await.map_err(|tcp| format!("UDP: {udp}; TCP: {tcp}"))
            }
            result => result,
        }
    }
}

/// The largest UDP payload for the kernel's route to `to`. Connecting a UDP socket sends nothing.
fn full_size(from: IpAddr, to: SocketAddr) -> io::Result<u16> {
    let socket = UdpSocket::bind((from, 0))?;
    socket.connect(to)?;
    let mtu = if from.is_ipv4() { sockopt::ip_mtu(&socket)? } else { sockopt::ipv6_mtu(&socket)? };
    let headers = if to.ip().to_canonical().is_ipv4() { IPV4_HEADERS } else { IPV6_HEADERS };
    Ok(u16::try_from(mtu.saturating_sub(headers)).unwrap_or(COMMON_MTU).clamp(INITIAL_MTU, COMMON_MTU))
}

/// The path that is being probed.
struct Path<'a> {
    dialler: Dialler,
    node: &'a NodeName,
    address: SocketAddr,
}

impl Path<'_> {
    /// Tries the full size, and then bisects. The search includes the full size again, in case it was lost by chance.
    async fn over_udp(&self, found: &mut TunnelProbe) -> Result<(), String> {
        let (mut size, mut limit) = (found.full_bytes, found.full_bytes);
        let mut is_first = true;
        while found.packet_bytes < limit {
            let connection = self.dial(size).await?;
            found.transport = Some(Transport::Quic);
            let arrived = arrives(&connection, size).await?;
            // The handshake's packets are padded to the initial MTU.
            found.packet_bytes = found.packet_bytes.max(INITIAL_MTU);
            found.rtt = if is_first { connection.min_rtt() } else { found.rtt.min(connection.min_rtt()) };
            connection.close(CLOSE_NORMAL, b"probed");
            if arrived {
                found.packet_bytes = size;
            } else if !is_first {
                limit = size - 1;
            }
            is_first = false;
            size = (found.packet_bytes + limit).div_ceil(2);
        }
        Ok(())
    }

    /// Dials a connection whose first path MTU probe has `size` bytes.
    async fn dial(&self, size: u16) -> Result<Connection, String> {
        let config = &self.dialler.config;
        let mut client =
            endpoint::client_config(config, Some(self.node), HTTP_ALPN, Underlay::Udp, Window::Small, None)
                .map_err(|error| error.to_string())?;
        client.transport_config(Arc::new(endpoint::probing(size)));
        self.dialler.dial_udp(client, self.address).await
    }

    /// Sends data over the TCP fallback. The peer acknowledges the unidirectional stream, and never reads it.
    async fn over_tcp(&self, found: &mut TunnelProbe) -> Result<(), String> {
        let Dialler { config, tls, .. } = &self.dialler;
        let client = endpoint::client_config(config, Some(self.node), HTTP_ALPN, Underlay::Tcp, Window::Small, None)
            .map_err(|error| error.to_string())?;
        let (connection, mut carrier) =
            crate::socket::tcp::dial(config, tls, Some(self.node), self.address, client).await?;
        found.transport = Some(Transport::Tcp);
        let sent = async {
            let mut stream = connection.open_uni().await.map_err(|error| error.to_string())?;
            stream.write_all(&vec![0; TCP_BYTES]).await.map_err(|error| error.to_string())?;
            stream.finish().map_err(|error| error.to_string())?;
            stream.stopped().await.map_err(|error| error.to_string())
        };
        carrier.drive(sent).await.ok_or("the connection was closed")??;
        found.rtt = connection.min_rtt();
        connection.close(CLOSE_NORMAL, b"probed");
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, carrier.carry()).await;
        Ok(())
    }
}

/// Waits until the connection's path MTU probe of `size` bytes is acknowledged, or has been lost every time.
async fn arrives(connection: &Connection, size: u16) -> Result<bool, String> {
    loop {
        let path = connection.stats().path;
        if path.current_mtu >= size || path.lost_plpmtud_probes >= TRANSMISSIONS {
            return Ok(path.current_mtu >= size);
        }
        if let Some(reason) = connection.close_reason() {
            return Err(format!("the connection was closed: {reason}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
