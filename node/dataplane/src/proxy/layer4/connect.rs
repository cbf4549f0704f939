//! Connects a layer 4 session to a pod: picks an endpoint, and tries another one if the connection fails.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use meshgate_core::balance::{self, PickRequest, Picked, pick};
use meshgate_core::snapshot::{AppProtocol, Protocol, SnapshotId};
use meshgate_core::table::{Denial, Endpoint, ServicePort, Table};
use meshgate_http::relay::{PodStream, ResetOnDrop, Stream};
use meshgate_identity::NodeName;
use meshgate_tunnel::{StreamHeader, StreamRefusal, UpstreamTlsTarget};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_util::sync::CancellationToken;

use super::ambient::Way;
use super::session::{Layer4Session, SessionInfo};
use crate::proxy::exchange::InFlight;
use crate::proxy::policy::authorization::{ActiveStream, Leg, Permit, UNKNOWN_POD_GRACE};
use crate::proxy::reason::{DENIED_BY_PEER, LOW_MEMORY, STRICT_NO_TUNNEL, UPSTREAM_TLS_FAILED};
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::inside::Inside;
use crate::proxy::transport::pool::{Target, connect};
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;
use crate::proxy::transport::socket::is_overload;
use crate::proxy::transport::tls::UpstreamTlsConfig;
use crate::proxy::transport::tunnel::RemoteError;
use crate::proxy::upstream::forward::TABLE_POLL_INTERVAL;
use crate::proxy::upstream::retry::ROLLOUT_GRACE;

/// The most endpoints that are tried for one connection.
const MAX_ENDPOINTS_TRIED: usize = 8;

/// An established connection to a pod.
pub(super) struct Established {
    pub(super) pod: PodConnection,
    pub(super) in_flight: InFlight,
    pub(super) permit: Permit,
}

/// The byte stream to a pod.
pub(super) enum PodConnection {
    /// A direct connection from this peer.
    Direct(PodStream<ResetOnDrop>),
    /// A tunnel stream to the pod's peer. It is reset if it is dropped before its end.
    Tunnel(Stream),
}

impl PodConnection {
    /// Returns the socket of a direct connection without TLS.
    pub(super) fn plain(&self) -> Option<&tokio::net::TcpStream> {
        match self {
            PodConnection::Direct(PodStream::Plain(stream)) => Some(stream.socket()),
            _ => None,
        }
    }
}

/// An endpoint to try, and how to connect to it.
pub(super) struct Candidate {
    pub(super) endpoint: Endpoint,
    pub(super) via: Via,
    leg: Leg,
    /// The enrolled pod in which the connection starts, if any.
    pub(super) inside: Option<Box<Inside>>,
    /// The TLS configuration, if a BackendTLSPolicy applies.
    tls: Option<Arc<UpstreamTlsConfig>>,
    /// The addresses for a PROXY protocol header, if the Service wants one.
    pub(super) proxied: Option<ProxiedAddresses>,
    /// The addresses for a header of version 1. This peer sends it as the first data, also through the tunnel.
    preface: Option<ProxiedAddresses>,
    /// Its pod is not published yet, and should be waited for.
    is_new: bool,
    /// The revision of the table that chose the endpoint.
    head: SnapshotId,
}

/// Why connecting to an endpoint failed.
pub(super) enum ConnectFailure {
    /// The endpoint itself refused the connection.
    Refused,
    /// The TLS handshake with the endpoint failed.
    Tls,
    /// The endpoint's peer is unavailable. The endpoint may still be dialled directly.
    Node,
    /// The endpoint's peer or this one is overloaded.
    Full,
    /// The endpoint's peer denied the connection by policy.
    Denied,
}

/// The endpoints that have failed so far.
#[derive(Default)]
pub(super) struct FailedEndpoints {
    addresses: Vec<SocketAddr>,
    /// An endpoint whose peer is unavailable. It is dialled directly as a last resort.
    fallback: Option<Endpoint>,
    /// The reason, if policies denied any of them.
    denied: Option<&'static str>,
    /// The TLS handshake with one of them failed.
    tls_failed: bool,
    /// Endpoints whose pods are not known yet, so policies cannot be evaluated.
    unknown_pods: Vec<SocketAddr>,
}

impl FailedEndpoints {
    /// Makes the endpoints of unknown pods eligible again. Returns false if there are none.
    fn retry_unknown_pods(&mut self) -> bool {
        let new = std::mem::take(&mut self.unknown_pods);
        self.addresses.retain(|address| !new.contains(address));
        !new.is_empty()
    }
}

