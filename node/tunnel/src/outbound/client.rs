//! The sender's side of HTTP: one stream for each request, which stays replayable until the peer accepts it.

mod encoded;

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Response, StatusCode, header, request};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use meshgate_http::relay::{Interim, MAX_INTERIM, Upgraded};
use meshgate_http::replay::AttemptBody;
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::coop;
use tokio::task::AbortHandle;

use crate::outbound::remote::IsPodGone;
use crate::outbound::request_stream::{FixedConnection, RequestStream};
use crate::pool::class::Class;
use crate::pool::peers::Slot;
use crate::protocol::byte_stream::ByteStream;
use crate::protocol::codec;
use crate::protocol::frame::{
    ABANDONED, CLIENT_GONE, FrameReader, FrameWriter, FramedBody, Incoming, Kind, MALFORMED, StreamError, TIMED_OUT,
};
use crate::protocol::options::{Framing, StreamOptions};
use crate::{RequestFailure, StreamHeader, StreamRefusal, Tunnel, TunnelFailure, TunnelFailureKind};

impl Tunnel {
    /// Sends a request to the endpoint on `node`.
    ///
    /// The head and as much of `body` as can be buffered for replay are sent at once. The rest follows when the
    /// receiver has accepted, and a failure before then may be retried. Dropping the future or the response body resets
    /// the stream, and the receiver drops its upstream connection.
    pub async fn http(
        &self,
        node: &NodeName,
        header: StreamHeader,
        head: &request::Parts,
        body: AttemptBody,
    ) -> Result<Response<Body>, TunnelFailure> {
        self.request(node, header, head, body, None).await.map_err(|failed| failed.failure)
    }

    /// Like [`Tunnel::http`], with the code of a reset.
    ///
    /// With `is_pod_gone`, the exchange outlives its QUIC connection if both peers
    /// [resume streams](Tunnel::set_resume_timeout). That costs a round trip before the request is sent.
    /// An exchange without a connection stops waiting once `is_pod_gone` returns true.
    pub async fn request(
        &self,
        node: &NodeName,
        header: StreamHeader,
        head: &request::Parts,
        body: AttemptBody,
        is_pod_gone: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    ) -> Result<Response<Body>, RequestFailure> {
        let result = self.exchange(node, header, head, body, is_pod_gone.map(Arc::from)).await;
        result.inspect_err(|failed| self.shared.metrics.failed(node, &failed.failure.kind))
    }

    async fn exchange(
        &self,
        node: &NodeName,
        header: StreamHeader,
        head: &request::Parts,
        mut body: AttemptBody,
        resumes_until: Option<IsPodGone>,
    ) -> Result<Response<Body>, RequestFailure> {
        let opened = match resumes_until {
            None => self.open(node, Class::Http, Some(&header)).await.map(RequestStream::from),
            Some(is_pod_gone) => Box::pin(self.open_resumable(node, &header, is_pod_gone)).await,
        };
        let RequestStream { send, receive, connection } =
            opened.map_err(|kind| TunnelFailure { kind, accepted: false })?;
        let mut writer = FrameWriter::on(send, CLIENT_GONE);
        let mut reader = FrameReader::on(receive);
        let ended = body.is_end_stream();
        let interim = body.take_interim();
        // An upgraded request continues after its head, so the stream must stay open.
        let upgrades = head.headers.contains_key(header::UPGRADE);
        if let Some(FixedConnection { speaker, .. }) = &connection {
            writer.queue_opening(Kind::Open, &header, *speaker, if upgrades { Framing::Framed } else { Framing::Raw });
        }
        writer.queue(Kind::Head, |buffer| {
            let changed = connection.as_ref().and_then(|it| it.head_for_old_receiver(head, &header, interim.as_ref()));
            codec::encode_request(changed.as_deref().unwrap_or(head), ended, interim.is_some(), buffer);
        });
        let mut upload = Upload { writer, ended, upgrades, has_body: !ended };
        if ended && !upgrades {
            upload.writer.queue_end();
        }
        let login = header.connection.is_some_and(|connection| connection.login);
        let gives_up = self.gives_up(node, connection.as_ref(), &head.method);
        let framing = accepted(gives_up, &mut upload, &mut reader, &mut body, login).await?.framing();
        let slot = connection.map(|connection| connection.slot);
        let responded = if upgrades {
            Box::pin(upgrade_response(reader, slot, framing, (upload, body), interim.as_ref())).await
        } else {
            let upload = upload.spawn(body);
            if upload.is_some() {
                // Let the upload task poll the body first: after the response head it is too late for a 100.
                coop::yield_once().await;
            }
            respond(reader, slot, upload, interim.as_ref()).await
        };
        responded.map_err(|error| {
            let reset_code = if let StreamError::UpstreamReset(code) = error { Some(code) } else { None };
            RequestFailure { failure: failure_after_acceptance(error), reset_code }
        })
    }
}

