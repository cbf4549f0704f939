//! Reaches a pod: picks an endpoint, and another one where that takes no connection.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use meshgate_core::balance::{self, Asked, Picked, pick};
use meshgate_core::snapshot::{AppProtocol, HeadId, Protocol};
use meshgate_core::table::{Denial, Endpoint, ServicePort, Table};
use meshgate_http::relay::{Abrupt, Stream, Wire};
use meshgate_identity::NodeName;
use meshgate_tunnel::{Refusal, SecureTarget, StreamHeader};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

use super::session::{Arrived, Session};
use crate::proxy::exchange::InFlight;
use crate::proxy::policy::authorization::{INTRODUCTION, Lasting, Permit};
use crate::proxy::reason::DENIED_BY_PEER;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::pool::{Target, connect};
use crate::proxy::transport::proxy_protocol::Ends;
use crate::proxy::transport::tls::Secure;
use crate::proxy::transport::tunnel::RemoteError;
use crate::proxy::upstream::attempt::way;
use crate::proxy::upstream::forward::LOOK;
use crate::proxy::upstream::retry::RENEWAL;

/// Endpoints that are asked for one connection.
const MAX_ASKED: usize = 8;

/// A pod's connection.
pub(super) struct Reached {
    pub(super) pod: Pod,
    pub(super) in_flight: InFlight,
    pub(super) permit: Permit,
}

/// What leads to a pod.
pub(super) enum Pod {
    /// A connection of this peer.
    Direct(Wire<Abrupt>),
    /// A stream to the pod's peer, which is reset when it is dropped before its end.
    Tunnel(Stream),
}

/// An endpoint to ask, and how.
pub(super) struct Next {
    pub(super) endpoint: Endpoint,
    pub(super) via: Via,
    /// TLS, as a BackendTLSPolicy wants it.
    tls: Option<Arc<Secure>>,
    /// It is told of the client by the PROXY protocol.
    pub(super) proxied: Option<Ends>,
    /// The head whose table says so.
    head: HeadId,
}

/// Why an endpoint gave no connection.
pub(super) enum Failure {
    /// Its own fault.
    Refused,
    /// Its peer takes nothing; it can be dialled.
    Node,
    /// Its peer has no room.
    Full,
    /// Policies forbid it, as its peer knows them.
    Denied,
}

/// Endpoints that gave nothing.
#[derive(Default)]
pub(super) struct Tried {
    addresses: Vec<SocketAddr>,
    /// One whose peer takes nothing: dialled at last.
    unreached: Option<Endpoint>,
    /// Why policies forbid some of them.
    denied: Option<&'static str>,
    /// Those of pods that policies can't judge yet.
    new: Vec<SocketAddr>,
}

impl Tried {
    /// Looks again at pods that policies could not judge; false: there are none.
    fn look_again(&mut self) -> bool {
        let new = std::mem::take(&mut self.new);
        self.addresses.retain(|address| !new.contains(address));
        !new.is_empty()
    }
}

