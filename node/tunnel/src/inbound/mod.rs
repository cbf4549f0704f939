//! The receiving side: accepts streams from peers and connects them to this node's pods through [`InboundConnector`].

mod adopt;
mod deferred;
mod flow;
mod opening;
mod relay;
mod request;
mod resume;
pub(crate) mod server;
pub(crate) mod tcp_server;
mod upgrade_body;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::Transport;
use meshgate_http::relay::Interruption;
use meshgate_identity::NodeName;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use meshgate_runtime::memory::buffers::OpenStream;
use meshgate_runtime::shares::{Owner, Shares};
use meshgate_runtime::timer::{CoarseTimer, within};
use quinn::{Connection, RecvStream, SendStream};
use tokio_util::sync::CancellationToken;

use crate::inbound::deferred::DeferredRequest;
use crate::inbound::flow::AdmittedFlow;
use crate::inbound::opening::{InboundRequest, Opened, Opening, opening};
use crate::inbound::relay::{Admission, CUT, InboundRelay, RelayKind};
use crate::inbound::resume::Resuming;
use crate::metrics::{TunnelMetrics, refusal_reason};
use crate::principals::VerifiedPrincipals;
use crate::protocol::codec;
use crate::protocol::flow::Flows;
use crate::protocol::frame::{
    ABANDONED, ACCESS_REVOKED, FrameReader, FrameWriter, Kind, MALFORMED, StreamError, TIMED_OUT, UPSTREAM_FAILED,
};
use crate::protocol::options::StreamOptions;
use crate::shared::Shared;
use crate::socket::backlog::Backlog;
use crate::socket::window::Window;
use crate::{
    Admitted, Connected, ConnectionName, InboundConnector, StreamHeader, StreamPrincipal, StreamRefusal, Tunnel, call,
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
        let Some(opening) = within(OPENING_TIMEOUT, pin!(opening(&mut reader))).await else {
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
        let mut served = until(ended.as_ref(), pin!(self.stream(origin, header, opened, (&mut *writer, reader)))).await;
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
        let mut served = match request {
            InboundRequest::Map(request) => {
                until(ended.as_ref(), pin!(self.serve_request(peer, pod, request, (&mut *writer, reader)))).await
            }
            InboundRequest::Whole(request) => {
                until(ended.as_ref(), pin!(self.serve_whole(peer, pod, request, writer))).await
            }
        };
        if let Some(Ok(Served::Relay(relay))) = &mut served {
            relay.admission.held = held;
            relay.admission.interruptions.on(ended, Interruption::ClientLeft);
        }
        served.unwrap_or_else(|| Ok(reset_revoked(writer)))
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

async fn refuse(writer: &mut FrameWriter, refusal: StreamRefusal) -> Result<Served, StreamError> {
    let content = codec::encode_refusal(refusal);
    writer.queue(Kind::Refused, |buffer| buffer.extend_from_slice(&content));
    writer.finish().await?;
    Ok(Served::Done(refusal_reason(refusal)))
}
