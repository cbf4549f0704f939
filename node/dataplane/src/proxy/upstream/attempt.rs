//! One attempt: a request to one endpoint, by whatever way leads there.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use http::{request, response};
use meshgate_core::snapshot::{AppProtocol, Key, Transport};
use meshgate_core::table::{Denial, Endpoint, Table};
use meshgate_http::h1::Interim;
use meshgate_http::relay::Upgraded;
use meshgate_http::replay::{Attempt, Replay};
use meshgate_identity::NodeName;
use meshgate_runtime::timer::CoarseTimer;
use meshgate_tunnel::{Carriage, Refusal, SecureTarget, StreamHeader};
use tokio_util::sync::CancellationToken;

use crate::proxy::exchange::response_body::Inner;
use crate::proxy::policy::authorization::{Began, Lasting, Permit};
use crate::proxy::policy::revocation::{YOUNG, before};
use crate::proxy::reason::DENIED_BY_PEER;
use crate::proxy::state::context::{ConnectionInfo, Local, ProxyContext};
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::pool::{RequestBody, SendError, Target};
use crate::proxy::transport::proxy_protocol::Ends;
use crate::proxy::transport::tls::Secure;
use crate::proxy::transport::tunnel::RemoteError;

/// What an attempt brought.
pub type Attempted = Result<(response::Parts, Inner), Failed>;

/// Why an attempt brought no answer.
#[derive(Clone, Copy)]
pub enum Failed {
    /// Nothing was taken: another endpoint may be tried.
    Refused(&'static str),
    /// The endpoint's peer takes nothing, for whatever pod of its node; nothing was taken.
    Node(NodeFailure),
    /// The pooled connection was stale, and nothing was sent: the endpoint itself may be fine.
    Stale,
    /// Something was sent. `silent`: no byte of an answer came; `reused`: on a connection that had
    /// served before, so that the endpoint itself may be fine; `lost`: it was its peer that broke off.
    Broken { silent: bool, reused: bool, lost: bool },
    /// Policies forbid the request there; nothing was taken.
    Denied(&'static str),
    /// Policies can't judge yet: too little is known of the pod. Nothing was taken.
    New,
    /// Time is over.
    Late,
    /// Policies have come to forbid it while it was waited for.
    Revoked,
}

/// Why a peer takes nothing.
#[derive(Clone, Copy)]
pub enum NodeFailure {
    /// It can't be reached, and its node may be gone as well.
    Dead,
    /// It is ending, its node's pods are not.
    Draining,
    /// It has no room. To dial its pods would go around its limit.
    Full,
}

impl NodeFailure {
    /// For metrics.
    pub fn name(self) -> &'static str {
        match self {
            NodeFailure::Dead => "peer_dead",
            NodeFailure::Draining => "peer_draining",
            NodeFailure::Full => "peer_full",
        }
    }
}

/// Sends requests of one client to the endpoints of one port.
#[derive(Clone)]
pub struct Sender<'a> {
    /// The thread's share.
    pub local: &'a Local,
    /// The client's connection.
    pub connection: &'a ConnectionInfo,
    /// Where interim responses go, if anywhere.
    pub interim: Option<&'a Interim>,
    /// The table that decided.
    pub table: &'a Table,
    /// The path as the client asks for it.
    pub asked: &'a str,
    /// What the port's pods speak.
    pub app: AppProtocol,
    /// How, if over TLS.
    pub secure: Option<Secured<'a>>,
    /// They are told of the client by the PROXY protocol.
    pub proxied: bool,
}

/// TLS to the pods of a Service's port.
#[derive(Clone)]
pub struct Secured<'a> {
    /// How.
    pub tls: Arc<Secure>,
    /// The Service.
    pub service: &'a Key,
    /// The port.
    pub port: u16,
}

