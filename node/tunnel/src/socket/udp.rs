//! Joins quinn's batches of packets into fewer, larger sends.
//!
//! quinn hands over at most ten packets at a time, which is 14 KB with an MTU of 1,500. Segmentation offload takes 64 KB,
//! and the receiver then reads them in one piece too. Ten jumbo packets exceed that size, so a socket that sends such
//! packets asks quinn for smaller batches.

use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use meshgate_runtime::coop;
use parking_lot::Mutex;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Runtime as _, TokioRuntime, UdpPoller};

/// The most bytes in one send: what fits in an IPv6 packet.
const MAX_BYTES: usize = 65_000;
/// The most packets that quinn hands over at a time.
const MAX_BATCH: usize = 10;

/// A socket that is registered with the current runtime.
#[derive(Debug)]
pub(crate) struct BatchingSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    held: Mutex<Held>,
    /// The packets in a full batch. With fewer, quinn has nothing more to send.
    full_batch: AtomicUsize,
    this: Weak<BatchingSocket>,
}

/// Packets that wait for the next batch.
#[derive(Debug, Default)]
struct Held {
    packets: Vec<u8>,
    /// `None` while no packets wait.
    envelope: Option<Envelope>,
    /// Whether a task will send them if no further batch comes.
    has_task: bool,
}

/// What the packets of one send have in common.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Envelope {
    destination: SocketAddr,
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
    segment_size: usize,
}

impl BatchingSocket {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Arc<Self>> {
        let socket = TokioRuntime.wrap_udp_socket(socket)?;
        Ok(Arc::new_cyclic(|this| BatchingSocket {
            socket,
            held: Mutex::default(),
            full_batch: MAX_BATCH.into(),
            this: this.clone(),
        }))
    }

    /// Sends the held packets. They stay held if the socket is full.
    fn flush(&self, held: &mut Held) -> io::Result<()> {
        if let Some(Envelope { destination, ecn, src_ip, segment_size }) = held.envelope {
            self.socket.try_send(&Transmit {
                destination,
                ecn,
                src_ip,
                segment_size: Some(segment_size),
                contents: &held.packets,
            })?;
            held.packets.clear();
            held.envelope = None;
        }
        Ok(())
    }

    /// Sends what is still held once the connection has had another turn.
    async fn flush_soon(self: Arc<Self>) {
        coop::yield_once().await;
        loop {
            {
                let mut held = self.held.lock();
                if self.flush(&mut held).is_ok() {
                    held.has_task = false;
                    return;
                }
            }
            let mut poller = Arc::clone(&self).create_io_poller();
            if poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.is_err() {
                return;
            }
        }
    }

    /// Whether `more` bytes fit in the send that has `held` bytes.
    fn fits(&self, held: usize, more: usize, segment_size: usize) -> bool {
        held + more <= MAX_BYTES.min(segment_size * self.socket.max_transmit_segments())
    }
}

impl AsyncUdpSocket for BatchingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Transmit { destination, ecn, src_ip, contents, .. } = *transmit;
        let segment_size = transmit.segment_size.unwrap_or(contents.len());
        let full_batch = self.full_batch.load(Ordering::Relaxed);
        // quinn probes each packet size with a single packet, before it sends a batch of that size.
        if full_batch * segment_size > MAX_BYTES {
            self.full_batch.fetch_min((MAX_BYTES / segment_size).max(1), Ordering::Relaxed);
        }
        let (envelope, mut held) = (Envelope { destination, ecn, src_ip, segment_size }, self.held.lock());
        // Only the last packet of a send may be short.
        let joins = held.envelope == Some(envelope)
            && held.packets.len().is_multiple_of(segment_size)
            && self.fits(held.packets.len(), contents.len(), segment_size);
        if !joins {
            self.flush(&mut held)?;
        }
        let expects_more = contents.len() == full_batch * segment_size
            && self.fits(held.packets.len(), 2 * contents.len(), segment_size);
        if !joins && !expects_more {
            return self.socket.try_send(transmit);
        }
        held.packets.extend_from_slice(contents);
        held.envelope = Some(envelope);
        if (expects_more || self.flush(&mut held).is_err())
            && !std::mem::replace(&mut held.has_task, true)
            && let Some(socket) = self.this.upgrade()
        {
            tokio::spawn(socket.flush_soon());
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(cx, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments().min(self.full_batch.load(Ordering::Relaxed))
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
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_batch_of_the_largest_packets_so_far_fits_in_one_send() {
        let socket = BatchingSocket::new(UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap();
        let mut poller = Arc::clone(&socket).create_io_poller();
        poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.unwrap();
        let destination = socket.local_addr().unwrap();
        for (size, packets) in [(1472, 10), (6500, 10), (8973, 7), (1472, 7)] {
            let probe = Transmit { destination, ecn: None, src_ip: None, segment_size: None, contents: &vec![0; size] };
            socket.try_send(&probe).unwrap();
            assert_eq!(socket.max_transmit_segments(), socket.socket.max_transmit_segments().min(packets));
        }
    }

    #[tokio::test]
    async fn packets_arrive_whole_and_in_order_however_their_batches_are_joined() {
        let bind = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let (socket, receivers) = (BatchingSocket::new(bind()).unwrap(), [bind(), bind()]);
        let receivers = receivers.map(|receiver| {
            receiver.set_nonblocking(true).unwrap();
            tokio::net::UdpSocket::from_std(receiver).unwrap()
        });
        let mut poller = Arc::clone(&socket).create_io_poller();
        poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.unwrap();
        // The receiver, the size of a packet, and the bytes of the batch. The last batch is left waiting for more.
        let batches = [(0, 100, 1000), (0, 100, 1000), (0, 100, 250), (0, 100, 1000), (1, 100, 1000), (1, 80, 800)];
        let mut expected = Vec::new();
        for (number, (to, size, length)) in (0u8..).zip(batches) {
            let (destination, contents) = (receivers[to].local_addr().unwrap(), vec![number; length]);
            let batch =
                Transmit { destination, ecn: None, src_ip: None, segment_size: Some(size), contents: &contents };
            socket.try_send(&batch).unwrap();
            expected.extend(contents.chunks(size).map(|packet| (to, packet.to_vec())));
        }
        for (to, packet) in expected {
            let mut buffer = [0; 2000];
            let received = tokio::time::timeout(Duration::from_secs(10), receivers[to].recv(&mut buffer)).await;
            assert_eq!(buffer[..received.unwrap().unwrap()], packet);
        }
    }
}
