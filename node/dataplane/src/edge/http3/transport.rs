//! Connects h3 to quinn's request streams, and tells each request's task how its stream ends.
//!
//! h3-quinn carries only the control streams. It hides quinn's streams, so a cancellation would show only at the next
//! write.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use h3::error::Code;
use h3::quic::{self, ConnectionErrorIncoming, StreamErrorIncoming, StreamId, WriteBuf};
use parking_lot::Mutex;
use quinn::{ConnectionError, ReadError, VarInt, WriteError};
use tokio::sync::oneshot;

type StreamPoll<T> = Poll<Result<T, StreamErrorIncoming>>;
type Accepting = BoxFuture<'static, Result<(quinn::SendStream, quinn::RecvStream), ConnectionError>>;

/// The events of a request's stream that h3 does not report.
pub(super) struct StreamEvents {
    /// Resolves when the client takes no more of the response.
    pub stopped: BoxFuture<'static, ()>,
    /// Yields the rest of the request once its body is dropped.
    pub unread: oneshot::Receiver<Upload>,
}

/// Holds the events of the stream that h3 has accepted last.
pub(super) type LastAccepted = Arc<Mutex<Option<StreamEvents>>>;

/// A client's QUIC connection.
pub(super) struct Transport {
    connection: quinn::Connection,
    control: h3_quinn::Connection,
    accepting: Option<Accepting>,
    last_accepted: LastAccepted,
}

impl Transport {
    pub(super) fn new(connection: &quinn::Connection, last_accepted: &LastAccepted) -> Self {
        Transport {
            connection: connection.clone(),
            control: h3_quinn::Connection::new(connection.clone()),
            accepting: None,
            last_accepted: Arc::clone(last_accepted),
        }
    }
}

impl quic::Connection<Bytes> for Transport {
    type RecvStream = h3_quinn::RecvStream;
    type OpenStreams = Self;

    fn poll_accept_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<Self::RecvStream, ConnectionErrorIncoming>> {
        quic::Connection::<Bytes>::poll_accept_recv(&mut self.control, cx)
    }

    fn poll_accept_bidi(&mut self, cx: &mut Context<'_>) -> Poll<Result<BidiStream, ConnectionErrorIncoming>> {
        let accepting = self.accepting.get_or_insert_with(|| {
            let connection = self.connection.clone();
            async move { connection.accept_bi().await }.boxed()
        });
        let accepted = ready!(accepting.poll_unpin(cx));
        self.accepting = None;
        let (send, receive) = accepted.map_err(connection_error)?;
        let id = StreamId::try_from(u64::from(send.id()))
            .map_err(|_| ConnectionErrorIncoming::InternalError("invalid stream ID".to_owned()))?;
        let (on_drop, unread) = oneshot::channel();
        *self.last_accepted.lock() = Some(StreamEvents { stopped: send.stopped().map(drop).boxed(), unread });
        Poll::Ready(Ok(Stream {
            id,
            send: Sender { stream: send, writing: None },
            receive: Receiver(Some((Upload(receive), on_drop))),
        }))
    }

    fn opener(&self) -> Self {
        Transport::new(&self.connection, &self.last_accepted)
    }
}

impl quic::OpenStreams<Bytes> for Transport {
    type BidiStream = BidiStream;
    type SendStream = h3_quinn::SendStream<Bytes>;

    fn poll_open_bidi(&mut self, _: &mut Context<'_>) -> StreamPoll<BidiStream> {
        Poll::Ready(Err(StreamErrorIncoming::Unknown("an HTTP/3 server opens no bidirectional streams".into())))
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> StreamPoll<Self::SendStream> {
        quic::OpenStreams::<Bytes>::poll_open_send(&mut self.control, cx)
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.connection.close(error_code(code.value()), reason);
    }
}

/// A request's stream, or one direction of it.
pub(super) struct Stream<S, R> {
    id: StreamId,
    send: S,
    receive: R,
}

pub(super) type BidiStream = Stream<Sender, Receiver>;
pub(super) type SendStream = Stream<Sender, ()>;
pub(super) type RecvStream = Stream<(), Receiver>;

impl quic::BidiStream<Bytes> for BidiStream {
    type SendStream = SendStream;
    type RecvStream = RecvStream;

