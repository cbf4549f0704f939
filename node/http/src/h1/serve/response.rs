//! Writes responses to the client, and decides whether the connection persists.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::header::CONNECTION;
use http::{Method, Response, StatusCode, Version};
use http_body::Body as _;
use meshgate_runtime::coop::YieldOnce;

use super::wait::DRAINED;
use super::{Server, Service};
use crate::h1::encode::{self, Encoder, ResponseContext};
use crate::h1::prefixed::Prefixed;
use crate::h1::{BodyError, Refused, ServerBody, Socket, Upgraded, framing};
use crate::relay;

/// The shortest rest of a body that is worth splicing.
const SPLICED: u64 = 32 * 1024;

/// A response that is being written.
struct Writing<B> {
    body: B,
    encoder: Encoder,
    ended: bool,
    /// The body's error. Data queued before it is still written.
    broken: Option<BodyError>,
    /// Bytes have bypassed the write buffer since progress was last checked.
    spliced: bool,
    /// Yields to other tasks before the first write.
    yield_once: YieldOnce,
}

/// The reason why queueing of the body stopped.
enum Step {
    /// The body is pending.
    Waits,
    /// The write buffer is full.
    Full,
    /// The body has ended.
    Ended,
}

/// Returns the upgraded stream of a 101 response.
pub(super) fn upgraded<B>(response: &Response<B>) -> Option<Upgraded> {
    let switches = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    response.extensions().get::<Upgraded>().filter(|_| switches).cloned()
}

