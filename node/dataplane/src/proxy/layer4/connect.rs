//! Connects a layer 4 session to a pod: makes the attempts that [`Attempts`] asks for.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use meshgate_ambient::network::Steering;
use meshgate_core::balance::Strategy;
use meshgate_core::snapshot::{AppProtocol, Protocol, SnapshotId};
use meshgate_core::table::{Denial, Endpoint, ServicePort, Table};
use meshgate_http::relay::{BoxedEnd, Carrier, End, PodStream, ResetOnDrop};
use meshgate_identity::NodeName;
use meshgate_runtime::migration::Saved;
use meshgate_tunnel::{StreamHeader, StreamRefusal, UpstreamTlsTarget};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_util::sync::CancellationToken;

use super::ambient::Way;
use super::session::Layer4Session;
use super::session_info::SessionInfo;
use crate::proxy::exchange::InFlight;
use crate::proxy::local_reply::LocalReply;
use crate::proxy::policy::admitted::PassedRules;
use crate::proxy::policy::authorization::{ActiveStream, Leg};
use crate::proxy::policy::permits::Permit;
use crate::proxy::reason::{DENIED_BY_PEER, LOW_MEMORY, STRICT_NO_TUNNEL};
use crate::proxy::state::view::View;
use crate::proxy::telemetry::backend_log::BackendId;
use crate::proxy::telemetry::metrics::{OK, Via};
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::inside::{Inside, lacks_response};
use crate::proxy::transport::pool::Target;
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;
use crate::proxy::transport::tls::UpstreamTlsConfig;
use crate::proxy::transport::tunnel::RemoteError;
use crate::proxy::upstream::attempt::{Attempt, AttemptError, Broken, NodeFailure};
use crate::proxy::upstream::attempts::{Attempts, Next, Outcome, Plan, Recorded, Timing};
use crate::proxy::upstream::destination::TABLE_POLL_INTERVAL;
use crate::proxy::upstream::endpoint_wait::EndpointWait;
use crate::proxy::upstream::failure::Failure;
use crate::proxy::upstream::retry::{Purpose, RetryPolicy};

/// An established connection to a pod.
pub(super) struct Established {
    pub(super) pod: PodConnection,
    pub(super) in_flight: InFlight,
    pub(super) permit: Permit,
    /// `None` if it cannot move to another process.
    pub(super) saved: Option<Box<Saved>>,
}

/// The byte stream to a pod.
pub(super) enum PodConnection {
    /// A direct connection from this peer.
    Direct(PodStream<ResetOnDrop>),
    /// A tunnel stream to the pod's peer. It is reset if it is dropped before its end.
    Tunnel(BoxedEnd),
}

impl End for PodConnection {
    fn carrier(&mut self) -> Carrier<'_> {
        match self {
            PodConnection::Direct(stream) => stream.carrier(),
            PodConnection::Tunnel(stream) => stream.carrier(),
        }
    }
}

/// An endpoint to try, and how to connect to it.
pub(super) struct Candidate {
    pub(super) endpoint: Endpoint,
    pub(super) via: Via,
    pub(super) leg: Leg,
    /// The enrolled pod in which the connection starts, if any.
    pub(super) inside: Option<Box<Inside>>,
    /// The TLS configuration, if a BackendTLSPolicy applies.
    pub(super) tls: Option<Arc<UpstreamTlsConfig>>,
    /// The addresses for a PROXY protocol header, if the Service wants one.
    pub(super) proxied: Option<ProxiedAddresses>,
    /// The addresses for a header of version 1. This peer sends it as the first data, also through the tunnel.
    pub(super) preface: Option<ProxiedAddresses>,
    pub(super) in_flight: InFlight,
    /// The revision of the table that chose the endpoint.
    pub(super) head: SnapshotId,
}

/// Why a session reaches no pod.
pub(super) enum ConnectError {
    /// The peer is near its memory limit.
    LowMemory,
    /// A host outside the cluster has no usable address.
    Lookup(LocalReply),
    /// The backend requires TLS, but its settings are unusable.
    UnusableTls,
    /// Its endpoints failed.
    Failed(Failure),
    /// The same, but at least one of them has not refused, and may accept later.
    NoResponse(Failure),
    /// The pod network carries the connection instead.
    Passed(Steering),
}

impl ConnectError {
    /// The `reason` in the access log and in metrics.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            ConnectError::LowMemory => LOW_MEMORY,
            ConnectError::Lookup(reply) => reply.reason,
            ConnectError::Passed(_) => OK,
            ConnectError::UnusableTls => "backend_tls",
            ConnectError::Failed(failure) | ConnectError::NoResponse(failure) => failure.connection_reason(),
        }
    }
}

