//! The proxy's interface to the tunnel.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use http::{Response, request};
use meshgate_http::h1::{EncodedRequest, Reply, WholeRequest};
use meshgate_http::relay::{BoxedEnd, Flow, Interim, Stream, opaque};
use meshgate_http::replay::{AttemptBody, Replay};
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::future::boxed;
use meshgate_runtime::migration::Saved;
use meshgate_tunnel::{RequestFailure, StreamHeader, StreamRefusal, Tunnel, TunnelFailure, TunnelFailureKind};

/// Reaches pods of other nodes through their peers.
pub trait Remote: Send + Sync + 'static {
    /// Sends a request to the peer of `node`. Until the peer accepts it, no more of the body is read than can be
    /// buffered for a retry.
    fn send<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
        head: &'a request::Parts,
        body: AttemptBody,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>>;

    /// Like [`Remote::send`], or with `is_pod_gone` like [`Remote::send_resumable`], for a request that has stayed bytes.
    /// By default it is parsed into a map.
    fn send_encoded<'a>(
        &'a self,
        node: NodeName,
        header: StreamHeader,
        request: &'a EncodedRequest<'a>,
        interim: &'a Interim,
        is_pod_gone: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    ) -> BoxFuture<'a, Result<Reply<Body>, RemoteError>> {
        Box::pin(async move {
            let unsent = || RemoteError::Unreachable("the sanitized request cannot be parsed".into());
            let (head, body) = WholeRequest::from(request).to_request().ok_or_else(unsent)?.into_parts();
            let replay = Replay::new(body, &Arc::default());
            let body = replay.attempt().ok_or_else(unsent)?.interim(Some(interim));
            let sending = match is_pod_gone {
                Some(is_pod_gone) => self.send_resumable(&node, header, &head, body, is_pod_gone),
                None => self.send(&node, header, &head, body),
            };
            sending.await.map(Reply::from)
        })
    }

    /// Like [`Remote::send`], but the exchange outlives an outage, unless `is_pod_gone` returns true meanwhile.
    fn send_resumable<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
        head: &'a request::Parts,
        body: AttemptBody,
        _is_pod_gone: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>> {
        self.send(node, header, head, body)
    }

    /// Opens a connection to a pod of `node`. Resolves once the remote peer has connected to the pod.
    fn connect<'a>(&'a self, _: &'a NodeName, _: StreamHeader) -> BoxFuture<'a, Result<Stream, RemoteError>> {
        Box::pin(async { Err(RemoteError::Unreachable("this tunnel carries requests only".into())) })
    }

    /// Like [`Remote::connect`], for a relay.
    fn connect_end<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
    ) -> BoxFuture<'a, Result<BoxedEnd, RemoteError>> {
        Box::pin(async move { Ok(Box::pin(opaque(self.connect(node, header).await?)) as BoxedEnd) })
    }

    /// Opens a flow of datagrams to a pod of `node`.
    fn flow<'a>(&'a self, _: &'a NodeName, _: StreamHeader) -> BoxFuture<'a, Result<Box<dyn Flow>, RemoteError>> {
        Box::pin(async { Err(RemoteError::Unreachable("this tunnel carries requests only".into())) })
    }

    /// The address of a node.
    fn address_of(&self, _: &NodeName) -> Option<std::net::IpAddr> {
        None
    }

    /// Continues a connection that an earlier process of this node has opened.
    fn adopt_end(&self, _: &Saved) -> Option<BoxedEnd> {
        None
    }

    /// The same for a flow.
    fn adopt_flow<'a>(&'a self, _: &'a Saved) -> BoxFuture<'a, Option<Box<dyn Flow>>> {
        Box::pin(async { None })
    }

    /// Calls the peer of `node` itself, and returns its reply.
    fn call<'a>(&'a self, _: &'a NodeName, _topic: u8, _: Bytes) -> BoxFuture<'a, Result<Bytes, TunnelFailureKind>> {
        Box::pin(async { Err(TunnelFailureKind::Unreachable("this tunnel carries requests only".into())) })
    }
}

