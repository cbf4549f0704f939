//! A QUIC socket that several processes of a node share during an upgrade.
//!
//! The first byte of a connection ID is the generation of the process that issued it. The active process forwards the
//! packets of other generations.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use meshgate_runtime::handover::{Datagrams, Forwarded, Handover};
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use crate::socket::udp::BatchingSocket;

/// Registers a listening QUIC socket with the current runtime. The endpoint on it must start its connection IDs with
/// [`Handover::generation`].
///
/// # Errors
/// The socket cannot be registered.
pub fn shared_quic_socket(socket: UdpSocket, handover: &Handover) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    shared_group_socket(socket, 0, handover)
}

/// Like [`shared_quic_socket`], for the socket at `position` among those of its port.
pub(crate) fn shared_group_socket(
    socket: UdpSocket,
    position: u8,
    handover: &Handover,
) -> io::Result<Arc<dyn AsyncUdpSocket>> {
    let datagrams = handover.group_datagrams(socket.local_addr()?, position);
    let socket: Arc<dyn AsyncUdpSocket> = BatchingSocket::new(socket)?;
    Ok(match datagrams {
        Some(datagrams) => Arc::new(SharedSocket { socket, datagrams }),
        None => socket,
    })
}

/// Removes packets from a GRO batch of `stride`-sized packets, in place. Returns the remaining length.
pub(crate) fn retain_packets(buffer: &mut [u8], stride: usize, mut keep: impl FnMut(&[u8]) -> bool) -> usize {
    let (mut kept, mut at) = (0, 0);
    while at < buffer.len() {
        let end = buffer.len().min(at + stride.max(1));
        if buffer.get(at..end).is_some_and(&mut keep) {
            if kept != at {
                buffer.copy_within(at..end, kept);
            }
            kept += end - at;
        }
        at = end;
    }
    kept
}

/// The generation in a packet's destination connection ID. In an Initial packet the client may have chosen that ID, so
/// only short-header and Handshake packets have one (RFC 9000 section 17).
fn generation(packet: &[u8]) -> Option<u8> {
    match packet {
        [first, generation, ..] if first & 0x80 == 0 => Some(*generation),
        [first, _, _, _, _, 1..=20, generation, ..] if first & 0x30 == 0x20 => Some(*generation),
        _ => None,
    }
}

struct SharedSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    datagrams: Datagrams,
}

impl std::fmt::Debug for SharedSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SharedSocket").field(&self.socket).finish()
    }
}

impl AsyncUdpSocket for SharedSocket {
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
        let mut forwarded = 0;
        for (buffer, meta) in buffers.iter_mut().zip(&mut *meta) {
            let Poll::Ready(Forwarded { client, payload }) = self.datagrams.poll_forwarded(cx) else { break };
            let len = payload.len().min(buffer.len());
            buffer[..len].copy_from_slice(&payload[..len]);
            *meta = RecvMeta { addr: client, len, stride: len, ..RecvMeta::default() };
            forwarded += 1;
        }
        if forwarded > 0 {
            return Poll::Ready(Ok(forwarded));
        }
        if !self.datagrams.may_read() {
            return Poll::Pending;
        }
        let count = ready!(self.socket.poll_recv(cx, buffers, meta))?;
        for (buffer, meta) in buffers.iter_mut().zip(meta).take(count) {
            let stays = |packet: &[u8]| {
                !generation(packet).is_some_and(|generation| self.datagrams.forward_to(generation, meta.addr, packet))
            };
            meta.len = retain_packets(&mut buffer[..meta.len], meta.stride, stays);
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::generation;

    #[test]
    fn only_connection_ids_that_a_server_issued_name_a_generation() {
        assert_eq!(generation(&[0x41, 9, 0]), Some(9));
        assert_eq!(generation(&[0xe0, 0, 0, 0, 1, 8, 9]), Some(9), "Handshake");
        assert_eq!(generation(&[0xc0, 0, 0, 0, 1, 8, 9]), None, "Initial");
        assert_eq!(generation(&[0xe0, 0, 0, 0, 1, 0, 9]), None, "an empty ID");
        assert_eq!(generation(&[0x41]), None);
    }
}