impl Layer4Session {
    /// Connects to a pod, before any byte is sent.
    ///
    /// # Errors
    /// Returns the `reason` value if no endpoint accepts the connection.
    pub(super) async fn connect(&mut self) -> Result<Established, &'static str> {
        if meshgate_runtime::memory::is_shedding() {
            return Err(LOW_MEMORY);
        }
        if let Some(target) = self.chosen.external.clone() {
            let (local, table) = (Arc::clone(&self.local), self.local.table());
            let found = Box::pin(local.context().external.port(&target, &table)).await;
            self.chosen.resolved = Some(found.map_err(|reply| reply.reason)?);
        }
        let (mut tried, begun) = (FailedEndpoints::default(), Instant::now());
        loop {
            let next = match self.await_candidate(&mut tried, begun).await {
                // During a rollout, a table with new endpoints may be about to arrive.
                Err("all_refused") if begun.elapsed() < ROLLOUT_GRACE && !self.is_for_address() => {
                    tokio::time::sleep(TABLE_POLL_INTERVAL).await;
                    continue;
                }
                Err("all_refused") if tried.tls_failed => return Err(UPSTREAM_TLS_FAILED),
                next => next?,
            };
            let in_flight = InFlight::new(&next.endpoint.state);
            match self.dial(&next).await {
                Ok(pod) => {
                    self.record_success(&next.endpoint);
                    return Ok(Established { pod, in_flight, permit: self.permit(&next) });
                }
                Err(failure) => self.record_failure(next.endpoint, next.via, &failure, &mut tried),
            }
        }
    }

    /// Like [`Self::next_candidate`], but waits for pods that are not known yet.
    pub(super) async fn await_candidate(
        &mut self,
        tried: &mut FailedEndpoints,
        begun: Instant,
    ) -> Result<Candidate, &'static str> {
        loop {
            match self.next_candidate(tried) {
                Err(_) if begun.elapsed() < UNKNOWN_POD_GRACE && tried.retry_unknown_pods() => {}
                next => return next,
            }
            tokio::time::sleep(TABLE_POLL_INTERVAL).await;
        }
    }

    /// Picks the next endpoint in the current table that policies let the client reach.
    pub(super) fn next_candidate(&mut self, tried: &mut FailedEndpoints) -> Result<Candidate, &'static str> {
        loop {
            let next = self.pick(tried).map_err(|why| tried.denied.unwrap_or(why))?;
            let (context, stream) = (self.local.context(), self.describe(&next));
            let table = context.table.load();
            match stream.authorize(context, &table) {
                _ if next.is_new => tried.unknown_pods.push(next.endpoint.address),
                Ok(()) if !stream.suits_modes(&table) => tried.denied = Some(STRICT_NO_TUNNEL),
                Ok(()) => {
                    stream.audit(context, &table);
                    context.metrics.picked(next.via);
                    return Ok(next);
                }
                Err(denial) => {
                    tried.denied = Some(denial.name());
                    tried.unknown_pods.extend((denial == Denial::UnknownPod).then_some(next.endpoint.address));
                }
            }
            tried.addresses.push(next.endpoint.address);
        }
    }

    /// Describes a connection to a candidate for policy checks.
    fn describe(&self, Candidate { endpoint, leg, .. }: &Candidate) -> ActiveStream {
        let SessionInfo { gateway, port, client, protocol, .. } = &self.info;
        ActiveStream {
            gateway: gateway.clone(),
            port: *port,
            client: client.ip(),
            initiator: None,
            transport: protocol.transport(),
            to: endpoint.address,
            node: endpoint.node.clone(),
            request: None,
            leg: *leg,
        }
    }

    /// Registers an established connection, so that it is revoked when policies deny it.
    pub(super) fn permit(&self, next: &Candidate) -> Permit {
        self.local.permits.grant(self.describe(next), self.local.context(), CancellationToken::new())
    }

    fn pick(&mut self, tried: &mut FailedEndpoints) -> Result<Candidate, &'static str> {
        let view = self.local.view();
        let resolved = self.chosen.resolved.clone();
        let port = resolved.as_deref().or_else(|| self.port(&view.table)).ok_or("no_endpoints")?;
        let context = self.local.context();
        // Without a route, the client's bytes pass unchanged: no TLS and no PROXY header are added.
        let routed = self.info.gateway != self.chosen.service;
        let tls = match &port.tls {
            // With TLS passthrough, the client's own TLS ends at the pod.
            Some(tls) if routed && self.info.protocol != Protocol::TlsPassthrough => {
                // Fail if TLS is unusable. Never fall back to plain text.
                Some(view.tls_config(&context.upstream_tls, &self.info.gateway, tls).ok_or("backend_tls")?)
            }
            _ => None,
        };
        let mut exclude = self.out_of_reach(port, &view.table);
        exclude.extend(&tried.addresses);
        let pick_request = PickRequest {
            now: context.clock.now(),
            entropy: rand::random(),
            exclude: &exclude,
            wanted: None,
            client: self.info.client.ip(),
            // Connections are limited for the whole process. The per-endpoint request limit does not fit them, as they
            // may last for hours.
            limit: u32::MAX,
            may_try: true,
        };
        let picked =
            if tried.addresses.len() < MAX_ENDPOINTS_TRIED { pick(port, &pick_request) } else { Picked::Nothing };
        let (mut endpoint, fallback) = match (picked, tried.fallback.take()) {
            (Picked::Endpoint(endpoint), unreached) => {
                tried.fallback = unreached;
                (endpoint.clone(), false)
            }
            (_, Some(endpoint)) => (endpoint, true),
            (Picked::Full, None) => return Err("overloaded"),
            (Picked::Nothing, None) if tried.addresses.is_empty() => return Err("no_endpoints"),
            (Picked::Nothing, None) => return Err("all_refused"),
        };
        let is_new = self.awaits_pod_of(&endpoint, &view.table);
        let Way { via, leg, inside } = self.way(&mut endpoint, fallback, &view.table);
        self.record_attempt(&endpoint, via);
        let SessionInfo { client, dialled, .. } = self.info;
        let traffic = view.table.parameters(&self.info.gateway).and_then(|parameters| parameters.traffic.as_deref());
        let of_port = traffic.filter(|_| self.info.protocol == Protocol::Tcp).and_then(|it| it.port(self.info.port));
        let sends_header = port.proxy_protocol || of_port.is_some_and(|it| it.sends_proxy_header);
        let proxied = (routed && sends_header).then_some(ProxiedAddresses { client, dialled });
        // A TCP map means version 1, as in ingress-nginx. With TLS, only the pod's peer can send a header first.
        let is_version_1 = !port.proxy_protocol && tls.is_none();
        let (preface, proxied) = if is_version_1 { (proxied, None) } else { (None, proxied) };
        Ok(Candidate { endpoint, via, leg, inside, tls, proxied, preface, is_new, head: view.table.head() })
    }

    fn port<'t>(&self, table: &'t Table) -> Option<&'t ServicePort> {
        let (service, port) = (&self.chosen.service, self.chosen.port);
        match self.info.protocol {
            Protocol::Udp => table.udp_service(service, port),
            _ => table.service(service, port),
        }
    }

    /// Records that an endpoint accepted the connection.
    pub(super) fn record_success(&mut self, endpoint: &Endpoint) {
        let now = self.local.context().clock.now();
        endpoint.state.succeeded(now, now);
        self.record_connected();
    }

    /// Records that connecting to an endpoint failed.
    pub(super) fn record_failure(
        &mut self,
        endpoint: Endpoint,
        via: Via,
        failure: &ConnectFailure,
        tried: &mut FailedEndpoints,
    ) {
        let why = match failure {
            ConnectFailure::Refused | ConnectFailure::Tls => {
                let view = self.local.view();
                let context = self.local.context();
                // A dial from inside the client can fail for that pod alone, such as by its own egress policy.
                let is_from_client = self.pod.is_some() && matches!(via, Via::Direct | Via::Fallback);
                if let Some(port) = self.port(&view.table).filter(|_| !is_from_client)
                    && balance::failed(port, &endpoint, context.clock.now())
                {
                    context.metrics.ejected(self.backend());
                }
                let tls = matches!(failure, ConnectFailure::Tls);
                tried.tls_failed |= tls;
                if tls { "tls" } else { "connect" }
            }
            ConnectFailure::Node => "peer_dead",
            ConnectFailure::Full => "peer_full",
            ConnectFailure::Denied => *tried.denied.insert(DENIED_BY_PEER),
        };
        self.record_retry(why);
        tried.addresses.push(endpoint.address);
        if matches!(failure, ConnectFailure::Node) && via == Via::Tunnel {
            tried.fallback.get_or_insert(endpoint);
        }
    }

    /// Builds the tunnel stream header, which describes the client and the endpoint to the pod's peer.
    pub(super) fn header(&self, next: &Candidate) -> StreamHeader {
        let secure = next.tls.as_ref().map(|_| {
            let (service, gateway) = (self.chosen.service.clone(), self.info.gateway.clone());
            Box::new(UpstreamTlsTarget { service, port: self.chosen.port, gateway })
        });
        // Datagrams already carry their PROXY header when they leave this peer.
        let of_connection = self.info.protocol != Protocol::Udp;
        let proxied = next.proxied.filter(|_| of_connection).map(|ends| ends.dialled);
        let (endpoint, client) = (next.endpoint.address, self.info.client);
        let (principal, carriage) = (self.principal.clone(), self.carriage());
        StreamHeader {
            endpoint,
            client,
            chosen_by: next.head,
            app: None,
            secure,
            proxied,
            speaker: principal,
            connection: None,
            carriage,
        }
    }

    async fn dial(&self, next: &Candidate) -> Result<PodConnection, ConnectFailure> {
        let mut connection = self.open_connection(next).await?;
        if let Some(ends) = next.preface {
            let send = async {
                connection.write_all(&ends.in_version_1()?).await?;
                connection.flush().await
            };
            send.await.map_err(|error| dial_failure(&error))?;
        }
        Ok(connection)
    }

    async fn open_connection(&self, next: &Candidate) -> Result<PodConnection, ConnectFailure> {
        let context = self.local.context();
        match (next.via, &next.endpoint.node) {
            (Via::Tunnel, Some(node)) => {
                let node = NodeName(Arc::clone(node));
                let connected = context.remote.connect(&node, self.header(next)).await;
                connected.map(PodConnection::Tunnel).map_err(|error| failure(&error))
            }
            _ => {
                let (address, tls, proxied) = (next.endpoint.address, next.tls.clone(), next.proxied);
                let (app, inside) = (AppProtocol::default(), next.inside.clone());
                let target = Target { address, app, tls, proxied, owner: None, max_head: 0, inside };
                connect(&target, context.source).await.map(PodConnection::Direct).map_err(|error| dial_failure(&error))
            }
        }
    }
}

