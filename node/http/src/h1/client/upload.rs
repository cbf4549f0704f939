//! Writes a request and its body to a pod.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Body;
use tokio::io::AsyncWrite;

use crate::h1::BodyError;
use crate::h1::encode::Encoder;
use crate::h1::write_buffer::WriteBuffer;

/// A request body that is being sent.
pub(super) struct Upload<B> {
    pub(super) body: B,
    pub(super) encoder: Encoder,
    pub(super) out: WriteBuffer,
    pub(super) ended: bool,
}

/// The reason why a request could not be sent.
pub(super) enum UploadFailed {
    /// Writing to the pod failed.
    Write(io::Error),
    /// Reading the client's body failed.
    Body(BodyError),
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Upload<B> {
    pub(super) fn is_done(&self) -> bool {
        self.ended && self.out.is_empty()
    }

    /// Sends as much of the body as is available.
    pub(super) fn poll<S>(&mut self, stream: &mut S, cx: &mut Context<'_>) -> Poll<Result<(), UploadFailed>>
    where
        S: AsyncWrite + Unpin,
    {
        loop {
            let waits = self.collect(cx).map_err(UploadFailed::Body)?;
            if !self.out.is_empty() {
                ready!(self.out.poll_write(stream, cx)).map_err(UploadFailed::Write)?;
            }
            if self.ended {
                return Poll::Ready(Ok(()));
            }
            if waits {
                return Poll::Pending;
            }
        }
    }

    /// Queues the available frames. Returns whether the body is pending.
    fn collect(&mut self, cx: &mut Context<'_>) -> Result<bool, BodyError> {
        while !self.ended && self.out.has_room() {
            if self.encoder.is_full() {
                self.ended = true;
                break;
            }
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(frame)) => self.ended = self.encoder.frame(frame?, &mut self.out)?,
                Poll::Ready(None) => {
                    self.encoder.end(&mut self.out)?;
                    self.ended = true;
                }
                Poll::Pending => return Ok(true),
            }
        }
        Ok(false)
    }
}
