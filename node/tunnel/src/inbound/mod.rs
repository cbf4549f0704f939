//! The receiving side: accepts streams from peers and connects them to this node's pods through [`InboundConnector`].

mod adopt;
mod deferred;
mod flow;
mod opening;
mod relay;
mod resume;
pub(crate) mod server;
pub(crate) mod tcp_server;
mod upgrade_body;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Response;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::Transport;
use meshgate_http::relay::{Interim, Interruption, Upgraded};
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::memory::buffers::OpenStream;
use meshgate_runtime::shares::{Owner, Shares};
use meshgate_runtime::timer::{CoarseTimer, Deadline, within};
use quinn::{Connection, RecvStream, SendStream};
use tokio_util::sync::CancellationToken;

use crate::inbound::deferred::DeferredRequest;
use crate::inbound::flow::AdmittedFlow;
use crate::inbound::opening::{Opened, OpenedRequest, Opening, opening};
use crate::inbound::relay::{Admission, CUT, InboundRelay, RelayKind};
use crate::inbound::resume::Resuming;
use crate::inbound::upgrade_body::UpgradeBody;
use crate::metrics::{TunnelMetrics, refusal_reason};
use crate::principals::VerifiedPrincipals;
use crate::protocol::codec;
use crate::protocol::flow::Flows;
use crate::protocol::frame::{
    ABANDONED, ACCESS_REVOKED, FrameReader, FrameWriter, FramedBody, INVALID_RESPONSE, Kind, MALFORMED, POD_RESET,
    REVOKED, StreamError, TIMED_OUT, TLS_FAILED, TLS_UNSENT, UNSENT, UPSTREAM_FAILED,
};
use crate::protocol::options::{Framing, StreamOptions};
use crate::shared::Shared;
use crate::socket::backlog::Backlog;
use crate::socket::window::Window;
use crate::{
    Admitted, Connected, ConnectionName, InboundConnector, InvalidResponse, PodConnection, Revocation, Revoked,
    StreamHeader, StreamPrincipal, StreamRefusal, TlsFailure, Tunnel, Unsent, call,
};

/// Timeout for reading the opening frames of a stream.
const OPENING_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for connecting to a pod, including any wait for a newer snapshot. It is below the sender's accept timeout.
const POD_CONNECT_TIMEOUT: Duration = Duration::from_millis(4500);
/// How long the timer sleeps while no stream needs it.
const IDLE_SLEEP: Duration = Duration::from_secs(3600);
/// A client pod may hold this many times the inbound streams that are free.
const CLIENT_POD_RATIO: usize = 4;
/// The same for all pods of a workload.
const CLIENT_WORKLOAD_RATIO: usize = 8;
/// The same for the streams to a workload. It is the highest, so that one client leaves room for that workload's others.
const SERVER_WORKLOAD_RATIO: usize = 16;

/// What became of a stream.
enum Served {
    /// It has ended, with this metric label.
    Done(&'static str),
    /// It goes on as a relay.
    Relay(Box<InboundRelay>),
    /// It goes on as a UDP flow.
    Flow(Box<AdmittedFlow>),
    /// It goes on as a resumable request.
    Deferred(Box<DeferredRequest>),
    /// It takes the place of an earlier stream.
    Resume(Box<Resuming>),
}

impl Served {
    /// `None` unless the stream goes on in a task of its own.
    fn admission(&mut self) -> Option<&mut Admission> {
        match self {
            Served::Relay(relay) => Some(&mut relay.admission),
            Served::Flow(flow) => Some(&mut flow.admission),
            Served::Deferred(request) => Some(&mut request.admission),
            Served::Done(_) | Served::Resume(_) => None,
        }
    }
}

/// The connection on which an inbound stream arrived.
pub(super) struct InboundConnection {
    pub peer: NodeName,
    pub connection: Connection,
    pub name: ConnectionName,
    pub backlog: Arc<Backlog>,
    pub window: Window,
    pub flows: Flows,
    pub principals: VerifiedPrincipals,
}

/// Serves inbound streams.
pub(super) struct StreamServer {
    pub host: Arc<dyn InboundConnector>,
    pub drain: Drain,
    pub handover: Handover,
    pub metrics: TunnelMetrics,
    tunnel: Tunnel,
    permits: Arc<Shares>,
    timer: CoarseTimer,
}

impl StreamServer {
    pub(super) fn new(host: Arc<dyn InboundConnector>, drain: Drain, handover: Handover, shared: &Arc<Shared>) -> Self {
        let (metrics, permits) = (shared.metrics.clone(), Arc::clone(&shared.inbound_permits));
        let tunnel = Tunnel { shared: Arc::clone(shared) };
        StreamServer { host, drain, handover, metrics, tunnel, permits, timer: CoarseTimer::default() }
    }

