//! The half of a stream that sends.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, SendStream};
use http_body::{Body, Frame};
use meshgate_runtime::timer::CoarseTimer;

use super::BodyError;

/// The half of a stream that sends, behind its head. Dropped before its end, it resets the stream with CANCEL.
#[derive(Debug)]
pub struct Outgoing {
    stream: SendStream<Bytes>,
    pub(super) ended: bool,
}

impl Outgoing {
    /// Of a stream whose head was sent.
    pub fn new(stream: SendStream<Bytes>) -> Self {
        Outgoing { stream, ended: false }
    }

    /// Sends a body to its end. One piece at a time waits for the other side's window.
    ///
    /// # Errors
    /// The body broke off, the other side reset the stream, or it took nothing for as long as `patience` says.
    pub async fn send<B>(&mut self, mut body: B, patience: Option<(&CoarseTimer, Duration)>) -> Result<(), BodyError>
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
                    self.room(patience).await?;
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

    /// Sends nothing more. What the other side sends can still be read.
    pub fn end(mut self) {
        let _ = self.data(Bytes::new(), true);
    }

    /// Resets the stream because of an error: with the reason of the stream that the error is from, if it is from one.
    pub fn fail(mut self, error: &BodyError) {
        self.ended = true;
        self.stream.send_reset(match error.downcast_ref::<h2::Error>().and_then(h2::Error::reason) {
            // The one says that all was sent, the other that the request may be sent again.
            Some(Reason::NO_ERROR | Reason::REFUSED_STREAM) => Reason::CANCEL,
            reason => reason.unwrap_or(Reason::INTERNAL_ERROR),
        });
    }

    async fn room(&mut self, patience: Option<(&CoarseTimer, Duration)>) -> Result<(), h2::Error> {
        let mut deadline = None;
        poll_fn(|cx| match (self.poll_room(cx), patience) {
            (Poll::Pending, Some((timer, limit))) => {
                let late = Pin::new(deadline.get_or_insert_with(|| timer.after(limit))).poll(cx);
                late.map(|()| Err(Reason::CANCEL.into()))
            }
            (polled, _) => polled,
        })
        .await
    }

    /// Ready when the window has room beyond all that was given to the codec. To be asked only with bytes in hand: what
    /// a stream reserves, the others of its connection lack.
    pub(super) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        self.stream.reserve_capacity(1);
        if self.stream.capacity() > 0 {
            return Poll::Ready(Ok(()));
        }
        let granted = ready!(self.stream.poll_capacity(cx));
        Poll::Ready(granted.unwrap_or_else(|| Err(Reason::STREAM_CLOSED.into())).map(drop))
    }

    /// Gives bytes to the codec.
    pub(super) fn data(&mut self, data: Bytes, last: bool) -> Result<(), h2::Error> {
        self.ended |= last;
        self.stream.send_data(data, last)
    }

    /// Ready when the stream, or its connection, is gone.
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
