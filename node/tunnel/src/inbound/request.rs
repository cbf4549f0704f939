//! Serves an admitted HTTP request: sends it to its pod, and relays the response.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Response;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshgate_http::h1::{Reply, WholeRequest};
use meshgate_http::relay::{Interim, Upgraded};
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::timer::Deadline;

use super::opening::OpenedRequest;
use super::relay::{Admission, InboundRelay, RelayKind};
use super::upgrade_body::UpgradeBody;
use super::{Served, StreamServer};
use crate::metrics::refusal_reason;
use crate::protocol::codec;
use crate::protocol::frame::{
    FrameReader, FrameWriter, FramedBody, INVALID_RESPONSE, Kind, POD_RESET, REVOKED, StreamError, TLS_FAILED,
    TLS_UNSENT, UNSENT, UPSTREAM_FAILED,
};
use crate::protocol::options::{Framing, StreamOptions};
use crate::{InvalidResponse, PodConnection, Revocation, Revoked, StreamRefusal, TlsFailure, Unsent};

impl StreamServer {
    /// Forwards a request to the pod and relays the response.
    pub(super) async fn serve_request(
        &self,
        peer: &NodeName,
        hosted: Box<dyn PodConnection>,
        opened: Box<OpenedRequest>,
        (writer, reader): (&mut FrameWriter, FrameReader),
    ) -> Result<Served, StreamError> {
        writer.set_drop_code(UPSTREAM_FAILED);
        let OpenedRequest { request, end, upgrade } = *opened;
        let upgrades = upgrade.is_some();
        let framing = upgrade.unwrap_or(Framing::Raw);
        writer.queue(Kind::Accepted, |buffer| StreamOptions::for_request(framing).write(buffer));
        // A sender with nothing more to send needs no separate packet for that, if the response follows soon.
        let is_complete = end && !upgrades;
        if !is_complete {
            writer.flush().await?;
        }
        let (body, upgrade, _open) = if upgrades {
            let body = UpgradeBody::new(reader, end);
            (body.clone().boxed_unsync(), Some(body), None)
        } else if end {
            (meshgate_http::replay::empty(), None, Some(reader))
        } else {
            // The body owns the reader, so that the upstream connection can poll it from any task.
            (FramedBody::new(reader, ()).boxed_unsync(), None, None)
        };
        let interim = request.extensions().get::<Interim>().cloned();
        let sent = hosted.send(request.map(|()| body));
        let flush_at = is_complete.then(|| self.timer.after(Duration::ZERO));
        let mut response = match await_response(sent, writer, interim.as_ref(), flush_at).await? {
            Ok(response) => response,
            Err(error) => return failed_before_response(peer, writer, &error).await,
        };
        if let Some(body) = upgrade.clone()
            && let Some(upgraded) = response.extensions_mut().remove::<Upgraded>()
        {
            let reader = body.into_reader().await?;
            writer.queue(Kind::Head, |buffer| codec::encode_response(&response, false, buffer));
            writer.flush().await?;
            let kind = RelayKind::Upgraded(upgraded, framing);
            return Ok(Served::Relay(Box::new(InboundRelay { admission: Admission::default(), reader, kind })));
        }
        relay_response(writer, response).await
    }

    /// Like [`StreamServer::serve_request`], for a request that has come as bytes.
    pub(super) async fn serve_whole(
        &self,
        peer: &NodeName,
        hosted: Box<dyn PodConnection>,
        request: WholeRequest,
        writer: &mut FrameWriter,
    ) -> Result<Served, StreamError> {
        writer.set_drop_code(UPSTREAM_FAILED);
        writer.queue(Kind::Accepted, |_| {});
        let interim = Interim::default();
        let sent = hosted.send_whole(request, interim.clone());
        let flush_at = self.timer.after(Duration::ZERO);
        match await_response(sent, writer, Some(&interim), Some(flush_at)).await?.map(Reply::into_encoded) {
            Ok(Ok(response)) => {
                writer.queue_whole(&response.into_bytes());
                writer.finish().await.map(|()| Served::Done("ok"))
            }
            Ok(Err(response)) => Box::pin(relay_response(writer, *response)).await,
            Err(error) => failed_before_response(peer, writer, &error).await,
        }
    }
}

