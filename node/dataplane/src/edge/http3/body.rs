//! Bodies over HTTP/3.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures_util::FutureExt as _;
use h3::error::Code;
use h3::server::RequestStream;
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::time::timeout;

use super::Failure;
use crate::proxy::ResponseBody;

/// A request's body.
pub struct Received {
    stream: RequestStream<h3_quinn::RecvStream, Bytes>,
    /// What was read before it was asked for.
    first: Option<Bytes>,
    /// Bytes that must still come, where the head says how many.
    left: Option<u64>,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Data,
    Trailers,
    Ended,
}

impl Received {
    /// The body behind a head. HTTP/3 does not say with the head whether there is one: where the head does not
    /// either, it is looked for.
    ///
    /// # Errors
    /// The client broke off.
    pub async fn of(
        request: &Request<()>,
        stream: RequestStream<h3_quinn::RecvStream, Bytes>,
    ) -> Result<Received, Failure> {
        let length = request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let mut body = Received { stream, first: None, left: length, phase: Phase::Data };
        let bare = matches!(*request.method(), Method::GET | Method::HEAD | Method::DELETE | Method::OPTIONS);
        if length.is_some_and(|length| length > 0) {
            return Ok(body);
        }
        let read = poll_fn(|cx| body.poll_data(cx));
        // Whoever sends a stream may wait for the answer's head before its first byte.
        let first = if bare || length.is_some() { Some(read.await?) } else { read.now_or_never().transpose()? };
        let Some(first) = first else { return Ok(body) };
        if first.is_none() {
            // Trailers behind nothing are nothing, too.
            body.phase = Phase::Ended;
        }
        body.first = first;
        Ok(body)
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Failure>> {
        let Some(mut data) = ready!(self.stream.poll_recv_data(cx))? else {
            let whole = self.left.is_none_or(|left| left == 0);
            return Poll::Ready(if whole { Ok(None) } else { Err("fewer bytes than the head said".into()) });
        };
        let data = data.copy_to_bytes(data.remaining());
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(data.len() as u64).ok_or("more bytes than the head said")?;
        }
        Poll::Ready(Ok(Some(data)))
    }
}

impl Body for Received {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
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
        let first = self.first.as_ref().map_or(0, |first| first.len() as u64);
        self.left.map_or_else(SizeHint::default, |left| SizeHint::with_exact(left + first))
    }
}

/// An answer on its way. Dropped before its end it is reset: QUIC would make an ordinary end of it.
pub struct Answer {
    stream: RequestStream<h3_quinn::SendStream<Bytes>, Bytes>,
    /// For a request with `HEAD`.
    bare: bool,
    /// How long the client may take nothing.
    patience: Duration,
    whole: bool,
}

impl Answer {
    /// Nothing is written yet.
    pub fn new(
        stream: RequestStream<h3_quinn::SendStream<Bytes>, Bytes>,
        method: &Method,
        patience: Duration,
    ) -> Answer {
        Answer { stream, bare: *method == Method::HEAD, patience, whole: false }
    }

    /// Writes a head.
    ///
    /// # Errors
    /// The client takes no more.
    pub async fn head(&mut self, head: Response<()>) -> Result<(), Failure> {
        Ok(timeout(self.patience, self.stream.send_response(head)).await??)
    }

    /// Writes all of the final response.
    ///
    /// # Errors
    /// The client takes no more, or the backend broke off.
    pub async fn write(&mut self, response: Response<ResponseBody>) -> Result<(), Failure> {
        let (parts, mut body) = response.into_parts();
        let bare = self.bare || matches!(parts.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        self.head(Response::from_parts(parts, ())).await?;
        while !bare && let Some(frame) = body.frame().await {
            match frame?.into_data() {
                Ok(data) => timeout(self.patience, self.stream.send_data(data)).await??,
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    timeout(self.patience, self.stream.send_trailers(trailers)).await??;
                    break;
                }
            }
        }
        timeout(self.patience, self.stream.finish()).await??;
        self.whole = true;
        Ok(())
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        if !self.whole {
            self.stream.stop_stream(Code::H3_INTERNAL_ERROR);
        }
    }
}
