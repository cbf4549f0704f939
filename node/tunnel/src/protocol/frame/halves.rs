//! The halves of the stream that carries frames: a QUIC stream, or a resumable stream that behaves like one.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use meshgate_http::relay::Loss;
use quinn::{ReadError, RecvStream, SendStream, VarInt, WriteError, Written};
use tokio::io::{AsyncRead as _, ReadBuf};

use super::{CLIENT_GONE, ChunkSource, UPSTREAM_FAILED};
use crate::socket::backlog::{Backlog, Position};

/// `STOP_SENDING` code for [`Loss::Silent`].
const POD_LEFT: VarInt = VarInt::from_u32(7);

/// The most bytes of a resumable stream that are read at once.
const READ_SIZE: usize = 16 * 1024;

/// A resumable stream whose two directions may be used by different tasks.
pub(crate) trait SplitStream: Send + Sync {
    fn poll_read(&self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>>;

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>>;

    /// Ready when the other end has the whole output, or with an error when it never will.
    fn poll_acknowledged(&self, cx: &mut Context<'_>) -> Poll<Result<(), Loss>>;

    /// Ends the output.
    fn finish(&self);

    /// Ends the output with a failure. The other end does not learn the code.
    fn reset(&self, code: VarInt);

    /// Discards the rest of the input.
    fn stop(&self, loss: Loss);
}

/// The sending half. Its owner must finish or reset it.
pub(crate) enum SendHalf {
    Quic { stream: SendStream, backlog: Arc<Backlog>, position: Position },
    Resumable(Arc<dyn SplitStream>),
}

impl SendHalf {
    /// `backlog` belongs to the stream's connection.
    pub(crate) fn quic(stream: SendStream, backlog: &Arc<Backlog>) -> Self {
        SendHalf::Quic { stream, backlog: Arc::clone(backlog), position: Position::default() }
    }

    /// Writes some of `chunks`, which must not be empty. A chunk that is written in part keeps its rest.
    #[inline]
    pub(super) fn poll_chunks(
        &mut self,
        chunks: &mut [Bytes],
        cx: &mut Context<'_>,
    ) -> Poll<Result<Written, WriteError>> {
        Poll::Ready(Ok(match self {
            SendHalf::Quic { stream, backlog, position } => {
                prioritize(stream, backlog, position, chunks.iter().map(Bytes::len).sum());
                let written = ready!(pin!(stream.write_chunks(chunks)).poll(cx))?;
                backlog.add(position, written.bytes);
                written
            }
            SendHalf::Resumable(stream) => {
                let bytes = ready!(stream.poll_write(cx, &chunks[0])).map_err(|_| WriteError::Stopped(CLIENT_GONE))?;
                chunks[0].advance(bytes);
                Written { bytes, chunks: chunks[0].is_empty().into() }
            }
        }))
    }

    pub(super) fn poll_write(&mut self, bytes: &[u8], cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        match self {
            SendHalf::Quic { stream, backlog, position } => {
                prioritize(stream, backlog, position, bytes.len());
                let written = ready!(Pin::new(stream).poll_write(cx, bytes))?;
                backlog.add(position, written);
                Poll::Ready(Ok(written))
            }
            SendHalf::Resumable(stream) => stream.poll_write(cx, bytes),
        }
    }

    /// Dropping a quinn stream finishes and releases it in one step.
    #[inline]
    pub(super) fn finish(self) {
        match self {
            // The end would otherwise be sent with the rank of the last write, which may be from before ranks restarted.
            SendHalf::Quic { stream, backlog, mut position } if position.has_rank() => {
                prioritize(&stream, &backlog, &mut position, 0);
            }
            SendHalf::Quic { .. } => {}
            SendHalf::Resumable(stream) => stream.finish(),
        }
    }

    pub(super) fn reset(self, code: VarInt) {
        match self {
            SendHalf::Quic { mut stream, .. } => _ = stream.reset(code),
            SendHalf::Resumable(stream) => stream.reset(code),
        }
    }

    pub(super) fn acknowledged(&self) -> BoxFuture<'static, Result<(), Loss>> {
        match self {
            SendHalf::Quic { stream, .. } => Box::pin(stream.stopped().map(|stopped| match stopped {
                Ok(None) => Ok(()),
                Ok(Some(POD_LEFT)) => Err(Loss::Silent),
                _ => Err(Loss::Reset),
            })),
            SendHalf::Resumable(stream) => {
                let stream = Arc::clone(stream);
                Box::pin(poll_fn(move |cx| stream.poll_acknowledged(cx)))
            }
        }
    }
}

/// Gives a stream the priority for a write of this many bytes.
#[inline]
fn prioritize(stream: &SendStream, backlog: &Backlog, position: &mut Position, bytes: usize) {
    if let Some(priority) = backlog.prioritize(position, bytes) {
        // The write reports a stream that is closed.
        let _ = stream.set_priority(priority);
    }
}

/// The receiving half. Dropping it tells the other side to stop sending.
pub(crate) enum ReceiveHalf {
    Quic(RecvStream),
    Resumable(Arc<dyn SplitStream>),
}

impl ReceiveHalf {
    pub(super) fn poll_read(&mut self, into: &mut ReadBuf<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            ReceiveHalf::Quic(stream) => Pin::new(stream).poll_read(cx, into),
            ReceiveHalf::Resumable(stream) => stream.poll_read(cx, into),
        }
    }

    pub(super) fn stop(&mut self, loss: Loss) {
        match self {
            // An error means that the stream has ended.
            ReceiveHalf::Quic(stream) => _ = stream.stop(if loss == Loss::Silent { POD_LEFT } else { CLIENT_GONE }),
            ReceiveHalf::Resumable(stream) => stream.stop(loss),
        }
    }
}

impl Drop for ReceiveHalf {
    fn drop(&mut self) {
        if let ReceiveHalf::Resumable(stream) = self {
            stream.stop(Loss::Reset);
        }
    }
}

impl ChunkSource for ReceiveHalf {
    #[inline]
    fn poll_chunks(&mut self, chunks: &mut [Bytes], cx: &mut Context<'_>) -> Poll<Result<Option<usize>, ReadError>> {
        match self {
            ReceiveHalf::Quic(stream) => pin!(stream.read_chunks(chunks)).poll(cx),
            ReceiveHalf::Resumable(stream) => {
                chunks[0] = ready!(poll_chunk(&**stream, cx))?;
                Poll::Ready(Ok((!chunks[0].is_empty()).then_some(1)))
            }
        }
    }

    fn take_end(&mut self) {
        if let ReceiveHalf::Quic(stream) = self {
            let _ = stream.read_chunk(1, true).now_or_never();
        }
    }
}

/// The chunk is empty at the end of the stream. Not inlined, so that QUIC streams do not pay for the buffer.
#[inline(never)]
fn poll_chunk(stream: &dyn SplitStream, cx: &mut Context<'_>) -> Poll<Result<Bytes, ReadError>> {
    let mut buffer = [0; READ_SIZE];
    let mut buffer = ReadBuf::new(&mut buffer);
    // The code says that the pod may have received the request.
    ready!(stream.poll_read(cx, &mut buffer)).map_err(|_| ReadError::Reset(UPSTREAM_FAILED))?;
    Poll::Ready(Ok(Bytes::copy_from_slice(buffer.filled())))
}
