//! An HTTP/1.1 connection to a pod, used for one request at a time. It has no task of its own: the task that awaits the
//! response drives it. Dropping it before the response ends closes it.

mod encoded;
mod upload;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use http::header::{EXPECT, UPGRADE};
use http::{Response, StatusCode, request, response};
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::decode::{Decoded, Decoder};
use super::encode;
use super::framing::{Framing, HeaderSummary};
use super::head;
use super::input::poll_fill;
use super::prefixed::Prefixed;
use super::repair::{self, LenientScan};
use super::write_buffer::WriteBuffer;
use super::{BodyError, Interim, MAX_HEAD, Upgraded, buffer_pool};
use crate::InvalidResponse;
use crate::relay::{self, Carrier, End, MAX_INTERIM_READ, PodStream, Spliced};
use encoded::Begun;
pub use encoded::Progress;
use upload::{Upload, UploadFailed};

/// Initial read size, enough for the head and body of most responses.
const READ: usize = 16 * 1024;

/// Read size once a response has filled a whole read.
const READ_LONG: usize = 64 * 1024;

/// How long before the timeout of a pod's `Keep-Alive` a connection is given up, but at most half of that timeout.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(1);

/// An idle connection.
#[derive(Debug)]
pub struct Connection<S> {
    stream: S,
    max_head: usize,
    hint: Option<KeepAlive>,
    begun: Option<Box<Begun>>,
}

/// The idle timeout that a pod has announced on a connection.
#[derive(Clone, Copy, Debug)]
struct KeepAlive {
    timeout: Duration,
    /// When the last response head arrived. The pod's timer can start then, if the body fits into the socket buffers.
    since: Instant,
}

/// A request that got no response.
#[derive(Debug)]
pub struct SendFailure {
    /// Some of the request was written.
    pub written: bool,
    /// Some bytes of a response were received.
    pub heard: bool,
    /// The cause.
    pub error: BodyError,
}

/// A request that is waiting for its response head.
struct Exchange<'a, S, B> {
    stream: S,
    upload: Upload<B>,
    head: &'a request::Parts,
    input: BytesMut,
    scan: LenientScan,
    /// The connection is not reused: a head needed repair, or the request is an upgrade with a body.
    single_use: bool,
    /// No 100 has answered `Expect`. The pod may then read the body as a request, so the connection is not reused.
    expects: bool,
    hint: Option<KeepAlive>,
    max_head: usize,
    received_any: bool,
    skipped: usize,
    /// The error that stopped the request from being written. The pod may still have responded.
    broken: Option<io::Error>,
}

/// A response body. It owns the connection.
pub struct Incoming<S, B> {
    connection: Option<(S, BytesMut)>,
    /// The rest of the request, if the response began before it was fully sent.
    upload: Option<Box<Upload<B>>>,
    /// The error of the request body, held until the response body is next polled.
    failed: Option<BodyError>,
    decoder: Decoder,
    /// The connection may be reused.
    keep: bool,
    hint: Option<KeepAlive>,
    read: usize,
}

