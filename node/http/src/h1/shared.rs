//! The state of a client's connection that its task shares with the request body. It is locked because another task,
//! such as that of an HTTP/2 connection or a tunnel, may read the body. The lock is never held across an await.

use std::io;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use http_body::{Frame, SizeHint};
use meshgate_runtime::memory::buffers;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite};

use super::body::Source;
use super::decode::{Decoded, Decoder};
use super::framing::Framing;
use super::input::poll_fill;
use super::write_buffer::WriteBuffer;
use super::{BodyError, Interim, buffer_pool};

/// Read size while waiting for a head.
pub(super) const READ_HEAD: usize = 8 * 1024;

/// Read size while waiting for a body.
const READ_BODY: usize = 32 * 1024;

/// The interim response for a client that expects `100-continue` (RFC 9110 10.1.1).
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// A client's connection.
pub(super) struct Shared<S>(Mutex<Inner<S>>);

/// The state behind the lock.
pub(super) struct Inner<S> {
    pub(super) stream: S,
    pub(super) input: BytesMut,
    pub(super) out: WriteBuffer,
    /// Decodes the current request's body.
    pub(super) body: Decoder,
    /// The current request's number. The body of an earlier request can no longer read.
    pub(super) request_number: u64,
    /// The client waits for a 100 before it sends the body.
    pub(super) expects: bool,
    /// Tells whether the pod sends the 100, and whether the request is held.
    pub(super) interim: Interim,
    /// The client has closed its sending side.
    pub(super) ended: bool,
    /// The body was dropped before its end.
    pub(super) abandoned: bool,
    /// The connection's task. It is woken when the body is done, to take over watching the client.
    pub(super) waiting: Option<Waker>,
}

impl<S> Shared<S> {
    pub(super) fn new(stream: S, input: BytesMut, interim: Interim) -> Self {
        Shared(Mutex::new(Inner {
            stream,
            input,
            out: WriteBuffer::default(),
            body: Decoder::new(Framing::None),
            request_number: 0,
            expects: false,
            interim,
            ended: false,
            abandoned: false,
            waiting: None,
        }))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner<S>> {
        self.0.lock()
    }

    /// Returns an unused read buffer to the pool while buffers are small. The next read takes one again.
    #[cold]
    pub(super) fn release_input(&self) {
        if buffers::are_small() {
            let mut inner = self.lock();
            if inner.input.is_empty() && inner.body.is_done() {
                buffer_pool::give(&mut inner.input);
            }
        }
    }

    pub(super) fn into_inner(self) -> Inner<S> {
        self.0.into_inner()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Inner<S> {
    /// Reads once into `input`, and records the end of the stream.
    pub(super) fn poll_fill(&mut self, size: usize, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let read = ready!(poll_fill(&mut self.stream, &mut self.input, size, cx));
        self.ended |= matches!(read, Ok(0));
        Poll::Ready(read)
    }

    /// Writes everything that is buffered.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.out.poll_write(&mut self.stream, cx)
    }

    /// Polls the next frame of the request body.
    pub(super) fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            match self.body.decode(&mut self.input) {
                Err(error) => return Poll::Ready(Some(Err(error.into()))),
                Ok(Decoded::End) => return Poll::Ready(None),
                Ok(Decoded::Frame(frame)) => return Poll::Ready(Some(Ok(frame))),
                Ok(Decoded::More) => {}
            }
            if self.expects && !self.interim.relays_continue() {
                self.expects = false;
                self.out.buffer().extend_from_slice(CONTINUE);
                // Only the connection's task writes, because a socket remembers only one waker for writing.
                if let Some(waiting) = self.waiting.take() {
                    waiting.wake();
                }
            }
            match ready!(self.poll_fill(READ_BODY, cx)) {
                Ok(0) => {
                    if let Err(error) = self.body.end_of_input() {
                        return Poll::Ready(Some(Err(error.into())));
                    }
                }
                Ok(_) => {}
                Err(error) => return Poll::Ready(Some(Err(error.into()))),
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Source for Shared<S> {
    fn poll_frame(&self, turn: u64, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut inner = self.lock();
        if inner.request_number != turn {
            return Poll::Ready(Some(Err("the request body is unavailable after the response was sent".into())));
        }
        let polled = inner.poll_body(cx);
        if inner.body.is_done()
            && let Some(waiting) = inner.waiting.take()
        {
            waiting.wake();
        }
        polled
    }

    fn abandon(&self, turn: u64) {
        let mut inner = self.lock();
        if inner.request_number == turn && !inner.body.is_done() {
            inner.abandoned = true;
            if let Some(waiting) = inner.waiting.take() {
                waiting.wake();
            }
        }
    }

    fn size_hint(&self, turn: u64) -> SizeHint {
        let inner = self.lock();
        if inner.request_number == turn { inner.body.size_hint() } else { SizeHint::new() }
    }

    fn is_end(&self, turn: u64) -> bool {
        let inner = self.lock();
        inner.request_number == turn && inner.body.is_done()
    }
}
