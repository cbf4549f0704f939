//! The response body that is sent to the client. The exchange ends when this body ends.

mod source;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use http::{StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, Full};
use meshgate_core::sanitize;
use meshgate_http::BodyError;
use meshgate_http::h1::ServerBody;
use meshgate_http::relay::{Ending, Spliced, Upgraded};
use meshgate_runtime::timer::Deadline;
use meshgate_tunnel::Revoked;
use tokio::net::TcpStream;

use super::framing::Message;
use super::grpc::{Encoder, PodReset, RESET_MESSAGE, failure_trailers, grpc_code};
use super::{Exchange, InFlight};
use crate::proxy::local_reply;
use crate::proxy::policy::revocation::RevocationWatch;
use crate::proxy::reason::{OK, REVOKED};
use crate::proxy::telemetry::metrics::ClientLimit;
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::sanitize_trailers;
pub use source::{BodySource, RecodedBody};
pub(crate) use source::{Coder, CutShort};

/// A response body. It is kept small because it is moved many times along with the response head.
pub struct ResponseBody {
    inner: BodySource,
    exchange: Option<Box<Exchange>>,
    in_flight: Option<InFlight>,
    limits: Option<Box<BodyLimits>>,
    /// Bytes still expected, if the length is declared or the end has been read. An HTTP/1 server stops polling after the
    /// last byte, so the end must be detected by counting.
    left: Option<u64>,
    /// Set if the body is translated to gRPC-Web.
    web: Option<Box<Encoder>>,
    kept_trailers: KeptTrailers,
}

/// Which of a backend's trailers the client gets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeptTrailers {
    /// The fields that HTTP allows in trailers.
    Allowed,
    /// Also the fields that gRPC allows as metadata.
    Metadata,
    /// All but the framing and hop-by-hop fields.
    EndToEnd,
}

/// The state that a response body releases when it ends.
pub(crate) struct Guards {
    /// The exchange.
    pub exchange: Box<Exchange>,
    /// The request's share of the endpoint's in-flight count.
    pub in_flight: InFlight,
    /// The timeouts and the revocation watch, if any apply.
    pub limits: Option<Box<BodyLimits>>,
}

/// The conditions that abort a response body early.
pub(crate) struct BodyLimits {
    /// When the body must be complete.
    pub deadline: Option<Deadline>,
    /// The idle timeout, and when it next expires.
    pub idle: Option<(Duration, Deadline)>,
    /// Set if the body may outlive a policy change.
    pub revocation: Option<RevocationWatch>,
    /// Whether the body ends with a gRPC status if the proxy cuts it short.
    pub is_grpc: bool,
}

impl BodyLimits {
    /// Polls both timeouts while the body is pending. Returns whether one has expired.
    fn poll_expired(&mut self, cx: &mut Context<'_>) -> bool {
        let mut over = |deadline: &mut Deadline| Pin::new(deadline).poll(cx).is_ready();
        self.deadline.as_mut().is_some_and(&mut over) || self.idle.as_mut().is_some_and(|(_, silent)| over(silent))
    }

    /// Whether the deadline has passed. Unlike polling, this also stops a body that is never pending.
    fn is_past_deadline(&self) -> bool {
        self.deadline.as_ref().is_some_and(Deadline::is_over)
    }
}

impl ResponseBody {
    /// The body of a local reply.
    pub(crate) fn local(bytes: Bytes, exchange: Box<Exchange>) -> Self {
        let mut body = ResponseBody::none();
        (body.inner, body.exchange) = (BodySource::Own(bytes), Some(exchange));
        body
    }

    /// A backend's body that has arrived as a whole. If it is empty, the exchange ends at once.
    pub(crate) fn whole(bytes: Bytes, exchange: Box<Exchange>) -> Self {
        let mut body = ResponseBody::none();
        body.exchange = (!bytes.is_empty()).then_some(exchange);
        body.inner = BodySource::Remote(Full::new(bytes).map_err(|never| match never {}).boxed_unsync());
        body
    }

    /// The empty body of an upgraded connection. The exchange lasts as long as the connection, with no deadline.
    pub(crate) fn upgraded(mut exchange: Box<Exchange>, in_flight: InFlight, upgraded: &Upgraded) -> Self {
        exchange.upgrade_ending = Some(Arc::clone(upgraded.ending()));
        let mut body = ResponseBody::local(Bytes::new(), exchange);
        body.inner = BodySource::Switched(Arc::clone(upgraded.copied()));
        body.in_flight = Some(in_flight);
        body
    }