impl<S> Connection<S> {
    /// Returns the stream for inspection. Bytes read from it are lost.
    pub fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// The time from which a request might cross the pod's close, if the pod has announced its idle timeout.
    pub fn reusable_until(&self) -> Option<Instant> {
        let KeepAlive { timeout, since } = self.hint?;
        since.checked_add(timeout.saturating_sub(KEEP_ALIVE_MARGIN.min(timeout / 2)))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection<S> {
    /// Wraps a connected stream.
    pub fn new(stream: S) -> Self {
        Connection { stream, hint: None, max_head: MAX_HEAD, begun: None }
    }

    /// Sets the maximum bytes in the head of the next response.
    #[must_use]
    pub fn max_head(self, max_head: usize) -> Self {
        Connection { max_head, ..self }
    }

    /// Sends a request in origin form. Returns the response, which for a 101 has [`Upgraded`] in its extensions.
    /// Interim responses go to `interim`.
    ///
    /// # Errors
    /// No valid response was received. The connection is closed.
    pub async fn send<B>(
        self,
        head: &request::Parts,
        body: B,
        interim: Option<&Interim>,
    ) -> Result<Response<Incoming<S, B>>, SendFailure>
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        self.send_until(head, body, interim, |_| Poll::Pending).await
    }

    /// Like [`Connection::send`], on a connection that can be lost without a reset. `lost` is polled whenever the
    /// request has to wait.
    ///
    /// # Errors
    /// No valid response was received before `lost` resolved. The connection is closed.
    pub async fn send_until<B>(
        mut self,
        head: &request::Parts,
        body: B,
        interim: Option<&Interim>,
        mut lost: impl FnMut(&mut Context<'_>) -> Poll<io::Error>,
    ) -> Result<Response<Incoming<S, B>>, SendFailure>
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        let begun = self.begun.take();
        let mut exchange = Exchange::new(self, head, body);
        if let Some(begun) = begun
            && let Err(error) = Box::pin(exchange.resume(*begun)).await
        {
            return Err(SendFailure { written: true, heard: exchange.received_any, error });
        }
        let mut answer = poll_fn(|cx| {
            let mut polled = exchange.poll_response(interim, cx);
            if polled.is_pending()
                && let Poll::Ready(error) = lost(cx)
            {
                polled = Poll::Ready(Err(error.into()));
            }
            polled
        })
        .await;
        // The new protocol begins after the request's body (RFC 9110 7.8).
        if answer.as_ref().is_ok_and(|parts| parts.status == StatusCode::SWITCHING_PROTOCOLS)
            && head.headers.contains_key(http::header::UPGRADE)
            && let Err(UploadFailed::Body(error)) = poll_fn(|cx| match exchange.upload.poll(&mut exchange.stream, cx) {
                Poll::Pending => lost(cx).map(|error| Err(UploadFailed::Body(error.into()))),
                ready @ Poll::Ready(_) => ready,
            })
            .await
        {
            answer = Err(error);
        }
        match answer {
            Ok(answer) => Ok(exchange.into_response(answer)),
            Err(error) => {
                Err(SendFailure { written: exchange.upload.out.total > 0, heard: exchange.received_any, error })
            }
        }
    }
}

impl<'a, S, B> Exchange<'a, S, B>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data = Bytes, Error = BodyError> + Unpin,
{
    fn new(Connection { stream, hint, max_head, .. }: Connection<S>, head: &'a request::Parts, body: B) -> Self {
        let mut out = WriteBuffer::default();
        let encoder = encode::request(head, body.is_end_stream(), body.size_hint().exact(), &mut out);
        let single_use = !encoder.is_full() && head.headers.contains_key(UPGRADE);
        let expects = !encoder.is_full() && head.headers.contains_key(EXPECT);
        let upload = Upload { ended: false, body, encoder, out };
        let (input, scan) = (BytesMut::new(), LenientScan::default());
        Exchange {
            stream,
            upload,
            head,
            input,
            scan,
            single_use,
            expects,
            hint,
            max_head,
            received_any: false,
            skipped: 0,
            broken: None,
        }
    }