impl Sender<'_> {
    /// The way to an endpoint.
    pub fn via(&self, endpoint: &Endpoint) -> Via {
        way(self.local.context(), endpoint)
    }

    /// Sends a request. `dial`: not on an idle connection. `carriage` is told of a tunnel's stream.
    pub async fn send(
        &self,
        (endpoint, via): (&Endpoint, Via),
        (dial, carriage): (bool, Option<Carriage>),
        parts: &request::Parts,
        body: Attempt,
    ) -> Attempted {
        let judged = self.connection.may_reach(self.local.context(), self.table, endpoint, parts);
        judged.map_err(|denial| match denial {
            Denial::UnknownPod => Failed::New,
            denial => Failed::Denied(denial.name()),
        })?;
        match (via, &endpoint.node) {
            (Via::Tunnel, Some(node)) => {
                self.remote((NodeName(Arc::clone(node)), carriage), endpoint, parts, body).await
            }
            _ => self.direct(endpoint, dial, parts, body).await,
        }
    }

    /// What an endpoint has switched to ends when policies forbid the request that asked for it.
    pub fn lasting(&self, endpoint: &Endpoint, parts: &request::Parts, upgraded: Upgraded) -> Upgraded {
        let permit = self.permit(endpoint, parts);
        upgraded.until(async move { permit.revoked().await })
    }

    /// For a request that goes on.
    pub fn permit(&self, endpoint: &Endpoint, parts: &request::Parts) -> Permit {
        let going_on = self.going_on(endpoint, parts);
        self.local.permits.grant(going_on, self.local.context(), CancellationToken::new())
    }

    /// A request as policies know it, where it goes on.
    pub fn going_on(&self, endpoint: &Endpoint, parts: &request::Parts) -> Lasting {
        let ConnectionInfo { gateway, port, client, .. } = self.connection;
        Lasting {
            gateway: gateway.clone(),
            port: *port,
            client: client.ip(),
            far: None,
            transport: Transport::Tcp,
            to: endpoint.address,
            node: endpoint.node.clone(),
            request: Some(Began {
                method: parts.method.clone(),
                asked: self.asked.to_owned(),
                sent: parts.uri.path().to_owned(),
            }),
        }
    }

    async fn direct(&self, endpoint: &Endpoint, dial: bool, parts: &request::Parts, body: Attempt) -> Attempted {
        let tls = self.secure.as_ref().map(|secured| Arc::clone(&secured.tls));
        let ConnectionInfo { client, dialled, .. } = *self.connection;
        let proxied = self.proxied.then_some(Ends { client, dialled });
        let target = Target { address: endpoint.address, app: self.app, tls, proxied };
        let pool = &self.local.pool;
        let lease = if dial { Box::pin(pool.fresh(&target)).await } else { pool.checkout(&target).await };
        let lease = lease.map_err(|_| Failed::Refused("connect"))?;
        let lease = lease.interim(self.interim);
        match lease.send(parts, RequestBody::from(body)).await {
            Ok(response) => {
                let (parts, body) = response.into_parts();
                Ok((parts, Inner::Pooled(body)))
            }
            Err(SendError { unsent: true, reused: true, .. }) => Err(Failed::Stale),
            Err(SendError { unsent: true, .. }) => Err(Failed::Refused("unsent")),
            Err(SendError { silent, reused, error, .. }) => {
                tracing::debug!(endpoint = %endpoint.address, %error, "a backend broke off");
                Err(Failed::Broken { silent, reused, lost: false })
            }
        }
    }

    async fn remote(
        &self,
        (node, carriage): (NodeName, Option<Carriage>),
        endpoint: &Endpoint,
        parts: &request::Parts,
        body: Attempt,
    ) -> Attempted {
        let header = StreamHeader {
            endpoint: endpoint.address,
            client: self.connection.client,
            chosen_by: self.table.head(),
            app: Some(self.app),
            secure: self.secure.as_ref().map(|secured| {
                let (service, gateway) = (secured.service.clone(), self.connection.gateway.clone());
                Box::new(SecureTarget { service, port: secured.port, gateway })
            }),
            proxied: self.proxied.then_some(self.connection.dialled),
            speaker: self.connection.speaker(),
            carriage,
        };
        match self.local.context().remote.send(&node, header, parts, body.interim(self.interim)).await {
            Ok(response) => {
                let (parts, body) = response.into_parts();
                Ok((parts, Inner::Remote(body)))
            }
            Err(RemoteError::Refused(Refusal::Draining)) => Err(Failed::Node(NodeFailure::Draining)),
            Err(RemoteError::Refused(Refusal::Overloaded)) => Err(Failed::Node(NodeFailure::Full)),
            Err(RemoteError::Refused(Refusal::Denied)) => Err(Failed::Denied(DENIED_BY_PEER)),
            Err(RemoteError::Refused(_)) => Err(Failed::Refused("refused")),
            Err(RemoteError::Unreachable(_)) => Err(Failed::Node(NodeFailure::Dead)),
            Err(RemoteError::Broken(error)) => {
                tracing::debug!(%node, endpoint = %endpoint.address, %error, "a tunnelled request broke off");
                Err(Failed::Broken { silent: true, reused: false, lost: true })
            }
            Err(RemoteError::Revoked) => Err(Failed::Revoked),
            Err(RemoteError::Pod { heard }) => Err(Failed::Broken { silent: !heard, reused: false, lost: false }),
        }
    }
}

