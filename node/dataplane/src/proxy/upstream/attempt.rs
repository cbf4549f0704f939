//! One attempt: sends a request to one endpoint, directly or through the tunnel, and waits for the response head.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Response, request, response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::{AppProtocol, BackendTarget, Key, Transport};
use meshgate_core::table::{Denial, Endpoint, Table};
use meshgate_http::Body;
use meshgate_http::h1::{Interim, Reply};
use meshgate_http::relay::Upgraded;
use meshgate_http::replay::AttemptBody;
use meshgate_identity::NodeName;
use meshgate_tunnel::{
    ClientConnection, StreamHeader, StreamIdCell, StreamPrincipal, StreamRefusal, UpstreamTlsTarget,
};
use tokio_util::sync::CancellationToken;

use crate::proxy::exchange::response_body::BodySource;
use crate::proxy::origin::is_captured;
use crate::proxy::policy::admitted::Admitted;
use crate::proxy::policy::authorization::{ActiveStream, Leg, PolicyRequest};
use crate::proxy::policy::gateway::OriginalTarget;
use crate::proxy::policy::permits::Permit;
use crate::proxy::policy::trailers::head_inspection;
use crate::proxy::reason::{DENIED_BY_PEER, STRICT_NO_TUNNEL};
use crate::proxy::state::context::LocalState;
use crate::proxy::state::plain_text::allows_plain_text;
use crate::proxy::state::request_origin::{AsOrigin, RequestOrigin};
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::telemetry::watch::{Call, CallProtocol};
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::inside::Inside;
use crate::proxy::transport::pool::login::{asks_for_login, logs_in};
use crate::proxy::transport::pool::{Lease, Owner, RequestBody, SendError, Target};
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;
use crate::proxy::transport::socket::is_overload;
use crate::proxy::transport::tls::UpstreamTlsConfig;
use crate::proxy::transport::tunnel::RemoteError;
use crate::proxy::upstream::peers::Peers;

/// An endpoint to try, and the path to it.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub endpoint: &'a Endpoint,
    pub via: Via,
    /// No pooled connection may be used.
    pub new_connection: bool,
}

/// The connection of an attempt that has begun. It may still be dialled, and may already carry the request.
pub(crate) type BegunConnection = BoxFuture<'static, io::Result<Lease<'static>>>;

/// An attempt that the short path has admitted and begun.
pub(crate) enum Begun<'a> {
    Direct(BegunConnection),
    /// The whole exchange with the pod's peer.
    Tunnel(BoxFuture<'a, Result<Reply<Body>, RemoteError>>),
}

/// The result of an attempt.
pub(crate) type AttemptResult = Result<(response::Parts, BodySource), AttemptError>;