    fn poll_response(
        &mut self,
        interim: Option<&Interim>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<response::Parts, BodyError>> {
        if self.broken.is_none()
            && let Poll::Ready(Err(failed)) = self.upload.poll(&mut self.stream, cx)
        {
            match failed {
                UploadFailed::Write(error) => self.broken = Some(error),
                UploadFailed::Body(error) => return Poll::Ready(Err(error)),
            }
        }
        loop {
            while let Some(parts) = self.take_head()? {
                if !parts.status.is_informational() || parts.status == StatusCode::SWITCHING_PROTOCOLS {
                    return Poll::Ready(Ok(parts));
                }
                self.skip("too many interim responses")?;
                self.expects &= parts.status != StatusCode::CONTINUE;
                if let Some(interim) = interim {
                    interim.put(parts.status, parts.headers);
                }
            }
            match poll_fill(&mut self.stream, &mut self.input, READ, cx) {
                Poll::Ready(Ok(0)) if !self.input.is_empty() => {
                    return Poll::Ready(Err(invalid("the head is incomplete")));
                }
                Poll::Ready(Ok(0)) => {
                    let error = self.broken.take().unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into());
                    return Poll::Ready(Err(error.into()));
                }
                Poll::Ready(Ok(_)) => self.received_any = true,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error.into())),
                Poll::Pending => {
                    if self.input.is_empty() {
                        // Release the buffer while waiting for the pod, so that one buffer serves many connections.
                        buffer_pool::give(&mut self.input);
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// Counts something that precedes the final response.
    fn skip(&mut self, too_many: &'static str) -> Result<(), BodyError> {
        self.skipped += 1;
        if self.skipped > MAX_INTERIM_READ { Err(invalid(too_many)) } else { Ok(()) }
    }

    fn take_head(&mut self) -> Result<Option<response::Parts>, BodyError> {
        if self.input.is_empty() {
            return Ok(None);
        }
        // The previous response may have left an empty line behind.
        while let [b'\n', rest @ ..] | [b'\r', b'\n', rest @ ..] = &self.input[..] {
            self.input.advance(self.input.len() - rest.len());
            (self.scan, self.single_use) = (LenientScan::default(), true);
            self.skip("too many empty lines")?;
        }
        if !repair::may_be_response(&self.input) {
            return Err(invalid("it does not start with HTTP/"));
        }
        let end = self.scan.end(&self.input);
        if end.unwrap_or(self.input.len()) > self.max_head {
            return Err(invalid("the head is too large"));
        }
        let Some(end) = end else { return Ok(None) };
        self.single_use |= std::mem::take(&mut self.scan).bare_lf;
        let bytes = self.input.split_to(end).freeze();
        let parts = head::response(bytes.clone()).or_else(|| {
            self.single_use = true;
            head::response(repair::head(&bytes)?)
        });
        let mut parts =
            parts.ok_or_else(|| invalid("the status line or a header is malformed, or there are too many headers"))?;
        crate::spelling::record_response(&bytes, self.head, &mut parts);
        Ok(Some(parts))
    }

    fn into_response(self, mut parts: response::Parts) -> Response<Incoming<S, B>> {
        if parts.status == StatusCode::SWITCHING_PROTOCOLS {
            let inner = relay::carried_by(self.stream, |stream| {
                (stream as &mut dyn std::any::Any).downcast_mut::<PodStream>().map_or(Carrier::Unknown, End::carrier)
            });
            parts.extensions.insert(Upgraded::from_end(Prefixed { prefix: self.input, inner }));
            let decoder = Decoder::new(Framing::None);
            let body =
                Incoming { connection: None, upload: None, failed: None, decoder, keep: false, hint: None, read: 0 };
            return Response::from_parts(parts, body);
        }
        let mut said = HeaderSummary::from_headers(&parts.headers);
        let plain = said.is_plain(parts.version);
        if !plain {
            repair::framing(&mut parts.headers, parts.version);
            said = HeaderSummary::from_headers(&parts.headers);
        }
        let timeout = said.idle_timeout().or(self.hint.map(|hint| hint.timeout));
        let framing = said.of_response(&self.head.method, parts.status, parts.version);
        let single_use = self.single_use || self.expects;
        let known = !matches!(framing, Framing::Unknown | Framing::UntilClose);
        let body = Incoming {
            keep: known && plain && !single_use && self.broken.is_none() && said.keeps_alive(parts.version),
            hint: timeout.map(|timeout| KeepAlive { timeout, since: Instant::now() }),
            connection: Some((self.stream, self.input)),
            upload: (self.broken.is_none() && !self.upload.is_done()).then(|| Box::new(self.upload)),
            failed: None,
            decoder: Decoder::for_response(framing),
            read: READ,
        };
        Response::from_parts(parts, body)
    }
}

fn invalid(why: impl Into<BodyError>) -> BodyError {
    InvalidResponse(why.into()).into()
}

impl<S, B> Incoming<S, B>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data = Bytes, Error = BodyError> + Unpin,
{
    /// Returns the whole body if it arrived with the head and the request has been fully sent. Otherwise returns no
    /// bytes, and the body must be polled.
    pub fn whole(&mut self) -> Bytes {
        let left = self.decoder.size_hint().exact().filter(|_| self.upload.is_none()).unwrap_or(u64::MAX);
        match &mut self.connection {
            Some((_, input)) if left <= input.len() as u64 => match self.decoder.decode(input) {
                Ok(Decoded::Frame(frame)) => frame.into_data().unwrap_or_default(),
                _ => Bytes::new(),
            },
            _ => Bytes::new(),
        }
    }

    /// Returns the connection if the response has been fully read and the connection can be reused.
    pub fn into_idle(&mut self) -> Option<Connection<S>> {
        if !self.decoder.is_done() {
            return None;
        }
        let sent = self.upload.take().is_none();
        let (stream, mut input) = self.connection.take()?;
        let idle = self.keep && sent && input.is_empty() && !self.decoder.is_repaired();
        buffer_pool::give(&mut input);
        idle.then_some(Connection { stream, hint: self.hint, max_head: MAX_HEAD, begun: None })
    }

    /// Continues sending the request if the response began before the request ended. If the request body fails, so does
    /// the response body.
    pub fn poll_upload(&mut self, cx: &mut Context<'_>) {
        let (Some(upload), Some((stream, _))) = (&mut self.upload, &mut self.connection) else { return };
        match upload.poll(stream, cx) {
            Poll::Pending => return,
            Poll::Ready(Ok(())) => {}
            // The pod stopped reading, but its response is still valid.
            Poll::Ready(Err(UploadFailed::Write(_))) => self.keep = false,
            // Do not poll the failed body again: it might then end as if it were complete.
            Poll::Ready(Err(UploadFailed::Body(error))) => (self.keep, self.failed) = (false, Some(error)),
        }
        self.upload = None;
    }
}

impl<B> Incoming<PodStream, B> {
    /// Implements [`ServerBody::splice`](super::ServerBody::splice), for a body with a length from a pod without TLS.
    ///
    /// # Errors
    /// The connection to the pod failed.
    pub fn splice(&mut self, client: &TcpStream, cx: &mut Context<'_>) -> Result<Option<Spliced>, BodyError> {
        let Some((PodStream::Plain(pod), input)) = &self.connection else { return Ok(None) };
        let Some(left @ 2..) = self.decoder.size_hint().exact() else { return Ok(None) };
        if !input.is_empty() || self.upload.is_some() || self.failed.is_some() {
            return Ok(None);
        }
        Ok(relay::splice(pod, client, left - 1, cx)?.inspect(|spliced| self.decoder.skip(spliced.length)))
    }
}

impl<S, B> Body for Incoming<S, B>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    B: Body<Data = Bytes, Error = BodyError> + Unpin,
{
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        this.poll_upload(cx);
        if let Some(error) = this.failed.take() {
            return Poll::Ready(Some(Err(error)));
        }
        loop {
            let Some((stream, input)) = &mut this.connection else { return Poll::Ready(None) };
            match this.decoder.decode(input).map_err(invalid)? {
                Decoded::Frame(frame) => return Poll::Ready(Some(Ok(frame))),
                Decoded::End => return Poll::Ready(None),
                Decoded::More => {}
            }
            let Poll::Ready(read) = poll_fill(stream, input, this.read, cx) else {
                // Free a large buffer while the pod is silent. One that frames still share stays, or each small frame
                // could keep a buffer of its own alive.
                if this.read == READ_LONG && input.is_empty() && input.try_reclaim(READ_LONG) {
                    *input = BytesMut::new();
                }
                return Poll::Pending;
            };
            match read? {
                0 => this.decoder.end_of_input()?,
                read if read >= this.read => this.read = READ_LONG,
                _ => {}
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_done()
    }

    fn size_hint(&self) -> SizeHint {
        self.decoder.size_hint()
    }
}
