//! A stand-in for a node's pods: echoes the request body, or streams a large response from memory.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_tunnel::{Connected, InboundConnector, PodConnection, StreamHeader};

/// Size of the large response, and of its chunks.
const BULK: (usize, usize) = (256 << 20, 64 << 10);

/// The in-memory backend.
#[derive(Clone, Copy)]
pub struct Echo;

impl InboundConnector for Echo {
    fn connect(&self, _: &NodeName, _: StreamHeader) -> Connected<Box<dyn PodConnection>> {
        async { Ok((Box::new(Echo) as Box<dyn PodConnection>).into()) }.boxed()
    }
}

impl PodConnection for Echo {
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>> {
        async move {
            if request.uri().path() == "/echo" {
                return Ok(Response::new(request.into_body()));
            }
            let piece = Bytes::from(vec![1; BULK.1]);
            let pieces = stream::iter((0..BULK.0 / BULK.1).map(move |_| Ok(Frame::data(piece.clone()))));
            Ok(Response::new(StreamBody::new(pieces).boxed_unsync()))
        }
        .boxed()
    }
}
