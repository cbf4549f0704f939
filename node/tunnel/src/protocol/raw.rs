//! A stream that carries unframed bytes, for TCP connections and after an HTTP 101. Each direction closes separately.

use std::borrow::BorrowMut;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use meshgate_http::relay::{PodStream, RelayedBytes, ResetOnDrop, Upgraded, both_ways};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional};

use crate::protocol::frame::{FrameReader, FrameWriter};

const LOG: &str = "meshgate_tunnel::raw";

/// A tunnel stream as a byte stream. Dropping it before shutdown resets it, so the other side sees an error.
pub(crate) struct Raw<W, T> {
    writer: W,
    reader: FrameReader,
    /// A guard that is dropped with the stream.
    _held: T,
}

impl<W, T> Raw<W, T> {
    /// Wraps a stream whose frames have all been written and read.
    pub(crate) fn new(writer: W, reader: FrameReader, held: T) -> Self {
        Raw { writer, reader, _held: held }
    }
}

impl<W: Unpin, T: Unpin> AsyncRead for Raw<W, T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.reader.poll_raw(buf, cx)
    }
}

impl<W: BorrowMut<FrameWriter> + Unpin, T: Unpin> AsyncWrite for Raw<W, T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.writer.borrow_mut().poll_raw(buf, cx)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer.borrow_mut().end_raw();
        Poll::Ready(Ok(()))
    }
}

/// Relays a TCP connection between the stream and the pod until both directions end. A failure on one side resets the
/// other. Returns the metric label.
pub(crate) async fn join(
    writer: &mut FrameWriter,
    reader: FrameReader,
    mut pod: PodStream<ResetOnDrop>,
) -> &'static str {
    let mut stream = Raw::new(writer, reader, ());
    match both_ways(&mut stream, &mut pod, &mut RelayedBytes::default(), None).await {
        Ok(()) => {
            pod.ended();
            "connection"
        }
        Err(error) => {
            tracing::debug!(target: LOG, ?error, "tunnelled TCP connection failed");
            "connection_broken"
        }
    }
}

/// Relays an upgraded connection until both directions end. The sender enforces the idle timeout, and its close is seen
/// here.
pub(crate) async fn copy(writer: &mut FrameWriter, reader: FrameReader, upgraded: &Upgraded) {
    let Some(mut pod) = upgraded.take() else { return };
    let mut stream = Raw::new(writer, reader, ());
    if let Err(error) = copy_bidirectional(&mut stream, &mut pod).await {
        tracing::debug!(target: LOG, %error, "upgraded stream failed");
    }
}
