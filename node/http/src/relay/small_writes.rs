//! Keeps the unsent bytes of a TCP socket few while [buffers are small](buffers).
//!
//! The kernel checks its bound on unsent bytes only before it begins a new packet buffer, and fills the last one up to
//! 64 KiB. A write with `MSG_EOR` ends that buffer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use meshgate_runtime::memory::buffers;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use super::{Carrier, End};

/// The most bytes of one write: a chunk, with the framing of HTTP and TLS.
pub const SMALL_WRITE: usize = buffers::SMALL_CHUNK + 1024;

/// Shorter writes share a packet buffer, whose own size would outweigh theirs.
const SHARED_BELOW: usize = 1024;

/// A stream whose writes are small while buffers are.
#[derive(Debug)]
pub struct SmallWrites<S>(S);

impl<S> SmallWrites<S> {
    /// Wraps a socket, or a stream that writes straight to one.
    pub fn new(stream: S) -> Self {
        SmallWrites(stream)
    }

    /// Returns the wrapped stream.
    pub fn get_ref(&self) -> &S {
        &self.0
    }

    /// Returns the wrapped stream.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.0
    }
}

/// Writes to a stream, with a small write if that applies.
pub(super) fn poll_write<S: End + ?Sized>(to: &mut S, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
    match small_socket(to) {
        Some(socket) => poll_send(socket, cx, &[IoSlice::new(bytes)]),
        None => Pin::new(to).poll_write(cx, bytes),
    }
}

fn small_socket<S: End + ?Sized>(stream: &mut S) -> Option<&TcpStream> {
    if buffers::are_small() { stream.carrier().plain() } else { None }
}

fn poll_send(socket: &TcpStream, cx: &mut Context<'_>, pieces: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
    let mut room = SMALL_WRITE;
    let mut sent = [IoSlice::new(&[]); 4];
    for (slot, piece) in sent.iter_mut().zip(pieces.iter().filter(|piece| !piece.is_empty())) {
        *slot = IoSlice::new(piece.get(..room).unwrap_or(piece));
        room -= slot.len();
    }
    let flags = if SMALL_WRITE - room < SHARED_BELOW { libc::MSG_NOSIGNAL } else { libc::MSG_NOSIGNAL | libc::MSG_EOR };
    let send = || SockRef::from(socket).send_vectored_with_flags(&sent, flags);
    loop {
        ready!(socket.poll_write_ready(cx))?;
        match socket.try_io(Interest::WRITABLE, send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return Poll::Ready(result),
        }
    }
}

impl<S: End> End for SmallWrites<S> {
    fn carrier(&mut self) -> Carrier<'_> {
        self.0.carrier()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SmallWrites<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, into)
    }
}

impl<S: End> AsyncWrite for SmallWrites<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        poll_write(&mut self.0, cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match small_socket(&mut self.0) {
            Some(socket) => poll_send(socket, cx, pieces),
            None => Pin::new(&mut self.0).poll_write_vectored(cx, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