fn failure_after_acceptance(error: StreamError) -> TunnelFailure {
    match error {
        // The receiver withdraws its acceptance.
        StreamError::UpstreamUnsent(refusal) => {
            TunnelFailure { kind: TunnelFailureKind::Refused(refusal), accepted: false }
        }
        StreamError::UpstreamTls => TunnelFailure { kind: TunnelFailureKind::PodTls, accepted: true },
        StreamError::UpstreamBroke { heard } => {
            TunnelFailure { kind: TunnelFailureKind::Pod { heard }, accepted: true }
        }
        StreamError::UpstreamReset(_) => {
            TunnelFailure { kind: TunnelFailureKind::Pod { heard: false }, accepted: true }
        }
        StreamError::Revoked(_) => TunnelFailure { kind: TunnelFailureKind::Revoked, accepted: true },
        error => TunnelFailure { kind: TunnelFailureKind::Broken(error.to_string()), accepted: true },
    }
}

/// The sending half of a request.
struct Upload {
    writer: FrameWriter,
    ended: bool,
    /// The request asks for an upgrade, so the stream stays open after the request.
    upgrades: bool,
    has_body: bool,
}

enum PumpError {
    Stream(StreamError),
    Client(BodyError),
}

impl Upload {
    /// Sends the queued frames and as much of `body` as its replay buffer holds. Cancel-safe: a frame taken from the
    /// body is queued before the next await.
    async fn pump(&mut self, body: &mut AttemptBody) -> Result<(), PumpError> {
        loop {
            if self.ended && self.upgrades {
                return self.writer.flush().await.map_err(PumpError::Stream);
            }
            if self.ended {
                return self.writer.finish().await.map_err(PumpError::Stream);
            }
            if !body.has_room() {
                return self.writer.flush().await.map_err(PumpError::Stream);
            }
            let next = self.writer.next_of(body).await.map_err(PumpError::Stream)?;
            self.take(next).map_err(PumpError::Client)?;
        }
    }

    /// Sends the rest of `body` and leaves the stream open. Cancel-safe.
    async fn send_rest(&mut self, body: &mut AttemptBody) -> Result<(), PumpError> {
        while !self.ended {
            let next = self.writer.next_of(body).await.map_err(PumpError::Stream)?;
            self.take(next).map_err(PumpError::Client)?;
        }
        self.writer.flush().await.map_err(PumpError::Stream)
    }

    fn take(&mut self, frame: Option<Result<Frame<Bytes>, BodyError>>) -> Result<(), BodyError> {
        match frame {
            Some(Ok(frame)) => self.writer.queue_body(frame),
            Some(Err(error)) => return Err(error),
            None => {
                self.ended = true;
                self.writer.queue_end();
            }
        }
        Ok(())
    }

