//! Reads and writes the frames of a stream: a one-byte kind, a four-byte length, then the content. See `tunnel.proto`.

mod body;
mod halves;
mod relayed;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::HeaderMap;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use meshgate_runtime::memory::buffers;
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError};
use smallvec::SmallVec;

use crate::protocol::codec::{self, Malformed};
use crate::protocol::options::StreamOptions;
use crate::socket::backlog::Backlog;
use crate::{Revoked, StreamHeader, StreamRefusal};
pub(crate) use body::FramedBody;
pub(crate) use halves::{ReceiveHalf, SendHalf, SplitStream};

/// Reset code: the client is gone.
pub(crate) const CLIENT_GONE: VarInt = VarInt::from_u32(1);
/// Reset code: the upstream failed.
pub(crate) const UPSTREAM_FAILED: VarInt = VarInt::from_u32(2);
/// Reset code: a frame violates the protocol.
pub(crate) const MALFORMED: VarInt = VarInt::from_u32(3);
/// Content of a `Failed` frame: nothing was sent to the pod.
pub(crate) const UNSENT: &[u8] = &[1];
/// Content of a `Failed` frame: the pod sent an invalid response.
pub(crate) const INVALID_RESPONSE: &[u8] = &[2];
/// Content of a `Failed` frame: a policy change denies the request. Older peers read it as a pod failure.
pub(crate) const REVOKED: &[u8] = &[3];
/// Content of a `Failed` frame: the TLS handshake failed, so nothing was sent. Older peers read it as a pod failure.
pub(crate) const TLS_UNSENT: &[u8] = &[4];
/// Content of a `Failed` frame: TLS to the pod failed later. Older peers read it as a pod failure.
pub(crate) const TLS_FAILED: &[u8] = &[5];
/// First byte of a `Failed` frame: the pod reset its HTTP/2 stream, with the code that follows. Older peers read it as
/// a pod failure.
pub(crate) const POD_RESET: u8 = 6;
/// Reset code: the stream was abandoned before it was accepted.
pub(crate) const ABANDONED: VarInt = VarInt::from_u32(5);
/// Reset code: a deadline passed.
pub(crate) const TIMED_OUT: VarInt = VarInt::from_u32(4);

/// Reset code: the client's identity expired or its access was revoked.
pub(crate) const ACCESS_REVOKED: VarInt = VarInt::from_u32(6);

/// Reset code: the stream goes on with another QUIC stream.
pub(crate) const MOVED: VarInt = VarInt::from_u32(8);

/// Maximum length of any frame but `Data`. It holds the largest head that a host can allow.
const MAX_HEAD: usize = 640 * 1024;
/// Maximum chunks read from QUIC at once for a long body, and so the most that are copied into one buffer.
const READ_BATCH: usize = 32;
/// The same while buffers are small.
const READ_SOME: usize = 10;
/// Maximum chunks read at once otherwise. Most streams fit in one or two packets.
const READ_FEW: usize = 3;
/// Remaining length of a frame from which [`READ_BATCH`] applies.
const LONG: usize = 8 * 1024;
/// Data up to this length is copied behind its frame header instead of sent as a chunk of its own.
const COPY_LIMIT: usize = 4 * 1024;
/// Queued bytes at which the writer flushes before it takes more of a body.
const WRITE_BATCH: usize = 64 * 1024;
/// Initial buffer capacity, enough for the heads of most requests.
const HEADS: usize = 512;
const HEADER: usize = 5;
/// The whole frame that ends a body.
const END: [u8; HEADER] = [Kind::End as u8, 0, 0, 0, 0];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Open = 1,
    Head = 2,
    Data = 3,
    Trailers = 4,
    End = 5,
    Accepted = 6,
    Refused = 7,
    Failed = 8,
    Interim = 9,
    Connect = 10,
    Flow = 11,
    Datagram = 12,
    ConnectSecure = 13,
    Proxied = 14,
    OpenSecure = 16,
    Prove = 17,
    Login = 18,
    Call = 19,
    Reply = 20,
    Urgent = 21,
    Finish = 22,
    Status = 23,
    Resume = 24,
    Presence = 25,
    Moved = 26,
    Deferred = 27,
    Whole = 28,
}

impl Kind {
    fn of(code: u8) -> Option<Self> {
        use Kind::*;
        #[rustfmt::skip]
        const ALL: &[Kind] = &[
            Open, Head, Data, Trailers, End, Accepted, Refused, Failed, Interim, Connect, Flow, Datagram, ConnectSecure,
            Proxied, OpenSecure, Prove, Login, Call, Reply, Urgent, Finish, Status, Resume, Presence, Moved, Deferred,
            Whole,
        ];
        static BY_CODE: [Option<Kind>; 256] = {
            let mut table = [None; 256];
            let mut kinds = ALL;
            while let [kind, rest @ ..] = kinds {
                table[*kind as usize] = Some(*kind);
                kinds = rest;
            }
            table
        };
        BY_CODE[usize::from(code)]
    }
}

