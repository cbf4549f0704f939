//! The call to an InferencePool's endpoint picker. It lasts from the request's head to the end of the response.
//!
//! This is a client of Envoy's `ext_proc` for pickers only, in the mode `FULL_DUPLEX_STREAMED`.

pub(crate) mod headers;
mod messages;
mod relay;
pub(crate) mod stream;

use std::borrow::Cow;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use http::header::CONTENT_LENGTH;
use http::response;
use http_body_util::BodyExt as _;
use meshgate_core::picker::is_transport_header;
use parking_lot::Mutex;

use self::relay::Relay;
use self::stream::{PickerStream, Returned};
use super::attempt::{AttemptError, AttemptResult};
use crate::proxy::exchange::response_body::BodySource;
use crate::proxy::local_reply::{LocalReply, PICKER_BROKEN};
use crate::proxy::state::context::LocalState;

/// Why a picker has failed.
#[derive(Clone, Copy)]
pub(crate) enum Cause {
    Unreachable,
    Timeout,
    InvalidReply,
    NoMember,
    ForbiddenChange,
    Broken,
}

impl Cause {
    /// The failure, with the details for the log.
    pub(crate) fn because(self, detail: impl Into<Cow<'static, str>>) -> Ending {
        Ending::Failed(self, detail.into())
    }

    /// The `cause` in metrics.
    fn name(self) -> &'static str {
        match self {
            Cause::Unreachable => "unreachable",
            Cause::Timeout => "timeout",
            Cause::InvalidReply => "invalid_reply",
            Cause::NoMember => "no_member",
            Cause::ForbiddenChange => "forbidden_change",
            Cause::Broken => "broken",
        }
    }
}

/// How a call ends before its time.
pub(crate) enum Ending {
    /// The client gets this reply, in either failure mode.
    Responded(Box<LocalReply>),
    /// The picker has ended the call without an error, so it wants to see no more.
    Closed,
    Failed(Cause, Cow<'static, str>),
}

/// The pool that a call is for.
#[derive(Clone)]
pub(crate) struct Pool {
    pub local: Arc<LocalState>,
    /// The `backend` in metrics and logs.
    pub name: Arc<str>,
    pub fails_open: bool,
    /// How long the picker may be silent.
    pub timeout: Duration,
}

impl Pool {
    /// Counts and logs an ending that is a failure.
    pub(crate) fn report(&self, ending: &Ending) {
        let Ending::Failed(cause, detail) = ending else { return };
        let (backend, cause) = (&*self.name, cause.name());
        self.local.context().metrics.pickers.failed(backend, cause);
        // The detail may quote the picker, so it is logged as an escaped string.
        meshgate_runtime::warn_throttled!(%backend, %cause, ?detail, "the endpoint picker has failed");
    }

    /// The reply to a request that a pod has. With `None`, the request goes on without the picker.
    fn reply_to(&self, ending: Ending) -> Option<LocalReply> {
        self.report(&ending);
        match ending {
            Ending::Responded(reply) => Some(*reply),
            Ending::Closed => None,
            Ending::Failed(..) => (!self.fails_open).then_some(PICKER_BROKEN),
        }
    }
}

/// A call in which the picker has chosen the endpoints.
pub(crate) struct PickerCall {
    pool: Pool,
    chosen: Vec<SocketAddr>,
    /// `None` once the call has ended, or the response has taken the stream. The locks only make the call `Sync`.
    stream: Mutex<Option<PickerStream>>,
    reply: Mutex<Option<LocalReply>>,
}

impl PickerCall {
    pub(crate) fn new(pool: Pool, stream: PickerStream, chosen: Vec<SocketAddr>) -> Self {
        PickerCall { pool, chosen, stream: Mutex::new(Some(stream)), reply: Mutex::default() }
    }

    /// The endpoints to try, in order.
    pub(super) fn chosen(&self) -> &[SocketAddr] {
        &self.chosen
    }

    /// Waits for an attempt, unless the picker ends the request. That revokes the attempt, and the client must get the
    /// [reply](Self::take_reply).
    pub(super) async fn watch(&self, mut attempt: Pin<&mut impl Future<Output = AttemptResult>>) -> AttemptResult {
        poll_fn(|cx| {
            let mut stream = self.stream.lock();
            if let Some(Poll::Ready(ending)) = stream.as_mut().map(|stream| stream.poll_ending(cx)) {
                *stream = None;
                if let Some(reply) = self.pool.reply_to(ending) {
                    *self.reply.lock() = Some(reply);
                    return Poll::Ready(Err(AttemptError::Revoked));
                }
            }
            drop(stream);
            attempt.as_mut().poll(cx)
        })
        .await
    }

    /// The reply to a request that the picker has ended before a pod's response.
    pub(crate) fn take_reply(&self) -> Option<LocalReply> {
        self.reply.lock().take()
    }

    /// Lets the picker change the head of the response that an endpoint has `served`. Returns the body for the client.
    pub(super) async fn pass_response(
        &self,
        served: SocketAddr,
        head: &mut response::Parts,
        body: BodySource,
        has_body: bool,
    ) -> Result<BodySource, LocalReply> {
        let Some(stream) = self.stream.lock().take() else { return Ok(body) };
        let pseudo = [(":status", head.status.as_str())];
        let message = messages::response_headers(served, &pseudo, &head.headers, has_body);
        let (source, untouched) = if has_body { (Some(body), None) } else { (None, Some(body)) };
        let mut relay = Relay::new(self.pool.clone(), stream, message, source);
        let changed = match poll_fn(|cx| relay.poll_returned(cx)).await {
            Ok(Returned::Headers(changes)) => headers::changed((&pseudo, &head.headers), &changes, is_transport_header),
            Ok(Returned::Chunk(_)) => Err(Cause::InvalidReply.because("a chunk precedes the headers")),
            Err(ending) => Err(ending),
        };
        match changed {
            Ok(headers) => {
                head.headers = headers;
                if has_body {
                    head.headers.remove(CONTENT_LENGTH);
                }
                relay.commit();
            }
            Err(ending) => match self.pool.reply_to(ending) {
                Some(reply) => return Err(reply),
                None => relay.bypass(),
            },
        }
        Ok(untouched.unwrap_or_else(|| BodySource::Remote(relay.boxed_unsync())))
    }
}
