//! The HTTP/1 server: reads a request and writes its response, until either side closes the connection.

mod indexed;
mod response;
mod wait;

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use http::header::EXPECT;
use http::{Response, StatusCode, Version, request};
use meshgate_core::sanitize;
use meshgate_runtime::coop::YieldOnce;
use meshgate_runtime::future::boxed;
use meshgate_runtime::timer::{CoarseTimer, Deadline};
use tokio::io::{AsyncRead, AsyncWrite};

use super::decode::Decoder;
use super::encode::ResponseContext;
use super::framing::{self, Framing, HeaderSummary};
use super::shared::{Inner, READ_HEAD, Shared};
use super::{Body, Closing, IndexBackoff, IndexedRequest, Interim, Refused, ServerBody, Socket};
pub use indexed::Reply;

/// Pipelined bytes that are read ahead while a request is being handled.
const AHEAD: usize = 16 * 1024;

/// Bytes of a held request's body that are read ahead, to find the end of the connection behind them.
const AHEAD_OF_HELD: usize = 64 * 1024;

/// Handles the requests of a connection.
pub trait Service: Sync {
    /// The type of response bodies.
    type Body: ServerBody;

    /// Handles a request. The future is dropped if the client disconnects.
    fn call(&self, head: Box<request::Parts>, body: Body) -> impl Future<Output = Response<Self::Body>> + Send;

    /// Returns how requests are sanitized, if those in normal form may go to [`Service::call_indexed`].
    fn indexes_heads(&self) -> Option<&sanitize::Connection> {
        None
    }

    /// Like [`Service::call`], for a request that has stayed bytes.
    fn call_indexed(&self, request: &IndexedRequest) -> impl Future<Output = Reply<Self::Body>> + Send {
        async {
            Reply::Parsed(Box::new(match request.to_parts() {
                Ok((head, body)) => self.call(head, body).await,
                Err(refused) => self.refuse(refused),
            }))
        }
    }

    /// Builds the response to a rejected request head.
    fn refuse(&self, refused: Refused) -> Response<Self::Body>;

    /// Like [`Service::refuse`], with the bytes that have arrived. They begin with the head, which may be incomplete.
    fn refuse_input(&self, refused: Refused, _input: &[u8]) -> Response<Self::Body> {
        self.refuse(refused)
    }

    /// Returns whether a request may have more than [`MAX_FIELDS`](super::MAX_FIELDS) fields, up to the limit for lines.
    fn allows_many_fields(&self) -> bool {
        false
    }

    /// Returns whether the client may stop reading a response, or leave an upgraded connection idle, for any time.
    fn allows_pauses(&self) -> bool {
        false
    }

    /// Returns how long a new connection may stay silent, if that time does not count toward the header timeout.
    fn first_byte_timeout(&self) -> Option<Duration> {
        None
    }

    /// Returns whether to close the connection after the response that is about to be written.
    fn leaves(&self) -> bool;
}

/// The timeouts and shared state of a connection.
#[derive(Clone, Debug)]
pub struct Settings<'a> {
    /// The thread's timers.
    pub timer: &'a CoarseTimer,
    /// Timeout from the first byte of a request head to its last. For the first request it runs from the start of the
    /// connection, unless there is a [`Service::first_byte_timeout`].
    pub header_timeout: Duration,
    /// How long a connection may be idle between requests, and how long a write to the client may stall.
    pub idle_timeout: Duration,
    /// Grace period for a connection to begin its first request once `closing` is set.
    pub last_words: Duration,
    /// How long a half-closed client is served while nothing is written to it. Without a write, a half-close cannot be
    /// told from a full close.
    pub half_closed: Duration,
    /// Maximum bytes in a request head.
    pub max_head: usize,
    /// Records the case of header names in each request's [`HeaderCase`](crate::HeaderCase).
    pub keep_case: bool,
    /// Tells the connection to finish the current request and close.
    pub closing: &'a Closing,
    /// The queue of interim responses for the current request.
    pub interim: &'a Interim,
}

/// The state of a connection that is being served.
struct Server<'a, S, V> {
    shared: Arc<Shared<S>>,
    service: &'a V,
    settings: Settings<'a>,
    /// The connection's only deadline. Each phase sets it for its own timeout.
    deadline: Deadline,
    /// At least one request has arrived.
    served: bool,
    /// The task's waker is registered with `closing`.
    watches: bool,
    indexing: IndexBackoff,
}

/// The result of waiting for a request head.
enum Head {
    Request(Box<request::Parts>),
    Indexed(Box<IndexedRequest>),
    Refused(Refused),
    /// The connection has ended, or is to be closed without a response.
    End,
}

