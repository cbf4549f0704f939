//! Request bodies that can be sent again. Data is buffered as it is read, up to a limit, until the request is known to
//! have been delivered.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use meshgate_core::sanitize::{Inspection, request_trailers};
use parking_lot::Mutex;

use super::{BodyError, BodyFailure};
use crate::relay::Interim;

/// Maximum bytes buffered for one body.
pub const RETAIN_BODY: usize = 64 * 1024;

/// Maximum bytes buffered for all bodies in the process.
pub const RETAIN_TOTAL: usize = 64 * 1024 * 1024;

/// Overhead charged per buffered frame, so that a client cannot use more memory by sending single bytes.
pub const FRAME_OVERHEAD: usize = 64;

/// Removes the unwanted fields from a request's trailers.
pub type TrailerFilter = Box<dyn Fn(&mut HeaderMap) + Send>;

/// Tells why a request body has failed, also after the body is dropped.
pub type FailureWatch = Arc<OnceLock<BodyFailure>>;

/// A request body that each attempt reads from its start. Cheap to clone.
#[derive(Clone)]
pub struct Replay(Option<Arc<Mutex<State>>>);

struct State {
    body: super::Body,
    /// The frames buffered so far, in order.
    buffered: Vec<Bytes>,
    buffered_bytes: usize,
    /// Total bytes read from the client.
    read: u64,
    trailers: Option<HeaderMap>,
    trailer_filter: Option<TrailerFilter>,
    /// A second filter, for the pod of the current attempt.
    attempt_filter: Option<TrailerFilter>,
    ended: bool,
    /// The last poll of the body was pending, so the request is waiting for the client.
    awaited: bool,
    /// Buffering has stopped, because the request was delivered or a limit was reached.
    forgotten: bool,
    failure: Option<BodyFailure>,
    /// Gets a copy of `failure`.
    watch: Option<FailureWatch>,
    /// The maximum body size in bytes.
    max_size: u64,
    /// The number of the only attempt that may read.
    current_attempt: u64,
    budget: Arc<AtomicUsize>,
    /// The client expects `100 Continue`, so the body is not read before the request is delivered.
    waits: bool,
}

/// The request body as one attempt reads it.
pub struct AttemptBody {
    state: Option<Arc<Mutex<State>>>,
    number: u64,
    next: usize,
    /// The end of the body, including any trailers, has been returned.
    done: bool,
    /// The queue for this attempt's interim responses.
    interim: Option<Interim>,
}

impl Replay {
    /// Wraps `body`. `budget` counts the bytes buffered by all replayable bodies.
    pub fn new<B>(body: B, budget: &Arc<AtomicUsize>) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BodyError>,
    {
        if body.is_end_stream() {
            return Replay(None);
        }
        let body = body.map_err(Into::into).boxed_unsync();
        Replay(Some(Arc::new(Mutex::new(State {
            body,
            buffered: Vec::new(),
            buffered_bytes: 0,
            read: 0,
            trailers: None,
            trailer_filter: None,
            attempt_filter: None,
            ended: false,
            awaited: false,
            forgotten: false,
            failure: None,
            watch: None,
            max_size: u64::MAX,
            current_attempt: 0,
            budget: Arc::clone(budget),
            waits: false,
        }))))
    }

    /// Sets whether the client waits for a 100 before it sends the body (RFC 9110 10.1.1). If so, the body is not read
    /// before the request is delivered.
    #[must_use]
    pub fn asked_for(self, waits: bool) -> Self {
        if waits && let Some(shared) = &self.0 {
            shared.lock().waits = true;
        }
        self
    }

    /// Sets the filter that the trailers pass when they arrive.
    pub fn filter_trailers(&self, filter: TrailerFilter) {
        if let Some(shared) = &self.0 {
            shared.lock().trailer_filter = Some(filter);
        }
    }

    /// Sets the maximum body size. The body fails as soon as it exceeds it.
    #[must_use]
    pub fn at_most(self, bytes: Option<u64>) -> Self {
        if let (Some(most), Some(shared)) = (bytes, &self.0) {
            shared.lock().max_size = most;
        }
        self
    }