impl Session {
    /// A pod's connection, before a byte is sent.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn connect(&mut self) -> Result<Reached, &'static str> {
        let (mut tried, begun) = (Tried::default(), Instant::now());
        loop {
            let next = match self.next(&mut tried) {
                Err(_) if begun.elapsed() < INTRODUCTION && tried.look_again() => {
                    tokio::time::sleep(LOOK).await;
                    continue;
                }
                // While pods are replaced, others may be about to be told of.
                Err("all_refused") if begun.elapsed() < RENEWAL => {
                    tokio::time::sleep(LOOK).await;
                    continue;
                }
                next => next?,
            };
            let in_flight = InFlight::new(&next.endpoint.state);
            match self.dial(&next).await {
                Ok(pod) => {
                    self.took(&next.endpoint);
                    return Ok(Reached { pod, in_flight, permit: self.permit(&next) });
                }
                Err(failure) => self.refused(next.endpoint, next.via, &failure, &mut tried),
            }
        }
    }

    /// The next endpoint, of the table of now, that policies let the client reach.
    pub(super) fn next(&mut self, tried: &mut Tried) -> Result<Next, &'static str> {
        loop {
            let next = self.pick(tried).map_err(|why| tried.denied.unwrap_or(why))?;
            let context = self.local.context();
            match self.lasting(&next.endpoint).judge(context, &context.table.load()) {
                Ok(()) => {
                    context.metrics.picked(next.via);
                    return Ok(next);
                }
                Err(denial) => {
                    tried.denied = Some(denial.name());
                    tried.new.extend((denial == Denial::UnknownPod).then_some(next.endpoint.address));
                }
            }
            tried.addresses.push(next.endpoint.address);
        }
    }

    /// What will last, if the endpoint takes it.
    fn lasting(&self, endpoint: &Endpoint) -> Lasting {
        let Arrived { gateway, port, client, protocol, .. } = &self.arrived;
        Lasting {
            gateway: gateway.clone(),
            port: *port,
            client: client.ip(),
            far: None,
            transport: protocol.transport(),
            to: endpoint.address,
            node: endpoint.node.clone(),
            request: None,
        }
    }

    /// An endpoint took it: it goes on until policies forbid it.
    pub(super) fn permit(&self, next: &Next) -> Permit {
        self.local.permits.grant(self.lasting(&next.endpoint), self.local.context(), CancellationToken::new())
    }

    fn pick(&mut self, tried: &mut Tried) -> Result<Next, &'static str> {
        let view = self.local.view();
        let port = self.port(&view.table).ok_or("no_endpoints")?;
        let context = self.local.context();
        // Else nothing is added to what the client sends.
        let routed = self.arrived.gateway != self.chosen.service;
        let tls = match &port.tls {
            // Where the client's TLS ends at the pod, there is none of ours.
            Some(tls) if routed && self.arrived.protocol != Protocol::TlsPassthrough => {
                // Nobody to trust: never in the clear.
                Some(view.secure(&context.upstream_tls, &self.arrived.gateway, tls).ok_or("backend_tls")?)
            }
            _ => None,
        };
        let asked = Asked {
            now: context.clock.now(),
            entropy: rand::random(),
            exclude: &tried.addresses,
            wanted: None,
            client: self.arrived.client.ip(),
            // Connections are bounded for the whole process; a request's limit would be theirs for hours.
            limit: u32::MAX,
            may_try: true,
        };
        let picked = if tried.addresses.len() < MAX_ASKED { pick(port, &asked) } else { Picked::Nothing };
        let (endpoint, via) = match (picked, tried.unreached.take()) {
            (Picked::Endpoint(endpoint), unreached) => {
                tried.unreached = unreached;
                (endpoint.clone(), way(context, endpoint))
            }
            (_, Some(endpoint)) => (endpoint, Via::Fallback),
            (Picked::Full, None) => return Err("overloaded"),
            (Picked::Nothing, None) if tried.addresses.is_empty() => return Err("no_endpoints"),
            (Picked::Nothing, None) => return Err("all_refused"),
        };
        self.asks(&endpoint, via);
        let Arrived { client, dialled, .. } = self.arrived;
        let proxied = (routed && port.proxy_protocol).then_some(Ends { client, dialled });
        Ok(Next { endpoint, via, tls, proxied, head: view.table.head() })
    }

    fn port<'t>(&self, table: &'t Table) -> Option<&'t ServicePort> {
        let (service, port) = (&self.chosen.service, self.chosen.port);
        match self.arrived.protocol {
            Protocol::Udp => table.udp_service(service, port),
            _ => table.service(service, port),
        }
    }

    /// An endpoint took the connection.
    pub(super) fn took(&mut self, endpoint: &Endpoint) {
        let now = self.local.context().clock.now();
        endpoint.state.succeeded(now, now);
        self.reached();
    }

    /// An endpoint gave none.
    pub(super) fn refused(&mut self, endpoint: Endpoint, via: Via, failure: &Failure, tried: &mut Tried) {
        let why = match failure {
            Failure::Refused => {
                let view = self.local.view();
                let context = self.local.context();
                if let Some(port) = self.port(&view.table)
                    && balance::failed(port, &endpoint, context.clock.now())
                {
                    context.metrics.ejected(self.backend());
                }
                "connect"
            }
            Failure::Node => "peer_dead",
            Failure::Full => "peer_full",
            Failure::Denied => *tried.denied.insert(DENIED_BY_PEER),
        };
        self.again(why);
        tried.addresses.push(endpoint.address);
        if matches!(failure, Failure::Node) && via == Via::Tunnel {
            tried.unreached.get_or_insert(endpoint);
        }
    }

    /// What a peer must know of the client and the endpoint.
    pub(super) fn header(&self, next: &Next) -> StreamHeader {
        let secure = next.tls.as_ref().map(|_| {
            let (service, gateway) = (self.chosen.service.clone(), self.arrived.gateway.clone());
            Box::new(SecureTarget { service, port: self.chosen.port, gateway })
        });
        // Datagrams have their headers when they leave here.
        let of_connection = self.arrived.protocol != Protocol::Udp;
        let proxied = next.proxied.filter(|_| of_connection).map(|ends| ends.dialled);
        let (endpoint, client) = (next.endpoint.address, self.arrived.client);
        let (speaker, carriage) = (self.speaker.clone(), self.carriage());
        StreamHeader { endpoint, client, chosen_by: next.head, app: None, secure, proxied, speaker, carriage }
    }

    async fn dial(&self, next: &Next) -> Result<Pod, Failure> {
        let context = self.local.context();
        match (next.via, &next.endpoint.node) {
            (Via::Tunnel, Some(node)) => {
                let node = NodeName(Arc::clone(node));
                let connected = context.remote.connect(&node, self.header(next)).await;
                connected.map(Pod::Tunnel).map_err(|error| failure(&error))
            }
            _ => {
                let (address, tls, proxied) = (next.endpoint.address, next.tls.clone(), next.proxied);
                let target = Target { address, app: AppProtocol::default(), tls, proxied };
                connect(&target, context.source).await.map(Pod::Direct).map_err(|_| Failure::Refused)
            }
        }
    }
}