/// A session's search for an endpoint.
pub(super) struct Search {
    attempts: Attempts,
    started: u64,
    /// An endpoint has neither accepted nor refused, or a policy demands that it appears so.
    lacks_response: bool,
    wait: EndpointWait,
}

impl Layer4Session {
    /// Connects to a pod, before any byte is sent. With `may_pass`, it opens no plain connection from inside the client.
    pub(super) async fn connect(&mut self, may_pass: bool) -> Result<Established, ConnectError> {
        if meshgate_runtime::memory::is_shedding() {
            return Err(ConnectError::LowMemory);
        }
        if let Some(target) = self.chosen.external.clone() {
            let table = self.local.table();
            let found = Box::pin(self.local.context().external.port(&target, &table)).await;
            self.chosen.resolved = Some(found.map_err(ConnectError::Lookup)?);
        }
        let mut search = self.begin_search();
        loop {
            let next = match self.next_candidate(&mut search).await {
                Ok(next) => next,
                Err(error) => {
                    Box::pin(self.wait_for_endpoint(&mut search, error)).await?;
                    continue;
                }
            };
            if may_pass && self.can_pass(&next) {
                self.record_connected();
                let to = next.endpoint.address;
                let is_enrolled = self.local.table().mesh_mode(to.ip()).is_enrolled();
                return Err(ConnectError::Passed(if is_enrolled {
                    Steering::Fallback(to)
                } else {
                    Steering::Outside(to)
                }));
            }
            match self.dial(&next, &mut search).await {
                Ok(pod) => {
                    self.record_success(&mut search, &next);
                    let saved = self.save(&next, true).map(Box::new);
                    return Ok(Established { pod, permit: self.permit(&next), in_flight: next.in_flight, saved });
                }
                Err(error) => self.record_failure(&mut search, next, error),
            }
        }
    }

    /// Whether the pod network can carry a connection. There, a refusal by a leaving or starting pod would reach the
    /// client, and nothing would keep a workload awake.
    fn can_pass(&self, Candidate { leg, endpoint, .. }: &Candidate) -> bool {
        *leg == Leg::OutOfPod && !self.local.pool.leaving().has_any([endpoint.address.ip()]) && {
            let table = self.local.table();
            table.endpoint_wait(&self.chosen.service).is_none() && table.state_of_sleeper(endpoint.address).is_none()
        }
    }

    /// Waits for an endpoint if the Service asks for that, and lets the search begin again.
    async fn wait_for_endpoint(&self, search: &mut Search, error: ConnectError) -> Result<(), ConnectError> {
        let (ConnectError::Failed(failure) | ConnectError::NoResponse(failure)) = error else { return Err(error) };
        if self.chosen.resolved.is_some()
            || !search.attempts.found_nobody(failure)
            || self.is_outside_source_ranges(&self.local.table())
        {
            return Err(error);
        }
        let (context, port) = (self.local.context(), (self.chosen.service.clone(), self.chosen.port));
        match search.wait.next_round(context, port, failure, None).await {
            Ok(()) => {
                *search = Search { wait: std::mem::take(&mut search.wait), ..self.begin_search() };
                Ok(())
            }
            Err(end) if end == failure => Err(error),
            Err(end) => Err(ConnectError::Failed(end)),
        }
    }

    pub(super) fn begin_search(&self) -> Search {
        Search {
            attempts: Attempts::default(),
            started: self.local.context().clock.now(),
            lacks_response: false,
            wait: EndpointWait::default(),
        }
    }