/// How long an attempt's answer may be waited for.
pub struct Patience<'a> {
    /// Deadlines are made of it.
    pub timer: &'a CoarseTimer,
    /// When the attempt was sent.
    pub sent: Instant,
    /// Not longer than this.
    pub deadline: Option<Instant>,
    /// Nor for so long without a sign of life. Fires between one and two times later.
    pub silence: Option<Duration>,
    /// Silence counts only while the client is to send more.
    pub of_client: bool,
    /// The request's body: that it is read on is a sign of life.
    pub body: &'a Replay,
}

/// The way to an endpoint.
pub fn way(context: &ProxyContext, endpoint: &Endpoint) -> Via {
    match &endpoint.node {
        Some(node) if **node == *context.node.0 => Via::Local,
        Some(node) if context.expected.load().contains(&**node) => Via::Tunnel,
        _ => Via::Direct,
    }
}

impl Patience<'_> {
    /// What the attempt brings in time. `permit` is asked for when it goes on.
    pub async fn wait<F>(self, mut attempt: Pin<&mut F>, permit: impl FnOnce() -> Permit) -> Attempted
    where
        F: Future<Output = Attempted>,
    {
        // Nearly every answer comes before any of these, and costs one deadline.
        let silence = self.silence.map(|silence| self.sent + silence);
        let first = [self.deadline, silence].into_iter().flatten().fold(self.sent + YOUNG, Instant::min);
        match before(self.timer.at(first), attempt.as_mut()).await {
            Some(attempted) => attempted,
            // Seldom, so that it has no place in every request's future.
            None => Box::pin(self.go_on(attempt, permit())).await,
        }
    }

    async fn go_on<F>(self, mut attempt: Pin<&mut F>, permit: Permit) -> Attempted
    where
        F: Future<Output = Attempted>,
    {
        let Patience { timer, sent, deadline, silence, of_client, body } = self;
        let mut deadline = deadline.map(|deadline| timer.at(deadline));
        let mut silence = silence.map(|silence| (silence, timer.at(sent + silence)));
        let mut revoked = pin!(permit.revoked());
        let mut seen = 0;
        std::future::poll_fn(|cx| {
            if let Poll::Ready(attempted) = attempt.as_mut().poll(cx) {
                return Poll::Ready(attempted);
            }
            if revoked.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(Failed::Revoked));
            }
            if deadline.as_mut().is_some_and(|deadline| Pin::new(deadline).poll(cx).is_ready()) {
                return Poll::Ready(Err(Failed::Late));
            }
            let Some((limit, silent)) = &mut silence else { return Poll::Pending };
            if Pin::new(&mut *silent).poll(cx).is_pending() {
                return Poll::Pending;
            }
            let read = body.read();
            if read == seen && (body.awaited() || !of_client) {
                return Poll::Ready(Err(Failed::Late));
            }
            seen = read;
            silent.push(*limit);
            Pin::new(silent).poll(cx).map(|()| Err(Failed::Late))
        })
        .await
    }
}
