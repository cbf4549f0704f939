//! UDP flows through the tunnel.
//!
//! Each flow has a stream that opens and closes it. Its payloads travel in QUIC datagrams prefixed with the stream's
//! number. A payload that does not fit in a packet is sent as a frame on the stream.
//!
//! If both peers agree on [`Framing::Framed`], a payload starts with its type, and that of a datagram with its TTL and TOS.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use meshgate_http::relay::{FlowMessage, MAX_FLOW_BYTES, MAX_FLOW_DATAGRAMS, QueuedBytes};
use meshgate_runtime::ip_fields::IpFields;
use parking_lot::{Mutex, MutexGuard};
use quinn::{Connection, SendDatagramError};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::protocol::codec::Malformed;
use crate::protocol::frame::{FrameReader, FrameWriter, Incoming, Kind, StreamError};
use crate::protocol::options::Framing;

/// Maximum queued bytes over all flows of a connection.
const MAX_WAITING: usize = 16 * 1024 * 1024;
/// Length of the prefix that holds the flow's stream number.
const HEADER: usize = 8;

/// The time by which the end of a stream may overtake the QUIC datagrams that were sent before it.
pub(crate) const END_DELAY: Duration = Duration::from_millis(50);

/// The types of a framed payload.
const DATAGRAM: u8 = 0;
const PORT_CLOSED: u8 = 1;

/// The sending end of an [`Inbox`].
struct Route {
    queue: mpsc::Sender<Bytes>,
    waiting: Arc<QueuedBytes>,
}

/// Demultiplexes the QUIC datagrams of one connection to their flows.
#[derive(Clone, Default)]
pub(crate) struct Flows {
    open: Arc<Mutex<HashMap<u64, Route>>>,
    waiting: Arc<QueuedBytes>,
}

impl Flows {
    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Route>> {
        self.open.lock()
    }

    /// Queues the datagrams for a stream from now on.
    pub(crate) fn open(&self, reader: &FrameReader) -> Inbox {
        let number = reader.number();
        let (queue, datagrams) = mpsc::channel(MAX_FLOW_DATAGRAMS);
        let waiting = Arc::default();
        self.lock().insert(number, Route { queue, waiting: Arc::clone(&waiting) });
        Inbox { flows: self.clone(), number, datagrams, waiting }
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

/// The queue of a flow's received datagrams.
pub(crate) struct Inbox {
    flows: Flows,
    number: u64,
    datagrams: mpsc::Receiver<Bytes>,
    waiting: Arc<QueuedBytes>,
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.flows.lock().remove(&self.number);
    }
}

/// What arrives in a flow.
pub(crate) enum FlowEvent {
    Message(FlowMessage),
    /// The accepting end has gone to another process. This one serves the flow until it is resumed there.
    /// From the opening end, it confirms a resumed stream.
    Moved,
}

/// One end of a flow.
pub(crate) struct FlowEnd {
    connection: Connection,
    framing: Framing,
    inbox: Inbox,
    /// The payloads for the stream. They wait here, or two ends that write at once would never read.
    unwritten: VecDeque<Bytes>,
    /// Why the stream has ended, and when to report that. It is reported after the datagrams that came before.
    ended: Option<(StreamError, Instant)>,
    /// How long the end of the stream waits for datagrams that it may have overtaken.
    linger: Duration,
    pub writer: FrameWriter,
    reader: FrameReader,
}

impl FlowEnd {
    pub(crate) fn new(
        connection: Connection,
        inbox: Inbox,
        writer: FrameWriter,
        reader: FrameReader,
        framing: Framing,
    ) -> Self {
        let (unwritten, linger) = (VecDeque::new(), Duration::ZERO);
        FlowEnd { connection, framing, inbox, unwritten, ended: None, linger, writer, reader }
    }

    /// Makes the end of the stream wait for datagrams that it may have overtaken, because the flow goes on elsewhere.
    pub(crate) fn linger(&mut self) {
        self.linger = END_DELAY;
    }

