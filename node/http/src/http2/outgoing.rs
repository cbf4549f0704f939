//! The sending half of an HTTP/2 stream.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, SendStream};
use http_body::{Body, Frame};
use meshgate_runtime::memory::buffers::WaitingStream;
use meshgate_runtime::timer::CoarseTimer;
use tokio::sync::oneshot;

use super::{BodyError, SMALL_FRAME};

/// The small frames of one stream that may wait in the codec, whose own limit counts only their payload.
const MAX_SMALL_FRAMES: u8 = 64;

/// A body's chunk of up to this size is queued only as far as the receiver's window allows. Its sender waits with the rest.
pub const SMALL_CHUNK: usize = 2 * 1024;

/// The payload of a frame. It closes a channel when the codec has written or discarded it.
struct TrackedPayload {
    data: Bytes,
    _queued: oneshot::Sender<()>,
}

impl AsRef<[u8]> for TrackedPayload {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Sends the body that follows a head. Dropping it before the body ends resets the stream with CANCEL.
#[derive(Debug)]
pub struct Outgoing {
    stream: SendStream<Bytes>,
    pub(super) ended: bool,
    stalled: bool,
    /// Data that was taken from the body has yet to be queued.
    has_unsent_data: bool,
    /// Small frames queued since the last [`TrackedPayload`].
    small_frames: u8,
    /// No further data is queued until this channel of a [`TrackedPayload`] closes.
    written: Option<AssertUnwindSafe<oneshot::Receiver<()>>>,
}

impl Outgoing {
    /// Wraps a stream whose head has been sent.
    pub fn new(stream: SendStream<Bytes>) -> Self {
        Outgoing { stream, ended: false, stalled: false, has_unsent_data: false, small_frames: 0, written: None }
    }

    /// Sends a whole body. At most one frame at a time waits for the receiver's window.
    ///
    /// # Errors
    /// The body failed, the receiver reset the stream, or its window stayed closed for `write_timeout`.
    pub async fn send<B>(&mut self, body: B, write_timeout: Option<(&CoarseTimer, Duration)>) -> Result<(), BodyError>
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        let (timer, limit) = write_timeout.unzip();
        self.send_until(body, timer, limit.unwrap_or_default(), |_, _| Poll::Pending).await
    }

    /// Like [`Outgoing::send`], and calls `poll_aborted` while the receiver's window is closed. Without a timer,
    /// `write_timeout` does not apply.
    ///
    /// # Errors
    /// As [`Outgoing::send`], or the error of `poll_aborted`.
    pub async fn send_until<B>(
        &mut self,
        mut body: B,
        timer: Option<&CoarseTimer>,
        write_timeout: Duration,
        poll_aborted: fn(&mut B, &mut Context<'_>) -> Poll<BodyError>,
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
                Some(Ok(mut data)) => {
                    self.has_unsent_data = true;
                    while !data.is_empty() {
                        let wanted = if data.len() <= SMALL_CHUNK { data.len() } else { 1 };
                        let granted = self
                            .wait_for_capacity(wanted, timer.zip(Some(write_timeout)), |cx| poll_aborted(&mut body, cx))
                            .await?;
                        let part = if granted < wanted { data.split_to(granted) } else { std::mem::take(&mut data) };
                        self.data(part, data.is_empty() && body.is_end_stream())?;
                    }
                    self.has_unsent_data = false;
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

    /// Returns whether [`Outgoing::send`] has failed while data was waiting for the receiver's window.
    pub fn has_unsent_data(&self) -> bool {
        self.has_unsent_data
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

    async fn wait_for_capacity(
        &mut self,
        wanted: usize,
        write_timeout: Option<(&CoarseTimer, Duration)>,
        mut poll_aborted: impl FnMut(&mut Context<'_>) -> Poll<BodyError>,
    ) -> Result<usize, BodyError> {
        let mut deadline = None;
        let mut waiting = None;
        poll_fn(|cx| {
            if let Poll::Ready(granted) = self.poll_send_capacity(wanted, cx) {
                return Poll::Ready(granted.map_err(BodyError::from));
            }
            if let Poll::Ready(error) = poll_aborted(cx) {
                return Poll::Ready(Err(error));
            }
            waiting.get_or_insert_with(WaitingStream::count);
            let Some((timer, limit)) = write_timeout else { return Poll::Pending };
            let late = Pin::new(deadline.get_or_insert_with(|| timer.after(limit))).poll(cx);
            self.stalled = late.is_ready();
            late.map(|()| Err(h2::Error::from(Reason::CANCEL).into()))
        })
        .await
    }

    /// Returns up to `wanted` bytes of the window beyond the data already queued. Call it only with data to send, because
    /// capacity that one stream reserves is unavailable to the connection's other streams.
    pub(super) fn poll_send_capacity(&mut self, wanted: usize, cx: &mut Context<'_>) -> Poll<Result<usize, h2::Error>> {
        if let Some(written) = &mut self.written {
            if Pin::new(written).poll(cx).is_pending() {
                return self.poll_reset(cx).map(Err);
            }
            self.written = None;
        }
        self.stream.reserve_capacity(wanted);
        if let granted @ 1.. = self.stream.capacity() {
            return Poll::Ready(Ok(granted));
        }
        let granted = ready!(self.stream.poll_capacity(cx));
        Poll::Ready(granted.unwrap_or_else(|| Err(Reason::STREAM_CLOSED.into())))
    }

    /// Queues data in the codec.
    pub(super) fn data(&mut self, mut data: Bytes, last: bool) -> Result<(), h2::Error> {
        self.ended |= last;
        self.small_frames += u8::from(data.len() < SMALL_FRAME);
        if self.small_frames == MAX_SMALL_FRAMES {
            let (queued, written) = oneshot::channel();
            data = Bytes::from_owner(TrackedPayload { data, _queued: queued });
            self.written = Some(AssertUnwindSafe(written));
            self.small_frames = 0;
        }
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