/// Classifies the error of a direct connection.
pub(super) fn dial_failure(error: &io::Error) -> ConnectFailure {
    match Fault::of_io(error) {
        _ if is_overload(error) => ConnectFailure::Full,
        Fault::Tls => ConnectFailure::Tls,
        _ => ConnectFailure::Refused,
    }
}

/// Classifies a tunnel error. In every case, nothing has been sent to a pod.
pub(super) fn failure(error: &RemoteError) -> ConnectFailure {
    match error {
        RemoteError::Refused(StreamRefusal::Overloaded) => ConnectFailure::Full,
        RemoteError::Refused(StreamRefusal::Denied) | RemoteError::Revoked => ConnectFailure::Denied,
        RemoteError::Refused(StreamRefusal::Draining) | RemoteError::Unreachable(_) | RemoteError::Broken(_) => {
            ConnectFailure::Node
        }
        RemoteError::Refused(StreamRefusal::TlsFailed) | RemoteError::PodTls => ConnectFailure::Tls,
        RemoteError::Refused(_) | RemoteError::Pod { .. } => ConnectFailure::Refused,
    }
}

impl PodConnection {
    /// Marks the stream as complete in both directions, so that dropping it does not reset it.
    pub(super) fn ended(&mut self) {
        if let PodConnection::Direct(stream) = self {
            stream.ended();
        }
    }
}

impl AsyncRead for PodConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            PodConnection::Direct(stream) => Pin::new(stream).poll_read(cx, buf),
            PodConnection::Tunnel(stream) => stream.as_mut().poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for PodConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            PodConnection::Direct(stream) => Pin::new(stream).poll_write(cx, buf),
            PodConnection::Tunnel(stream) => stream.as_mut().poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            PodConnection::Direct(stream) => Pin::new(stream).poll_flush(cx),
            PodConnection::Tunnel(stream) => stream.as_mut().poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            PodConnection::Direct(stream) => Pin::new(stream).poll_shutdown(cx),
            PodConnection::Tunnel(stream) => stream.as_mut().poll_shutdown(cx),
        }
    }
}