    /// The text of a local reply, or `None` for a backend's body.
    pub(crate) fn local_text(&mut self) -> Option<&mut Bytes> {
        match &mut self.inner {
            BodySource::Own(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The reason of a local reply, or `None` for a backend's body.
    pub(crate) fn local_reason(&self) -> Option<&'static str> {
        self.exchange.as_ref().filter(|_| matches!(self.inner, BodySource::Own(_))).map(|exchange| exchange.reason())
    }

    /// Takes the exchange away, so that another response can end it.
    pub(crate) fn take_exchange(&mut self) -> Option<Box<Exchange>> {
        self.exchange.take()
    }

    /// Drops the body and sends `bytes` instead, in the same exchange.
    pub(crate) fn replace(&mut self, bytes: Bytes) {
        let exchange = self.exchange.take();
        *self = ResponseBody::none();
        (self.inner, self.exchange) = (BodySource::Own(bytes), exchange);
    }

    /// Translates the body to gRPC-Web with `encoder`.
    pub(crate) fn into_grpc_web(mut self, encoder: Encoder) -> Self {
        // The encoder reads on after a declared length.
        (self.web, self.left) = (Some(Box::new(encoder)), None);
        self
    }

    /// Marks the body as the response to a gRPC call, whose trailers are metadata.
    pub(super) fn keep_grpc_metadata(&mut self) {
        let kept = &mut self.original().kept_trailers;
        if *kept == KeptTrailers::Allowed {
            *kept = KeptTrailers::Metadata;
        }
    }

    /// Makes the body end with a gRPC status if the proxy cuts it short. A client would report a reset as INTERNAL.
    /// A body with a declared length cannot end early.
    pub(super) fn fail_with_grpc_status(&mut self) {
        if let Some(limits) = &mut self.limits {
            limits.is_grpc = self.left.is_none();
        }
    }

    /// Compresses or edits the body.
    pub(crate) fn recode(&mut self, coder: Coder) {
        // The coder reads on after a declared length.
        self.left = None;
        let source = std::mem::replace(self, ResponseBody::none());
        self.inner = BodySource::Recoded(Box::new(RecodedBody { coder, source }));
        // The source has already removed the trailers that the client must not get.
        self.kept_trailers = KeptTrailers::EndToEnd;
    }

    /// The body before any recoding, which has the exchange and the limits.
    fn original(&mut self) -> &mut ResponseBody {
        match self.inner {
            BodySource::Recoded(ref mut body) => body.source.original(),
            _ => self,
        }
    }

    /// An empty body that belongs to no exchange.
    pub fn none() -> Self {
        ResponseBody {
            inner: BodySource::Own(Bytes::new()),
            exchange: None,
            in_flight: None,
            limits: None,
            left: None,
            web: None,
            kept_trailers: KeptTrailers::Allowed,
        }
    }

    /// A backend's body of `length` bytes, if that is known. If it is empty, the exchange ends at once.
    pub(crate) fn backend(inner: BodySource, guards: Guards, length: Option<u64>) -> Self {
        let Guards { exchange, in_flight, limits } = guards;
        let kept_trailers =
            if exchange.is_on_implicit_route() { KeptTrailers::EndToEnd } else { KeptTrailers::Allowed };
        let (exchange, in_flight) = (Some(exchange), Some(in_flight));
        let mut body = ResponseBody { inner, exchange, in_flight, limits, left: length, web: None, kept_trailers };
        if body.is_past_last_poll() || body.is_end_stream() {
            body.finish();
        }
        body
    }

    /// Whether an HTTP/1 client has all bytes. Any other client also gets the stream's end, which may yet be a reset.
    #[inline]
    fn is_past_last_poll(&self) -> bool {
        self.left == Some(0) && self.exchange.as_ref().is_none_or(|exchange| exchange.version < Version::HTTP_2)
    }

    fn finish(&mut self) {
        self.exchange = None;
        self.in_flight = None;
        self.limits = None;
    }

    /// Ends a body whose last frame has been read. Over HTTP/2 and HTTP/3 that frame may have to wait for the client's
    /// window, so the exchange lasts until the body is dropped.
    fn complete(&mut self) {
        let waiting = self.exchange.take().filter(|exchange| exchange.version >= Version::HTTP_2);
        self.finish();
        (self.exchange, self.left) = (waiting, Some(0));
    }

    /// Records that the client has left while data was waiting for its window.
    pub(crate) fn record_unsent_data(&mut self) {
        if let Some(exchange) = &mut self.original().exchange {
            exchange.record_client_gone();
        }
    }

    /// Counts bytes from the backend, and restarts the idle timeout.
    fn record_progress(&mut self, read: u64) {
        if let Some((idle, silent)) = self.limits.as_mut().and_then(|limits| limits.idle.as_mut()) {
            silent.push(*idle);
        }
        if let Some(exchange) = &mut self.exchange {
            exchange.add_sent_bytes(read);
        }
        self.left = self.left.map(|left| left.saturating_sub(read));
    }

    /// Drops the backend's body of a gRPC call, and returns the trailers that end it. `None` for any other response.
    #[cold]
    fn end_grpc_call(&mut self, code: u16, message: &'static str) -> Option<Frame<Bytes>> {
        self.limits.as_ref().filter(|limits| limits.is_grpc)?;
        self.inner = BodySource::Own(Bytes::new());
        Some(Frame::trailers(failure_trailers(code, message)))
    }

    /// Drops the backend's body at once, so that no upload goes on while the client does not read.
    #[cold]
    fn revoke(&mut self) -> BodyError {
        self.inner = BodySource::Own(Bytes::new());
        self.abort(REVOKED);
        Revoked.into()
    }

    /// Ends a revoked body whose client is reading. A gRPC call gets `PERMISSION_DENIED`.
    #[cold]
    fn deny(&mut self) -> Result<Frame<Bytes>, BodyError> {
        let trailers = self.end_grpc_call(grpc_code(StatusCode::FORBIDDEN), "a policy change has ended the call");
        let error = self.revoke();
        trailers.ok_or(error)
    }

    /// Ends the body after an error of its source, which may be the result of a failed request body.
    #[cold]
    fn fail(&mut self, mut error: BodyError) -> Result<Frame<Bytes>, BodyError> {
        if error.is::<Revoked>() {
            return self.deny();
        }
        if let Some(exchange) = &mut self.exchange
            && let Some(failure) = exchange.upload.as_ref().and_then(|upload| upload.get())
        {
            let reply = local_reply::failed_body(*failure);
            (exchange.reason, exchange.failed) = (reply.reason, reply.is_failure());
            let trailers = self.end_grpc_call(grpc_code(reply.status), reply.reason);
            self.finish();
            return trailers.ok_or(error);
        }
        let fault = Fault::of(&error);
        let trailers = match meshgate_http::reset_code(&error).map(Reason::from) {
            // The server would turn these two codes into CANCEL, for which a gRPC client reports another status.
            Some(Reason::NO_ERROR) => {
                error = meshgate_http::reset_error(Reason::INTERNAL_ERROR.into());
                None
            }
            Some(reason @ Reason::REFUSED_STREAM) => {
                self.end_grpc_call(PodReset(reason.into()).grpc_code(), RESET_MESSAGE)
            }
            Some(_) => None,
            None if fault == Fault::InvalidResponse => None,
            None => self.end_grpc_call(grpc_code(StatusCode::BAD_GATEWAY), "the connection to the backend was lost"),
        };
        self.abort(error.downcast_ref().map_or(fault.reply().reason, |CutShort(reason)| *reason));
        trailers.ok_or(error)
    }

    fn abort(&mut self, reason: &'static str) {
        if let Some(exchange) = &mut self.exchange {
            exchange.record_abort(reason);
        }
        self.finish();
    }
}

impl ResponseBody {
    /// Polls the backend for the next frame, and enforces timeouts and revocation.
    fn poll_backend(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let over = self.limits.as_ref().is_some_and(|limits| limits.is_past_deadline());
        let polled = if over { Poll::Pending } else { Pin::new(&mut self.inner).poll_frame(cx) };
        let polled = sanitize_trailers(polled, |fields| match self.kept_trailers {
            KeptTrailers::Allowed => sanitize::trailers(fields),
            KeptTrailers::Metadata => sanitize::grpc_trailers(fields),
            KeptTrailers::EndToEnd => sanitize::implicit_response_trailers(fields),
        });
        if self.is_revoked(polled.is_pending(), cx) {
            return Poll::Ready(Some(self.deny()));
        }
        match polled {
            Poll::Pending if over || self.limits.as_mut().is_some_and(|limits| limits.poll_expired(cx)) => {
                let message = "timed out reading the response body from the backend";
                let trailers = self.end_grpc_call(grpc_code(StatusCode::GATEWAY_TIMEOUT), message);
                self.abort("timeout");
                return Poll::Ready(Some(trailers.ok_or_else(|| message.into())));
            }
            Poll::Pending => {}
            Poll::Ready(None) => self.complete(),
            Poll::Ready(Some(Ok(ref frame))) => {
                self.record_progress(frame.data_ref().map_or(0, |data| data.len() as u64));
                if frame.is_trailers() {
                    self.report_if_dropped(frame);
                }
                // The server does not poll again after trailers.
                if self.is_past_last_poll() || frame.is_trailers() || self.inner.is_end_stream() {
                    self.complete();
                }
            }
            Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(self.fail(error))),
        }
        polled
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.web.as_ref().is_some_and(|web| web.ended()) {
            return Poll::Ready(None);
        }
        let polled = self.poll_backend(cx);
        match &mut self.web {
            Some(web) => polled.map(|piece| web.encode(piece)),
            None => polled,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.web.as_ref().map_or_else(|| self.inner.is_end_stream(), |web| web.ended())
    }

    fn size_hint(&self) -> SizeHint {
        if self.web.is_some() {
            return SizeHint::default();
        }
        match &self.inner {
            BodySource::Own(bytes) => SizeHint::with_exact(bytes.len() as u64),
            BodySource::Switched(_) => SizeHint::with_exact(0),
            BodySource::Recoded(_) => SizeHint::default(),
            BodySource::Pooled(body) => body.size_hint(),
            BodySource::Remote(body) => body.size_hint(),
        }
    }
}

impl ServerBody for ResponseBody {
    fn poll_upload(&mut self, cx: &mut Context<'_>) {
        // Other kinds of body have their own task that sends the request.
        if let BodySource::Pooled(body) = &mut self.original().inner {
            body.poll_upload(cx);
        }
    }

    fn poll_aborted(&mut self, cx: &mut Context<'_>) -> Poll<BodyError> {
        let body = self.original();
        if body.is_revoked(true, cx) { Poll::Ready(body.revoke()) } else { Poll::Pending }
    }

    fn record_stall(&mut self) {
        if let Some(exchange) = self.original().exchange.as_mut().filter(|exchange| exchange.reason == OK) {
            exchange.reason = ClientLimit::StallTimeout.name();
        }
    }

    fn splice(&mut self, client: &TcpStream, cx: &mut Context<'_>) -> Result<Option<Spliced>, BodyError> {
        if self.is_revoked(false, cx) {
            return Err(self.revoke());
        }
        let over = self.limits.as_ref().is_some_and(|limits| limits.is_past_deadline());
        let spliced = match &mut self.inner {
            BodySource::Pooled(body) if !over && self.web.is_none() => body.splice(client, cx),
            _ => Ok(None),
        };
        match &spliced {
            Ok(Some(spliced)) => self.record_progress(spliced.length as u64),
            Ok(None) => {}
            Err(error) => self.abort(Fault::of(error).reply().reason),
        }
        spliced
    }
}

impl ResponseBody {
    /// HTTP/1.0 has no chunks, and so no trailers. gRPC-Web carries them in its body.
    #[cold]
    fn report_if_dropped(&self, trailers: &Frame<Bytes>) {
        if let Some(exchange) = self.exchange.as_ref().filter(|it| it.version == Version::HTTP_10 && self.web.is_none())
        {
            exchange.trailer_loss(Message::Response).report(trailers);
        }
    }

    /// Whether a policy change has revoked the response. `idle` means that the body is pending.
    fn is_revoked(&mut self, idle: bool, cx: &mut Context<'_>) -> bool {
        let revocation = self.limits.as_mut().and_then(|limits| limits.revocation.as_mut());
        match (revocation, &self.exchange) {
            (Some(revocation), Some(exchange)) if idle || revocation.is_due() => {
                let local = exchange.local();
                revocation.poll_revoked(&local.permits, local.context(), cx)
            }
            _ => false,
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        let Some(exchange) = &mut self.exchange else { return };
        match &self.inner {
            BodySource::Own(_) | BodySource::Recoded(_) => {}
            BodySource::Switched(copied) => {
                exchange.add_sent_bytes(copied.received.load(Ordering::Relaxed));
                exchange.count_body().fetch_add(copied.sent.load(Ordering::Relaxed), Ordering::Relaxed);
                match exchange.upgrade_ending.as_ref().and_then(|ending| ending.get()) {
                    Some(Ending::Complete) => {}
                    Some(Ending::Denied) => exchange.record_abort(REVOKED),
                    Some(Ending::PodFailed) => exchange.record_abort(local_reply::UPSTREAM_BROKEN.reason),
                    Some(Ending::Idle) => exchange.reason = ClientLimit::StallTimeout.name(),
                    _ => exchange.record_client_gone(),
                }
            }
            // All bytes were passed on, and a client need not wait for the end of the stream.
            BodySource::Pooled(_) | BodySource::Remote(_) if self.left == Some(0) => {}
            BodySource::Pooled(_) | BodySource::Remote(_) => exchange.record_client_gone(),
        }
    }
}
