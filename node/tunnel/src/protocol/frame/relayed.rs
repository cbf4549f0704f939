//! The reads and writes that only relayed connections need.

use std::io;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use meshgate_http::relay::Loss;
use quinn::WriteError;
use tokio::io::ReadBuf;

use super::{END, FrameReader, FrameWriter, HEADER, Kind, StreamError};
use crate::protocol::codec::Malformed;

/// How much memory a byte of data may keep alive. One read of jumbo packets holds a little over four full `Data` frames.
const MAX_KEPT_PER_BYTE: usize = 5;

impl FrameWriter {
    /// Writes unframed bytes. The queue must have been flushed.
    pub(crate) fn poll_raw(&mut self, bytes: &[u8], cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.stream.as_mut().ok_or(WriteError::ClosedStream)?.poll_write(bytes, cx)
    }

    /// Leaves the buffer to the queued frames, so that an idle stream holds none.
    pub(crate) fn release_buffer(&mut self) {
        self.queue_scratch();
        self.scratch = BytesMut::new();
    }

    /// Resolves when the other side has acknowledged the whole stream, or to an error when it never will.
    pub(crate) fn acknowledged(&self) -> BoxFuture<'static, Result<(), Loss>> {
        match &self.stream {
            Some(stream) => stream.acknowledged(),
            None => Box::pin(async { Err(Loss::Reset) }),
        }
    }
}

impl FrameReader {
    /// Reads the unframed bytes that follow the last frame.
    pub(crate) fn poll_raw(&mut self, into: &mut ReadBuf<'_>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() {
            return self.stream.poll_read(into, cx);
        }
        let part = self.buffer.split_to(self.buffer.len().min(into.remaining()));
        into.put_slice(&part);
        Poll::Ready(Ok(()))
    }

    /// Reads some content of a `Data`, `Urgent` or `End` frame into a buffer that has room, and returns which.
    pub(crate) fn poll_data(
        &mut self,
        into: &mut ReadBuf<'_>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Kind, StreamError>> {
        while self.data_left == 0 {
            ready!(self.poll_need(HEADER, cx))?;
            if self.buffer.starts_with(&[Kind::Urgent as u8, 0, 0, 0, 1]) {
                ready!(self.poll_need(HEADER + 1, cx))?;
                self.buffer.advance(HEADER);
                into.put_slice(&[self.buffer.get_u8()]);
                return Poll::Ready(Ok(Kind::Urgent));
            }
            let mut header = self.buffer.split_to(HEADER);
            if header == END[..] {
                return Poll::Ready(Ok(Kind::End));
            }
            if header.get_u8() != Kind::Data as u8 {
                return Poll::Ready(Err(Malformed("unexpected frame").into()));
            }
            self.data_left = header.get_u32() as usize;
        }
        let mut part = ReadBuf::new(into.initialize_unfilled_to(self.data_left.min(into.remaining())));
        ready!(self.poll_raw(&mut part, cx)).map_err(stream_error)?;
        let length = part.filled().len();
        into.advance(length);
        self.data_left -= length;
        if self.buffer.is_empty() {
            // It would keep a whole batch of packets alive.
            self.buffer = Bytes::new();
        }
        Poll::Ready(if length == 0 { Err(StreamError::Truncated) } else { Ok(Kind::Data) })
    }

    /// Whether data that was just read may be kept without a copy. It keeps the frames around it in memory too, and a
    /// peer can pad those.
    pub(crate) fn may_keep(&self, data: &Bytes) -> bool {
        data.len() * MAX_KEPT_PER_BYTE >= self.joined
    }

    /// Tells the other side to stop sending.
    pub(crate) fn stop(&mut self, loss: Loss) {
        self.stream.stop(loss);
    }
}

/// Converts an error of reading bytes, and keeps the code of a reset.
fn stream_error(error: io::Error) -> StreamError {
    error.downcast::<quinn::ReadError>().map_or_else(|error| StreamError::Connection(error.to_string()), Into::into)
}