    /// Drives the timer of the streams. Never returns.
    pub(super) async fn keep_time(&self) {
        loop {
            self.timer.due(IDLE_SLEEP).await;
            self.timer.tick();
        }
    }

    /// Serves one stream to its end.
    pub(super) async fn serve(self: Arc<Self>, origin: Arc<InboundConnection>, send: SendStream, receive: RecvStream) {
        let (stream, stopped) = (send.id().index(), send.stopped());
        let mut writer = FrameWriter::new(send, &origin.backlog, ABANDONED);
        let reader = FrameReader::new(receive);
        let gone = async {
            // `Ok(None)` means that the sender received everything. The other direction may still be in use.
            if let Ok(None) = stopped.await {
                std::future::pending::<()>().await;
            }
        };
        let mut gone = pin!(gone);
        let result = tokio::select! {
            biased;
            result = self.exchange(&origin, &mut writer, reader) => result,
            // The sender cancelled. Drop everything, including the upstream connection.
            () = &mut gone => return self.metrics.hosted("client_gone"),
        };
        let InboundConnection { peer, name: connection, .. } = &*origin;
        match result {
            Ok(Served::Done(word)) => self.metrics.hosted(word),
            Ok(Served::Relay(relay)) => relay.spawn(writer, self.tunnel.clone()),
            Ok(Served::Flow(flow)) => flow.spawn(&origin, writer, self.tunnel.clone()),
            Ok(Served::Deferred(request)) => request.spawn(Arc::clone(&self), Arc::clone(&origin), writer),
            Ok(Served::Resume(resuming)) => resuming.hand_on(&origin, writer),
            Err(StreamError::Malformed(error)) => {
                tracing::debug!(%peer, %connection, stream, %error, "stream refused");
                writer.reset(MALFORMED);
                self.metrics.hosted("malformed");
            }
            Err(error) => {
                tracing::debug!(%peer, %connection, stream, %error, "inbound stream failed");
                self.metrics.hosted("broken");
            }
        }
    }

    async fn exchange(
        &self,
        origin: &InboundConnection,
        writer: &mut FrameWriter,
        mut reader: FrameReader,
    ) -> Result<Served, StreamError> {
        let Some(opening) = within(OPENING_TIMEOUT, opening(&mut reader)).await else {
            writer.reset(TIMED_OUT);
            return Ok(Served::Done("too_late"));
        };
        let (header, speaker, opened) = match opening? {
            Opening::Stream(header, speaker, opened) => (header, speaker, opened),
            Opening::Proof(content) => return self.verify_proof(origin, content, writer).await,
            // A call takes no permit, so that rate limits keep working on a peer that is full of requests.
            Opening::Call(content) => {
                return Box::pin(call::serve(&*self.host, &origin.peer, content, writer)).await.map(Served::Done);
            }
            Opening::Resume(request) => return Box::pin(self.resume(origin, request, writer, reader)).await,
            Opening::Presence => return Box::pin(self.tell_presence(origin, writer)).await,
        };
        let Some((speaker, ended)) = origin.principals.principal(speaker) else {
            self.metrics.heard("not_shown", 1);
            return refuse(writer, StreamRefusal::Denied).await;
        };
        let header = StreamHeader { speaker, ..header };
        let share = self.permits.take(1, 0, || owners(&*self.host, &header));
        if share.is_none() || meshgate_runtime::memory::is_shedding() {
            return refuse(writer, StreamRefusal::Overloaded).await;
        }
        let open = OpenStream::count();
        let stream = self.stream(origin, header, opened, (&mut *writer, reader));
        let mut served = until(ended.as_ref(), pin!(stream)).await;
        if let Some(Ok(Served::Deferred(request))) = &mut served {
            request.expired.clone_from(&ended);
        }
        if let Some(admission) = served.as_mut().and_then(|served| served.as_mut().ok()?.admission()) {
            admission.share = share;
            admission.open = Some(open);
            admission.interruptions.on(ended, Interruption::Denied);
        }
        served.unwrap_or_else(|| Ok(reset_revoked(writer)))
    }

