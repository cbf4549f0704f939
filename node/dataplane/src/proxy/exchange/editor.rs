//! Replaces text in a stream of body frames. Only the start of a possible match is held back.

use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http_body::Frame;
use meshgate_core::evaluate::Substituter;
use meshgate_runtime::coop::YieldOnce;

use super::compressor::Polled;

/// The state of one edited body.
pub(crate) struct Editor {
    substituter: Substituter,
    /// What was read but not yet edited: at most one frame, and the start of a match before it.
    input: Bytes,
    /// Whether the source has no more data.
    is_last: bool,
    /// Set if other tasks get a turn before more of the input is edited.
    turn: Option<YieldOnce>,
    trailers: Option<Frame<Bytes>>,
}

impl Editor {
    pub(crate) fn new(substituter: Substituter) -> Self {
        Editor { substituter, input: Bytes::new(), is_last: false, turn: None, trailers: None }
    }

    /// Whether the last frame was returned.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_last && self.input.is_empty() && self.trailers.is_none()
    }

    /// Returns the next edited frame. `source` polls for the next original one.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        mut source: impl FnMut(&mut Context<'_>) -> Polled,
    ) -> Polled {
        loop {
            // As in nginx, the start of a match at the end of the body stays as it is.
            if (self.is_last || self.substituter.is_done()) && !self.input.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.input)))));
            }
            if let Some(turn) = &mut self.turn {
                ready!(turn.poll(cx));
            }
            let (output, used) = self.substituter.edit(&self.input);
            self.input.advance(used);
            self.turn = (used > 0 && !self.input.is_empty()).then(YieldOnce::default);
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
            if used > 0 {
                continue;
            }
            if self.is_last {
                return Poll::Ready(self.trailers.take().map(Ok));
            }
            match ready!(source(cx)).transpose()?.map(Frame::into_data) {
                Some(Ok(data)) if self.input.is_empty() => self.input = data,
                Some(Ok(data)) => self.input = [&self.input[..], &data[..]].concat().into(),
                last => (self.is_last, self.trailers) = (true, last.and_then(Result::err)),
            }
        }
    }
}
