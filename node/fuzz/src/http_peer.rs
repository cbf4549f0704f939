//! Runs the real HTTP/1.1 server and client over an in-memory socket, and records the messages that they parse.

use std::collections::VecDeque;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, Method, Request, Response, StatusCode, request};
use http_body::Frame;
use http_body_util::BodyExt as _;
use meshgate_http::BodyError;
use meshgate_http::h1::{self, Closing, Connection, Interim, Refused, ServerBody, Service, Settings};
use meshgate_runtime::timer::CoarseTimer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The socket never blocks, so a future that needs more polls than this is stuck.
const MAX_POLLS: usize = 100_000;

/// A body as its reader saw it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Content {
    pub(crate) data: Vec<u8>,
    pub(crate) trailers: HeaderMap,
    /// False if the body ended with an error.
    pub(crate) complete: bool,
}

/// A request that the server passed to its service.
pub(crate) struct ParsedRequest {
    pub(crate) head: request::Parts,
    pub(crate) body: Content,
}

/// The result of serving one connection.
pub(crate) struct Served {
    pub(crate) requests: Vec<ParsedRequest>,
    pub(crate) rejected: bool,
    pub(crate) written: Bytes,
}

/// A response that the client returned.
#[derive(Debug, PartialEq)]
pub(crate) struct ParsedResponse {
    pub(crate) interim: Vec<(StatusCode, HeaderMap)>,
    pub(crate) status: StatusCode,
    pub(crate) version: http::Version,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Content,
    /// The connection can carry another request, and the peer sent nothing after the response.
    pub(crate) reusable: bool,
}

/// Serves a client that sends `reads` and closes. Every request gets `response`.
pub(crate) fn serve(reads: Vec<Bytes>, response: Response<Content>) -> Served {
    let (socket, written) = MemorySocket::new(reads);
    let service = Recorder { response, requests: Mutex::default(), rejected: Mutex::default() };
    // Nothing ticks the timer, so no timeout fires.
    let timeout = Duration::from_secs(60);
    let settings = Settings {
        timer: &CoarseTimer::default(),
        header_timeout: timeout,
        idle_timeout: timeout,
        last_words: timeout,
        half_closed: timeout,
        max_head: h1::MAX_HEAD,
        keep_case: false,
        closing: &Closing::default(),
        interim: &Interim::default(),
    };
    // An error only means that the connection ended early, which the recorded messages show.
    let _ = block_on(h1::serve(socket, BytesMut::new(), settings, &service));
    let written = written.lock().split().freeze();
    Served { requests: service.requests.into_inner(), rejected: service.rejected.into_inner(), written }
}

/// Sends a request without a body to a server that replies with `reads` and closes.
pub(crate) fn fetch(method: &Method, reads: Vec<Bytes>) -> Option<ParsedResponse> {
    let (mut head, ()) = Request::new(()).into_parts();
    head.method = method.clone();
    let (connection, interim) = (Connection::new(MemorySocket::new(reads).0), Interim::default());
    let response = block_on(connection.send(&head, Frames::default(), Some(&interim))).ok()?;
    let (head, mut incoming) = response.into_parts();
    Some(ParsedResponse {
        interim: std::iter::from_fn(|| interim.take()).collect(),
        status: head.status,
        version: head.version,
        headers: head.headers,
        body: block_on(collect(&mut incoming)),
        reusable: incoming.into_idle().is_some_and(|mut idle| idle.stream().reads.is_empty()),
    })
}

/// The bytes that the client writes for a request.
pub(crate) fn encode_request(head: &request::Parts, body: &Content) -> Bytes {
    let (socket, written) = MemorySocket::new(Vec::new());
    // No response arrives, so this fails after the request is written.
    let _ = block_on(Connection::new(socket).send(head, Frames::of(body), None));
    written.lock().split().freeze()
}

/// The fields that an encoder must preserve: all but those that frame the message.
pub(crate) fn without_framing(headers: &HeaderMap) -> HeaderMap {
    let mut headers = headers.clone();
    for name in [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING] {
        headers.remove(name);
    }
    headers
}