/// Why an attempt got no response.
#[derive(Clone, Copy)]
pub(crate) enum AttemptError {
    /// The endpoint refused before anything was sent. Another one may be tried.
    Refused(&'static str),
    /// The endpoint's peer refused because the pod is terminating, so a newer table has a ready one.
    Terminating,
    /// The TLS handshake with the endpoint failed. Another one may be tried.
    Handshake,
    /// The endpoint's peer is unavailable for all pods of its node. Nothing was sent.
    Node(NodeFailure),
    /// The pooled connection was stale, and nothing was sent: the endpoint itself may be fine.
    Stale,
    /// The attempt failed after bytes were sent.
    Broken(Broken),
    /// Policies deny the request at this endpoint. Nothing was sent.
    Denied(&'static str),
    /// The pod is not known yet, so policies cannot be evaluated. Nothing was sent.
    UnknownPod,
    /// The attempt timed out.
    TimedOut,
    /// A policy change revoked the request while it was waiting for the response.
    Revoked,
}

/// How an attempt failed after bytes were sent.
#[derive(Clone, Copy)]
pub(crate) struct Broken {
    /// No byte of a response arrived.
    pub silent: bool,
    /// The connection had been used before, so the endpoint itself may be healthy.
    pub reused: bool,
    /// The endpoint's peer failed, not the pod.
    pub peer_lost: bool,
    /// The cause.
    pub fault: Fault,
}

impl AttemptError {
    /// Classifies the error of opening a direct connection.
    pub(crate) fn of_dial(error: &io::Error) -> Self {
        match Fault::of_io(error) {
            _ if is_overload(error) => AttemptError::Node(NodeFailure::Full),
            Fault::Tls => AttemptError::Handshake,
            Fault::Connection | Fault::Reset(_) | Fault::InvalidResponse => AttemptError::Refused("connect"),
        }
    }

    /// Classifies the error of a request through the tunnel.
    pub(crate) fn of_tunnel(error: &RemoteError) -> Self {
        let broken = Broken { silent: true, reused: false, peer_lost: false, fault: Fault::Connection };
        let invalid = Broken { silent: false, fault: Fault::InvalidResponse, ..broken };
        match error {
            RemoteError::Refused(StreamRefusal::Draining) => AttemptError::Node(NodeFailure::Draining),
            RemoteError::Refused(StreamRefusal::Overloaded) => AttemptError::Node(NodeFailure::Full),
            RemoteError::Refused(StreamRefusal::Denied) => AttemptError::Denied(DENIED_BY_PEER),
            RemoteError::Refused(StreamRefusal::TlsFailed) => AttemptError::Handshake,
            RemoteError::Refused(StreamRefusal::Terminating) => AttemptError::Terminating,
            RemoteError::Refused(_) => AttemptError::Refused("refused"),
            RemoteError::Unreachable(_) => AttemptError::Node(NodeFailure::Dead),
            RemoteError::Broken(error) => AttemptError::Broken(match meshgate_http::reset_code(error) {
                Some(code) => Broken { fault: Fault::Reset(code), ..broken },
                None => Broken { peer_lost: true, ..broken },
            }),
            RemoteError::Revoked => AttemptError::Revoked,
            RemoteError::Pod { heard: true } => AttemptError::Broken(invalid),
            RemoteError::Pod { heard: false } => AttemptError::Broken(broken),
            RemoteError::PodTls => AttemptError::Broken(Broken { fault: Fault::Tls, ..broken }),
        }
    }
}

impl From<Denial> for AttemptError {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::UnknownPod => AttemptError::UnknownPod,
            denial => AttemptError::Denied(denial.name()),
        }
    }
}

/// Why a peer is unavailable.
#[derive(Clone, Copy)]
pub(crate) enum NodeFailure {
    /// The peer is unreachable, and its node may be down too.
    Dead,
    /// The peer is shutting down or has no table yet, but its node's pods keep running.
    Draining,
    /// The peer, which may be this one, is overloaded. Dialling its pods directly would bypass its limit.
    Full,
}

impl NodeFailure {
    /// The `reason` label of the retry.
    pub(crate) fn name(self) -> &'static str {
        match self {
            NodeFailure::Dead => "peer_dead",
            NodeFailure::Draining => "peer_draining",
            NodeFailure::Full => "peer_full",
        }
    }
}

/// Sends requests of one client to the endpoints of one port.
#[derive(Clone)]
pub(crate) struct Sender<'a> {
    /// The state of this thread.
    pub local: &'a LocalState,
    /// The client's connection, or the Gateway for a request of its own.
    pub connection: &'a dyn AsOrigin,
    /// The receiver of interim (1xx) responses, if any.
    pub interim: Option<&'a Interim>,
    /// The table that routed the request.
    pub table: &'a Table,
    /// The host and path before any rewrite.
    pub original: OriginalTarget<'a>,
    /// The rules that have admitted a client's request; `None` for a request of the proxy's own.
    pub admitted: Option<Admitted<'a>>,
    /// The application protocol of the port.
    pub app: AppProtocol,
    /// The TLS settings, or `None` for plain text.
    pub tls: Option<ServiceTls<'a>>,
    /// Whether the pods expect a PROXY protocol header.
    pub proxy_protocol: bool,
}

