//! The interface through which the tunnel hands inbound streams to the proxy, which connects them to local pods.

use std::any::Any;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use http::{Request, Response};
use meshgate_core::sanitize::UnverifiedProxyHeaders;
use meshgate_core::snapshot::Transport;
use meshgate_http::h1::{Reply, WholeRequest};
use meshgate_http::relay::{Flow, Interim, PodStream, ResetOnDrop, SocketFlow};
use meshgate_http::{Body, BodyError};
use meshgate_identity::{Account, NodeName};
use meshgate_runtime::migration::Saved;
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

use crate::{StreamHeader, StreamRefusal};

/// The upstream connection of an admitted stream.
pub struct Admitted<T> {
    /// The connection to the pod.
    pub pod: T,
    /// Cancelled when access is revoked. The tunnel then resets the stream. An upgraded one first delivers what the
    /// client has sent.
    pub ended: Option<CancellationToken>,
    /// A guard that is dropped when the stream ends. For a TCP connection or UDP flow it may be
    /// [`Interruptions`](meshgate_http::relay::Interruptions), which then apply instead of `ended`.
    pub held: Option<Box<dyn Any + Send>>,
}

/// Admits a stream that is never revoked.
impl<T> From<T> for Admitted<T> {
    fn from(pod: T) -> Self {
        Admitted { pod, ended: None, held: None }
    }
}

/// A stream that an earlier process of this node has admitted.
#[non_exhaustive]
pub struct AdoptedStream {
    /// The node that opened it.
    pub peer: NodeName,
    /// Its header.
    pub header: StreamHeader,
    /// What [`InboundConnector::describe`] returned.
    pub description: Bytes,
}

/// The future that a [`InboundConnector`] returns: an upstream connection, or a refusal.
pub type Connected<T> = BoxFuture<'static, Result<Admitted<T>, StreamRefusal>>;

/// Connects inbound streams to this node's pods. The proxy implements it.
pub trait InboundConnector: Send + Sync + 'static {
    /// Gets a live connection to the endpoint, or refuses. Nothing is written to the pod yet.
    fn connect(&self, peer: &NodeName, header: StreamHeader) -> Connected<Box<dyn PodConnection>>;

    /// Opens a TCP connection to the endpoint, with TLS if the header asks for it, or refuses.
    fn connect_tcp(&self, _: &NodeName, _: StreamHeader) -> Connected<PodStream<ResetOnDrop>> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }

    /// Opens a UDP flow to the endpoint, or refuses. By default it uses [`InboundConnector::connect_udp`].
    fn connect_flow(&self, peer: &NodeName, header: StreamHeader) -> Connected<Box<dyn Flow>> {
        let connected = self.connect_udp(peer, header);
        Box::pin(async move {
            let Admitted { pod, ended, held } = connected.await?;
            Ok(Admitted { pod: Box::new(SocketFlow::new(pod, ())) as Box<dyn Flow>, ended, held })
        })
    }

    /// Returns a UDP socket that is connected to the endpoint, or refuses.
    fn connect_udp(&self, _: &NodeName, _: StreamHeader) -> Connected<UdpSocket> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }

    /// What another process must know about the admission of a stream that was admitted just now.
    fn describe(&self, _: &StreamHeader, _: Transport) -> Bytes {
        Bytes::new()
    }

    /// Admits a TCP connection that an earlier process has opened to the endpoint. If it is denied by now, it may be
    /// admitted with its end already signalled.
    fn adopt_tcp(&self, _: AdoptedStream) -> Connected<()> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }

    /// The same for a UDP flow, with the state and the socket that [`Flow::save`] gave.
    fn adopt_flow(&self, _: AdoptedStream, _: &Saved, _: Option<OwnedFd>) -> Connected<Box<dyn Flow>> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }

    /// Whether the pod with this address is enrolled. Its connections are then protected against a crash.
    fn is_enrolled(&self, _: IpAddr) -> bool {
        false
    }

    /// The service account of the pod with this address. Its pods share one part of the inbound streams.
    fn account_at(&self, _: IpAddr) -> Option<Account> {
        None
    }

    /// Returns the reply to a peer's [call](crate::Tunnel::call), or `None` if this peer does not serve the topic.
    fn serve_call(&self, _peer: &NodeName, _topic: u8, _body: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        Box::pin(async { None })
    }
}

/// A live upstream connection, checked out for one request.
pub trait PodConnection: Send {
    /// Sends the request and returns the response head and body.
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>>;

    /// Like [`PodConnection::send`], for a request that has come as bytes. By default it is parsed into a map.
    fn send_whole(
        self: Box<Self>,
        request: WholeRequest,
        interim: Interim,
    ) -> BoxFuture<'static, Result<Reply<Body>, BodyError>> {
        match parse_whole(&request, interim) {
            Ok(request) => Box::pin(self.send(request).map_ok(Reply::from)),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
}

/// Converts a request that has come as bytes into one for [`PodConnection::send`].
///
/// # Errors
/// [`Unsent`], if the bytes are not exactly one request.
pub fn parse_whole(request: &WholeRequest, interim: Interim) -> Result<Request<Body>, BodyError> {
    let mut request = request.to_request().ok_or_else(|| Unsent("another peer has sent an invalid request".into()))?;
    if request.extensions().get::<UnverifiedProxyHeaders>().is_some() {
        interim.keep_end_to_end_headers();
    }
    request.extensions_mut().insert(interim);
    Ok(request)
}

/// Error of [`PodConnection::send`]: it is certain that nothing was sent to the pod.
#[derive(Debug, thiserror::Error)]
#[error("nothing was sent: {0}")]
pub struct Unsent(pub BodyError);

/// Error of [`PodConnection::send`], alone or inside [`Unsent`]: TLS to the pod failed.
#[derive(Debug, thiserror::Error)]
#[error("TLS failed: {0}")]
pub struct TlsFailure(pub BodyError);

/// Error of [`PodConnection::send`] or of the response body: a policy change denies the request.
#[derive(Debug, thiserror::Error)]
#[error("a policy change denies the request")]
pub struct Revoked;

/// An extension of a pod's response. The tunnel watches it even while flow control keeps it from polling the body.
#[derive(Clone)]
pub struct Revocation(pub(crate) Shared<BoxFuture<'static, ()>>);

impl Revocation {
    /// `revoked` resolves when a policy change denies the request.
    pub fn new(revoked: Shared<BoxFuture<'static, ()>>) -> Self {
        Revocation(revoked)
    }
}