/// Why a stream can't be read or written any further.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    #[error("{0}")]
    Malformed(#[from] Malformed),
    #[error("the stream ended without an End frame")]
    Truncated,
    #[error("the client is gone")]
    ClientGone,
    #[error("the upstream failed")]
    UpstreamFailed,
    #[error("nothing was sent to the upstream")]
    UpstreamUnsent(StreamRefusal),
    #[error("TLS to the upstream failed")]
    UpstreamTls,
    #[error("the upstream connection failed")]
    UpstreamBroke { heard: bool },
    #[error("the upstream reset its stream with code {0}")]
    UpstreamReset(u32),
    #[error("{0}")]
    Revoked(#[from] Revoked),
    #[error("reset with code {0}")]
    Reset(VarInt),
    #[error("{0}")]
    Connection(String),
}

impl From<ReadError> for StreamError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(code) if code == CLIENT_GONE => StreamError::ClientGone,
            ReadError::Reset(code) if code == UPSTREAM_FAILED => StreamError::UpstreamFailed,
            ReadError::Reset(code) => StreamError::Reset(code),
            other => StreamError::Connection(other.to_string()),
        }
    }
}

impl From<WriteError> for StreamError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(code) => StreamError::Reset(code),
            other => StreamError::Connection(other.to_string()),
        }
    }
}

/// Writes frames. Queued frames survive a cancelled flush. Dropping an unfinished writer resets the stream, because
/// quinn would otherwise finish it cleanly.
pub(crate) struct FrameWriter {
    /// `None` once finished or reset.
    stream: Option<SendHalf>,
    scratch: BytesMut,
    queue: SmallVec<[Bytes; 2]>,
    /// Bytes in `queue`.
    queued: usize,
    drop_code: VarInt,
}

impl FrameWriter {
    /// `backlog` is that of the stream's connection.
    pub(crate) fn new(stream: SendStream, backlog: &Arc<Backlog>, drop_code: VarInt) -> Self {
        FrameWriter::on(SendHalf::quic(stream, backlog), drop_code)
    }

    pub(crate) fn on(stream: SendHalf, drop_code: VarInt) -> Self {
        FrameWriter { stream: Some(stream), scratch: BytesMut::new(), queue: SmallVec::new(), queued: 0, drop_code }
    }

    /// Queues a frame whose content `write` appends.
    pub(crate) fn queue(&mut self, kind: Kind, write: impl FnOnce(&mut BytesMut)) {
        let start = self.scratch.len();
        if self.scratch.capacity() == 0 {
            self.scratch = BytesMut::with_capacity(HEADS);
        }
        self.scratch.put_u8(kind as u8);
        self.scratch.put_u32(0);
        write(&mut self.scratch);
        // Heads are far below 4 GiB, and data is split beforehand.
        let length = u32::try_from(self.scratch.len() - start - HEADER).unwrap_or(u32::MAX);
        self.scratch[start + 1..start + HEADER].copy_from_slice(&length.to_be_bytes());
    }

    /// Queues the frames that open a stream of this kind. `speaker` is the principal's number on the connection.
    pub(crate) fn queue_opening(
        &mut self,
        kind: Kind,
        header: &StreamHeader,
        speaker: u32,
        offer: impl Into<StreamOptions>,
    ) {
        if header.connection.is_some_and(|connection| connection.login) {
            self.queue(Kind::Login, |_| {});
        }
        if let Some(dialled) = header.proxied {
            self.queue(Kind::Proxied, |buffer| buffer.extend_from_slice(&codec::encode_proxied(dialled)));
        }
        let kind = match kind {
            Kind::Open if header.secure.is_some() => Kind::OpenSecure,
            Kind::Connect if header.secure.is_some() => Kind::ConnectSecure,
            kind => kind,
        };
        self.queue(kind, |buffer| {
            codec::encode_header(header, speaker, buffer);
            offer.into().write(buffer);
        });
    }

    /// Queues a complete HTTP/1.1 message. Call [`FrameWriter::finish`] next.
    pub(crate) fn queue_whole(&mut self, message: &[u8]) {
        self.scratch.reserve(HEADER + message.len());
        self.queue(Kind::Whole, |buffer| buffer.extend_from_slice(message));
    }

    /// Queues a frame of a body.
    pub(crate) fn queue_body(&mut self, frame: Frame<Bytes>) {
        match frame.into_data() {
            Ok(data) => self.queue_data(data),
            Err(frame) => {
                if let Ok(trailers) = frame.into_trailers() {
                    self.queue(Kind::Trailers, |buffer| codec::encode_trailers(&trailers, buffer));
                }
            }
        }
    }

