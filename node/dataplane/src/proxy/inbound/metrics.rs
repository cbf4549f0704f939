//! Mesh metrics on the destination side: counts requests from pods of other nodes to pods of this node.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use foldhash::fast::RandomState;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::SnapshotId;
use meshgate_http::h1::{Interim, Reply, WholeRequest};
use meshgate_http::{Body, BodyError};
use meshgate_tunnel::{PodConnection, StreamHeader};
use parking_lot::Mutex;

use crate::proxy::exchange::tee::TeeBody;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::telemetry::mesh_metrics::{MeshRequest, Pair, Side};

/// The most source and destination pairs that are cached. At the limit the cache is cleared.
const MAX_CACHED_PAIRS: usize = 4_096;

/// Caches the counters of each source and destination pair for the current table.
#[derive(Default)]
pub(crate) struct InboundMetrics(Mutex<PairCache>);

#[derive(Default)]
struct PairCache {
    head: SnapshotId,
    pairs: HashMap<(IpAddr, SocketAddr), Option<Arc<Pair>>, RandomState>,
}

impl InboundMetrics {
    /// Wraps a pod connection so that its request is counted, if both pods are known.
    pub(crate) fn count(
        &self,
        context: &Arc<ProxyContext>,
        header: &StreamHeader,
        hosted: Box<dyn PodConnection>,
    ) -> Box<dyn PodConnection> {
        match self.pair(context, header.client.ip(), header.endpoint) {
            Some(pair) => Box::new(MeteredConnection { hosted, pair, context: Arc::clone(context) }),
            None => hosted,
        }
    }

    fn pair(&self, context: &ProxyContext, caller: IpAddr, called: SocketAddr) -> Option<Arc<Pair>> {
        let table = context.table.load();
        let mut cache = self.0.lock();
        if cache.head != table.head() || cache.pairs.len() >= MAX_CACHED_PAIRS {
            // No counts are lost: the counters are found again by their labels.
            *cache = PairCache { head: table.head(), pairs: HashMap::default() };
        }
        let find = || Pair::hosted(&table, &context.node.0, caller, called).map(Arc::new);
        cache.pairs.entry((caller, called)).or_insert_with(find).clone()
    }
}

/// A pod's connection whose request is counted.
struct MeteredConnection {
    hosted: Box<dyn PodConnection>,
    pair: Arc<Pair>,
    context: Arc<ProxyContext>,
}

impl PodConnection for MeteredConnection {
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>> {
        let MeteredConnection { hosted, pair, context } = *self;
        let (started, sent) = (context.clock.now(), Arc::new(AtomicU64::new(0)));
        let request = request.map(|body| TeeBody::new(body, Some(Arc::clone(&sent))).boxed_unsync());
        let counting = RecordOnDrop { pair, context, started, sent, received: 0, status: None };
        Box::pin(async move { Ok(counting.until_end_of(hosted.send(request).await?)) })
    }

    fn send_whole(
        self: Box<Self>,
        request: WholeRequest,
        interim: Interim,
    ) -> BoxFuture<'static, Result<Reply<Body>, BodyError>> {
        let MeteredConnection { hosted, pair, context } = *self;
        let (started, sent) = (context.clock.now(), Arc::new(AtomicU64::new(request.body_length() as u64)));
        let counting = RecordOnDrop { pair, context, started, sent, received: 0, status: None };
        Box::pin(async move {
            let mut counting = counting;
            Ok(match hosted.send_whole(request, interim).await?.into_encoded() {
                Ok(response) => {
                    (counting.status, counting.received) = (Some(response.status()), response.body_length() as u64);
                    Reply::Encoded(response)
                }
                Err(response) => counting.until_end_of(*response).into(),
            })
        })
    }
}

/// Records the request's metrics on drop.
struct RecordOnDrop {
    pair: Arc<Pair>,
    context: Arc<ProxyContext>,
    started: u64,
    sent: Arc<AtomicU64>,
    received: u64,
    status: Option<StatusCode>,
}

impl RecordOnDrop {
    fn until_end_of(mut self, response: Response<Body>) -> Response<Body> {
        self.status = Some(response.status());
        response.map(|body| CountedBody { body, counting: self }.boxed_unsync())
    }
}

impl Drop for RecordOnDrop {
    fn drop(&mut self) {
        let call = MeshRequest {
            status: self.status,
            duration: self.context.clock.now().saturating_sub(self.started),
            sent: self.sent.load(Ordering::Relaxed),
            received: self.received,
        };
        self.pair.finished(&self.context.metrics.callers, Side::Destination, &call);
    }
}

/// A response body that counts its bytes.
struct CountedBody {
    body: Body,
    counting: RecordOnDrop,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.counting.received += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