/// Why the tunnel returned no response.
#[derive(Debug)]
pub enum RemoteError {
    /// The peer refused: nothing reached the pod.
    Refused(StreamRefusal),
    /// The peer is unreachable and never accepted the stream: nothing reached the pod.
    Unreachable(BodyError),
    /// The stream failed after bytes were sent: the pod may have received the request. If the pod has reset its HTTP/2
    /// stream, the error has [that code](meshgate_http::reset_code).
    Broken(BodyError),
    /// The peer reports that its connection to the pod failed.
    Pod {
        /// The pod sent bytes that were not a valid response.
        heard: bool,
    },
    /// The peer reports that TLS to the pod failed after the request was sent.
    PodTls,
    /// A policy change on the peer revoked the request.
    Revoked,
}

impl Remote for Tunnel {
    fn send<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
        head: &'a request::Parts,
        body: AttemptBody,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>> {
        boxed(|| self.request(node, header, head, body, None).err_into())
    }

    fn send_encoded<'a>(
        &'a self,
        node: NodeName,
        header: StreamHeader,
        request: &'a EncodedRequest<'a>,
        interim: &'a Interim,
        is_pod_gone: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    ) -> BoxFuture<'a, Result<Reply<Body>, RemoteError>> {
        boxed(|| async move { Ok(self.http_encoded(&node, header, request, interim, is_pod_gone).await?) })
    }

    fn send_resumable<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
        head: &'a request::Parts,
        body: AttemptBody,
        is_pod_gone: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>> {
        boxed(|| self.request(node, header, head, body, Some(is_pod_gone)).err_into())
    }

    fn connect<'a>(&'a self, node: &'a NodeName, header: StreamHeader) -> BoxFuture<'a, Result<Stream, RemoteError>> {
        Box::pin(async move { Tunnel::connect(self, node, header).await.map_err(RemoteError::from) })
    }

    fn connect_end<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
    ) -> BoxFuture<'a, Result<BoxedEnd, RemoteError>> {
        Box::pin(async move { Tunnel::connect_end(self, node, header).await.map_err(RemoteError::from) })
    }

    fn flow<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
    ) -> BoxFuture<'a, Result<Box<dyn Flow>, RemoteError>> {
        Box::pin(async move { Tunnel::flow(self, node, header).await.map_err(RemoteError::from) })
    }

    fn address_of(&self, node: &NodeName) -> Option<std::net::IpAddr> {
        Tunnel::address_of(self, node)
    }

    fn adopt_end(&self, saved: &Saved) -> Option<BoxedEnd> {
        Tunnel::adopt_end(self, saved)
    }

    fn adopt_flow<'a>(&'a self, saved: &'a Saved) -> BoxFuture<'a, Option<Box<dyn Flow>>> {
        Box::pin(Tunnel::adopt_flow(self, saved))
    }

    fn call<'a>(
        &'a self,
        node: &'a NodeName,
        topic: u8,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TunnelFailureKind>> {
        Box::pin(Tunnel::call(self, node, topic, body))
    }
}

impl From<TunnelFailure> for RemoteError {
    fn from(failure: TunnelFailure) -> Self {
        let unsent = failure.certainly_unsent();
        match failure.kind {
            TunnelFailureKind::Refused(refusal) if unsent => RemoteError::Refused(refusal),
            TunnelFailureKind::Unreachable(_) if unsent => RemoteError::Unreachable(failure.into()),
            TunnelFailureKind::Pod { heard } => RemoteError::Pod { heard },
            TunnelFailureKind::PodTls => RemoteError::PodTls,
            TunnelFailureKind::Revoked => RemoteError::Revoked,
            _ => RemoteError::Broken(failure.into()),
        }
    }
}

impl From<RequestFailure> for RemoteError {
    fn from(failed: RequestFailure) -> Self {
        match failed.reset_code {
            Some(code) => RemoteError::Broken(meshgate_http::reset_error(code)),
            None => failed.failure.into(),
        }
    }
}