    /// Queues a `Data` frame. A large one is not copied.
    pub(crate) fn queue_data(&mut self, mut data: Bytes) {
        while !data.is_empty() {
            let part = data.split_to(data.len().min(u32::MAX as usize));
            if part.len() <= COPY_LIMIT {
                // Leave space for the `End` frame.
                self.scratch.reserve(part.len() + 2 * HEADER);
                self.queue(Kind::Data, |buffer| buffer.put_slice(&part));
                continue;
            }
            self.scratch.put_u8(Kind::Data as u8);
            self.scratch.put_u32(u32::try_from(part.len()).unwrap_or(u32::MAX));
            self.queue_scratch();
            self.queued += part.len();
            self.queue.push(part);
        }
    }

    fn queue_scratch(&mut self) {
        if !self.scratch.is_empty() {
            self.queued += self.scratch.len();
            self.queue.push(self.scratch.split().freeze());
        }
    }

    /// Returns the next frame of a body. Flushes first if that frame is not ready or the queue is large, so that frames
    /// that are ready are written together. Cancel-safe.
    pub(crate) async fn next_of<B>(
        &mut self,
        body: &mut B,
    ) -> Result<Option<Result<Frame<Bytes>, B::Error>>, StreamError>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        if self.queued + self.scratch.len() < buffers::read_size(WRITE_BATCH)
            && let Some(frame) = body.frame().now_or_never()
        {
            return Ok(frame);
        }
        self.flush().await?;
        Ok(body.frame().await)
    }

    /// Writes the queued frames, subject to flow control. Cancel-safe.
    pub(crate) async fn flush(&mut self) -> Result<(), StreamError> {
        self.queue_scratch();
        while !self.queue.is_empty() {
            let stream = self.stream.as_mut().ok_or(WriteError::ClosedStream)?;
            let written = poll_fn(|cx| stream.poll_chunks(&mut self.queue, cx)).await?;
            self.queued -= written.bytes;
            self.queue.drain(..written.chunks);
        }
        Ok(())
    }

    /// Queues the `End` frame. Call [`FrameWriter::finish`] next.
    pub(crate) fn queue_end(&mut self) {
        self.queue(Kind::End, |_| {});
    }

    /// Flushes and closes the stream.
    pub(crate) async fn finish(&mut self) -> Result<(), StreamError> {
        self.flush().await?;
        if let Some(stream) = self.stream.take() {
            stream.finish();
        }
        Ok(())
    }

    /// Sets the reset code that is used if the writer is dropped unfinished.
    pub(crate) fn set_drop_code(&mut self, code: VarInt) {
        self.drop_code = code;
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stream.is_none()
    }

    pub(crate) fn reset(&mut self, code: VarInt) {
        if let Some(stream) = self.stream.take() {
            stream.reset(code);
        }
    }
}

impl Drop for FrameWriter {
    fn drop(&mut self) {
        self.reset(self.drop_code);
    }
}

/// An item read from a stream.
#[derive(Debug)]
pub(crate) enum Incoming {
    /// A complete frame of any kind but `Data`.
    Frame(Kind, Bytes),
    /// A part of the body.
    Data(Bytes),
}

/// The stream under a [`FrameReader`]: a [`ReceiveHalf`], or packets in memory when fuzzing.
pub(crate) trait ChunkSource {
    /// Fills `chunks` from the start and returns how many it filled, or `None` at the end of the stream.
    fn poll_chunks(&mut self, chunks: &mut [Bytes], cx: &mut Context<'_>) -> Poll<Result<Option<usize>, ReadError>>;

    /// Reads the end of the stream if it has already arrived, as it usually has. QUIC can then release the stream.
    fn take_end(&mut self);
}

/// Reads frames. Body data is passed on as it arrives. `next` is cancel-safe.
pub(crate) struct FrameReader<S = ReceiveHalf> {
    stream: S,
    buffer: Bytes,
    /// The length of the allocation in which chunks were last joined.
    joined: usize,
    data_left: usize,
    /// Whether [`READ_SOME`] packets like the last ones fit in a small buffer.
    has_small_packets: bool,
}

impl FrameReader {
    pub(crate) fn new(stream: RecvStream) -> Self {
        FrameReader::on(ReceiveHalf::Quic(stream))
    }

    /// The QUIC stream's number, the same on both sides. A resumable stream gets one that no QUIC stream has.
    pub(crate) fn number(&self) -> u64 {
        if let ReceiveHalf::Quic(stream) = &self.stream { stream.id().index() } else { u64::MAX }
    }
}

impl<S: ChunkSource> FrameReader<S> {
    pub(crate) fn on(stream: S) -> Self {
        FrameReader { stream, buffer: Bytes::new(), joined: 0, data_left: 0, has_small_packets: false }
    }

