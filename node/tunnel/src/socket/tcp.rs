//! The TCP fallback: carries QUIC packets over TLS over TCP when UDP is blocked between two nodes.
//!
//! One TCP connection carries one QUIC connection, with a two-byte length before each packet. Streams, flow control,
//! datagrams, identities and gossip therefore work the same on both transports. The price is double encryption.

use std::fmt;
use std::future::Future;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use meshgate_identity::{MeshTls, NodeName};
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Connection, Endpoint, ServerConfig, UdpPoller};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::timeout;
use tokio_rustls::TlsStream;
use tokio_util::sync::PollSender;

use crate::socket::cid_filter::{ConnectionIds, WORKER_MARK};
use crate::socket::endpoint::{self, COMMON_MTU, CONNECT_TIMEOUT, SERVER_NAME, Underlay};
use crate::socket::window::Window;
use crate::{TunnelConfig, TunnelError};

const LOG: &str = "meshgate_tunnel::tcp";

/// The largest packet, in bytes.
const MAX_TCP_PACKET: usize = COMMON_MTU as usize;
/// ALPN protocol of the outer TLS connection.
pub(crate) const TCP_ALPN: &[u8] = b"meshgate-tunnel-tcp/1";
/// Capacity of the packet queue in each direction.
const QUEUE: usize = 64;
/// The listen backlog.
const BACKLOG: i32 = 128;
const LENGTH: usize = 2;
/// Where the connection ID starts in a connection's first packet (RFC 9000 section 17.2), after the packet's length.
const INITIAL_CID_AT: usize = LENGTH + 6;

/// An authenticated connection from a peer, whose QUIC handshake has not begun.
pub(crate) struct Incoming {
    stream: TlsStream<TcpStream>,
    pub from: SocketAddr,
    /// What has been read of it.
    head: [u8; INITIAL_CID_AT + WORKER_MARK.len() + 1],
}

impl Incoming {
    /// Performs the TLS handshake, and reads the start of the first packet.
    pub(crate) async fn accept(tls: &MeshTls, stream: TcpStream, from: SocketAddr) -> io::Result<Incoming> {
        let (stream, _) = tls.accept(stream).await.map_err(io::Error::other)?;
        let mut incoming = Incoming { stream, from, head: Default::default() };
        incoming.stream.read_exact(&mut incoming.head).await?;
        Ok(incoming)
    }

    /// If a worker thread has dialled it: the number by which this node picks one of its own.
    pub(crate) fn worker(&self) -> Option<u8> {
        self.head[INITIAL_CID_AT..].strip_prefix(&WORKER_MARK)?.first().copied()
    }

    /// Registers the socket with the current runtime, and accepts the one QUIC connection that it carries.
    pub(crate) async fn connection(mut self, config: &TunnelConfig) -> io::Result<(Connection, Carrier)> {
        let socket = self.stream.get_mut().0;
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        let server =
            endpoint::server_config(&config.identity, Underlay::Tcp, Window::Small).map_err(io::Error::other)?;
        let carrier = Carrier::over(self.stream, &self.head, self.from, config, Some(server));
        let mut carrier = carrier.map_err(io::Error::other)?;
        let endpoint = carrier.endpoint.clone();
        let accepted = carrier.drive(async { Some(endpoint.accept().await?.await) }).await.flatten();
        Ok((accepted.ok_or(io::ErrorKind::UnexpectedEof)??, carrier))
    }
}

/// A TCP connection with a QUIC endpoint on top. Packets move only while [`Carrier::drive`] is polled.
pub(crate) struct Carrier {
    endpoint: Endpoint,
    /// Copies packets in both directions. `None` once the TCP connection has ended.
    pump: Option<BoxFuture<'static, ()>>,
}

/// Binds a listener that is not yet registered with a runtime.
pub(crate) fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Lets a restarted process listen while connections of the previous one are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Dials `node`, or any mesh node at the address. The connection lives only as long as its carrier is driven.
pub(crate) async fn dial(
    config: &TunnelConfig,
    tls: &MeshTls,
    node: Option<&NodeName>,
    address: SocketAddr,
    client: quinn::ClientConfig,
) -> Result<(Connection, Carrier), String> {
    let dialling = async {
        let dialled = tls.dial(node, address, Some(config.dial_from)).await;
        let (stream, _) = dialled.map_err(|error| error.to_string())?;
        let mut carrier = Carrier::over(stream, &[], address, config, None).map_err(|error| error.to_string())?;
        let connecting = carrier.endpoint.connect_with(client, address, SERVER_NAME);
        let connecting = connecting.map_err(|error| error.to_string())?;
        let connection = carrier.drive(connecting).await.ok_or("the connection was closed")?;
        Ok((connection.map_err(|error| error.to_string())?, carrier))
    };
    let late = |_| format!("no response from {address} (TCP) within {CONNECT_TIMEOUT:?}");
    timeout(CONNECT_TIMEOUT, dialling).await.map_err(late)?
}

impl Carrier {
    /// Creates a QUIC endpoint on `stream`. `head` was already read from it. `remote` is the source address that QUIC sees.
    fn over(
        stream: TlsStream<TcpStream>,
        head: &[u8],
        remote: SocketAddr,
        config: &TunnelConfig,
        server: Option<ServerConfig>,
    ) -> Result<Carrier, TunnelError> {
        let (to_send, outgoing) = mpsc::channel(QUEUE);
        let (received, incoming) = mpsc::channel(QUEUE);
        let local = SocketAddr::new(config.dial_from, 0);
        let wire = PacketSocket { to_send, incoming: Mutex::new(incoming), local, remote };
        let (endpoint, _) = endpoint::endpoint_on(Arc::new(wire), config, server, ConnectionIds::new(config))?;
        let (reading, writing) = tokio::io::split(stream);
        let buffer = BytesMut::from(head);
        let pump = async move {
            // The end of either direction ends both.
            let why = tokio::select! {
                ended = read(reading, buffer, received) => ended,
                ended = write(writing, outgoing) => ended,
            };
            if let Err(error) = why {
                tracing::debug!(target: LOG, %remote, %error, "tunnel connection over TCP failed");
            }
        };
        Ok(Carrier { endpoint, pump: Some(Box::pin(pump)) })
    }

