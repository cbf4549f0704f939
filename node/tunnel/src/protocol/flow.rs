//! UDP flows through the tunnel.
//!
//! Each flow has a stream that opens and closes it. Its payloads travel in QUIC datagrams prefixed with the stream's
//! number. A payload that does not fit in a packet is sent as a frame on the stream.
//!
//! If both peers agree on [`Framing::Framed`], a payload starts with its type, and that of a datagram with its TTL and TOS.

use std::borrow::BorrowMut;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_http::relay::{Flow, FlowMessage, MAX_FLOW_BYTES, MAX_FLOW_DATAGRAMS, QueuedBytes, receive_payload};
use meshgate_runtime::ip_fields::IpFields;
use parking_lot::{Mutex, MutexGuard};
use quinn::{Connection, SendDatagramError};
use tokio::sync::mpsc;

use crate::protocol::codec::Malformed;
use crate::protocol::frame::{ABANDONED, FrameReader, FrameWriter, Incoming, Kind, StreamError};
use crate::protocol::options::Framing;

/// Maximum queued bytes over all flows of a connection.
const MAX_WAITING: usize = 16 * 1024 * 1024;
/// How long the end of a stream waits after replies, whose QUIC datagrams it could overtake.
const END_DELAY: Duration = Duration::from_millis(50);
/// Length of the prefix that holds the flow's stream number.
const HEADER: usize = 8;

/// The types of a framed payload.
const DATAGRAM: u8 = 0;
const PORT_CLOSED: u8 = 1;

/// The queue of a flow's received datagrams.
struct Inbox {
    queue: mpsc::Sender<Bytes>,
    waiting: Arc<QueuedBytes>,
}

/// Demultiplexes the QUIC datagrams of one connection to their flows.
#[derive(Clone, Default)]
pub(crate) struct Flows {
    open: Arc<Mutex<HashMap<u64, Inbox>>>,
    waiting: Arc<QueuedBytes>,
}

impl Flows {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Inbox>> {
        self.open.lock()
    }

    /// Queues a datagram for its flow. Drops it if the flow is unknown or a queue limit is reached.
    pub(crate) fn deliver(&self, mut datagram: Bytes) {
        if datagram.len() < HEADER {
            return;
        }
        let number = datagram.get_u64();
        if let Some(flow) = self.lock().get(&number)
            && let Some(datagram) = self.keep(&flow.waiting, datagram)
        {
            let _ = flow.queue.try_send(datagram);
        }
    }