    pub(crate) async fn next(&mut self) -> Result<Incoming, StreamError> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Incoming, StreamError>> {
        loop {
            if self.data_left > 0 {
                ready!(self.poll_need(1, cx))?;
                let part = self.buffer.split_to(self.buffer.len().min(self.data_left));
                self.data_left -= part.len();
                return Poll::Ready(Ok(Incoming::Data(part)));
            }
            ready!(self.poll_need(HEADER, cx))?;
            let mut header = self.buffer.as_ref();
            let (code, length) = (header.get_u8(), header.get_u32() as usize);
            let kind = Kind::of(code).ok_or(Malformed("unknown frame kind"))?;
            if kind == Kind::Data {
                self.buffer.advance(HEADER);
                self.data_left = length;
                continue;
            }
            if length > MAX_HEAD {
                return Poll::Ready(Err(Malformed("a frame is too long").into()));
            }
            ready!(self.poll_need(HEADER + length, cx))?;
            self.buffer.advance(HEADER);
            let content = self.buffer.split_to(length);
            if kind == Kind::Failed {
                return Poll::Ready(Err(match &*content {
                    UNSENT => StreamError::UpstreamUnsent(StreamRefusal::NotHere),
                    TLS_UNSENT => StreamError::UpstreamUnsent(StreamRefusal::TlsFailed),
                    TLS_FAILED => StreamError::UpstreamTls,
                    REVOKED => Revoked.into(),
                    &[POD_RESET, a, b, c, d] => StreamError::UpstreamReset(u32::from_be_bytes([a, b, c, d])),
                    content => StreamError::UpstreamBroke { heard: content == INVALID_RESPONSE },
                }));
            }
            if matches!(kind, Kind::End | Kind::Whole) {
                self.stream.take_end();
            }
            return Poll::Ready(Ok(Incoming::Frame(kind, content)));
        }
    }

    /// Reads until the buffer holds `length` bytes.
    fn poll_need(&mut self, length: usize, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        while self.buffer.len() < length {
            let is_long = self.data_left.max(length - self.buffer.len()) >= LONG;
            ready!(if is_long && !buffers::are_small() {
                self.poll_read::<READ_BATCH>(cx)
            } else if is_long && self.has_small_packets {
                self.poll_read::<READ_SOME>(cx)
            } else {
                self.poll_read::<READ_FEW>(cx)
            })?;
        }
        Poll::Ready(Ok(()))
    }

    /// Appends at most `PACKETS` received chunks to the buffer.
    fn poll_read<const PACKETS: usize>(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        let mut chunks = [const { Bytes::new() }; PACKETS];
        let read = ready!(self.stream.poll_chunks(&mut chunks, cx))?;
        let count = read.ok_or(StreamError::Truncated)?;
        if count == 1 && self.buffer.is_empty() {
            self.buffer = std::mem::take(&mut chunks[0]);
            return Poll::Ready(Ok(()));
        }
        let total = self.buffer.len() + chunks.iter().map(Bytes::len).sum::<usize>();
        self.has_small_packets = chunks.iter().all(|chunk| chunk.len() <= buffers::SMALL_CHUNK / READ_SOME);
        let mut joined = BytesMut::with_capacity(total);
        joined.extend_from_slice(&self.buffer);
        chunks.iter().for_each(|chunk| joined.extend_from_slice(chunk));
        (self.buffer, self.joined) = (joined.freeze(), total);
        Poll::Ready(Ok(()))
    }

    /// Reads the next frame of a body, or `None` at its end.
    pub(crate) async fn next_body(&mut self) -> Result<Option<Frame<Bytes>>, StreamError> {
        poll_fn(|cx| self.poll_body(cx)).await
    }

    pub(crate) fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, StreamError>> {
        Poll::Ready(Ok(match ready!(self.poll_next(cx))? {
            Incoming::Data(data) => Some(Frame::data(data)),
            Incoming::Frame(Kind::Trailers, content) => {
                let trailers: HeaderMap = codec::decode_trailers(content)?;
                Some(Frame::trailers(trailers))
            }
            Incoming::Frame(Kind::End, _) => None,
            Incoming::Frame(..) => return Poll::Ready(Err(Malformed("unexpected frame").into())),
        }))
    }

    /// Whether the buffer holds exactly the `End` frame. If so, consumes the stream's FIN.
    fn at_end(&mut self) -> bool {
        let ended = self.data_left == 0 && self.buffer == END[..];
        if ended {
            self.stream.take_end();
        }
        ended
    }
}
