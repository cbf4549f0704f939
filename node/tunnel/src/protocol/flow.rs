//! UDP flows through the tunnel.
//!
//! Each flow has a stream that opens and closes it. Its payloads travel in QUIC datagrams prefixed with the stream's
//! number. A payload that does not fit in a packet is sent as a frame on the stream.

use std::borrow::BorrowMut;
use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use meshgate_http::relay::{Flow, QueuedBytes, datagrams};
use parking_lot::{Mutex, MutexGuard};
use quinn::{Connection, SendDatagramError};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use crate::protocol::frame::{FrameReader, FrameWriter, Incoming, Kind, StreamError};

/// Maximum queued datagrams of one flow. Further ones are dropped.
const QUEUE: usize = 64;
/// Maximum queued bytes over all flows of a connection.
const MAX_WAITING: usize = 16 * 1024 * 1024;
/// Length of the prefix that holds the flow's stream number.
const HEADER: usize = 8;
/// The largest UDP datagram.
const MAX_DATAGRAM: usize = 65_535;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM].into_boxed_slice());
}

/// Demultiplexes the QUIC datagrams of one connection to their flows.
#[derive(Clone, Default)]
pub(crate) struct Flows {
    open: Arc<Mutex<HashMap<u64, mpsc::Sender<Bytes>>>>,
    waiting: Arc<QueuedBytes>,
}

impl Flows {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, mpsc::Sender<Bytes>>> {
        self.open.lock()
    }

    /// Queues a datagram for its flow. Drops it if the flow is unknown or a queue limit is reached.
    pub(crate) fn deliver(&self, mut datagram: Bytes) {
        if datagram.len() < HEADER {
            return;
        }
        let number = datagram.get_u64();
        let Some(datagram) = self.waiting.keep(MAX_WAITING, datagram) else { return };
        if let Some(flow) = self.lock().get(&number) {
            let _ = flow.try_send(datagram);
        }
    }

    /// Delivers incoming datagrams until the connection closes.
    pub(crate) async fn receive(&self, connection: &Connection) {
        while let Ok(datagram) = connection.read_datagram().await {
            self.deliver(datagram);
        }
    }
}

/// One end of a flow.
pub(crate) struct FlowEnd<W, T> {
    connection: Connection,
    number: u64,
    flows: Flows,
    datagrams: mpsc::Receiver<Bytes>,
    writer: W,
    reader: FrameReader,
    _held: T,
}

impl<W, T> Drop for FlowEnd<W, T> {
    fn drop(&mut self) {
        self.flows.lock().remove(&self.number);
    }
}

impl<W: BorrowMut<FrameWriter> + Send, T: Send> FlowEnd<W, T> {
    /// Registers a flow for the stream. Datagrams for it are queued from now on.
    pub(crate) fn new((connection, flows): (Connection, Flows), (writer, reader): (W, FrameReader), held: T) -> Self {
        let number = reader.number();
        let (sender, datagrams) = mpsc::channel(QUEUE);
        flows.lock().insert(number, sender);
        FlowEnd { connection, number, flows, datagrams, writer, reader, _held: held }
    }

    /// Tells the sender that the socket to the pod is ready.
    pub(crate) async fn accept(&mut self) -> Result<(), StreamError> {
        let writer = self.writer.borrow_mut();
        writer.queue(Kind::Accepted, |_| {});
        writer.flush().await
    }

    async fn put(&mut self, datagram: Bytes) -> Result<(), StreamError> {
        let mut whole = BytesMut::with_capacity(HEADER + datagram.len());
        whole.put_u64(self.number);
        whole.extend_from_slice(&datagram);
        match self.connection.send_datagram(whole.freeze()) {
            Ok(()) => Ok(()),
            Err(SendDatagramError::ConnectionLost(error)) => Err(StreamError::Connection(error.to_string())),
            Err(_) => {
                let writer = self.writer.borrow_mut();
                writer.queue(Kind::Datagram, |buffer| buffer.extend_from_slice(&datagram));
                writer.flush().await
            }
        }
    }

    /// Receives the next payload, from a QUIC datagram or from the stream. Cancel-safe.
    async fn take(&mut self) -> Result<Bytes, StreamError> {
        tokio::select! {
            Some(datagram) = self.datagrams.recv() => Ok(datagram),
            frame = self.reader.next() => match frame? {
                Incoming::Frame(Kind::Datagram, datagram) => Ok(datagram),
                _ => Err(crate::protocol::codec::Malformed("unexpected frame").into()),
            },
        }
    }

    /// Relays datagrams to and from the pod until the stream ends or the pod's socket fails. Returns the metric label.
    pub(crate) async fn serve(mut self, pod: UdpSocket) -> &'static str {
        loop {
            let went = tokio::select! {
                taken = self.take() => match taken {
                    Ok(datagram) => match pod.send(&datagram).await {
                        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return "flow_refused",
                        _ => Ok(()),
                    },
                    // The sender closed the flow.
                    Err(_) => return "flow",
                },
                ready = datagrams(&pod) => match ready.and_then(|()| try_receive(&pod)) {
                    Ok(datagram) => self.put(datagram).await,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
                    Err(_) => return "flow_refused",
                },
            };
            if went.is_err() {
                return "flow_broken";
            }
        }
    }
}

/// Reads a datagram through this thread's buffer, so that a flow needs none of its own.
fn try_receive(socket: &UdpSocket) -> io::Result<Bytes> {
    SCRATCH.with_borrow_mut(|scratch| {
        let length = socket.try_recv(scratch)?;
        Ok(Bytes::copy_from_slice(scratch.get(..length).unwrap_or_default()))
    })
}

impl<W: BorrowMut<FrameWriter> + Send, T: Send> Flow for FlowEnd<W, T> {
    fn send(&mut self, datagram: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.put(datagram).await.map_err(io::Error::other) })
    }

    fn receive(&mut self) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move { self.take().await.map_err(io::Error::other) })
    }
}