    /// Verifies a workload identity proof, and accepts or refuses it.
    async fn verify_proof(
        &self,
        origin: &InboundConnection,
        content: Bytes,
        writer: &mut FrameWriter,
    ) -> Result<Served, StreamError> {
        if let Some(reason) = origin.principals.verify(&origin.connection, content)? {
            self.metrics.heard(reason, 1);
            return refuse(writer, StreamRefusal::Denied).await;
        }
        self.metrics.heard("ok", 1);
        writer.queue(Kind::Accepted, |_| {});
        writer.finish().await?;
        Ok(Served::Done("identity"))
    }

    async fn stream(
        &self,
        origin: &InboundConnection,
        header: StreamHeader,
        opened: Opened,
        (writer, reader): (&mut FrameWriter, FrameReader),
    ) -> Result<Served, StreamError> {
        let peer = &origin.peer;
        let request = match opened {
            Opened::Request(request) => request,
            // Boxed, so that these large futures do not enlarge the future of every request.
            Opened::Connection(offer) => {
                return Box::pin(self.connection(origin, header, offer, writer, reader)).await;
            }
            Opened::Deferred(offer) => {
                return Box::pin(self.accept_deferred(origin, header, offer, writer, reader)).await;
            }
            Opened::Flow(offer) => return Box::pin(self.flow(origin, header, offer, writer, reader)).await,
        };
        let Admitted { pod, ended, held } = match self.connect(self.host.connect(peer, header)).await {
            Ok(admitted) => admitted,
            Err(refusal) => return refuse(writer, refusal).await,
        };
        let answer = self.serve_request(peer, pod, request, (&mut *writer, reader));
        let mut served = until(ended.as_ref(), pin!(answer)).await;
        if let Some(Ok(Served::Relay(relay))) = &mut served {
            relay.admission.held = held;
            relay.admission.interruptions.on(ended, Interruption::ClientLeft);
        }
        served.unwrap_or_else(|| Ok(reset_revoked(writer)))
    }

    /// Forwards a request to the pod and relays the response.
    async fn serve_request(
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
        writer.queue(Kind::Accepted, |buffer| StreamOptions::from(framing).write(buffer));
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
            Err(error) => {
                tracing::debug!(%peer, %error, "upstream failed");
                return failed(writer, &error).await;
            }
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
        let end = response.is_end_stream();
        writer.queue(Kind::Head, |buffer| codec::encode_response(&response, end, buffer));
        if let Some(revocation) = response.extensions_mut().remove() {
            return Box::pin(respond_until(revocation, writer, response.into_body())).await;
        }
        respond(writer, response.into_body()).await
    }