    fn keep(&self, of_flow: &Arc<QueuedBytes>, datagram: Bytes) -> Option<Bytes> {
        QueuedBytes::charge(datagram, [of_flow.up_to(MAX_FLOW_BYTES), self.waiting.up_to(MAX_WAITING)])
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
    framing: Framing,
    flows: Flows,
    datagrams: mpsc::Receiver<Bytes>,
    waiting: Arc<QueuedBytes>,
    /// The payloads for the stream. They wait here, or two ends that write at once would never read.
    unwritten: VecDeque<Bytes>,
    /// Why the stream has ended. It is reported after the datagrams that came before.
    ended: Option<StreamError>,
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
    pub(crate) fn new(
        (connection, flows): (Connection, Flows),
        (writer, reader): (W, FrameReader),
        framing: Framing,
        held: T,
    ) -> Self {
        let number = reader.number();
        let (sender, datagrams) = mpsc::channel(MAX_FLOW_DATAGRAMS);
        let waiting = Arc::default();
        flows.lock().insert(number, Inbox { queue: sender, waiting: Arc::clone(&waiting) });
        FlowEnd {
            connection,
            number,
            framing,
            flows,
            datagrams,
            waiting,
            unwritten: VecDeque::new(),
            ended: None,
            writer,
            reader,
            _held: held,
        }
    }

    /// Tells the sender that the socket to the pod is ready.
    pub(crate) async fn accept(&mut self) -> Result<(), StreamError> {
        let writer = self.writer.borrow_mut();
        // The sender would take `UPSTREAM_FAILED` for a closed port.
        writer.set_drop_code(ABANDONED);
        writer.queue(Kind::Accepted, |buffer| self.framing.encode(buffer));
        writer.flush().await
    }

    fn put(&mut self, message: FlowMessage) -> Result<(), StreamError> {
        let (fields, payload): (&[u8], _) = match (message, self.framing) {
            (FlowMessage::Datagram { payload, .. }, Framing::Raw) => (&[], payload),
            // The tunnel counts as a hop, so that a remote sender cannot pass for a neighbor.
            (FlowMessage::Datagram { payload, ip }, _) => (&[DATAGRAM, ip.ttl.max(2) - 1, ip.tos], payload),
            (FlowMessage::PortClosed, Framing::Framed) => (&[PORT_CLOSED], Bytes::new()),
            _ => return Ok(()),
        };
        let mut whole = BytesMut::with_capacity(HEADER + fields.len() + payload.len());
        whole.put_u64(self.number);
        whole.extend_from_slice(fields);
        whole.extend_from_slice(&payload);
        let whole = whole.freeze();
        match self.connection.send_datagram(whole.clone()) {
            Ok(()) => Ok(()),
            Err(SendDatagramError::ConnectionLost(error)) => Err(StreamError::Connection(error.to_string())),
            Err(_) => {
                self.unwritten.extend(self.flows.keep(&self.waiting, whole.slice(HEADER..)));
                // `take` writes the rest, and finds out why a stream has failed.
                let _ = write(self.writer.borrow_mut(), &mut self.unwritten).now_or_never();
                Ok(())
            }
        }
    }

    /// Receives the next message. Those of an unknown type are skipped. Cancel-safe.
    async fn take_message(&mut self) -> Result<FlowMessage, StreamError> {
        loop {
            let bytes = self.take().await?;
            match *bytes {
                _ if self.framing == Framing::Raw => return Ok(bytes.into()),
                [DATAGRAM, ttl, tos, ref payload @ ..] => {
                    return Ok(FlowMessage::Datagram {
                        payload: bytes.slice_ref(payload),
                        ip: IpFields::new(ttl, tos),
                    });
                }
                [PORT_CLOSED] => return Ok(FlowMessage::PortClosed),
                _ => {}
            }
        }
    }

    /// Receives the next payload, from a QUIC datagram or from the stream. Cancel-safe.
    async fn take(&mut self) -> Result<Bytes, StreamError> {
        if self.ended.is_none() {
            let writing = write(self.writer.borrow_mut(), &mut self.unwritten).then(|_| std::future::pending());
            self.ended = Some(tokio::select! {
                Some(datagram) = self.datagrams.recv() => return Ok(datagram),
                frame = self.reader.next() => match frame {
                    Ok(Incoming::Frame(Kind::Datagram, datagram)) => return Ok(datagram),
                    Ok(_) => Malformed("unexpected frame").into(),
                    Err(error) => error,
                },
                never = writing => never,
            });
            // The task that delivers the connection's datagrams may not have run since they arrived.
            while let Some(Ok(datagram)) = self.connection.read_datagram().now_or_never() {
                self.flows.deliver(datagram);
            }
        }
        self.datagrams.try_recv().map_err(|_| self.ended.take().unwrap_or(StreamError::Truncated))
    }

    /// Relays datagrams to and from the pod until the stream or the pod's side ends. Returns the metric label.
    pub(crate) async fn serve(mut self, mut pod: Box<dyn Flow>) -> &'static str {
        let mut has_replied = false;
        let error = loop {
            let went = tokio::select! {
                taken = self.take_message() => match taken {
                    Ok(message) => pod.send_message(message).await,
                    // The sender closed the flow.
                    Err(_) => return "flow",
                },
                reply = pod.receive_message() => match reply.map(|reply| self.put(reply)) {
                    Ok(Err(_)) => return "flow_broken",
                    other => other.map(|_| has_replied = true),
                },
            };
            if let Err(error) = went {
                break error;
            }
        };
        drop(pod);
        if has_replied {
            tokio::time::sleep(END_DELAY).await;
        }
        // The stream is finished, because a reset would discard the last replies.
        let writer = self.writer.borrow_mut();
        if write(writer, &mut self.unwritten).await.is_ok() {
            if error.kind() == io::ErrorKind::ConnectionRefused {
                writer.queue(Kind::Failed, |_| {});
            }
            let _ = writer.finish().await;
        }
        "flow_refused"
    }
}

/// Writes payloads as frames. Cancel-safe.
async fn write(writer: &mut FrameWriter, payloads: &mut VecDeque<Bytes>) -> Result<(), StreamError> {
    loop {
        writer.flush().await?;
        let Some(payload) = payloads.pop_front() else { return Ok(()) };
        writer.queue(Kind::Datagram, |buffer| buffer.extend_from_slice(&payload));
    }
}

impl<W: BorrowMut<FrameWriter> + Send, T: Send> Flow for FlowEnd<W, T> {
    fn send(&mut self, datagram: Bytes) -> BoxFuture<'_, io::Result<()>> {
        self.send_message(datagram.into())
    }

    fn receive(&mut self) -> BoxFuture<'_, io::Result<Bytes>> {
        receive_payload(self)
    }

    fn send_message(&mut self, message: FlowMessage) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.put(message).map_err(io::Error::other) })
    }

    fn receive_message(&mut self) -> BoxFuture<'_, io::Result<FlowMessage>> {
        Box::pin(async move {
            self.take_message().await.map_err(|error| match error {
                // A peer of version 0.2.0 reports a closed port with the reset.
                StreamError::UpstreamBroke { .. } | StreamError::UpstreamFailed => {
                    io::Error::new(io::ErrorKind::ConnectionRefused, error)
                }
                error => io::Error::other(error),
            })
        })
    }
}
