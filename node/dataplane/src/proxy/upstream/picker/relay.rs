//! A pod's response on its way through the endpoint picker.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use meshgate_core::picker::Passage;
use meshgate_http::BodyError;
use meshgate_http::replay::{FRAME_OVERHEAD, RETAIN_BODY};
use tokio::time::{Instant, Sleep, sleep};

use super::messages;
use super::stream::{Direction, PickerStream, Returned};
use super::{Cause, Ending, Pool};
use crate::proxy::exchange::response_body::{BodySource, CutShort};
use crate::proxy::local_reply::PICKER_BROKEN;

/// Feeds the pod's body to the picker, and yields the body that the picker returns.
pub(super) struct Relay {
    pool: Pool,
    /// `None` once the picker is done, or has been left out.
    stream: Option<PickerStream>,
    passage: Passage,
    /// The message that waits for room.
    unsent: Option<Bytes>,
    /// `None` once it has ended.
    source: Option<BodySource>,
    /// What follows the last chunk: the pod's trailers, or its error.
    end: Option<Result<HeaderMap, BodyError>>,
    /// The chunks that the picker got before it replied to the headers, in case the response goes on without it.
    kept: VecDeque<Bytes>,
    /// The room that is left for those. `None` once the picker has replied to the headers.
    room: Option<usize>,
    /// Runs out if the picker stays silent while it owes a reply.
    silence: Pin<Box<Sleep>>,
    is_reply_due: bool,
}

impl Relay {
    /// `head` is the message with the response's headers.
    pub(super) fn new(pool: Pool, stream: PickerStream, head: Bytes, source: Option<BodySource>) -> Self {
        Relay {
            silence: Box::pin(sleep(pool.timeout)),
            pool,
            stream: Some(stream),
            passage: Passage::new(source.is_some()),
            unsent: Some(head),
            source,
            end: None,
            kept: VecDeque::new(),
            room: Some(RETAIN_BODY),
            is_reply_due: true,
        }
    }

    /// Polls for the picker's next reply. A picker may want some of the body before it replies to the headers.
    pub(super) fn poll_returned(&mut self, cx: &mut Context<'_>) -> Poll<Result<Returned, Ending>> {
        self.feed(cx);
        let Some(stream) = &mut self.stream else { return Poll::Ready(Err(Ending::Closed)) };
        let Poll::Ready(returned) = stream.poll_returned(Direction::Response, &mut self.passage, cx) else {
            let silence = if self.is_reply_due { self.silence.as_mut().poll(cx) } else { Poll::Pending };
            return silence.map(|()| Err(Cause::Timeout.because("it has stopped replying")));
        };
        self.is_reply_due = false;
        if self.passage.is_sent() || self.unsent.is_some() {
            self.expect_reply();
        }
        Poll::Ready(returned)
    }

    /// The client gets the picker's body.
    pub(super) fn commit(&mut self) {
        (self.kept, self.room) = (VecDeque::new(), None);
        self.close_if_complete();
    }

    /// The client gets the pod's own body.
    pub(super) fn bypass(&mut self) {
        self.stream = None;
    }

    fn close_if_complete(&mut self) {
        if let Some(stream) = self.stream.take_if(|_| self.passage.is_complete()) {
            stream.close();
        }
    }

    fn expect_reply(&mut self) {
        if !std::mem::replace(&mut self.is_reply_due, true) {
            self.silence.as_mut().reset(Instant::now() + self.pool.timeout);
        }
    }

    /// Sends the picker whatever the pod has, as far as there is room.
    fn feed(&mut self, cx: &mut Context<'_>) {
        while self.stream.as_mut().is_some_and(|stream| stream.poll_send(&mut self.unsent, cx).is_ready())
            && self.source.is_some()
            && self.room != Some(0)
            && let Poll::Ready(chunk) = self.poll_source(cx)
        {
            // The picker must not learn of an end that the pod has not sent.
            if matches!(self.end, Some(Err(_))) {
                return;
            }
            if let Some((room, chunk)) = self.room.as_mut().zip(chunk.as_ref()) {
                *room = room.saturating_sub(chunk.len() + FRAME_OVERHEAD);
                self.kept.push_back(chunk.clone());
            }
            if self.source.is_none() {
                self.passage.send_end();
            }
            self.unsent = Some(messages::response_body(chunk.unwrap_or_default(), self.source.is_none()));
            self.expect_reply();
        }
    }

    /// Polls for the pod's next chunk, and records how its body ends.
    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(source) = &mut self.source else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *source).poll_frame(cx));
        let (chunk, end) = match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(chunk))) if !source.is_end_stream() => return Poll::Ready(Some(chunk)),
            Some(Ok(Ok(chunk))) => (Some(chunk), None),
            Some(Ok(Err(frame))) => (None, frame.into_trailers().ok().map(Ok)),
            Some(Err(error)) => (None, Some(Err(error))),
            None => (None, None),
        };
        (self.source, self.end) = (None, end);
        Poll::Ready(chunk)
    }

    fn take_end(&mut self) -> Option<Result<Frame<Bytes>, BodyError>> {
        self.end.take().map(|end| end.map(Frame::trailers))
    }

    /// The picker may have swallowed chunks, so the response cannot go on in either failure mode.
    fn cut_short(&mut self, ending: Ending) -> BodyError {
        let ending = match ending {
            Ending::Failed(..) => ending,
            Ending::Closed => Cause::Broken.because("it has ended the call within the response"),
            Ending::Responded(_) => Cause::Broken.because("its immediate response came after the pod's"),
        };
        self.pool.report(&ending);
        (self.stream, self.source, self.end) = (None, None, None);
        CutShort(PICKER_BROKEN.reason).into()
    }
}

impl Body for Relay {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        while self.stream.is_some() {
            let chunk = match self.poll_returned(cx) {
                Poll::Ready(Ok(Returned::Chunk(chunk))) => chunk.body,
                Poll::Ready(Ok(Returned::Headers(_))) => continue,
                Poll::Ready(Err(ending)) => return Poll::Ready(Some(Err(self.cut_short(ending)))),
                Poll::Pending if matches!(self.end, Some(Err(_))) => return Poll::Ready(self.take_end()),
                Poll::Pending => return Poll::Pending,
            };
            self.close_if_complete();
            if !chunk.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }
        }
        let chunk = match self.kept.pop_front() {
            Some(chunk) => Some(chunk),
            None => ready!(self.poll_source(cx)),
        };
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))).or_else(|| self.take_end()))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_none() && self.kept.is_empty() && self.source.is_none() && self.end.is_none()
    }
}