/// Serves a connection until it ends. `input` holds bytes that were already read from it.
///
/// # Errors
/// The connection failed.
pub async fn serve<S, V>(stream: S, input: BytesMut, settings: Settings<'_>, service: &V) -> io::Result<()>
where
    S: Socket,
    V: Service,
{
    let deadline = settings.timer.after(service.first_byte_timeout().unwrap_or(settings.header_timeout));
    let shared = Arc::new(Shared::new(stream, input, settings.interim.clone()));
    let mut closing = pin!(settings.closing.closed());
    let (settings, indexing) = (settings.clone(), IndexBackoff::default());
    let mut server = Server { shared, service, settings, deadline, served: false, watches: false, indexing };
    loop {
        let head = server.head(closing.as_mut()).await?;
        server.served = true;
        let (response, wire) = match head {
            Head::End => return server.end(false).await,
            Head::Refused(refused) => return Box::pin(server.refuse(refused)).await,
            Head::Request(parts) => {
                let said = HeaderSummary::from_headers(&parts.headers);
                let framing = said.of_request(parts.version);
                let keep = framing != Framing::Unknown && said.keeps_alive(parts.version);
                let wire = ResponseContext { method: parts.method.clone(), version: parts.version, keep };
                let body = server.begin(&parts, framing);
                // Boxed, so that an idle connection does not hold the memory of this large future.
                let answer = boxed(|| service.call(parts, body));
                let Some(response) = server.wait_for(answer, wire.version).await? else { return Ok(()) };
                (response, wire)
            }
            Head::Indexed(request) => {
                let (method, version) = (request.method().clone(), Version::HTTP_11);
                let wire = ResponseContext { method, version, keep: !request.closes() };
                server.settings.interim.begin();
                let Some(reply) = server.wait_for(boxed(|| service.call_indexed(&request)), version).await? else {
                    return Ok(());
                };
                drop(request);
                match reply {
                    Reply::Parsed(response) => (*response, wire),
                    Reply::Encoded(response) => match server.send_encoded(response, wire).await? {
                        true => continue,
                        false => return Ok(()),
                    },
                }
            }
        };
        if response.extensions().get::<crate::Abort>().is_some() {
            return server.end(false).await;
        }
        if let Some(upgraded) = response::upgraded(&response) {
            return Box::pin(server.upgrade(response, wire, upgraded)).await;
        }
        if !server.send_response(response, wire).await? {
            return Ok(());
        }
    }
}

impl<S, V> Server<'_, S, V>
where
    S: Socket,
    V: Service,
{
    /// Waits for the service's answer while watching the client. Returns `None` if the client disconnects.
    async fn wait_for<F: Future>(
        &mut self,
        mut answer: Pin<Box<F>>,
        version: Version,
    ) -> io::Result<Option<F::Output>> {
        let Server { shared, settings, deadline, .. } = self;
        if shared.lock().ended {
            deadline.push(settings.half_closed);
        }
        let mut first_turn = YieldOnce::default();
        poll_fn(|cx| {
            let answered = answer.as_mut().poll(cx);
            let mut inner = shared.lock();
            // Interim responses that arrived together with the final one must be queued before it.
            while let Some((status, headers)) = settings.interim.take() {
                inner.expects &= status != StatusCode::CONTINUE;
                if version == Version::HTTP_11 {
                    super::encode::interim(status, &headers, &mut inner.out);
                }
            }
            if let Poll::Ready(response) = answered {
                return Poll::Ready(Ok(Some(response)));
            }
            if !inner.out.is_empty()
                && let Poll::Ready(Err(error)) = inner.poll_write(cx)
            {
                return Poll::Ready(Err(error));
            }
            // Watching the client begins with the next turn. The proxy yields after routing, so that turn costs nothing.
            ready!(first_turn.poll(cx));
            inner.poll_gone(deadline, settings.half_closed, cx).map(|()| Ok(None))
        })
        .await
    }

    /// Starts a request, and returns a body that reads from the connection on demand.
    fn begin(&mut self, parts: &request::Parts, framing: Framing) -> Body {
        self.settings.interim.begin();
        let mut inner = self.shared.lock();
        if framing == Framing::None {
            return Body::empty();
        }
        inner.request_number += 1;
        inner.abandoned = false;
        inner.body = Decoder::new(framing);
        let continues = framing::has_token(&parts.headers, EXPECT, b"100-continue");
        inner.expects = continues && parts.version == Version::HTTP_11 && inner.input.is_empty();
        let turn = inner.request_number;
        drop(inner);
        Body::of(Arc::clone(&self.shared) as Arc<_>, turn)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Inner<S> {
    /// Resolves when a client that is waiting for its response disconnects. A client that has only half-closed is given
    /// `half_closed` more.
    fn poll_gone(&mut self, deadline: &mut Deadline, half_closed: Duration, cx: &mut Context<'_>) -> Poll<()> {
        let mut ahead = AHEAD;
        if !self.body.is_done() && !self.abandoned {
            if !self.waiting.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                self.waiting = Some(cx.waker().clone());
            }
            // The reader of the body will notice a disconnect.
            if !self.interim.is_held() {
                return Poll::Pending;
            }
            ahead = AHEAD_OF_HELD;
        }
        while !self.ended && self.input.len() < ahead {
            match self.poll_fill(READ_HEAD, cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Ready(Ok(0)) => deadline.push(half_closed),
                Poll::Ready(Ok(_)) => {}
            }
        }
        match self.ended {
            true if self.interim.cancels_on_half_close() => Poll::Ready(()),
            true => Pin::new(deadline).poll(cx),
            false => Poll::Pending,
        }
    }
}
