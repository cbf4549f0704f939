//! The answer's body on its way to the client. Its end is the end of the exchange.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use meshgate_http::BodyError;
use meshgate_http::h1::AnswerBody;
use meshgate_http::relay::Copied;
use meshgate_runtime::timer::Deadline;
use meshgate_tunnel::Revoked;

use super::grpc::Encoder;
use super::{Exchange, InFlight};
use crate::proxy::policy::revocation::Lasts;
use crate::proxy::reason::REVOKED;
use crate::proxy::transport::clean;
use crate::proxy::transport::pool::PooledBody;

/// An answer's body. Small, because it goes through many hands with the answer's head.
pub struct ResponseBody {
    inner: Inner,
    exchange: Option<Box<Exchange>>,
    in_flight: Option<InFlight>,
    times: Option<Box<Times>>,
    /// Bytes that must still come, where the head said how many: whoever writes the answer does
    /// not read on behind the last one.
    left: Option<u64>,
    /// It is written for a browser.
    web: Option<Box<Encoder>>,
}

/// Where the bytes come from.
pub enum Inner {
    /// From the proxy itself.
    Own(Bytes),
    /// From a pod.
    Pooled(PooledBody),
    /// Through the tunnel.
    Remote(meshgate_http::Body),
    /// From nowhere: behind the head is another protocol, whose bytes are counted here.
    Switched(Arc<Copied>),
}

/// What an answer's body ends when it ends.
pub(crate) struct Guards {
    /// The exchange.
    pub exchange: Box<Exchange>,
    /// The endpoint's load.
    pub in_flight: InFlight,
    /// Where the rule sets any.
    pub times: Option<Box<Times>>,
}

/// How long a body may take.
pub(crate) struct Times {
    /// When it must have ended.
    pub deadline: Option<Deadline>,
    /// How long the backend may be silent, and until when.
    pub idle: Option<(Duration, Deadline)>,
    /// Where it may be long.
    pub lasts: Option<Lasts>,
}

impl Times {
    /// A body that gives nothing gives it too late.
    fn late(&mut self, cx: &mut Context<'_>) -> bool {
        let mut over = |deadline: &mut Deadline| Pin::new(deadline).poll(cx).is_ready();
        self.deadline.as_mut().is_some_and(&mut over) || self.idle.as_mut().is_some_and(|(_, silent)| over(silent))
    }

    /// Also where there is always more to read.
    fn over(&self) -> bool {
        self.deadline.as_ref().is_some_and(Deadline::is_over)
    }
}

impl ResponseBody {
    /// A body of the proxy itself.
    pub(crate) fn own(bytes: Bytes, exchange: Box<Exchange>) -> Self {
        let mut body = ResponseBody::none();
        (body.inner, body.exchange) = (Inner::Own(bytes), Some(exchange));
        body
    }

    /// Of a stream that stopped speaking HTTP: empty, and the exchange lasts as long as it does. No
    /// deadline ends it.
    pub(crate) fn upgraded(exchange: Box<Exchange>, in_flight: InFlight, copied: &Arc<Copied>) -> Self {
        let mut body = ResponseBody::own(Bytes::new(), exchange);
        body.inner = Inner::Switched(Arc::clone(copied));
        body.in_flight = Some(in_flight);
        body
    }