    fn split(self) -> (SendStream, RecvStream) {
        let Stream { id, send, receive } = self;
        (Stream { id, send, receive: () }, Stream { id, send: (), receive })
    }
}

/// Writes one frame at a time to the client.
pub(super) struct Sender {
    stream: quinn::SendStream,
    writing: Option<WriteBuf<Bytes>>,
}

impl<R> quic::SendStream<Bytes> for Stream<Sender, R> {
    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, frame: T) -> Result<(), StreamErrorIncoming> {
        if self.send.writing.is_some() {
            return Err(StreamErrorIncoming::Unknown("the previous frame is not written yet".into()));
        }
        self.send.writing = Some(frame.into());
        Ok(())
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> StreamPoll<()> {
        while let Some(frame) = self.send.writing.as_mut().filter(|frame| frame.has_remaining()) {
            let written = ready!(Pin::new(&mut self.send.stream).poll_write(cx, frame.chunk()));
            frame.advance(written.map_err(write_error)?);
        }
        self.send.writing = None;
        Poll::Ready(Ok(()))
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> StreamPoll<()> {
        Poll::Ready(self.send.stream.finish().map_err(|error| StreamErrorIncoming::Unknown(Box::new(error))))
    }

    fn reset(&mut self, code: u64) {
        let _ = self.send.stream.reset(error_code(code));
    }

    fn send_id(&self) -> StreamId {
        self.id
    }
}

/// The bytes that a client sends on a request's stream. Dropping it asks the client to stop, with the code that leaves
/// the response valid (RFC 9114 4.1).
pub(super) struct Upload(quinn::RecvStream);

impl Upload {
    /// Reads the next bytes, or `None` at the end. It is cancel-safe.
    async fn read(&mut self) -> Result<Option<Bytes>, ReadError> {
        Ok(self.0.read_chunk(usize::MAX, true).await?.map(|chunk| chunk.bytes))
    }

    /// The remaining bytes, up to the end or the first error.
    pub(super) fn into_chunks(mut self) -> impl futures_util::Stream<Item = Bytes> + Unpin {
        futures_util::stream::poll_fn(move |cx| pin!(self.read()).poll(cx).map(|read| read.ok().flatten()))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let _ = self.0.stop(error_code(Code::H3_NO_ERROR.value()));
    }
}

/// Lends an upload to h3, and passes it to [`StreamEvents::unread`] when dropped.
pub(super) struct Receiver(Option<(Upload, oneshot::Sender<Upload>)>);

impl Drop for Receiver {
    fn drop(&mut self) {
        if let Some((upload, on_drop)) = self.0.take() {
            let _ = on_drop.send(upload);
        }
    }
}

impl<S> quic::RecvStream for Stream<S, Receiver> {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> StreamPoll<Option<Bytes>> {
        let Some((upload, _)) = &mut self.receive.0 else { return Poll::Ready(Ok(None)) };
        pin!(upload.read()).poll(cx).map_err(read_error)
    }

    fn stop_sending(&mut self, code: u64) {
        if let Some((upload, _)) = &mut self.receive.0 {
            let _ = upload.0.stop(error_code(code));
        }
    }

    fn recv_id(&self) -> StreamId {
        self.id
    }
}

/// Converts an HTTP/3 error code for quinn.
pub(super) fn error_code(code: u64) -> VarInt {
    VarInt::from_u64(code).unwrap_or(VarInt::MAX)
}

fn connection_error(error: ConnectionError) -> ConnectionErrorIncoming {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            ConnectionErrorIncoming::ApplicationClose { error_code: close.error_code.into_inner() }
        }
        ConnectionError::TimedOut => ConnectionErrorIncoming::Timeout,
        other => ConnectionErrorIncoming::Undefined(Arc::new(other)),
    }
}

fn connection_lost(error: ConnectionError) -> StreamErrorIncoming {
    StreamErrorIncoming::ConnectionErrorIncoming { connection_error: connection_error(error) }
}

fn read_error(error: ReadError) -> StreamErrorIncoming {
    match error {
        ReadError::Reset(code) => StreamErrorIncoming::StreamTerminated { error_code: code.into_inner() },
        ReadError::ConnectionLost(error) => connection_lost(error),
        other => StreamErrorIncoming::Unknown(Box::new(other)),
    }
}

fn write_error(error: WriteError) -> StreamErrorIncoming {
    match error {
        WriteError::Stopped(code) => StreamErrorIncoming::StreamTerminated { error_code: code.into_inner() },
        WriteError::ConnectionLost(error) => connection_lost(error),
        other => StreamErrorIncoming::Unknown(Box::new(other)),
    }
}
