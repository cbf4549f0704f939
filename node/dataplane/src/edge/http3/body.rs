//! Reads request bodies from HTTP/3 streams and writes responses to them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use h3::error::Code;
use h3::server::RequestStream;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use meshgate_http::h1::ServerBody as _;
use meshgate_http::upload::UploadMeter;
use tokio::time::timeout;

use super::Http3Error;
use super::transport::{RecvStream, SendStream};
use crate::edge::streams::OpenStream;
use crate::proxy::ResponseBody;
use crate::proxy::metrics::ClientLimit;

/// How long the rest of an upload is discarded. A pause does not end it earlier, because a slow client pauses too.
pub(super) const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

/// Discards the rest of an upload that nothing reads. Chromium shows a response only once it has sent the whole request,
/// and hangs if it is asked to stop. Returns the limit, if the upload has reached it.
pub(super) async fn discard(mut upload: impl Stream + Unpin) -> Option<ClientLimit> {
    let reading = async {
        while upload.next().await.is_some() {
            tokio::task::consume_budget().await;
        }
    };
    timeout(DISCARD_TIMEOUT, reading).await.is_err().then_some(ClientLimit::DiscardTimeout)
}

/// A request's body.
pub(super) struct Http3Body {
    stream: RequestStream<RecvStream, Bytes>,
    /// The frame that was read ahead to find out whether there is a body.
    first: Option<Frame<Bytes>>,
    /// Bytes still expected, if the request has a `Content-Length`.
    left: Option<u64>,
    phase: Phase,
    meter: UploadMeter,
    /// The connection's count of uploads that wait for their pods.
    waiting_uploads: Weak<()>,
    /// Holds a place in that count from each chunk until the next is asked for.
    waiting: Option<Arc<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Data,
    Trailers,
    Ended,
}

impl Http3Body {
    /// Creates the body of a request. HTTP/3 has no end-of-stream flag on a head, so this reads ahead unless
    /// `Content-Length` announces a body.
    ///
    /// # Errors
    /// The client aborted the stream.
    pub(super) async fn of(
        request: &Request<()>,
        stream: RequestStream<RecvStream, Bytes>,
        open: &OpenStream,
    ) -> Result<Http3Body, Http3Error> {
        let length = meshgate_http::declared_length(request.headers());
        let mut body = Http3Body {
            stream,
            first: None,
            left: length,
            phase: Phase::Data,
            meter: open.meter(),
            waiting_uploads: open.waiting_uploads(),
            waiting: None,
        };
        let bare = matches!(*request.method(), Method::GET | Method::HEAD | Method::DELETE | Method::OPTIONS);
        if length.is_some_and(|length| length > 0) {
            return Ok(body);
        }
        let read = poll_fn(|cx| body.poll_data(cx));
        // Do not wait if the request may be streaming: its client may want the response head before it sends data.
        let first = if bare || length.is_some() { Some(read.await?) } else { read.now_or_never().transpose()? };
        let Some(first) = first else { return Ok(body) };
        body.first = first.map(Frame::data);
        if body.first.is_none() {
            body.first = poll_fn(|cx| body.stream.poll_recv_trailers(cx)).await?.map(Frame::trailers);
            body.phase = Phase::Ended;
        }
        Ok(body)
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Http3Error>> {
        self.waiting = None;
        let Some(mut data) = ready!(self.stream.poll_recv_data(cx))? else {
            let whole = self.left.is_none_or(|left| left == 0);
            return Poll::Ready(if whole { Ok(None) } else { Err("body is shorter than its Content-Length".into()) });
        };
        let data = data.copy_to_bytes(data.remaining());
        self.meter.count(data.len());
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(data.len() as u64).ok_or("body is longer than its Content-Length")?;
        }
        if self.left != Some(0) {
            self.waiting = self.waiting_uploads.upgrade();
        }
        Poll::Ready(Ok(Some(data)))
    }
}

impl Body for Http3Body {
    type Data = Bytes;
    type Error = Http3Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Http3Error>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(first)));
        }
        if self.phase == Phase::Data {
            match ready!(self.poll_data(cx))? {
                Some(data) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                None => self.phase = Phase::Trailers,
            }
        }
        if self.phase == Phase::Ended {
            return Poll::Ready(None);
        }
        let trailers: Option<HeaderMap> = ready!(self.stream.poll_recv_trailers(cx))?;
        self.phase = Phase::Ended;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.phase == Phase::Ended
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first.as_ref().and_then(Frame::data_ref).map_or(0, |first| first.len() as u64);
        self.left.map_or_else(SizeHint::default, |left| SizeHint::with_exact(left + first))
    }
}

/// Writes a response. Dropping it early resets the stream, because QUIC would otherwise end the stream normally.
pub(super) struct ResponseWriter {
    stream: RequestStream<SendStream, Bytes>,
    /// The request's method is `HEAD`, so no body is sent.
    is_head: bool,
    /// Timeout for each write to the client.
    write_timeout: Duration,
    complete: bool,
}

impl ResponseWriter {
    /// Wraps a stream on which nothing has been written yet.
    pub(super) fn new(
        stream: RequestStream<SendStream, Bytes>,
        method: &Method,
        write_timeout: Duration,
    ) -> ResponseWriter {
        ResponseWriter { stream, is_head: *method == Method::HEAD, write_timeout, complete: false }
    }

    /// Writes an interim or final response head.
    ///
    /// # Errors
    /// The client reset the stream or stopped reading.
    pub(super) async fn head(&mut self, head: Response<()>) -> Result<(), Http3Error> {
        Ok(timeout(self.write_timeout, self.stream.send_response(head)).await??)
    }

    /// Writes the final response, including its body.
    ///
    /// # Errors
    /// The client reset the stream or stopped reading, or the backend's body failed.
    pub(super) async fn write(&mut self, response: Response<ResponseBody>) -> Result<(), Http3Error> {
        let (parts, mut body) = response.into_parts();
        let bare = self.is_head || matches!(parts.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        self.head(Response::from_parts(parts, ())).await?;
        while !bare && let Some(frame) = body.frame().await {
            let frame = frame?;
            let is_last = frame.is_trailers();
            // Over HTTP/3, trailers also wait for the client's window.
            let sent = timeout(self.write_timeout, async {
                match frame.into_data() {
                    Ok(data) => self.stream.send_data(data).await,
                    Err(frame) => self.stream.send_trailers(frame.into_trailers().unwrap_or_default()).await,
                }
            });
            sent.await.inspect_err(|_| body.record_stall())?.inspect_err(|_| body.record_unsent_data())?;
            if is_last {
                break;
            }
        }
        timeout(self.write_timeout, self.stream.finish()).await??;
        self.complete = true;
        Ok(())
    }
}

impl Drop for ResponseWriter {
    fn drop(&mut self) {
        if !self.complete {
            self.stream.stop_stream(Code::H3_INTERNAL_ERROR);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn discarding_outlasts_pauses_and_ends_with_the_upload_or_at_its_time_limit() {
        // The seconds before each chunk, and the seconds until the discarding ends.
        for (pauses, expected) in [(&[4, 4, 4][..], 12), (&[4, 20, 4], 28), (&[4, 60], 30), (&[4; 100], 30)] {
            let upload = futures_util::stream::iter(pauses).then(|pause| sleep(Duration::from_secs(*pause)));
            let started = Instant::now();
            let limit = discard(Box::pin(upload)).await;
            assert_eq!(limit.is_some(), expected == 30, "{pauses:?}");
            assert_eq!(started.elapsed().as_secs(), expected, "{pauses:?}");
        }
    }
}