impl<S, V> Server<'_, S, V>
where
    S: Socket,
    V: Service,
{
    /// Responds to a rejected request head and closes the connection.
    pub(super) async fn refuse(&mut self, refused: Refused) -> io::Result<()> {
        let response = self.service.refuse_input(refused, &self.shared.lock().input);
        let mut wire = ResponseContext { method: Method::GET, version: Version::HTTP_11, keep: false };
        self.write(response, &mut wire).await?;
        self.end(true).await
    }

    /// Writes a response. Returns true if the connection persists, and otherwise closes it.
    pub(super) async fn send_response(
        &mut self,
        response: Response<V::Body>,
        mut wire: ResponseContext,
    ) -> io::Result<bool> {
        let asked_to_close = !wire.keep;
        wire.keep = wire.keep && !framing::has_token(response.headers(), CONNECTION, b"close") && self.stays_open();
        self.write(response, &mut wire).await?;
        self.keep_or_close(wire.keep, asked_to_close).await
    }

    /// Whether the connection can take another request after the response that is about to be written.
    pub(super) fn stays_open(&self) -> bool {
        !self.service.leaves() && !self.settings.closing.is_closed() && self.may_keep()
    }

    /// Ends a request whose response is written. Returns true if the connection persists, and otherwise closes it.
    pub(super) async fn keep_or_close(&mut self, keep: bool, asked_to_close: bool) -> io::Result<bool> {
        let (read, quiet) = {
            let mut inner = self.shared.lock();
            let read = inner.body.is_done();
            if !read {
                // Invalidate the request body, in case something still holds it.
                inner.request_number += 1;
            }
            (read, inner.input.is_empty())
        };
        if keep && (read || self.drain().await) {
            return Ok(true);
        }
        self.end(!(read && quiet && asked_to_close)).await?;
        Ok(false)
    }

    /// Returns whether the unread rest of this request allows another one to follow.
    fn may_keep(&self) -> bool {
        let inner = self.shared.lock();
        if inner.body.is_done() {
            return !inner.ended || !inner.input.is_empty();
        }
        // If the body was dropped, draining it is worthwhile only when little is left.
        let dropped = Arc::strong_count(&self.shared) == 1;
        let long = inner.body.size_hint().exact().is_some_and(|left| left > DRAINED);
        !(inner.expects || dropped && long)
    }

    /// Writes a response's head and body.
    async fn write(&mut self, response: Response<V::Body>, wire: &mut ResponseContext) -> io::Result<()> {
        let (parts, body) = response.into_parts();
        let (empty, exact) = (body.is_end_stream(), body.size_hint().exact());
        let encoder = {
            let mut inner = self.shared.lock();
            // Too late for a 100.
            inner.expects = false;
            encode::response(&parts, empty, exact, wire, &mut inner.out)
        };
        // Free the headers now, because the body may stream for a long time.
        drop(parts.headers);
        // Reset the connection on any failure, even if this task is dropped. A normal close would look like the end of
        // the body.
        let until_close = encoder.is_until_close();
        if until_close {
            self.shared.lock().stream.reset_on_drop(true);
        }
        self.write_body(body, encoder).await?;
        if until_close {
            self.shared.lock().stream.reset_on_drop(false);
        }
        Ok(())
    }

    /// Writes what is buffered, and then a body.
    pub(super) fn write_body<B: ServerBody>(
        &mut self,
        body: B,
        encoder: Encoder,
    ) -> impl Future<Output = io::Result<()>> {
        let (ended, yield_once) = (encoder.is_full(), YieldOnce::default());
        let mut writing = Writing { ended, body, encoder, broken: None, spliced: false, yield_once };
        self.deadline.push(self.settings.idle_timeout);
        poll_fn(move |cx| self.poll_writing(&mut writing, cx))
    }

    fn poll_writing(&mut self, writing: &mut Writing<impl ServerBody>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // The lock is not held while the body is polled, because it may read this connection's request.
            let step = self.queue(writing, cx).unwrap_or_else(|error| {
                (writing.broken, writing.ended) = (Some(error), true);
                Step::Ended
            });
            ready!(writing.yield_once.poll(cx));
            let mut inner = self.shared.lock();
            let before = inner.out.total;
            let written = inner.poll_write(cx);
            let (progress, ended) = (inner.out.total > before, inner.ended);
            drop(inner);
            if std::mem::take(&mut writing.spliced) || progress {
                let patience = if ended { self.settings.half_closed } else { self.settings.idle_timeout };
                self.deadline.push(patience);
            }
            match (written, step) {
                (Poll::Ready(Err(error)), _) => return Poll::Ready(Err(error)),
                (Poll::Ready(Ok(())), Step::Ended) => {
                    return Poll::Ready(writing.broken.take().map_or(Ok(()), |error| Err(io::Error::other(error))));
                }
                (Poll::Ready(Ok(())), Step::Full) => {}
                (Poll::Ready(Ok(())), Step::Waits) => return self.poll_client(cx),
                (Poll::Pending, _) => {
                    if let Poll::Ready(error) = writing.body.poll_aborted(cx) {
                        return Poll::Ready(Err(io::Error::other(error)));
                    }
                    writing.body.poll_upload(cx);
                    self.shared.release_input();
                    if self.service.allows_pauses() {
                        return Poll::Pending;
                    }
                    ready!(Pin::new(&mut self.deadline).poll(cx));
                    writing.body.record_stall();
                    return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                }
            }
        }
    }

    /// Watches for a disconnect while the body is pending.
    fn poll_client(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let gone = self.shared.lock().poll_gone(&mut self.deadline, self.settings.half_closed, cx);
        gone.map(|()| Err(io::ErrorKind::ConnectionAborted.into()))
    }

    /// Queues the body's available frames until the write buffer is full.
    fn queue(&self, writing: &mut Writing<impl ServerBody>, cx: &mut Context<'_>) -> Result<Step, BodyError> {
        loop {
            if writing.ended {
                return Ok(Step::Ended);
            }
            let has_room = self.shared.lock().out.has_room();
            if !has_room || self.splice(writing, cx)? {
                return Ok(Step::Full);
            }
            match Pin::new(&mut writing.body).poll_frame(cx) {
                Poll::Ready(Some(frame)) => {
                    let frame = frame?;
                    writing.ended = writing.encoder.frame(frame, &mut self.shared.lock().out)?;
                }
                Poll::Ready(None) => {
                    writing.encoder.end(&mut self.shared.lock().out)?;
                    writing.ended = true;
                }
                Poll::Pending => return Ok(Step::Waits),
            }
        }
    }

    /// Lets a long body bypass the write buffer. Returns whether some of it did.
    fn splice(&self, writing: &mut Writing<impl ServerBody>, cx: &mut Context<'_>) -> Result<bool, BodyError> {
        let Some(left) = writing.encoder.left_mut().filter(|left| **left >= SPLICED) else { return Ok(false) };
        // The lock is held while the body runs, so no request body may exist that could take it too.
        if Arc::strong_count(&self.shared) > 1 || writing.body.size_hint().exact() != Some(*left) {
            return Ok(false);
        }
        let mut inner = self.shared.lock();
        let Some(client) = inner.stream.plain().filter(|_| inner.out.is_empty()) else { return Ok(false) };
        let Some(spliced) = writing.body.splice(client, cx)? else { return Ok(false) };
        *left -= spliced.length as u64;
        inner.out.data(spliced.rest.freeze());
        writing.spliced = true;
        Ok(true)
    }

    /// Writes a 101 and copies both ways until both ends are closed.
    pub(super) async fn upgrade(
        self,
        response: Response<V::Body>,
        mut wire: ResponseContext,
        upgraded: Upgraded,
    ) -> io::Result<()> {
        let (parts, body) = response.into_parts();
        encode::response(&parts, true, None, &mut wire, &mut self.shared.lock().out);
        poll_fn(|cx| self.shared.lock().poll_write(cx)).await?;
        let Some(shared) = Arc::into_inner(self.shared) else { return Ok(()) };
        let inner = shared.into_inner();
        let client = Prefixed { prefix: inner.input, inner: relay::carried_by(inner.stream, S::upgrade_carrier) };
        let timer = (!self.service.allows_pauses()).then_some(self.settings.timer);
        let copied = upgraded.serve_with(client, timer, relay::IDLE).await;
        // The body holds the request's accounting, which must last as long as the upgraded connection.
        drop(body);
        copied
    }
}