    /// Moves packets until `work` completes. Returns `None` if the TCP connection ends first, which also ends the QUIC
    /// connection.
    pub(crate) async fn drive<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let pump = self.pump.as_mut()?;
        tokio::select! {
            done = work => return Some(done),
            () = pump => {}
        }
        self.pump = None;
        None
    }

    /// Moves packets until the QUIC connection has ended.
    pub(crate) async fn carry(mut self) {
        let endpoint = self.endpoint.clone();
        self.drive(endpoint.wait_idle()).await;
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        self.endpoint.close(endpoint::CLOSE_NORMAL, b"tcp closed");
    }
}

/// Reads packets from the stream and queues them for QUIC.
async fn read(mut stream: impl AsyncRead + Unpin, mut buffer: BytesMut, received: Sender<Bytes>) -> io::Result<()> {
    loop {
        while let Some(packet) = take(&mut buffer)? {
            if received.send(packet).await.is_err() {
                return Ok(());
            }
        }
        buffer.reserve(QUEUE * MAX_TCP_PACKET / 4);
        if stream.read_buf(&mut buffer).await? == 0 {
            return Ok(());
        }
    }
}

/// Splits the next complete packet off the buffer.
fn take(buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
    let Some(length) = buffer.get(..LENGTH).map(|mut length| usize::from(length.get_u16())) else { return Ok(None) };
    if length == 0 || length > MAX_TCP_PACKET {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("invalid packet length {length}")));
    }
    if buffer.len() < LENGTH + length {
        return Ok(None);
    }
    buffer.advance(LENGTH);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Writes QUIC's packets to the stream, in batches.
async fn write(mut stream: impl AsyncWrite + Unpin, mut outgoing: Receiver<Bytes>) -> io::Result<()> {
    let (mut packets, mut buffer) = (Vec::with_capacity(QUEUE), BytesMut::new());
    while outgoing.recv_many(&mut packets, QUEUE).await > 0 {
        buffer.clear();
        for packet in packets.drain(..) {
            // `MAX_TCP_PACKET` fits in a `u16`.
            buffer.put_u16(u16::try_from(packet.len()).unwrap_or(u16::MAX));
            buffer.put_slice(&packet);
        }
        stream.write_all(&buffer).await?;
        stream.flush().await?;
    }
    Ok(())
}

/// The virtual UDP socket that quinn uses, backed by the packet queues.
struct PacketSocket {
    to_send: Sender<Bytes>,
    incoming: Mutex<Receiver<Bytes>>,
    local: SocketAddr,
    remote: SocketAddr,
}

impl fmt::Debug for PacketSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PacketSocket").field("remote", &self.remote).finish_non_exhaustive()
    }
}

impl AsyncUdpSocket for PacketSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(QueuePoller(PollSender::new(self.to_send.clone())))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.to_send.try_reserve() {
            Ok(room) => room.send(Bytes::copy_from_slice(transmit.contents)),
            Err(mpsc::error::TrySendError::Full(())) => return Err(io::ErrorKind::WouldBlock.into()),
            // Drop the packet, as a broken path would. The carrier's owner closes the connection.
            Err(mpsc::error::TrySendError::Closed(())) => {}
        }
        Ok(())
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.lock();
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(meta) {
            let packet = match incoming.poll_recv(cx) {
                Poll::Ready(Some(packet)) => packet,
                // If the queue is closed, the carrier's owner closes the QUIC connection.
                Poll::Ready(None) | Poll::Pending => break,
            };
            let length = packet.len().min(buffer.len());
            buffer[..length].copy_from_slice(&packet[..length]);
            *meta = RecvMeta { addr: self.remote, len: length, stride: length, ecn: None, dst_ip: None };
            count += 1;
        }
        if count == 0 { Poll::Pending } else { Poll::Ready(Ok(count)) }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn may_fragment(&self) -> bool {
        false
    }
}

/// Waits for capacity in the outgoing queue.
#[derive(Debug)]
struct QueuePoller(PollSender<Bytes>);

impl UdpPoller for QueuePoller {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // An error means that the connection is closing. Report it as writable; the packet is dropped.
        let reserved = ready!(self.0.poll_reserve(cx));
        if reserved.is_ok() {
            self.0.abort_send();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_taken_whole_and_nonsense_is_an_error() {
        let mut buffer = BytesMut::from(&[0, 3, b'a', b'b'][..]);
        assert_eq!(take(&mut buffer).unwrap(), None);
        buffer.extend_from_slice(&[b'c', 0]);
        assert_eq!(take(&mut buffer).unwrap().unwrap(), "abc");
        assert_eq!(take(&mut buffer).unwrap(), None);
        buffer.extend_from_slice(&[0]);
        assert!(take(&mut buffer).is_err(), "an empty packet");
        let mut buffer = BytesMut::new();
        buffer.put_u16(u16::try_from(MAX_TCP_PACKET).unwrap() + 1);
        assert!(take(&mut buffer).is_err(), "a packet that QUIC would never send");
    }
}