    /// Opens a TCP connection to the pod.
    async fn connection(
        &self,
        origin: &InboundConnection,
        header: StreamHeader,
        offer: StreamOptions,
        writer: &mut FrameWriter,
        reader: FrameReader,
    ) -> Result<Served, StreamError> {
        let Admitted { pod, ended, held } =
            match self.connect(self.host.connect_tcp(&origin.peer, header.clone())).await {
                Ok(admitted) => admitted,
                Err(refusal) => return refuse(writer, refusal).await,
            };
        let is_protected = self.host.is_enrolled(header.endpoint.ip());
        let registered =
            offer.resumable.and_then(|offer| self.register(origin, offer, header, Transport::Tcp)).map(Box::new);
        let agreed = StreamOptions::new(offer.framing(), registered.as_ref().map(|it| it.ours));
        writer.set_drop_code(UPSTREAM_FAILED);
        writer.queue(Kind::Accepted, |buffer| agreed.write(buffer));
        writer.flush().await?;
        let kind = match registered {
            Some(registered) => {
                let window = origin.window.bytes();
                RelayKind::Resumable { pod, registered, connection: origin.connection.clone(), window, is_protected }
            }
            None => RelayKind::Connection(pod, offer.framing()),
        };
        Ok(Served::Relay(Box::new(InboundRelay { admission: Admission::new(held, ended), reader, kind })))
    }

    /// Opens a UDP flow to the pod.
    async fn flow(
        &self,
        origin: &InboundConnection,
        header: StreamHeader,
        offer: StreamOptions,
        writer: &mut FrameWriter,
        reader: FrameReader,
    ) -> Result<Served, StreamError> {
        let Admitted { pod, ended, held } =
            match self.connect(self.host.connect_flow(&origin.peer, header.clone())).await {
                Ok(admitted) => admitted,
                Err(refusal) => return refuse(writer, refusal).await,
            };
        let admission = Admission::new(held, ended);
        let registered = offer.resumable.and_then(|offer| self.register(origin, offer, header, Transport::Udp));
        Ok(Served::Flow(Box::new(AdmittedFlow { admission, pod, reader, framing: offer.framing(), registered })))
    }

    async fn connect<T>(&self, connected: Connected<T>) -> Result<Admitted<T>, StreamRefusal> {
        // A replaced process still reaches the pods, and a sender may have no connection to its successor yet.
        if self.drain.phase() >= Phase::Draining && self.handover.is_active() {
            return Err(StreamRefusal::Draining);
        }
        within(POD_CONNECT_TIMEOUT, connected).await.unwrap_or(Err(StreamRefusal::NotHere))
    }
}

/// Who is charged for a stream. The clients of Gateways have no identity, so only their server is.
fn owners(host: &dyn InboundConnector, header: &StreamHeader) -> Vec<Owner> {
    let workload = |address, ratio| match host.account_at(address) {
        Some(account) => Owner::new(account, ratio),
        None => Owner::new(address, ratio),
    };
    let server = workload(header.endpoint.ip(), SERVER_WORKLOAD_RATIO);
    let client = match &header.speaker {
        StreamPrincipal::Node => return vec![server],
        StreamPrincipal::Pod(account) => Owner::new(account, CLIENT_WORKLOAD_RATIO),
        StreamPrincipal::Unsaid => workload(header.client.ip(), CLIENT_WORKLOAD_RATIO),
    };
    vec![server, client, Owner::new(header.client.ip(), CLIENT_POD_RATIO)]
}

/// Runs `serving` to completion, or returns `None` if `ended` is cancelled first. The future is passed by reference
/// because it is large, and passing it by value would store it three times.
async fn until<T>(ended: Option<&CancellationToken>, serving: Pin<&mut impl Future<Output = T>>) -> Option<T> {
    match ended {
        Some(ended) => ended.run_until_cancelled(serving).await,
        None => Some(serving.await),
    }
}

/// Resets a stream whose identity expired or whose access was revoked.
fn reset_revoked(writer: &mut FrameWriter) -> Served {
    writer.reset(ACCESS_REVOKED);
    Served::Done(CUT)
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

async fn refuse(writer: &mut FrameWriter, refusal: StreamRefusal) -> Result<Served, StreamError> {
    let content = codec::encode_refusal(refusal);
    writer.queue(Kind::Refused, |buffer| buffer.extend_from_slice(&content));
    writer.finish().await?;
    Ok(Served::Done(refusal_reason(refusal)))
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
