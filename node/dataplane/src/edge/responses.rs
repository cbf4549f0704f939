//! Yields the responses to one HTTP/2 or HTTP/3 request in order: interim ones (RFC 9110 15.2), then the final one.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderMap, Response, StatusCode, request};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use meshgate_core::sanitize::expects_continue;
use meshgate_http::relay::Interim;
use meshgate_http::{BodyError, Undated, declared_length, h1, http2};
use meshgate_runtime::future::boxed;
use tokio::sync::oneshot;

use super::worker::Worker;
use crate::proxy::{ClientBody, ConnectionInfo, ResponseBody, handle, is_trailers_only, short};

/// The next response to send.
pub(super) enum NextResponse {
    /// An interim response; more will follow.
    Interim(Response<()>),
    /// The final response, with a `Date` unless it is [`Undated`], and without HTTP/1 connection headers.
    Final(Response<ResponseBody>),
}

/// A request in progress. Dropping it cancels the request to the backend.
pub(super) struct Responses<'a> {
    response: MaybeDone<BoxFuture<'a, Response<ResponseBody>>>,
    interim: &'a Interim,
    /// For a client that expects `100 Continue`: fires when the proxy starts waiting for the body.
    body_wanted: Option<oneshot::Receiver<()>>,
}

/// Hands a request to the proxy. `short_path` is set if the connection may take the short path.
pub(super) fn to<'a>(
    worker: &'a Worker,
    info: &'a Arc<ConnectionInfo>,
    short_path: Option<&'a h1::IndexBackoff>,
    head: Box<request::Parts>,
    mut body: ClientBody,
    interim: &'a Interim,
) -> Responses<'a> {
    let mut asked = None;
    if !body.is_end_stream() && expects_continue(&head.headers) {
        let (tell, told) = oneshot::channel();
        (body, asked) = (ClientBody::Other(ExpectContinueBody { body, tell: Some(tell) }.boxed_unsync()), Some(told));
    }
    // Boxed, because the future is large and would be copied when its task moves.
    let answer: BoxFuture<'a, _> = match short_path.filter(|backoff| body.is_end_stream() && backoff.allows()) {
        Some(backoff) => boxed(|| short::serve_http2(&worker.local, info, backoff, head, body, interim)),
        None => boxed(|| handle(Arc::clone(&worker.local), Arc::clone(info), head, body, interim)),
    };
    Responses { response: maybe_done(answer), interim, body_wanted: asked }
}

impl Responses<'_> {
    /// Returns the next response. Must not be called after the final one.
    pub(super) fn next(&mut self) -> impl Future<Output = NextResponse> {
        poll_fn(|cx| {
            // `MaybeDone` holds the final response until all interim ones have been returned.
            let _ = self.response.poll_unpin(cx);
            if let Some(Poll::Ready(asked)) = self.body_wanted.as_mut().map(|asked| asked.poll_unpin(cx)) {
                self.body_wanted = None;
                if asked.is_ok() && !self.interim.relays_continue() {
                    return Poll::Ready(interim(StatusCode::CONTINUE, HeaderMap::new()));
                }
            }
            if let Some((status, headers)) = self.interim.take() {
                return Poll::Ready(interim(status, headers));
            }
            let Some(mut response) = Pin::new(&mut self.response).take_output() else { return Poll::Pending };
            http2::strip_connection_fields(response.headers_mut());
            // A 204 has no body, so a client takes any other length for a protocol error.
            if response.status() == StatusCode::NO_CONTENT && declared_length(response.headers()) != Some(0) {
                response.headers_mut().remove(CONTENT_LENGTH);
            }
            if !is_trailers_only(&response) && response.extensions().get::<Undated>().is_none() {
                response.headers_mut().entry(DATE).or_insert_with(h1::date);
            }
            Poll::Ready(NextResponse::Final(response))
        })
    }
}

fn interim(status: StatusCode, headers: HeaderMap) -> NextResponse {
    let mut response = Response::new(());
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    NextResponse::Interim(response)
}

/// The body of a request that expects `100 Continue`. It signals if its first poll, in whichever task, has to wait.
struct ExpectContinueBody {
    body: ClientBody,
    tell: Option<oneshot::Sender<()>>,
}

impl Body for ExpectContinueBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Some(tell) = self.tell.take().filter(|_| polled.is_pending()) {
            let _ = tell.send(());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
