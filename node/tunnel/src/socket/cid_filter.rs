//! The connection-ID filter, which makes the tunnel's UDP port ignore unknown senders.
//!
//! QUIC replies to anyone, with a handshake, version negotiation, a refusal or a stateless reset. But every packet
//! carries a connection ID, and only mesh nodes can generate valid ones. Other packets are dropped, so a scanner gets
//! no reply. This only hides the port; mTLS does the authentication.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use meshgate_identity::InstanceId;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller};

use crate::TunnelConfig;
use crate::socket::endpoint::MAX_PACKET;
use crate::socket::shared_socket::retain_packets;
use crate::socket::window::Window;

/// Length of the connection IDs that this node issues: a generation byte, the position of the socket, random bits and a
/// MAC.
pub(crate) const LOCAL_CID_LEN: usize = 8;
/// The bits of such an ID's second byte that hold the [position](crate::socket::steering).
pub(crate) const POSITION_MASK: u8 = 0x3f;
/// An initial connection ID that starts with these bytes comes from a worker thread, whose number follows. A peer that
/// does not know the mark takes it for random bytes.
pub(crate) const WORKER_MARK: [u8; 2] = *b"wt";
/// Length of the initial destination connection ID, which the dialling side chooses: random bytes and a MAC.
const INITIAL_CID_LEN: usize = 16;
/// An initial connection ID with these bytes at [`MARK_AT`] asks for large windows. The accepting side must choose its
/// windows before it has read any of the handshake. A peer that does not know the mark takes it for random bytes.
const LARGE_WINDOW_MARK: &[u8] = b"win";
/// An initial connection ID with these bytes at [`MARK_AT`] is that of a gossip connection.
const GOSSIP_MARK: &[u8] = b"gsp";
/// The end of the half that the MAC covers.
const MARK_AT: Range<usize> = 5..8;
/// The only supported QUIC version.
const VERSION: &[u8] = &1u32.to_be_bytes();

/// Generates and validates connection IDs.
#[derive(Clone, Copy)]
pub(crate) struct ConnectionIds {
    generation: u8,
    /// The position of the socket among those of its port.
    position: u8,
    /// Whether the socket is one of the listening port. Other sockets get stateless resets, which look like any packet.
    is_listening: bool,
    /// Key of this node's IDs. It survives a restart, so peers of the previous process get a stateless reset.
    local_key: [u8; 32],
    /// Key of initial IDs, derived from the mesh ID. Mesh nodes know that ID, and so does anyone who has seen one of
    /// their certificates.
    mesh_key: [u8; 32],
}

impl ConnectionIds {
    pub(crate) fn new(config: &TunnelConfig) -> Self {
        let key = |purpose, secret: &[u8]| blake3::derive_key(purpose, secret);
        ConnectionIds {
            generation: generation_byte(config.identity.instance()),
            position: 0,
            is_listening: false,
            local_key: key("meshgate 2026-12 quic connection ids", &config.reset_secret),
            mesh_key: key("meshgate 2026-12 quic first connection ids", config.identity.trust().mesh_id().as_bytes()),
        }
    }

    /// Starts the IDs with `generation`, if the port is shared with other processes.
    pub(crate) fn of_generation(self, generation: Option<u8>) -> Self {
        ConnectionIds { generation: generation.unwrap_or(self.generation), ..self }
    }

    /// Makes the IDs name the listening socket at `position`.
    pub(crate) fn at(self, position: u8) -> Self {
        ConnectionIds { position, is_listening: true, ..self }
    }

    /// Generates the initial destination connection ID of an outgoing connection. `worker` is the number by which the
    /// other node picks one of its worker threads.
    pub(crate) fn initial_cid(&self, window: Window, worker: Option<u8>) -> ConnectionId {
        let mut name: [u8; INITIAL_CID_LEN] = rand::random();
        match worker {
            Some(number) => name[..3].copy_from_slice(&[WORKER_MARK[0], WORKER_MARK[1], number]),
            None if name.starts_with(&WORKER_MARK) => name[0] = !name[0],
            None => {}
        }
        if window == Window::Large {
            name[MARK_AT].copy_from_slice(LARGE_WINDOW_MARK);
        }
        signed_cid(&self.mesh_key, name)
    }