    /// What the proxy itself has to say, if it is its answer.
    pub(crate) fn own_text(&mut self) -> Option<&mut Bytes> {
        match &mut self.inner {
            Inner::Own(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The same answer, as `encoder` writes it.
    pub(crate) fn for_browser(mut self, encoder: Encoder) -> Self {
        self.web = Some(Box::new(encoder));
        self
    }

    /// None, of nothing.
    pub fn none() -> Self {
        ResponseBody {
            inner: Inner::Own(Bytes::new()),
            exchange: None,
            in_flight: None,
            times: None,
            left: None,
            web: None,
        }
    }

    /// A backend's body of `length` bytes, if that is known. Zero: its head is its end.
    pub(crate) fn backend(inner: Inner, guards: Guards, length: Option<u64>) -> Self {
        let Guards { exchange, in_flight, times } = guards;
        let (exchange, in_flight) = (Some(exchange), Some(in_flight));
        let mut body = ResponseBody { inner, exchange, in_flight, times, left: length, web: None };
        if length == Some(0) || body.is_end_stream() {
            body.ended();
        }
        body
    }

    fn ended(&mut self) {
        self.exchange = None;
        self.in_flight = None;
        self.times = None;
    }

    fn broke(&mut self, reason: &'static str) {
        if let Some(exchange) = &mut self.exchange {
            exchange.broke(reason);
        }
        self.ended();
    }
}

impl Body for Inner {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            Inner::Switched(_) => Poll::Ready(None),
            Inner::Own(bytes) if bytes.is_empty() => Poll::Ready(None),
            Inner::Own(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Inner::Pooled(body) => Pin::new(body).poll_frame(cx),
            Inner::Remote(body) => Pin::new(body).poll_frame(cx),
        }
    }
}

impl ResponseBody {
    /// The next piece of what the backend says.
    fn poll_backend(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let over = self.times.as_ref().is_some_and(|times| times.over());
        let polled = if over { Poll::Pending } else { clean(Pin::new(&mut self.inner).poll_frame(cx)) };
        if self.is_forbidden(polled.is_pending(), cx) {
            self.broke(REVOKED);
            return Poll::Ready(Some(Err(Revoked.into())));
        }
        match &polled {
            Poll::Pending if over || self.times.as_mut().is_some_and(|times| times.late(cx)) => {
                self.broke("timeout");
                return Poll::Ready(Some(Err("the backend's answer took too long".into())));
            }
            Poll::Pending => {}
            Poll::Ready(None) => self.ended(),
            Poll::Ready(Some(Ok(frame))) => {
                if let Some((idle, silent)) = self.times.as_mut().and_then(|times| times.idle.as_mut()) {
                    silent.push(*idle);
                }
                let read = frame.data_ref().map_or(0, |data| data.len() as u64);
                if let Some(exchange) = &mut self.exchange {
                    exchange.sent_bytes(read);
                }
                self.left = self.left.map(|left| left.saturating_sub(read));
                // Nobody reads on behind trailers.
                if self.left == Some(0) || frame.is_trailers() || self.inner_ended() {
                    self.ended();
                }
            }
            Poll::Ready(Some(Err(error))) => {
                self.broke(if error.is::<Revoked>() { REVOKED } else { "upstream_broken" });
            }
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
        self.web.as_ref().map_or_else(|| self.inner_ended(), |web| web.ended())
    }

    fn size_hint(&self) -> SizeHint {
        if self.web.is_some() {
            return SizeHint::default();
        }
        match &self.inner {
            Inner::Own(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Inner::Switched(_) => SizeHint::with_exact(0),
            Inner::Pooled(body) => body.size_hint(),
            Inner::Remote(body) => body.size_hint(),
        }
    }
}

impl AnswerBody for ResponseBody {
    fn poll_upload(&mut self, cx: &mut Context<'_>) {
        // Other bodies have tasks that send their requests.
        if let Inner::Pooled(body) = &mut self.inner {
            body.poll_upload(cx);
        }
    }
}

impl ResponseBody {
    /// Whether policies forbid an answer that goes on. `idle`: there is nothing else to do.
    fn is_forbidden(&mut self, idle: bool, cx: &mut Context<'_>) -> bool {
        let lasts = self.times.as_mut().and_then(|times| times.lasts.as_mut());
        match (lasts, &self.exchange) {
            (Some(lasts), Some(exchange)) if idle || lasts.is_due() => {
                let local = exchange.local();
                lasts.is_forbidden(&local.permits, local.context(), cx)
            }
            _ => false,
        }
    }

    fn inner_ended(&self) -> bool {
        match &self.inner {
            Inner::Own(bytes) => bytes.is_empty(),
            Inner::Switched(_) => true,
            Inner::Pooled(body) => body.is_end_stream(),
            Inner::Remote(body) => body.is_end_stream(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        let Some(exchange) = &mut self.exchange else { return };
        match &self.inner {
            Inner::Own(_) => {}
            Inner::Switched(copied) => {
                exchange.sent_bytes(copied.received.load(Ordering::Relaxed));
                if let Some(count) = exchange.count_body() {
                    count.fetch_add(copied.sent.load(Ordering::Relaxed), Ordering::Relaxed);
                }
            }
            Inner::Pooled(_) | Inner::Remote(_) => exchange.abandoned(),
        }
    }
}