    /// Starts a new attempt from the beginning of the body, and invalidates earlier ones. Returns `None` if the
    /// beginning is no longer buffered.
    pub fn attempt(&self) -> Option<AttemptBody> {
        let Some(shared) = &self.0 else { return Some(AttemptBody::empty()) };
        let mut state = shared.lock();
        if state.forgotten {
            return None;
        }
        state.current_attempt += 1;
        state.attempt_filter = None;
        Some(AttemptBody {
            number: state.current_attempt,
            state: Some(Arc::clone(shared)),
            next: 0,
            done: false,
            interim: None,
        })
    }

    /// Stops buffering, because the request has been delivered.
    pub fn forget(&self) {
        if let Some(shared) = &self.0 {
            shared.lock().forgotten = true;
        }
    }

    /// Returns whether another attempt could read the body from its start.
    pub fn returns(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| !shared.lock().forgotten)
    }

    /// Returns the total bytes read from the client.
    pub fn read(&self) -> u64 {
        self.0.as_ref().map_or(0, |shared| shared.lock().read)
    }

    /// Returns whether all of the body has been read from the client.
    pub fn is_complete(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| {
            let state = shared.lock();
            state.ended || state.body.is_end_stream()
        })
    }

    /// Returns whether the request has no body.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether the body is waiting for the client. False if data is available but nobody reads it.
    pub fn awaited(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.lock().awaited)
    }

    /// Returns why the client's body has failed, if it has.
    pub fn failure(&self) -> Option<BodyFailure> {
        self.0.as_ref()?.lock().failure
    }

    /// Watches a body that the client is still sending. The watch does not keep the body open.
    pub fn watch_failure(&self) -> Option<FailureWatch> {
        let mut state = self.0.as_ref()?.lock();
        match state.failure {
            Some(failure) => Some(Arc::new(failure.into())),
            None if state.ended || state.body.is_end_stream() => None,
            None => Some(Arc::clone(state.watch.get_or_insert_default())),
        }
    }
}

impl AttemptBody {
    /// Returns an attempt for a request without a body.
    pub fn empty() -> Self {
        AttemptBody { state: None, number: 0, next: 0, done: true, interim: None }
    }

    /// Sets the queue for interim responses. Without one, the receiving peer is not asked to forward them.
    #[must_use]
    pub fn interim(mut self, interim: Option<&Interim>) -> Self {
        self.interim = interim.cloned();
        self
    }

    /// Takes the queue for interim responses.
    pub fn take_interim(&mut self) -> Option<Interim> {
        self.interim.take()
    }

    /// Returns whether the request has no body.
    pub fn is_empty(&self) -> bool {
        self.state.is_none()
    }

    /// Sets a filter that the trailers pass in this attempt only. Without a filter, they are sanitized as on a Gateway.
    pub fn filter_trailers(&self, filter: TrailerFilter) {
        if let Some(shared) = &self.state {
            shared.lock().attempt_filter = Some(filter);
        }
    }

    /// Returns whether another frame can be read while the body stays replayable. A sender that is still waiting for
    /// the tunnel's `accepted` stops reading when this is false.
    pub fn has_room(&self) -> bool {
        let Some(shared) = &self.state else { return true };
        let state = shared.lock();
        self.next < state.buffered.len() || state.ended || !state.forgotten && !state.waits && state.has_room()
    }
}

fn cost(piece: &Bytes) -> usize {
    piece.len() + FRAME_OVERHEAD
}

impl State {
    fn has_room(&self) -> bool {
        self.buffered_bytes < RETAIN_BODY && self.budget.load(Ordering::Relaxed) < RETAIN_TOTAL
    }

    fn keep(&mut self, data: &Bytes) {
        if self.forgotten {
            return;
        }
        // The frame that crosses the limit is still buffered, so a reader that stops there can replay.
        if !self.has_room() {
            self.forgotten = true;
            self.release(self.buffered.len());
            return;
        }
        self.budget.fetch_add(cost(data), Ordering::Relaxed);
        self.buffered_bytes += cost(data);
        self.buffered.push(data.clone());
    }