    /// Generates the initial destination connection ID of a gossip connection.
    pub(crate) fn gossip_cid(&self) -> ConnectionId {
        let mut name = [0; INITIAL_CID_LEN];
        name.copy_from_slice(&self.initial_cid(Window::Small, None));
        name[MARK_AT].copy_from_slice(GOSSIP_MARK);
        signed_cid(&self.mesh_key, name)
    }

    /// Whether a packet may reach QUIC. QUIC looks up the connection ID of a short header itself, and calls
    /// [`ConnectionIdGenerator::validate`] if the ID is unknown.
    fn admits(&self, packet: &[u8]) -> bool {
        let Some((first, rest)) = packet.split_first() else { return false };
        if first & 0x80 == 0 {
            // QUIC would reset a connection that another thread has.
            return !matches!(rest, [generation, position, ..]
                if *generation == self.generation && position & POSITION_MASK != self.position && self.is_listening);
        }
        let Some((length, rest)) = rest.strip_prefix(VERSION).and_then(<[u8]>::split_first) else { return false };
        match (usize::from(*length), rest.get(..usize::from(*length))) {
            (LOCAL_CID_LEN, Some(name)) => is_valid_cid(&self.local_key, name),
            (INITIAL_CID_LEN, Some(name)) => is_valid_cid(&self.mesh_key, name),
            _ => false,
        }
    }

    /// Removes rejected packets from a GRO batch of `datagram`-sized packets, in place. Returns the remaining length.
    fn filter_batch(&self, buffer: &mut [u8], datagram: usize) -> usize {
        retain_packets(buffer, datagram, |packet| self.admits(packet))
    }
}

/// The window that the dialling side asks for with its initial connection ID.
pub(crate) fn requested_window(initial: &ConnectionId) -> Window {
    if initial.get(MARK_AT) == Some(LARGE_WINDOW_MARK) { Window::Large } else { Window::Small }
}

/// Whether the dialling side asks for the transport settings of gossip with its initial connection ID.
pub(crate) fn is_for_gossip(initial: &ConnectionId) -> bool {
    initial.get(MARK_AT) == Some(GOSSIP_MARK)
}

/// Makes a connection ID: the first half is taken from `name`, and the second half is its MAC.
fn signed_cid<const LENGTH: usize>(key: &[u8; 32], mut name: [u8; LENGTH]) -> ConnectionId {
    let (half, proof) = name.split_at_mut(LENGTH / 2);
    proof.copy_from_slice(&blake3::keyed_hash(key, half).as_bytes()[..LENGTH / 2]);
    ConnectionId::new(&name)
}

fn is_valid_cid(key: &[u8; 32], name: &[u8]) -> bool {
    let (half, proof) = name.split_at(name.len() / 2);
    blake3::keyed_hash(key, half).as_bytes().starts_with(proof)
}

fn generation_byte(instance: InstanceId) -> u8 {
    instance.0.to_be_bytes()[0]
}

impl ConnectionIdGenerator for ConnectionIds {
    /// The first byte identifies the process and the second its socket, so that packets can be steered to them.
    fn generate_cid(&mut self) -> ConnectionId {
        let mut name: [u8; LOCAL_CID_LEN] = rand::random();
        name[0] = self.generation;
        name[1] = name[1] & !POSITION_MASK | self.position;
        signed_cid(&self.local_key, name)
    }

    fn validate(&self, name: &ConnectionId) -> Result<(), quinn_proto::InvalidCid> {
        if is_valid_cid(&self.local_key, name) { Ok(()) } else { Err(quinn_proto::InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        LOCAL_CID_LEN
    }

    fn cid_lifetime(&self) -> Option<std::time::Duration> {
        None
    }
}

/// A UDP socket that drops packets without a valid connection ID.
pub(crate) struct FilteredSocket {
    pub(crate) socket: Arc<dyn AsyncUdpSocket>,
    pub(crate) ids: ConnectionIds,
}

impl std::fmt::Debug for FilteredSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("FilteredSocket").field(&self.socket).finish()
    }
}

impl AsyncUdpSocket for FilteredSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(cx, buffers, meta))?;
        for (buffer, meta) in buffers.iter_mut().zip(meta).take(count) {
            meta.len = self.ids.filter_batch(&mut buffer[..meta.len], meta.stride);
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    /// quinn allocates 32 buffers, each for this many packets of the largest size, which by default is 13 MB a socket.
    /// A GRO batch is at most 64 KiB, however many packets it holds.
    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments().min(usize::from(u16::MAX).div_ceil(MAX_PACKET))
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