/// Nothing was sent to a pod, whatever it is.
pub(super) fn failure(error: &RemoteError) -> Failure {
    match error {
        RemoteError::Refused(Refusal::Overloaded) => Failure::Full,
        RemoteError::Refused(Refusal::Denied) | RemoteError::Revoked => Failure::Denied,
        RemoteError::Refused(Refusal::Draining) | RemoteError::Unreachable(_) | RemoteError::Broken(_) => Failure::Node,
        RemoteError::Refused(_) | RemoteError::Pod { .. } => Failure::Refused,
    }
}

impl Pod {
    /// It came to its end, both ways.
    pub(super) fn ended(&mut self) {
        if let Pod::Direct(stream) = self {
            stream.ended();
        }
    }
}

impl AsyncRead for Pod {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Pod::Direct(stream) => Pin::new(stream).poll_read(cx, buf),
            Pod::Tunnel(stream) => stream.as_mut().poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Pod {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Pod::Direct(stream) => Pin::new(stream).poll_write(cx, buf),
            Pod::Tunnel(stream) => stream.as_mut().poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Pod::Direct(stream) => Pin::new(stream).poll_flush(cx),
            Pod::Tunnel(stream) => stream.as_mut().poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Pod::Direct(stream) => Pin::new(stream).poll_shutdown(cx),
            Pod::Tunnel(stream) => stream.as_mut().poll_shutdown(cx),
        }
    }
}
