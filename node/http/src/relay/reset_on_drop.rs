//! A TCP connection whose truncated stream never looks complete.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::end::{Carrier, End};
use super::tcp;

/// A TCP connection that is reset when it is dropped or the process dies, unless it ended normally.
#[derive(Debug)]
pub struct ResetOnDrop {
    stream: TcpStream,
    whole: bool,
}

impl ResetOnDrop {
    /// Wraps an open connection.
    pub fn new(stream: TcpStream) -> Self {
        tcp::reset_on_close(&stream, true);
        ResetOnDrop::with_zero_linger(stream)
    }

    /// Wraps a connection whose socket is already set to reset when it is closed.
    pub fn with_zero_linger(stream: TcpStream) -> Self {
        ResetOnDrop { stream, whole: false }
    }

    /// Wraps a connection that another process has wrapped, and may still complete.
    ///
    /// # Errors
    /// It cannot be registered with this thread's runtime.
    pub fn adopt(socket: OwnedFd) -> io::Result<Self> {
        TcpStream::from_std(socket.into()).map(ResetOnDrop::with_zero_linger)
    }

    /// Returns the socket.
    pub fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// Records that both directions ended normally, so that dropping does not reset the connection.
    pub fn ended(&mut self) {
        self.whole = true;
    }
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if self.whole {
            tcp::reset_on_close(&self.stream, false);
        }
    }
}

impl End for ResetOnDrop {
    fn carrier(&mut self) -> Carrier<'_> {
        Carrier::Plain(&mut self.stream)
    }
}

impl AsyncRead for ResetOnDrop {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ResetOnDrop {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
