//! Bounds the DATA frames and request heads that wait in an HTTP/2 codec.
//!
//! The codec reads for as long as it has input, and no body is read meanwhile. So its input is interrupted after each
//! batch of frames, until the [`Backlog`] has collected those that their readers have not taken.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use meshgate_http::http2::{Backlog, SMALL_FRAME};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;

use super::frames::{CONTINUATION, DATA, HEADER_TAIL, HEADERS, RST_STREAM, Scanner, hide_frame};
use super::reset_gate::ResetGate;

/// Turns off the codec's own limit on small DATA frames. That limit closes the whole connection, and it never forgets the
/// frames that arrive for a cancelled stream.
pub(crate) const NO_FRAME_BUDGET: usize = usize::MAX;

/// The small DATA frames in a batch. A connection with more open bodies gets one for each, because collecting visits all.
const BATCH_FRAMES: usize = 128;

/// The payload of a client's batch. A new stream misses one collection, so two batches must leave room in the
/// connection window.
const CLIENT_BATCH_BYTES: usize = 256 * 1024;

/// A byte of a header block counts as this much payload. It can decode to a hundred bytes, so the heads of a batch take up
/// to about 7 MiB. The server accepts them all before the next batch.
const HEADER_BLOCK_WEIGHT: usize = 4;

/// The payload that earns one empty DATA frame, which is then hidden from the codec. The codec allows only 100 in a
/// connection's life, and hyper sends one for each empty chunk of a body.
const PAYLOAD_PER_EMPTY_FRAME: usize = 4;

/// The stream under an HTTP/2 codec. Every body of the connection must belong to its backlog.
pub(crate) struct CollectingStream<S> {
    inner: S,
    backlog: Backlog,
    scanner: Scanner,
    batch_bytes: usize,
    frames_left: usize,
    bytes_left: usize,
    /// The payload of all earlier batches.
    earlier_bytes: usize,
    hidden_frames: usize,
    /// Input that was read beyond the end of a batch.
    held: Bytes,
    /// The tail of an empty DATA frame's header that a read has split. It waits until the frame can be hidden.
    split_tail: Vec<u8>,
    /// Set for a client's stream.
    gate: Option<ResetGate>,
    /// The input has paused before the payload of a RST_STREAM.
    is_at_reset: bool,
    /// It is a task, so that the readers that the batch has woken run first.
    collection: Option<JoinHandle<usize>>,
}

impl<S> CollectingStream<S> {
    /// Wraps a client's stream, which begins with the preface.
    pub(crate) fn of_client(inner: S, backlog: Backlog, gate: ResetGate) -> Self {
        let stream = CollectingStream::new(inner, backlog, Scanner::after_preface(), CLIENT_BATCH_BYTES);
        CollectingStream { gate: Some(gate), ..stream }
    }

    /// Wraps the stream to a server. Only small frames end a batch, because the connection window covers all streams.
    pub(crate) fn of_server(inner: S, backlog: Backlog) -> Self {
        CollectingStream::new(inner, backlog, Scanner::default(), usize::MAX)
    }

    fn new(inner: S, backlog: Backlog, scanner: Scanner, batch_bytes: usize) -> Self {
        CollectingStream {
            inner,
            backlog,
            scanner,
            batch_bytes,
            frames_left: BATCH_FRAMES,
            bytes_left: batch_bytes,
            earlier_bytes: 0,
            hidden_frames: 0,
            held: Bytes::new(),
            split_tail: Vec::new(),
            gate: None,
            is_at_reset: false,
            collection: None,
        }
    }

    fn is_batch_full(&self) -> bool {
        self.frames_left == 0 || self.bytes_left == 0
    }

