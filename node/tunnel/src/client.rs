//! The sender's side: one stream a request, kept until it is accepted.
//!
//! A stream's reads and writes run on the caller's runtime: quinn's streams need none of their
//! own. The connection behind them is driven by the runner's.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Response, StatusCode, header, request};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt as _;
use meshgate_http::relay::{Interim, MAX_INTERIM, Upgraded};
use meshgate_http::replay::Attempt;
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::coop;
use meshgate_runtime::timer::within;
use quinn::{RecvStream, SendStream};
use tokio::sync::mpsc::error::TrySendError;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::class::Class;
use super::endpoint::CONNECT_LIMIT;
use super::frame::{CLIENT_GONE, FrameReader, FrameWriter, GIVEN_UP, Incoming, Kind, Rest, StreamError, TOO_LATE};
use super::peers::{Peer, Slot};
use super::raw::Raw;
use super::shared::Dial;
use super::{Refusal, StreamHeader, StreamName, Tunnel, TunnelFailure, TunnelFailureKind, codec};

/// How long a request waits for a place on full connections.
const OPEN_LIMIT: Duration = Duration::from_secs(1);
/// Attempts to open a stream, each on another connection: those that close, and those that come while it waits.
const OPEN_ATTEMPTS: usize = 8;

impl Tunnel {
    /// Sends a request to the endpoint on `node`.
    ///
    /// The head and what `body` can keep go at once; the rest once the host has accepted. On a
    /// failure before that, another attempt may be made. Dropping the future or the response's
    /// body resets the stream, and the host drops its upstream.
    pub async fn http(
        &self,
        node: &NodeName,
        header: StreamHeader,
        head: &request::Parts,
        body: Attempt,
    ) -> Result<Response<Body>, TunnelFailure> {
        let result = self.exchange(node, header, head, body).await;
        if let Err(failure) = &result {
            self.shared.metrics.failed(&failure.kind);
        }
        result
    }

    async fn exchange(
        &self,
        node: &NodeName,
        header: StreamHeader,
        head: &request::Parts,
        mut body: Attempt,
    ) -> Result<Response<Body>, TunnelFailure> {
        let opened = self.open(node, Class::Http, &header).await;
        let (slot, speaker, send, receive) = opened.map_err(|kind| TunnelFailure { kind, accepted: false })?;
        let mut writer = FrameWriter::new(send, CLIENT_GONE);
        let mut reader = FrameReader::new(receive);
        let ended = body.is_end_stream();
        let interim = body.take_interim();
        // What is upgraded may go on behind the head, so that the stream stays open.
        let upgrades = ended && head.headers.contains_key(header::UPGRADE);
        writer.queue_opening(Kind::Open, &header, speaker);
        writer.queue(Kind::Head, |buffer| codec::encode_request(head, ended, interim.is_some(), buffer));
        let mut upload = Upload { writer, ended, upgrades };
        if ended && !upgrades {
            upload.writer.queue_end();
        }
        accepted(self.shared.gives_up(slot.link()), &mut upload, &mut reader, &mut body).await?;
        let responded = if upgrades {
            Box::pin(switched(reader, slot, upload.writer, interim.as_ref())).await
        } else {
            let upload = upload.spawn(body);
            if upload.is_some() {
                // It asks for the body first: behind an answer's head it is too late for a 100.
                coop::wait().await;
            }
            respond(reader, slot, upload, interim.as_ref()).await
        };
        responded.map_err(|error| match error {
            // It takes back what it had accepted.
            StreamError::UpstreamUnsent => {
                TunnelFailure { kind: TunnelFailureKind::Refused(Refusal::NotHere), accepted: false }
            }
            StreamError::UpstreamBroke { heard } => {
                TunnelFailure { kind: TunnelFailureKind::Pod { heard }, accepted: true }
            }
            StreamError::Revoked(_) => TunnelFailure { kind: TunnelFailureKind::Revoked, accepted: true },
            error => TunnelFailure { kind: TunnelFailureKind::Broken(error.to_string()), accepted: true },
        })
    }