/// The size of these fields on the wire, without optional white space.
pub(crate) fn field_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len() + ":\r\n".len()).sum()
}

/// Whether the fields and the space that an encoder adds could push this message over a limit.
pub(crate) fn is_near_limit(headers: &HeaderMap, body: &Content) -> bool {
    headers.len() + 3 > h1::MAX_FIELDS
        || field_bytes(headers) + 9 * 1024 > h1::MAX_HEAD
        || field_bytes(&body.trailers) + 1024 > h1::MAX_TRAILERS
}

/// Asserts that a body survived encoding and parsing.
pub(crate) fn assert_same_body(parsed: &Content, sent: &Content) {
    assert!(parsed.complete, "the encoded body does not parse");
    assert_eq!(parsed.data, sent.data);
    assert_eq!(without_framing(&parsed.trailers), without_framing(&sent.trailers));
}

pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    let (mut future, mut cx) = (pin!(future), Context::from_waker(Waker::noop()));
    let poll = |_| match future.as_mut().poll(&mut cx) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    };
    (0..MAX_POLLS).find_map(poll).expect("the connection ends once its peer has closed")
}

async fn collect(body: &mut (impl http_body::Body<Data = Bytes> + Unpin)) -> Content {
    let mut content = Content::default();
    while let Some(frame) = body.frame().await {
        match frame.map(Frame::into_data) {
            Ok(Ok(data)) => content.data.extend_from_slice(&data),
            Ok(Err(frame)) => content.trailers = frame.into_trailers().unwrap_or_default(),
            Err(_) => return content,
        }
    }
    Content { complete: true, ..content }
}

struct Recorder {
    response: Response<Content>,
    requests: Mutex<Vec<ParsedRequest>>,
    rejected: Mutex<bool>,
}

impl Service for Recorder {
    type Body = Frames;

    async fn call(&self, head: Box<request::Parts>, mut body: h1::Body) -> Response<Frames> {
        let body = collect(&mut body).await;
        self.requests.lock().push(ParsedRequest { head: *head, body });
        self.response.clone().map(|content| Frames::of(&content))
    }

    fn refuse(&self, _: Refused) -> Response<Frames> {
        *self.rejected.lock() = true;
        Response::default()
    }

    fn leaves(&self) -> bool {
        false
    }
}

/// A body of unknown length, so that it is sent in chunks unless the head has a `Content-Length`.
#[derive(Default)]
pub(crate) struct Frames(VecDeque<Frame<Bytes>>);

impl Frames {
    fn of(content: &Content) -> Self {
        let (first, second) = content.data.split_at(content.data.len() / 3);
        let data = [first, second].map(|part| Frame::data(Bytes::copy_from_slice(part)));
        let trailers = (!content.trailers.is_empty()).then(|| Frame::trailers(content.trailers.clone()));
        Frames(data.into_iter().chain(trailers).collect())
    }
}

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }
}

impl ServerBody for Frames {
    fn poll_upload(&mut self, _: &mut Context<'_>) {}
}

/// Returns the given reads one by one, then end of file. Accepts every write.
pub(crate) struct MemorySocket {
    reads: VecDeque<Bytes>,
    written: Arc<Mutex<BytesMut>>,
}

impl MemorySocket {
    pub(crate) fn new(reads: Vec<Bytes>) -> (Self, Arc<Mutex<BytesMut>>) {
        let reads = reads.into_iter().filter(|read| !read.is_empty()).collect();
        let written = Arc::default();
        (MemorySocket { reads, written: Arc::clone(&written) }, written)
    }
}

impl AsyncRead for MemorySocket {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(mut read) = self.reads.pop_front() {
            buffer.put_slice(&read.split_to(read.len().min(buffer.remaining())));
            if !read.is_empty() {
                self.reads.push_front(read);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MemorySocket {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.written.lock().extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl h1::Socket for MemorySocket {
    fn reset_on_drop(&self, _: bool) {}
}
