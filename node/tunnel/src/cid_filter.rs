//! Who is answered by UDP. QUIC answers anybody: with a handshake, its versions, a refusal, a reset. But every
//! packet names a connection, and connections of the mesh have names that only its nodes can make. Whatever comes
//! with another one is dropped, so that a stranger hears nothing. That keeps quiet, no more: who a peer is shows
//! its certificate.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use meshgate_identity::InstanceId;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, ConnectionId, ConnectionIdGenerator, UdpPoller};

use super::TunnelConfig;
use super::endpoint::MAX_PACKET;

/// What this node calls its connections: the process's generation, random bytes, proof.
const OWN: usize = 8;
/// What a dialler calls a connection until the other side has named it: random bytes, proof.
const FIRST: usize = 16;
/// The only version of QUIC that is spoken.
const VERSION: &[u8] = &1u32.to_be_bytes();

/// Makes and knows the names of connections.
#[derive(Clone, Copy)]
pub(super) struct Names {
    generation: u8,
    /// This node's, which outlives the process, so that a reset reaches who speaks to the last one.
    own: [u8; 32],
    /// The mesh's: its id is known to its nodes, and to whom they show their certificates.
    mesh: [u8; 32],
}

impl Names {
    pub(super) fn new(config: &TunnelConfig) -> Self {
        let key = |purpose, secret: &[u8]| blake3::derive_key(purpose, secret);
        Names {
            generation: generation_byte(config.identity.instance()),
            own: key("meshgate 2026-12 quic connection ids", &config.reset_secret),
            mesh: key("meshgate 2026-12 quic first connection ids", config.identity.trust().mesh_id().as_bytes()),
        }
    }

    /// For a connection that is dialled.
    pub(super) fn first(&self) -> ConnectionId {
        named::<FIRST>(&self.mesh, rand::random())
    }

    /// Whether a packet may be answered. Packets of open connections have no room for more than their name, which
    /// QUIC looks up, and asks [`ConnectionIdGenerator::validate`] about if it does not know it.
    fn admits(&self, packet: &[u8]) -> bool {
        let Some((first, rest)) = packet.split_first() else { return false };
        if first & 0x80 == 0 {
            return true;
        }
        let Some((length, rest)) = rest.strip_prefix(VERSION).and_then(<[u8]>::split_first) else { return false };
        match (usize::from(*length), rest.get(..usize::from(*length))) {
            (OWN, Some(name)) => is_named(&self.own, name),
            (FIRST, Some(name)) => is_named(&self.mesh, name),
            _ => false,
        }
    }

    /// Takes out of datagrams that came as one what is not admitted; returns what is left.
    fn sift(&self, buffer: &mut [u8], datagram: usize) -> usize {
        let (mut kept, mut at) = (0, 0);
        while at < buffer.len() {
            let end = buffer.len().min(at + datagram.max(1));
            if buffer.get(at..end).is_some_and(|packet| self.admits(packet)) {
                if kept != at {
                    buffer.copy_within(at..end, kept);
                }
                kept += end - at;
            }
            at = end;
        }
        kept
    }
}

/// A name: its first half as given, its second half proves that who made it has the key.
fn named<const LENGTH: usize>(key: &[u8; 32], mut name: [u8; LENGTH]) -> ConnectionId {
    let (half, proof) = name.split_at_mut(LENGTH / 2);
    proof.copy_from_slice(&blake3::keyed_hash(key, half).as_bytes()[..LENGTH / 2]);
    ConnectionId::new(&name)
}

fn is_named(key: &[u8; 32], name: &[u8]) -> bool {
    let (half, proof) = name.split_at(name.len() / 2);
    blake3::keyed_hash(key, half).as_bytes().starts_with(proof)
}

fn generation_byte(instance: InstanceId) -> u8 {
    instance.0.to_be_bytes()[0]
}

impl ConnectionIdGenerator for Names {
    /// Begins with a byte of the process's generation, by which a packet can be brought to the right process while
    /// two generations share a port.
    fn generate_cid(&mut self) -> ConnectionId {
        let mut name: [u8; OWN] = rand::random();
        name[0] = self.generation;
        named(&self.own, name)
    }

    fn validate(&self, name: &ConnectionId) -> Result<(), quinn_proto::InvalidCid> {
        if is_named(&self.own, name) { Ok(()) } else { Err(quinn_proto::InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        OWN
    }

    fn cid_lifetime(&self) -> Option<std::time::Duration> {
        None
    }
}

/// A socket that hears only what is admitted.
pub(super) struct Door {
    pub(super) socket: Arc<dyn AsyncUdpSocket>,
    pub(super) names: Names,
}

impl std::fmt::Debug for Door {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Door").field(&self.socket).finish()
    }
}

impl AsyncUdpSocket for Door {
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
            meta.len = self.names.sift(&mut buffer[..meta.len], meta.stride);
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    /// quinn makes 32 buffers of so many packets of the largest size, which would be 13 MB a socket. What the kernel
    /// hands over as one is 64 KiB at most, however many packets that are.
    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments().min(usize::from(u16::MAX).div_ceil(MAX_PACKET))
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