    /// A stream on a connection that is heard from, and the number of who speaks there.
    pub(super) async fn open(
        &self,
        node: &NodeName,
        class: Class,
        header: &StreamHeader,
    ) -> Result<(Slot, u32, SendStream, RecvStream), TunnelFailureKind> {
        let unreachable = |reason: &str| TunnelFailureKind::Unreachable(reason.to_owned());
        let started = Instant::now();
        let peer = self.peer(node).await.ok_or_else(|| unreachable("not a known peer"))?;
        for _ in 0..OPEN_ATTEMPTS {
            let links = peer.connections(class);
            let slot = match peer.slot(class) {
                Some(slot) => slot,
                None => {
                    self.connected(&peer, class).await?;
                    continue;
                }
            };
            if peer.wants_more(class) {
                let _ = self.shared.dial.try_send(Dial(peer.clone()));
            }
            let speaker = self.shared.number(slot.link(), &header.speaker).await?;
            let opened = tokio::select! {
                biased;
                opened = within(OPEN_LIMIT, slot.link().connection.open_bi()) => opened,
                // There is room on the new one, and perhaps none here for as long as others' streams last.
                () = peer.grows_beyond(class, links) => continue,
            };
            match opened {
                Some(Ok((send, receive))) => {
                    if let Some(carriage) = &header.carriage {
                        carriage.tell(StreamName { connection: slot.link().name, number: send.id().index() });
                    }
                    self.shared.metrics.streams_opened.inc();
                    self.shared.metrics.stream_open_wait.observe(started.elapsed().as_secs_f64());
                    return Ok((slot, speaker, send, receive));
                }
                Some(Err(_)) => slot.link().close(),
                None => return Err(TunnelFailureKind::Refused(Refusal::Overloaded)),
            }
        }
        Err(unreachable("its connections close as soon as they open"))
    }

    /// The peer; waits for the runner if the directory has only just named it.
    pub(super) async fn peer(&self, node: &NodeName) -> Option<Arc<Peer>> {
        if let Some(peer) = self.shared.peers.get(node) {
            return Some(peer);
        }
        let mut replaced = self.shared.peers.replaced();
        if !self.shared.directory.borrow().contains_key(node) {
            return None;
        }
        // It may have come since.
        if self.shared.peers.get(node).is_none() {
            let _ = timeout(CONNECT_LIMIT, replaced.changed()).await;
        }
        self.shared.peers.get(node)
    }

    /// Waits until the runner has dialled.
    pub(super) async fn connected(&self, peer: &Arc<Peer>, class: Class) -> Result<(), TunnelFailureKind> {
        let mut dialled = peer.dialled.subscribe();
        if peer.takes(class) {
            return Ok(());
        }
        if let Some(error) = peer.unreachable() {
            return Err(TunnelFailureKind::Unreachable(error));
        }
        // A full queue means that the runner is about to look at all peers anyway.
        if let Err(TrySendError::Closed(_)) = self.shared.dial.try_send(Dial(peer.clone())) {
            return Err(TunnelFailureKind::Unreachable("the tunnel is closed".into()));
        }
        let reached = async {
            // The sender lives in `peer`. One way may fail before the other is tried.
            while dialled.changed().await.is_ok() && !peer.takes(class) && peer.unreachable().is_none() {
                // That dial may have been for another class.
                let _ = self.shared.dial.try_send(Dial(peer.clone()));
            }
        };
        match timeout(CONNECT_LIMIT, reached).await {
            Ok(()) if peer.takes(class) => Ok(()),
            Ok(()) => Err(TunnelFailureKind::Unreachable(peer.unreachable().unwrap_or_default())),
            Err(_) => Err(TunnelFailureKind::Unreachable(format!("no connection within {CONNECT_LIMIT:?}"))),
        }
    }
}

/// The request on its way.
struct Upload {
    writer: FrameWriter,
    ended: bool,
    /// The stream stays open behind the head.
    upgrades: bool,
}

enum PumpError {
    Stream(StreamError),
    Client(BodyError),
}