    /// Ends the stream in order, if that can be done at once. It can still be read.
    pub(crate) fn close(&mut self) {
        let closing = async { self.flush().await.and(self.writer.finish().await) };
        let _ = closing.now_or_never();
    }

    /// Sends a message, or drops it if the queue is full.
    pub(crate) fn put(&mut self, message: FlowMessage) -> Result<(), StreamError> {
        let (fields, payload): (&[u8], _) = match (message, self.framing) {
            (FlowMessage::Datagram { payload, .. }, Framing::Raw) => (&[], payload),
            // The tunnel counts as a hop, so that a remote sender cannot pass for a neighbor.
            (FlowMessage::Datagram { payload, ip }, _) => (&[DATAGRAM, ip.ttl.max(2) - 1, ip.tos], payload),
            (FlowMessage::PortClosed, Framing::Framed) => (&[PORT_CLOSED], Bytes::new()),
            _ => return Ok(()),
        };
        let mut whole = BytesMut::with_capacity(HEADER + fields.len() + payload.len());
        whole.put_u64(self.inbox.number);
        whole.extend_from_slice(fields);
        whole.extend_from_slice(&payload);
        let whole = whole.freeze();
        match self.connection.send_datagram(whole.clone()) {
            Ok(()) => Ok(()),
            Err(SendDatagramError::ConnectionLost(error)) => Err(StreamError::Connection(error.to_string())),
            Err(_) => {
                self.unwritten.extend(self.inbox.flows.keep(&self.inbox.waiting, whole.slice(HEADER..)));
                // `take` writes the rest, and finds out why a stream has failed.
                let _ = write(&mut self.writer, &mut self.unwritten).now_or_never();
                Ok(())
            }
        }
    }

    /// Messages of an unknown type are skipped. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<FlowEvent, StreamError> {
        loop {
            let Some(bytes) = self.take().await? else { return Ok(FlowEvent::Moved) };
            return Ok(FlowEvent::Message(match *bytes {
                _ if self.framing == Framing::Raw => bytes.into(),
                [DATAGRAM, ttl, tos, ref payload @ ..] => {
                    FlowMessage::Datagram { payload: bytes.slice_ref(payload), ip: IpFields::new(ttl, tos) }
                }
                [PORT_CLOSED] => FlowMessage::PortClosed,
                _ => continue,
            }));
        }
    }

    /// Receives the next payload, from a QUIC datagram or from the stream, or `None` for a `Moved` frame. Cancel-safe.
    async fn take(&mut self) -> Result<Option<Bytes>, StreamError> {
        if self.ended.is_none() {
            let writing = write(&mut self.writer, &mut self.unwritten).then(|_| std::future::pending());
            let error = tokio::select! {
                Some(datagram) = self.inbox.datagrams.recv() => return Ok(Some(datagram)),
                frame = self.reader.next() => match frame {
                    Ok(Incoming::Frame(Kind::Datagram, datagram)) => return Ok(Some(datagram)),
                    Ok(Incoming::Frame(Kind::Moved, _)) => return Ok(None),
                    Ok(_) => Malformed("unexpected frame").into(),
                    Err(error) => error,
                },
                never = writing => never,
            };
            self.ended = Some((error, Instant::now() + self.linger));
        }
        if let Some((_, due)) = self.ended
            && due > Instant::now()
            && let Ok(Some(datagram)) = timeout_at(due, self.inbox.datagrams.recv()).await
        {
            return Ok(Some(datagram));
        }
        // The task that delivers the connection's datagrams may not have run since they arrived.
        while let Some(Ok(datagram)) = self.connection.read_datagram().now_or_never() {
            self.inbox.flows.deliver(datagram);
        }
        let late = self.inbox.datagrams.try_recv();
        late.map(Some).map_err(|_| self.ended.take().map_or(StreamError::Truncated, |(error, _)| error))
    }

    /// Writes the payloads that wait, so that a frame can follow them.
    pub(crate) async fn flush(&mut self) -> Result<(), StreamError> {
        write(&mut self.writer, &mut self.unwritten).await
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