/// The TLS settings for the pods of a Service port.
#[derive(Clone)]
pub(crate) struct ServiceTls<'a> {
    /// The client configuration.
    pub tls: Arc<UpstreamTlsConfig>,
    /// The backend.
    pub target: &'a BackendTarget,
    /// What selects the client certificate, if not the connection's Gateway.
    pub stand_in: Option<&'static Key>,
}

impl<'a> Sender<'a> {
    /// How the endpoint is reached.
    pub(crate) fn via(&self, endpoint: &Endpoint) -> Via {
        self.peers().via(endpoint)
    }

    /// The ways that this client's requests can take.
    pub(crate) fn peers(&self) -> Peers<'a> {
        let RequestOrigin { gateway, client, .. } = self.connection.origin();
        let is_implicit = gateway.is_implicit_frontend();
        let is_enrolled = is_implicit || is_captured(gateway) && self.table.mesh_mode(client.ip()).is_enrolled();
        Peers { for_enrolled_client: is_enrolled.then_some(self.table), is_implicit, ..Peers::of(self.local.context()) }
    }

    /// Checks that policies allow a request at an endpoint, and lets them filter its trailers.
    fn admit(&self, endpoint: &Endpoint, parts: &request::Parts, body: &AttemptBody) -> Result<(), Denial> {
        let origin = self.connection.origin();
        origin.authorize_endpoint(self.local.context(), self.table, endpoint, parts, self.original)?;
        origin.check_producers(self.table, endpoint.address, self.admitted)?;
        if !body.is_empty()
            && let Some(head) = head_inspection(self.table, parts)
        {
            body.filter_trailers(origin.trailer_filter(self.local.owned_context(), endpoint, head));
        }
        if self.local.recorder.interest().calls() {
            let protocol = CallProtocol::Http;
            let call = Call { gateway: origin.gateway, client: origin.client.ip(), to: endpoint.address, protocol };
            self.local.recorder.record_call(call, self.table);
        }
        Ok(())
    }

    /// Sends a request. `stream_id` receives the ID of the tunnel stream. An attempt that has `begun` was admitted before,
    /// and must not be refused as unsent.
    pub(crate) async fn send(
        &self,
        attempt: Attempt<'_>,
        stream_id: Option<StreamIdCell>,
        parts: &request::Parts,
        body: AttemptBody,
        begun: Option<Begun<'_>>,
    ) -> AttemptResult {
        let endpoint = attempt.endpoint;
        let origin = self.connection.origin();
        if begun.is_none() {
            self.admit(endpoint, parts, &body)?;
        }
        let has_credentials = logs_in(&parts.headers);
        let attempted = match (begun, attempt.via, &endpoint.node) {
            (Some(Begun::Tunnel(exchange)), ..) => through_tunnel(endpoint, Box::pin(resume(exchange, body)).await),
            (Some(Begun::Direct(connection)), ..) => {
                Box::pin(self.direct(&origin, attempt, parts, body, Some(connection))).await
            }
            (None, Via::Tunnel, Some(node)) => {
                let node = NodeName(Arc::clone(node));
                let header = self.stream_header(origin, endpoint, has_credentials, stream_id);
                let context = self.local.context();
                let body = body.interim(self.interim);
                let sending = match self.resumes_until(&origin, endpoint) {
                    Some(is_pod_gone) => context.remote.send_resumable(&node, header, parts, body, is_pod_gone),
                    None => context.remote.send(&node, header, parts, body),
                };
                through_tunnel(endpoint, sending.await)
            }
            (None, ..) => self.direct(&origin, attempt, parts, body, None).await,
        };
        if let Ok((head, _)) = &attempted
            && (has_credentials || asks_for_login(head.status, &head.headers))
            && let Some(logins) = origin.logins()
        {
            logins.record(&self.local.pool, endpoint.address, has_credentials);
        }
        attempted
    }

    /// For a request that outlives an outage of the tunnel, returns the test for whether its pod is gone.
    pub(super) fn resumes_until(
        &self,
        origin: &RequestOrigin<'_>,
        endpoint: &Endpoint,
    ) -> Option<Box<dyn Fn() -> bool + Send + Sync>> {
        let table = origin.gateway.is_implicit_frontend().then(|| Arc::clone(&self.local.context().table))?;
        let pod = endpoint.address.ip();
        Some(Box::new(move || table.load().workload(pod).is_none()))
    }

    /// Makes an upgraded connection end when policies deny the request that opened it.
    pub(crate) fn revocable(&self, to: (&Endpoint, Via), parts: &request::Parts, upgraded: Upgraded) -> Upgraded {
        let permit = self.permit(to, parts);
        upgraded.interrupted_by(permit.into_interruptions(self.local.context()))
    }

    /// Registers a long-lived request for revocation.
    pub(crate) fn permit(&self, to: (&Endpoint, Via), parts: &request::Parts) -> Permit {
        let stream = self.describe(to, parts);
        self.local.permits.grant(stream, self.local.context(), CancellationToken::new())
    }

    /// Describes the request for later policy checks.
    pub(crate) fn describe(&self, (endpoint, via): (&Endpoint, Via), parts: &request::Parts) -> ActiveStream {
        let origin = self.connection.origin();
        ActiveStream {
            gateway: origin.gateway.clone(),
            port: origin.port(),
            client: origin.client.ip(),
            initiator: None,
            sender: None,
            transport: Transport::Tcp,
            to: endpoint.address,
            node: endpoint.node.clone(),
            request: Some(PolicyRequest::outbound(self.table, parts, self.original, origin.client_address(parts))),
            leg: self.leg(endpoint, via),
            passed: origin.passed_rules(self.table, self.admitted, parts),
        }
    }

    /// How the request leaves the node, which decides the changes that must end it.
    fn leg(&self, endpoint: &Endpoint, via: Via) -> Leg {
        let is_dialled = matches!(via, Via::Direct | Via::Fallback) && self.via(endpoint) != Via::Local;
        if !is_dialled || !self.local.context().pods.is_enabled() {
            return Leg::Any;
        }
        match self.inside(endpoint).as_ref().map(Option::as_deref) {
            Ok(None) => Leg::Plain,
            Ok(Some(Inside::Client(_))) => Leg::OutOfPod,
            Ok(Some(Inside::Destination { .. })) | Err(_) => Leg::Any,
        }
    }

    /// The pod in which a direct connection starts, if any. Fails if the connection would break a strict pod's rule.
    fn inside(&self, endpoint: &Endpoint) -> Result<Option<Box<Inside>>, AttemptError> {
        let context = self.local.context();
        if !context.pods.is_enabled() {
            return Ok(None);
        }
        let RequestOrigin { gateway, client, .. } = self.connection.origin();
        let to = endpoint.address.ip();
        let pod = is_captured(gateway).then_some(*client);
        if let Some(inside) = Inside::destination((&context.pods, self.table, &context.node.0), pod, to) {
            return Ok(Some(inside));
        }
        let peers = self.peers();
        let is_from_client = peers.dials_from_client(endpoint);
        let may_leave_node = is_from_client || !peers.is_local(endpoint);
        if may_leave_node && !allows_plain_text(context, self.table, client.ip(), to) {
            // A newer table says whether that pod is enrolled.
            return Err(if is_from_client {
                AttemptError::UnknownPod
            } else {
                AttemptError::Refused(STRICT_NO_TUNNEL)
            });
        }
        if !is_from_client {
            return Ok(None);
        }
        let pod = context.pods.get(client.ip()).ok_or(Denial::UnknownClient)?;
        Ok(Some(Box::new(Inside::Client(pod))))
    }

    /// Describes a direct connection to an endpoint.
    #[inline]
    pub(super) fn target(&self, origin: &RequestOrigin<'_>, endpoint: &Endpoint) -> Result<Target, AttemptError> {
        Ok(Target {
            address: endpoint.address,
            app: self.app,
            tls: self.tls.as_ref().map(|secured| Arc::clone(&secured.tls)),
            proxied: self
                .proxy_protocol
                .then(|| ProxiedAddresses { client: *origin.client, dialled: origin.dialled() }),
            owner: origin.logins().map(|logins| Owner::local(logins.id())),
            max_head: self.local.context().max_header_bytes,
            inside: self.inside(endpoint)?,
        })
    }

    async fn direct(
        &self,
        origin: &RequestOrigin<'_>,
        attempt: Attempt<'_>,
        parts: &request::Parts,
        body: AttemptBody,
        begun: Option<BegunConnection>,
    ) -> AttemptResult {
        let pool = &self.local.pool;
        let lease = match begun {
            Some(connection) => connection.await,
            None => {
                let target = self.target(origin, attempt.endpoint)?;
                if attempt.new_connection { Box::pin(pool.fresh(&target)).await } else { pool.checkout(&target).await }
            }
        };
        let lease = lease.map_err(|error| AttemptError::of_dial(&error))?.interim(self.interim);
        match lease.send(parts, RequestBody::from(body)).await {
            Ok(response) => {
                let (parts, body) = response.into_parts();
                Ok((parts, BodySource::Pooled(body)))
            }
            Err(SendError { unsent: true, reused: true, .. }) => Err(AttemptError::Stale),
            Err(SendError { unsent: true, error, .. }) if Fault::of(&error) == Fault::Tls => {
                Err(AttemptError::Handshake)
            }
            Err(SendError { unsent: true, .. }) => Err(AttemptError::Refused("unsent")),
            Err(SendError { silent, reused, error, .. }) => {
                let fault = Fault::of(&error);
                fault.log(attempt.endpoint.address, &error);
                Err(AttemptError::Broken(Broken { silent, reused, peer_lost: false, fault }))
            }
        }
    }

    /// Describes the request to the peer of the pod's node.
    pub(super) fn stream_header(
        &self,
        origin: RequestOrigin<'_>,
        endpoint: &Endpoint,
        has_credentials: bool,
        stream_id: Option<StreamIdCell>,
    ) -> StreamHeader {
        StreamHeader {
            endpoint: endpoint.address,
            client: *origin.client,
            chosen_by: self.table.head(),
            app: Some(self.app),
            secure: self.tls.as_ref().and_then(|secured| {
                // Only the endpoints of a Service are on a node.
                let BackendTarget::Service { service, port } = secured.target else { return None };
                let gateway = secured.stand_in.unwrap_or(origin.gateway).clone();
                Some(Box::new(UpstreamTlsTarget { service: service.clone(), port: *port, gateway }))
            }),
            proxied: self.proxy_protocol.then(|| origin.dialled()),
            speaker: origin.connection.map_or(StreamPrincipal::Node, |connection| connection.principal()),
            connection: origin.logins().map(|logins| ClientConnection {
                id: logins.id(),
                login: has_credentials || logins.has_started(endpoint.address),
            }),
            carriage: stream_id,
        }
    }
}

#[inline]
fn through_tunnel(endpoint: &Endpoint, result: Result<Response<Body>, RemoteError>) -> AttemptResult {
    match result {
        Ok(response) => Ok(response.map(BodySource::Remote).into_parts()),
        Err(error) => {
            if let RemoteError::Broken(error) = &error {
                let node = endpoint.node.as_deref().unwrap_or_default();
                tracing::debug!(%node, endpoint = %endpoint.address, %error, "tunnel stream failed");
            }
            Err(AttemptError::of_tunnel(&error))
        }
    }
}

/// Waits for an exchange that has its own copy of the body. `body` is read all the same, so that it is counted and its
/// timeouts find it complete.
async fn resume(
    exchange: BoxFuture<'_, Result<Reply<Body>, RemoteError>>,
    mut body: AttemptBody,
) -> Result<Response<Body>, RemoteError> {
    while body.has_room() && matches!(body.frame().await, Some(Ok(_))) {}
    let reply = exchange.await?;
    // The pod has the body now, so it is counted even if no memory is left to keep it for a retry.
    while !body.is_end_stream() && matches!(body.frame().await, Some(Ok(_))) {}
    reply.into_response().ok_or(RemoteError::Pod { heard: true })
}