impl Upload {
    /// Sends what is queued and what `body` can keep; returns when there is no more of either.
    /// May be cancelled: what was taken from the body is queued before anything is awaited.
    async fn pump(&mut self, body: &mut Attempt) -> Result<(), PumpError> {
        loop {
            if self.upgrades {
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

    /// Sends the rest beside the response. The task ends with the request, or by its handle.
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
                    // The host wants no more, or the client is gone: the drop resets the stream.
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

/// Sends until the host answers; an error unless it accepts.
async fn accepted(
    gives_up: impl Future<Output = TunnelFailureKind>,
    upload: &mut Upload,
    reader: &mut FrameReader,
    body: &mut Attempt,
) -> Result<(), TunnelFailure> {
    let fail = |kind| TunnelFailure { kind, accepted: false };
    let mut pump = pin!(upload.pump(body));
    let mut answer = pin!(reader.next());
    let mut gives_up = pin!(gives_up);
    let mut pumping = true;
    let answer = loop {
        tokio::select! {
            biased;
            answer = &mut answer => break answer.map_err(unanswered)?,
            pumped = &mut pump, if pumping => match pumped {
                Ok(()) => pumping = false,
                Err(PumpError::Client(error)) => return Err(fail(TunnelFailureKind::Client(error.to_string()))),
                // Who refuses or fails reads no more; the answer says which.
                Err(PumpError::Stream(StreamError::Reset(_))) => pumping = false,
                Err(PumpError::Stream(error)) => return Err(unanswered(error)),
            },
            kind = &mut gives_up => return Err(fail(kind)),
        }
    };
    match answer {
        Incoming::Frame(Kind::Accepted, _) => Ok(()),
        Incoming::Frame(Kind::Refused, content) => match codec::decode_refusal(content) {
            Ok(refusal) => Err(fail(TunnelFailureKind::Refused(refusal))),
            Err(error) => Err(fail(TunnelFailureKind::Broken(error.to_string()))),
        },
        _ => Err(fail(TunnelFailureKind::Broken("neither accepted nor refused".into()))),
    }
}

/// A reset overtakes what was written before it, so its code says whether the host had accepted.
pub(super) fn unanswered(error: StreamError) -> TunnelFailure {
    let accepted = matches!(error, StreamError::UpstreamFailed);
    let kind = match error {
        StreamError::Reset(GIVEN_UP | TOO_LATE) => TunnelFailureKind::Refused(Refusal::Overloaded),
        error => TunnelFailureKind::Broken(error.to_string()),
    };
    TunnelFailure { kind, accepted }
}

/// Waits for the response's head; the body goes on reading.
async fn respond(
    mut reader: FrameReader,
    slot: Slot,
    upload: Option<AbortOnDrop>,
    interim: Option<&Interim>,
) -> Result<Response<Body>, StreamError> {
    let (response, end) = head(&mut reader, interim).await?;
    rest(reader, response, end, (slot, upload)).await
}

/// Waits for the head of the response to a request for an upgrade. After a 101 the stream carries
/// bytes without frames.
async fn switched(
    mut reader: FrameReader,
    slot: Slot,
    mut writer: FrameWriter,
    interim: Option<&Interim>,
) -> Result<Response<Body>, StreamError> {
    let (mut response, end) = head(&mut reader, interim).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS && !end {
        response.extensions_mut().insert(Upgraded::new(Raw::new(writer, reader, slot)));
        return Ok(response.map(|()| meshgate_http::replay::empty()));
    }
    writer.queue_end();
    // Whoever reads no more has answered nevertheless.
    let _ = writer.finish().await;
    rest(reader, response, end, slot).await
}

/// The response's head; what comes before it goes to `interim`.
async fn head(reader: &mut FrameReader, interim: Option<&Interim>) -> Result<(Response<()>, bool), StreamError> {
    for _ in 0..=MAX_INTERIM {
        match reader.next().await? {
            Incoming::Frame(Kind::Head, content) => return Ok(codec::decode_response(content)?),
            Incoming::Frame(Kind::Interim, content) => {
                let (parts, ()) = codec::decode_response(content)?.0.into_parts();
                if let Some(interim) = interim {
                    interim.put(parts.status, parts.headers);
                }
            }
            _ => return Err(codec::Malformed("no response head").into()),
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
        // The end follows at once; reading it lets the stream go without a reset.
        reader.next_body().await?;
        drop(held);
        return Ok(response.map(|()| meshgate_http::replay::empty()));
    }
    Ok(response.map(|()| Rest::new(reader, held).boxed_unsync()))
}
