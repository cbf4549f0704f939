//! The sending half of an HTTP/2 stream.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, SendStream};
use http_body::{Body, Frame};
use meshgate_runtime::memory::buffers::WaitingStream;
use meshgate_runtime::timer::CoarseTimer;

use super::BodyError;

/// Sends the body that follows a head. Dropping it before the body ends resets the stream with CANCEL.
#[derive(Debug)]
pub struct Outgoing {
    stream: SendStream<Bytes>,
    pub(super) ended: bool,
    stalled: bool,
}

impl Outgoing {
    /// Wraps a stream whose head has been sent.
    pub fn new(stream: SendStream<Bytes>) -> Self {
        Outgoing { stream, ended: false, stalled: false }
    }

    /// Sends a whole body. At most one frame at a time waits for the receiver's window.
    ///
    /// # Errors
    /// The body failed, the receiver reset the stream, or its window stayed closed for `write_timeout`.
    pub async fn send<B>(
        &mut self,
        mut body: B,
        write_timeout: Option<(&CoarseTimer, Duration)>,
    ) -> Result<(), BodyError>
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        while !self.ended {
            let next = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
                Poll::Pending => self.poll_reset(cx).map(|error| Some(Err(error.into()))),
                ready => ready,
            });
            match next.await.transpose()?.map(Frame::into_data) {
                None => self.data(Bytes::new(), true)?,
                Some(Ok(data)) if data.is_empty() => {}
                Some(Ok(data)) => {
                    self.wait_for_capacity(write_timeout).await?;
                    self.data(data, body.is_end_stream())?;
                }
                Some(Err(frame)) => {
                    self.stream.send_trailers(frame.into_trailers().unwrap_or_default())?;
                    self.ended = true;
                }
            }
        }
        Ok(())
    }

    /// Returns whether [`Outgoing::send`] has failed because of its write timeout.
    pub fn has_stalled(&self) -> bool {
        self.stalled
    }

    /// Ends the stream in this direction. The other direction can still be read.
    pub fn end(mut self) {
        let _ = self.data(Bytes::new(), true);
    }

    /// Resets the stream because of an error. If the error is another stream's reset, its reason is passed on.
    pub fn fail(mut self, error: &BodyError) {
        self.ended = true;
        self.stream.send_reset(match error.downcast_ref::<h2::Error>().and_then(h2::Error::reason) {
            // NO_ERROR would claim that the body is complete, and REFUSED_STREAM that a retry is safe.
            Some(Reason::NO_ERROR | Reason::REFUSED_STREAM) => Reason::CANCEL,
            reason => reason.unwrap_or(Reason::INTERNAL_ERROR),
        });
    }

    async fn wait_for_capacity(&mut self, write_timeout: Option<(&CoarseTimer, Duration)>) -> Result<(), h2::Error> {
        let mut deadline = None;
        let mut waiting = None;
        poll_fn(|cx| {
            if let Poll::Ready(granted) = self.poll_send_capacity(cx) {
                return Poll::Ready(granted);
            }
            waiting.get_or_insert_with(WaitingStream::count);
            let Some((timer, limit)) = write_timeout else { return Poll::Pending };
            let late = Pin::new(deadline.get_or_insert_with(|| timer.after(limit))).poll(cx);
            self.stalled = late.is_ready();
            late.map(|()| Err(Reason::CANCEL.into()))
        })
        .await
    }

    /// Ready when the window has capacity beyond the data already queued. Call it only with data to send, because
    /// capacity that one stream reserves is unavailable to the connection's other streams.
    pub(super) fn poll_send_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        self.stream.reserve_capacity(1);
        if self.stream.capacity() > 0 {
            return Poll::Ready(Ok(()));
        }
        let granted = ready!(self.stream.poll_capacity(cx));
        Poll::Ready(granted.unwrap_or_else(|| Err(Reason::STREAM_CLOSED.into())).map(drop))
    }

    /// Queues data in the codec.
    pub(super) fn data(&mut self, data: Bytes, last: bool) -> Result<(), h2::Error> {
        self.ended |= last;
        self.stream.send_data(data, last)
    }

    /// Ready when the stream is reset or its connection is closed.
    pub(super) fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<h2::Error> {
        self.stream.poll_reset(cx).map(|reset| reset.map_or_else(|error| error, Into::into))
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if !self.ended {
            self.stream.send_reset(Reason::CANCEL);
        }
    }
}