    /// Adds input to the batch, up to a frame header at which it must pause. Returns what follows that header.
    fn fill_batch<'a>(&mut self, mut input: &'a [u8]) -> Option<&'a [u8]> {
        while !self.is_batch_full() {
            let kind = self.scanner.next_frame(&mut input)?;
            if kind == DATA {
                self.frames_left -= usize::from(self.scanner.skip < SMALL_FRAME);
                self.bytes_left = self.bytes_left.saturating_sub(self.scanner.skip);
                if self.scanner.is_at_empty_data() {
                    break;
                }
            } else if matches!(kind, HEADERS | CONTINUATION) {
                self.bytes_left = self.bytes_left.saturating_sub(self.scanner.skip * HEADER_BLOCK_WEIGHT);
            } else if kind == RST_STREAM && self.gate.as_ref().is_some_and(|gate| !gate.is_open()) {
                self.is_at_reset = true;
                break;
            }
        }
        Some(input)
    }

    /// Hides the frame at whose header `input` has paused, if it is an empty DATA frame that the sender has earned.
    fn hide_if_empty(&mut self, input: &mut [u8]) {
        let earned = (self.earlier_bytes + (self.batch_bytes - self.bytes_left)) / PAYLOAD_PER_EMPTY_FRAME;
        if self.scanner.is_at_empty_data() && self.hidden_frames < earned {
            self.hidden_frames += 1;
            hide_frame(input);
        }
    }

    fn poll_next_batch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let collection = self.collection.get_or_insert_with(|| {
            let backlog = self.backlog.clone();
            tokio::spawn(async move { backlog.collect() })
        });
        let bodies = ready!(Pin::new(collection).poll(cx));
        self.collection = None;
        self.frames_left = bodies?.max(BATCH_FRAMES);
        self.earlier_bytes += self.batch_bytes - self.bytes_left;
        self.bytes_left = self.batch_bytes;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CollectingStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.split_tail.is_empty() {
            let before = buf.filled().len();
            ready!(self.poll_input(cx, buf))?;
            let partial = self.scanner.partial_empty_data();
            if partial == 0 {
                return Poll::Ready(Ok(()));
            }
            let passed = buf.filled().len().saturating_sub(partial);
            self.split_tail = buf.filled().get(passed..).unwrap_or_default().to_vec();
            buf.set_filled(passed);
            if passed > before {
                return Poll::Ready(Ok(()));
            }
        }
        self.poll_split_tail(cx, buf)
    }
}

impl<S: AsyncRead + Unpin> CollectingStream<S> {
    /// Reads the rest of a split header, and passes it on. If the input ends first, nothing is passed on.
    #[cold]
    fn poll_split_tail(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.scanner.partial_empty_data() > 0 {
            let mut tail = [0; HEADER_TAIL];
            let mut tail = ReadBuf::new(&mut tail);
            tail.put_slice(&self.split_tail);
            ready!(self.poll_input(cx, &mut tail))?;
            if tail.filled().len() == self.split_tail.len() {
                return Poll::Ready(Ok(()));
            }
            self.split_tail = tail.filled().to_vec();
        }
        let length = self.split_tail.len().min(buf.remaining());
        buf.put_slice(self.split_tail.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }

    /// Reads up to the next frame header at which the input must pause.
    fn poll_input(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.is_batch_full() {
            ready!(self.poll_next_batch(cx))?;
        }
        if self.is_at_reset
            && let Some(gate) = &self.gate
        {
            ready!(gate.poll_pass());
            self.is_at_reset = false;
        }
        let before = buf.filled().len();
        if !self.held.is_empty() {
            let mut held = std::mem::take(&mut self.held);
            let offered = held.len().min(buf.remaining());
            let excess = self.fill_batch(&held.slice(..offered)).map(<[u8]>::len);
            buf.put_slice(&held.split_to(offered - excess.unwrap_or(0)));
            if excess.is_some() {
                self.hide_if_empty(buf.filled_mut());
            }
            if !held.is_empty() {
                self.held = held;
            }
            return Poll::Ready(Ok(()));
        }
        ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        if let Some(excess) = self.fill_batch(buf.filled().get(before..).unwrap_or_default()) {
            self.held = Bytes::copy_from_slice(excess);
            buf.set_filled(buf.filled().len() - self.held.len());
            self.hide_if_empty(buf.filled_mut());
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CollectingStream<S> {
    meshgate_http::forward_writes!(inner);
}