    /// Spawns a task that sends the rest of the body while the response is read. Dropping the handle aborts it.
    fn spawn<B>(mut self, mut rest: B) -> Option<AbortOnDrop>
    where
        B: http_body::Body<Data = Bytes, Error = BodyError> + Send + Unpin + 'static,
    {
        if self.writer.is_done() {
            return None;
        }
        let task = async move {
            while !self.ended {
                let next = self.writer.next_of(&mut rest).await;
                if next.is_err() || next.is_ok_and(|next| self.take(next).is_err()) {
                    // The receiver stopped reading, or the client is gone. Dropping the writer resets the stream.
                    return;
                }
            }
            let _ = self.writer.finish().await;
        };
        Some(AbortOnDrop(tokio::spawn(task).abort_handle()))
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Uploads until the receiver accepts or refuses the stream. Anything but acceptance is an error.
async fn accepted(
    gives_up: impl Future<Output = TunnelFailureKind>,
    upload: &mut Upload,
    reader: &mut FrameReader,
    body: &mut AttemptBody,
    login: bool,
) -> Result<StreamOptions, TunnelFailure> {
    let fail = |kind| TunnelFailure { kind, accepted: false };
    let mut pump = pin!(upload.pump(body));
    let mut answer = pin!(reader.next());
    let mut gives_up = pin!(gives_up);
    let mut pumping = true;
    let answer = loop {
        tokio::select! {
            biased;
            answer = &mut answer => match answer {
                Err(StreamError::Reset(MALFORMED)) if login => {
                    return Err(fail(TunnelFailureKind::Unreachable("its version cannot keep a login private".into())));
                }
                answer => break answer.map_err(failure_before_reply)?,
            },
            pumped = &mut pump, if pumping => match pumped {
                Ok(()) => pumping = false,
                Err(PumpError::Client(error)) => return Err(fail(TunnelFailureKind::Client(error.to_string()))),
                // A receiver that refuses or fails stops reading. Its reply says which it was.
                Err(PumpError::Stream(StreamError::Reset(_))) => pumping = false,
                Err(PumpError::Stream(error)) => return Err(failure_before_reply(error)),
            },
            kind = &mut gives_up => return Err(fail(kind)),
        }
    };
    match answer {
        Incoming::Frame(Kind::Accepted, content) => Ok(StreamOptions::read(&content)),
        Incoming::Frame(Kind::Refused, content) => match codec::decode_refusal(content) {
            Ok(refusal) => Err(fail(TunnelFailureKind::Refused(refusal))),
            Err(error) => Err(fail(TunnelFailureKind::Broken(error.to_string()))),
        },
        _ => Err(fail(TunnelFailureKind::Broken("unexpected reply to the stream header".into()))),
    }
}

/// Maps a stream error before the receiver's reply to a failure. A reset overtakes earlier data, so the reset code has
/// to say whether the receiver had accepted.
pub(crate) fn failure_before_reply(error: StreamError) -> TunnelFailure {
    let accepted = matches!(error, StreamError::UpstreamFailed);
    let kind = match error {
        StreamError::Reset(ABANDONED | TIMED_OUT) => TunnelFailureKind::Refused(StreamRefusal::Overloaded),
        error => TunnelFailureKind::Broken(error.to_string()),
    };
    TunnelFailure { kind, accepted }
}

/// Waits for the response head. The returned body reads the rest of the stream.
async fn respond(
    mut reader: FrameReader,
    slot: Option<Slot>,
    upload: Option<AbortOnDrop>,
    interim: Option<&Interim>,
) -> Result<Response<Body>, StreamError> {
    let (response, end) = head(&mut reader, interim).await?;
    rest(reader, response, end, (slot, upload)).await
}

/// Waits for the response to an upgrade request. After a 101 the stream carries only bytes.
async fn upgrade_response(
    mut reader: FrameReader,
    slot: Option<Slot>,
    framing: Framing,
    (mut upload, mut body): (Upload, AttemptBody),
    interim: Option<&Interim>,
) -> Result<Response<Body>, StreamError> {
    let (mut response, end) = {
        let mut head = pin!(head(&mut reader, interim));
        tokio::select! {
            biased;
            sent = upload.send_rest(&mut body) => match sent {
                Err(PumpError::Client(_)) => return Err(StreamError::ClientGone),
                // A receiver that stopped reading may still have responded.
                Ok(()) | Err(PumpError::Stream(_)) => head.await?,
            },
            head = &mut head => head?,
        }
    };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS && !end {
        upload.send_rest(&mut body).await.map_err(|error| match error {
            PumpError::Stream(error) => error,
            PumpError::Client(_) => StreamError::ClientGone,
        })?;
        response.extensions_mut().insert(Upgraded::from_end(ByteStream::new(upload.writer, reader, framing, slot)));
        return Ok(response.map(|()| meshgate_http::replay::empty()));
    }
    if !upload.has_body {
        upload.writer.queue_end();
    }
    if upload.ended {
        // The receiver has already responded, so it does not matter if it stopped reading.
        let _ = upload.writer.finish().await;
    }
    rest(reader, response, end, (slot, upload.spawn(body))).await
}

/// Reads the final response head, and passes 1xx responses to `interim`.
async fn head(reader: &mut FrameReader, interim: Option<&Interim>) -> Result<(Response<()>, bool), StreamError> {
    decode_head(after_interim(reader, interim).await?)
}

fn decode_head(frame: Incoming) -> Result<(Response<()>, bool), StreamError> {
    let Incoming::Frame(Kind::Head, content) = frame else { return Err(codec::Malformed("no response head").into()) };
    Ok(codec::decode_response(content)?)
}

/// Passes 1xx responses to `interim`, and returns the frame that follows them.
async fn after_interim(reader: &mut FrameReader, interim: Option<&Interim>) -> Result<Incoming, StreamError> {
    for _ in 0..=MAX_INTERIM {
        match reader.next().await? {
            Incoming::Frame(Kind::Interim, content) => {
                let (parts, ()) = codec::decode_response(content)?.0.into_parts();
                if let Some(interim) = interim {
                    interim.put(parts.status, parts.headers);
                }
            }
            frame => return Ok(frame),
        }
    }
    Err(codec::Malformed("too many interim responses").into())
}

async fn rest<T: Send + Unpin + 'static>(
    mut reader: FrameReader,
    response: Response<()>,
    end: bool,
    held: T,
) -> Result<Response<Body>, StreamError> {
    if end {
        // The `End` frame follows at once. Reading it lets the stream close without a reset.
        reader.next_body().await?;
        drop(held);
        return Ok(response.map(|()| meshgate_http::replay::empty()));
    }
    Ok(response.map(|()| FramedBody::new(reader, held).boxed_unsync()))
}
