//! An HTTP/2 stream used as a byte stream in both directions, as after a CONNECT (RFC 9113 8.5).

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{Outgoing, ReceivedBody};
use crate::relay::{Carrier, End, Multiplexed};

/// Delay before a reset. A reset discards unsent data, which may explain the closure, such as a WebSocket Close frame.
const RESET_DELAY: Duration = Duration::from_millis(250);

/// Both halves of a stream. END_STREAM closes one direction, and a reset is an error. Dropping this before its shutdown
/// resets the stream.
#[derive(Debug)]
pub struct Duplex {
    /// `None` once END_STREAM has been sent.
    outgoing: Option<Outgoing>,
    received: ReceivedBody,
    unread: Bytes,
}

impl Duplex {
    /// Wraps a stream whose heads have been exchanged.
    pub fn new(outgoing: Outgoing, received: ReceivedBody) -> Self {
        Duplex { outgoing: Some(outgoing), received, unread: Bytes::new() }
    }
}

impl Drop for Duplex {
    fn drop(&mut self) {
        if let Some(mut outgoing) = self.outgoing.take().filter(|_| Handle::try_current().is_ok()) {
            tokio::spawn(async move { timeout(RESET_DELAY, poll_fn(|cx| outgoing.poll_reset(cx))).await });
        }
    }
}

impl End for Duplex {
    fn carrier(&mut self) -> Carrier<'_> {
        Carrier::Multiplexed(self)
    }
}

impl Multiplexed for Duplex {
    /// Waits until flow control holds back none of the data. The reset follows when the stream is dropped.
    fn poll_abort(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing
            .as_mut()
            .map_or(Poll::Ready(Ok(())), |outgoing| outgoing.poll_send_capacity(1, cx).map_ok(drop).map_err(broken))
    }
}

/// Ignores a write error after a NO_ERROR reset, with which a side that has finished sending declines further data (RFC
/// 9113 8.1). Failing would discard the data that it sent.
fn ignore_graceful_reset(sent: Result<(), h2::Error>, outgoing: &mut Outgoing, cx: &mut Context<'_>) -> io::Result<()> {
    sent.or_else(|error| match outgoing.poll_reset(cx) {
        Poll::Ready(reset) if reset.reason() == Some(Reason::NO_ERROR) => Ok(()),
        _ => Err(broken(error)),
    })
}

fn broken(error: h2::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, error)
}

impl AsyncRead for Duplex {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(data) = ready!(self.received.poll_data(cx)).map_err(broken)? else { break };
            self.unread = data;
        }
        let fits = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread.split_to(fits));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Duplex {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let outgoing = self.outgoing.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let sent =
            ready!(outgoing.poll_send_capacity(1, cx)).and_then(|_| outgoing.data(Bytes::copy_from_slice(buf), false));
        Poll::Ready(ignore_graceful_reset(sent, outgoing, cx).map(|()| buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The connection's task writes.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(mut outgoing) = self.outgoing.take() else { return Poll::Ready(Ok(())) };
        Poll::Ready(ignore_graceful_reset(outgoing.data(Bytes::new(), true), &mut outgoing, cx))
    }
}