    /// Records that the attempt has read `next` buffered frames, and releases them if buffering has stopped. Returns
    /// the index of the next frame.
    fn read_to(&mut self, next: usize) -> usize {
        if !self.forgotten {
            return next;
        }
        self.release(next);
        0
    }

    /// Drops the first `pieces` frames and returns their cost to the budget. The current attempt has already read them.
    fn release(&mut self, pieces: usize) {
        let bytes = self.buffered.drain(..pieces.min(self.buffered.len())).map(|data| cost(&data)).sum::<usize>();
        self.budget.fetch_sub(bytes, Ordering::Relaxed);
        self.buffered_bytes -= bytes;
    }

    /// The trailers as the current attempt sends them.
    fn attempt_trailers(&self) -> Option<Frame<Bytes>> {
        let mut trailers = self.trailers.clone()?;
        match &self.attempt_filter {
            Some(filter) => filter(&mut trailers),
            None => request_trailers(&mut trailers, Inspection::Everything),
        }
        Some(Frame::trailers(trailers))
    }

    /// Records the first failure. A failed body cannot be sent again.
    fn fail(&mut self, failure: BodyFailure) {
        self.forgotten = true;
        self.failure.get_or_insert(failure);
        if let Some(watch) = &self.watch {
            let _ = watch.set(failure);
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut polled = Pin::new(&mut self.body).poll_frame(cx);
        self.awaited = polled.is_pending();
        match &mut polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(data) = frame.data_ref() {
                    let data = data.clone();
                    self.read += data.len() as u64;
                    if self.read > self.max_size {
                        self.fail(BodyFailure::TooLarge);
                        return Poll::Ready(Some(Err(BodyFailure::TooLarge.into())));
                    }
                    self.keep(&data);
                } else if let Some(trailers) = frame.trailers_mut() {
                    if let Some(filter) = &self.trailer_filter {
                        filter(trailers);
                    }
                    self.ended = true;
                    self.trailers = Some(std::mem::take(trailers));
                    return Poll::Ready(self.attempt_trailers().map(Ok));
                }
            }
            Poll::Ready(None) => self.ended = true,
            Poll::Ready(Some(Err(error))) => self.fail(BodyFailure::of(error)),
            Poll::Pending => {}
        }
        polled
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.release(self.buffered.len());
    }
}

impl Body for AttemptBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        let Some(shared) = &this.state else { return Poll::Ready(None) };
        let mut state = shared.lock();
        if state.current_attempt != this.number {
            return Poll::Ready(Some(Err("a later attempt has taken over the request body".into())));
        }
        if let Some(data) = state.buffered.get(this.next).cloned() {
            this.next = state.read_to(this.next + 1);
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if this.done {
            return Poll::Ready(None);
        }
        if state.ended {
            this.done = true;
            return Poll::Ready(state.attempt_trailers().map(Ok));
        }
        let polled = state.poll(cx);
        this.done = state.ended;
        let read = state.buffered.len();
        this.next = state.read_to(read);
        polled
    }

    fn is_end_stream(&self) -> bool {
        let Some(shared) = &self.state else { return true };
        let state = shared.lock();
        self.done
            || self.next >= state.buffered.len()
                && state.trailers.is_none()
                && (state.ended || state.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let Some(shared) = &self.state else { return SizeHint::with_exact(0) };
        let state = shared.lock();
        let unread = state.buffered.iter().skip(self.next).map(|data| data.len() as u64).sum::<u64>();
        let rest = state.body.size_hint();
        let mut hint = SizeHint::new();
        hint.set_lower(rest.lower() + unread);
        // An exact size would select `Content-Length` framing, which cannot carry trailers.
        if let Some(upper) = rest.upper().filter(|_| state.trailers.is_none()) {
            hint.set_upper(upper + unread);
        }
        hint
    }
}

/// Returns an empty body.
pub fn empty() -> super::Body {
    http_body_util::Empty::new().map_err(|never: std::convert::Infallible| match never {}).boxed_unsync()
}

#[cfg(test)]
mod tests;