/// Waits for the final response, and forwards 1xx responses as they arrive. Flushes the writer at `flush_at`.
async fn await_response<T>(
    mut sent: BoxFuture<'_, T>,
    writer: &mut FrameWriter,
    interim: Option<&Interim>,
    mut flush_at: Option<Deadline>,
) -> Result<T, StreamError> {
    loop {
        let mut came = false;
        let answer = poll_fn(|cx| {
            let answer = sent.as_mut().poll(cx);
            while let Some((status, headers)) = interim.and_then(Interim::take) {
                let mut response = Response::new(());
                (*response.status_mut(), *response.headers_mut()) = (status, headers);
                writer.queue(Kind::Interim, |buffer| codec::encode_response(&response, false, buffer));
                came = true;
            }
            match answer {
                Poll::Ready(answer) => Poll::Ready(Some(answer)),
                Poll::Pending if came => Poll::Ready(None),
                Poll::Pending => flush_at.as_mut().map_or(Poll::Pending, |at| Pin::new(at).poll(cx).map(|()| None)),
            }
        })
        .await;
        if let Some(answer) = answer {
            return Ok(answer);
        }
        flush_at = None;
        writer.flush().await?;
    }
}

async fn relay_response(writer: &mut FrameWriter, mut response: Response<Body>) -> Result<Served, StreamError> {
    let end = response.is_end_stream();
    writer.queue(Kind::Head, |buffer| codec::encode_response(&response, end, buffer));
    if let Some(revocation) = response.extensions_mut().remove() {
        return Box::pin(respond_until(revocation, writer, response.into_body())).await;
    }
    respond(writer, response.into_body()).await
}

async fn failed_before_response(
    peer: &NodeName,
    writer: &mut FrameWriter,
    error: &BodyError,
) -> Result<Served, StreamError> {
    tracing::debug!(%peer, %error, "upstream failed");
    failed(writer, error).await
}

/// Reports an upstream failure with a frame, because a reset would overtake and discard earlier data.
async fn failed(writer: &mut FrameWriter, error: &BodyError) -> Result<Served, StreamError> {
    let reset = meshgate_http::reset_code(error).map(|code| [&[POD_RESET][..], &code.to_be_bytes()[..]].concat());
    let (content, word): (&[u8], _) = match error {
        error if error.downcast_ref().is_some_and(|Unsent(cause)| cause.is::<TlsFailure>()) => {
            (TLS_UNSENT, refusal_reason(StreamRefusal::TlsFailed))
        }
        error if error.is::<TlsFailure>() => (TLS_FAILED, refusal_reason(StreamRefusal::TlsFailed)),
        error if error.is::<Unsent>() => (UNSENT, "upstream_failed"),
        error if error.is::<InvalidResponse>() => (INVALID_RESPONSE, "upstream_failed"),
        error if error.is::<Revoked>() => (REVOKED, "revoked"),
        _ => (reset.as_deref().unwrap_or_default(), "upstream_failed"),
    };
    writer.queue(Kind::Failed, |buffer| buffer.extend_from_slice(content));
    writer.finish().await?;
    Ok(Served::Done(word))
}

/// Relays a response body. A revocation drops it at once, which ends the pod's request even if the sender is not reading.
async fn respond_until(revocation: Revocation, writer: &mut FrameWriter, body: Body) -> Result<Served, StreamError> {
    tokio::select! {
        biased;
        served = respond(writer, body) => served,
        // If the last frame is already queued, the sender does not read past it.
        () = revocation.0 => failed(writer, &Revoked.into()).await,
    }
}

async fn respond(writer: &mut FrameWriter, mut body: Body) -> Result<Served, StreamError> {
    while !body.is_end_stream() {
        match writer.next_of(&mut body).await? {
            Some(Ok(frame)) => writer.queue_body(frame),
            Some(Err(error)) => {
                tracing::debug!(%error, "upstream response body failed");
                return failed(writer, &error).await;
            }
            None => break,
        }
    }
    writer.queue_end();
    writer.finish().await?;
    Ok(Served::Done("ok"))
}
