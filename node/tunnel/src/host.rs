//! The interface through which the tunnel hands inbound streams to the proxy, which connects them to local pods.

use std::any::Any;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use meshgate_http::relay::{Abrupt, Wire};
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

use super::{Refusal, StreamHeader};

/// What a host has connected a stream to.
pub struct Admitted<T> {
    /// The pod's end.
    pub pod: T,
    /// Cancelled when the stream may not go on: it is then reset.
    pub ended: Option<CancellationToken>,
    /// Kept for as long as the stream.
    pub held: Option<Box<dyn Any + Send>>,
}

/// A stream that may go on until it ends.
impl<T> From<T> for Admitted<T> {
    fn from(pod: T) -> Self {
        Admitted { pod, ended: None, held: None }
    }
}

/// What a host answers.
pub type Connected<T> = BoxFuture<'static, Result<Admitted<T>, Refusal>>;

/// Implemented by the proxy: reaches pods of this node for streams that come in.
pub trait Host: Send + Sync + 'static {
    /// Gets a live connection to the endpoint, or refuses. Nothing is written to the pod yet.
    fn connect(&self, peer: &NodeName, header: StreamHeader) -> Connected<Box<dyn Hosted>>;

    /// Dials the endpoint for bytes that are no request, over TLS where that is asked for, or refuses.
    fn connect_tcp(&self, _: &NodeName, _: StreamHeader) -> Connected<Wire<Abrupt>> {
        Box::pin(async { Err(Refusal::NotHere) })
    }

    /// A socket for datagrams to and from the endpoint, or refuses.
    fn connect_udp(&self, _: &NodeName, _: StreamHeader) -> Connected<UdpSocket> {
        Box::pin(async { Err(Refusal::NotHere) })
    }
}

/// A live upstream connection, checked out for one request.
pub trait Hosted: Send {
    /// Sends the request and returns the response head and body.
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>>;
}

/// What [`Hosted::send`] fails with where provably nothing was sent to the pod after all.
#[derive(Debug, thiserror::Error)]
#[error("nothing was sent: {0}")]
pub struct Unsent(pub BodyError);

/// What [`Hosted::send`] fails with where the pod said what is no answer.
#[derive(Debug, thiserror::Error)]
#[error("no answer: {0}")]
pub struct Garbled(pub BodyError);

/// What [`Hosted::send`], or the answer's body, fails with where policies have come to forbid the request.
#[derive(Debug, thiserror::Error)]
#[error("policies forbid the request by now")]
pub struct Revoked;