    /// Finds the next endpoint that policies let the client reach. Each pick uses the current table.
    pub(super) async fn next_candidate(&mut self, search: &mut Search) -> Result<Candidate, ConnectError> {
        loop {
            // In a block, so that the plan takes no room in the future of a long-lived connection.
            let pause = {
                let view = self.view();
                let port = self.port(&view.table).ok_or(ConnectError::Failed(Failure::NoEndpoints))?;
                let tls = self.tls(&view, port)?;
                let unreachable = self.out_of_reach(port, &view.table);
                // The peer cannot see the load of the endpoints that the pod network reaches.
                let is_outside = |endpoint: &Endpoint| !view.table.mesh_mode(endpoint.address.ip()).is_enrolled();
                let strategy =
                    (self.pod.is_some() && port.endpoints.iter().any(is_outside)).then_some(Strategy::RoundRobin);
                let plan = Plan { unreachable: &unreachable, strategy, ..self.plan(&view.table, port, search) };
                match search.attempts.next(&plan, self.local.context().clock.now()) {
                    Next::Send(attempt, in_flight) => {
                        let next = self.candidate(attempt, in_flight, tls, &view.table, port);
                        self.record_attempt(&next.endpoint, next.via);
                        let Err(error) = self.authorize(&next, &view.table, search) else { return Ok(next) };
                        self.record(search, &next, Outcome::Error(error));
                        continue;
                    }
                    Next::Backoff(pause) => pause,
                    Next::AwaitTable => TABLE_POLL_INTERVAL,
                    Next::Fail(failure) if search.lacks_response || self.is_outside_source_ranges(&view.table) => {
                        return Err(ConnectError::NoResponse(failure));
                    }
                    Next::Fail(failure) => return Err(ConnectError::Failed(failure)),
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn plan<'a>(&'a self, table: &Table, port: &'a ServicePort, search: &Search) -> Plan<'a> {
        let is_stream = self.info.protocol != Protocol::Udp;
        Plan {
            backend: BackendId::parse(self.backend()),
            policy: RetryPolicy::for_purpose(Purpose::Connection),
            // Connections are limited for the whole process. The per-endpoint request limit does not fit them, as they
            // may last for hours.
            peer_limit: u32::MAX,
            transport: self.info.protocol.transport(),
            awaits_rollout: is_stream && self.chosen.resolved.is_none() && !search.wait.has_begun(),
            awaits_unknown_pods: is_stream || self.pod.is_some(),
            ..Plan::new(self.local.context(), table, port, self.info.client.ip(), search.started)
        }
    }

    /// Checks that policies and mesh modes let the client reach a candidate, and if so, counts the pick.
    fn authorize(&mut self, next: &Candidate, table: &Table, search: &mut Search) -> Result<(), AttemptError> {
        if self.awaits_pod_of(&next.endpoint, table) {
            return Err(AttemptError::UnknownPod);
        }
        if self.has_lost_address(table) {
            return Err(Denial::UnknownClient.into());
        }
        let stream = self.describe(next);
        let ruling = stream.authorize(self.local.context(), table);
        self.record_policy(ruling.policy.clone());
        search.lacks_response |= ruling.is_silent_denial();
        ruling.result()?;
        let context = self.local.context();
        if !stream.suits_modes(context, table) {
            return Err(AttemptError::Denied(STRICT_NO_TUNNEL));
        }
        stream.audit(context, table);
        context.metrics.picked(next.via);
        Ok(())
    }

    /// Describes a connection to a candidate for policy checks.
    fn describe(&self, Candidate { endpoint, leg, .. }: &Candidate) -> ActiveStream {
        let SessionInfo { gateway, port, client, protocol, .. } = &self.info;
        ActiveStream {
            gateway: gateway.clone(),
            port: *port,
            client: client.ip(),
            initiator: None,
            sender: None,
            transport: protocol.transport(),
            to: endpoint.address,
            node: endpoint.node.clone(),
            request: None,
            leg: *leg,
            passed: PassedRules {
                own: self.admitted.as_deref().cloned(),
                earlier: self.earlier_rule.clone(),
                ..PassedRules::default()
            },
        }
    }

    /// Registers an established connection, so that it is revoked when policies deny it.
    pub(super) fn permit(&self, next: &Candidate) -> Permit {
        let context = self.local.context();
        self.local.permits.grant_as_of(&self.view().table, self.describe(next), context, CancellationToken::new())
    }

    /// Without a route, the client's bytes pass unchanged: no TLS and no PROXY header are added.
    fn is_routed(&self) -> bool {
        self.info.gateway != self.chosen.service
    }

    /// The TLS configuration for the port's pods. Unusable settings never fall back to plain text.
    fn tls(&self, view: &View, port: &ServicePort) -> Result<Option<Arc<UpstreamTlsConfig>>, ConnectError> {
        match &port.tls {
            // With TLS passthrough, the client's own TLS ends at the pod.
            Some(tls) if self.is_routed() && self.info.protocol != Protocol::TlsPassthrough => {
                let config = view.tls_config(&self.local.context().upstream_tls, &self.info.gateway, tls);
                config.map(Some).ok_or(ConnectError::UnusableTls)
            }
            _ => Ok(None),
        }
    }

    fn candidate(
        &self,
        attempt: Attempt<'_>,
        in_flight: InFlight,
        tls: Option<Arc<UpstreamTlsConfig>>,
        table: &Table,
        port: &ServicePort,
    ) -> Candidate {
        let mut endpoint = attempt.endpoint.clone();
        let Way { via, leg, inside } = self.way(&mut endpoint, attempt.via == Via::Fallback, table);
        let SessionInfo { client, dialled, .. } = self.info;
        let traffic = table.parameters(&self.info.gateway).and_then(|parameters| parameters.traffic.as_deref());
        let of_port = traffic.filter(|_| self.info.protocol == Protocol::Tcp).and_then(|it| it.port(self.info.port));
        let sends_header = port.proxy_protocol || of_port.is_some_and(|it| it.sends_proxy_header);
        let proxied = (self.is_routed() && sends_header).then_some(ProxiedAddresses { client, dialled });
        // A TCP map means version 1, as in ingress-nginx. With TLS, only the pod's peer can send a header first.
        let is_version_1 = !port.proxy_protocol && tls.is_none();
        let (preface, proxied) = if is_version_1 { (proxied, None) } else { (None, proxied) };
        Candidate { endpoint, via, leg, inside, tls, proxied, preface, in_flight, head: table.head() }
    }

    pub(super) fn port<'a>(&'a self, table: &'a Table) -> Option<&'a ServicePort> {
        let chosen = &self.chosen;
        chosen.resolved.as_deref().or_else(|| match self.info.protocol {
            Protocol::Udp => table.udp_service(&chosen.service, chosen.port),
            _ => table.service(&chosen.service, chosen.port),
        })
    }

    fn record(&self, search: &mut Search, next: &Candidate, outcome: Outcome) -> Recorded {
        let view = self.view();
        let Some(port) = self.port(&view.table) else { return Recorded::Discarded };
        let plan = self.plan(&view.table, port, search);
        let attempt = Attempt { endpoint: &next.endpoint, via: next.via, new_connection: true };
        let now = self.local.context().clock.now();
        search.attempts.record(&plan, attempt, outcome, Timing { sent: now, now })
    }

    /// Records that an endpoint accepted the connection.
    pub(super) fn record_success(&mut self, search: &mut Search, next: &Candidate) {
        self.record(search, next, Outcome::Success);
        self.record_connected();
    }

    /// Records that connecting to an endpoint failed.
    pub(super) fn record_failure(&mut self, search: &mut Search, next: Candidate, error: AttemptError) {
        // A dial from inside the client can fail for that pod alone, such as by its own egress policy.
        let is_from_client = self.pod.is_some() && matches!(next.via, Via::Direct | Via::Fallback);
        let outcome = if is_from_client { Outcome::ClientSideError(error) } else { Outcome::Error(error) };
        if let Recorded::Retry(reason) = self.record(search, &next, outcome) {
            self.record_retry(reason);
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

    async fn dial(&self, next: &Candidate, search: &mut Search) -> Result<PodConnection, AttemptError> {
        let mut connection = self.open_connection(next, search).await?;
        if let Some(ends) = next.preface {
            let send = async {
                connection.write_all(&ends.in_version_1()?).await?;
                connection.flush().await
            };
            send.await.map_err(|error| AttemptError::of_dial(&error))?;
        }
        Ok(connection)
    }

    async fn open_connection(&self, next: &Candidate, search: &mut Search) -> Result<PodConnection, AttemptError> {
        let context = self.local.context();
        match (next.via, &next.endpoint.node) {
            (Via::Tunnel, Some(node)) => {
                let node = NodeName(Arc::clone(node));
                let connected = context.remote.connect_end(&node, self.header(next)).await;
                search.lacks_response |= matches!(connected, Err(RemoteError::Refused(StreamRefusal::Overloaded)));
                connected.map(PodConnection::Tunnel).map_err(|error| tunnel_error(&error))
            }
            _ => {
                let (address, tls, proxied) = (next.endpoint.address, next.tls.clone(), next.proxied);
                let (app, inside) = (AppProtocol::default(), next.inside.clone());
                let target = Target { address, app, tls, proxied, owner: None, max_head: 0, inside };
                self.local.pool.connect(&target).await.map(PodConnection::Direct).map_err(|error| {
                    search.lacks_response |= lacks_response(&error, &self.local.table(), address.ip());
                    AttemptError::of_dial(&error)
                })
            }
        }
    }
}

/// Classifies a tunnel error. Unlike with a request, nothing has been sent to a pod in any case.
pub(super) fn tunnel_error(error: &RemoteError) -> AttemptError {
    match AttemptError::of_tunnel(error) {
        AttemptError::Broken(Broken { peer_lost: true, .. }) => AttemptError::Node(NodeFailure::Dead),
        AttemptError::Broken(Broken { fault: Fault::Tls, .. }) => AttemptError::Handshake,
        AttemptError::Broken(_) | AttemptError::Refused(_) => AttemptError::Refused("connect"),
        AttemptError::Revoked => AttemptError::Denied(DENIED_BY_PEER),
        error => error,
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
