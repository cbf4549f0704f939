//! The gRPC services of replication: they stream the applied state to followers, serve private keys and handle
//! forwarded calls.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use meshgate_core::replica::DEFAULT_RELAYS;
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use meshgate_runtime::drain::{Drain, Phase};
use pb::mesh_server::{Mesh, MeshServer};
use pb::replication_server::{Replication, ReplicationServer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected;
use tonic::{Request, Response, Status, Streaming};

use super::delta_log::DeltaLog;
use super::metrics::Metrics;
use super::observe::{self, TrafficSource};
use super::placement::RelayTable;
use super::registry::FollowerRegistry;
use super::replica::Replica;
use super::rpc::{MAX_FORWARD_BYTES, MAX_KEYS, MAX_MESSAGE_BYTES, PeerIdentity, PeerIo, peer, to_status};
use super::session::{Requests, SyncSession};
use super::transfer::CompressedCache;
use super::transfer_slots::TransferSlots;
use super::types::{Applied, BoxedIo, ForwardHandler, KeyLookup};
use super::uplink::Uplink;

/// Maximum concurrent followers.
const MAX_SESSIONS: usize = 8192;
/// Maximum concurrent forwarded calls. In a large mesh, each report of a new pod takes up to a second.
const MAX_FORWARDS: usize = 256;
/// Maximum large deltas in flight, of which one counts once for each 4 MiB. Each follower's copy stays in memory until the follower has read it.
const LARGE_DELTAS: usize = 16;
/// Capacity of a follower's frame queue. Changes that happen while it is full are merged into one delta.
const FRAMES: usize = 1;
/// Maximum concurrent streams on a connection.
const MAX_STREAMS: u32 = 16;
/// How long shutdown waits for sessions to end.
const END_WAIT: Duration = Duration::from_secs(1);
/// Interval and timeout of HTTP/2 keep-alive pings.
const PING_EVERY: Duration = Duration::from_secs(5);

/// Serves followers.
pub struct ServerTask {
    pub(super) service: MeshService,
}

impl ServerTask {
    /// Also lets other peers watch the traffic of `source`.
    #[must_use]
    pub fn with_traffic(mut self, source: Arc<dyn TrafficSource>) -> Self {
        self.service.traffic = Some(source);
        self
    }

    /// Sets how many followers are relays while this peer leads. With 0, all follow this peer directly.
    #[must_use]
    pub fn with_relays(mut self, max_relays: usize) -> Self {
        self.service.relays = Arc::new(RelayTable::new(max_relays, self.service.metrics.relayed.clone()));
        self
    }

    /// Serves authenticated streams, each with its peer's name, until the drain reaches [`Phase::Cut`].
    pub async fn run<S>(self, incoming: S, drain: Drain)
    where
        S: Stream<Item = (BoxedIo, NodeName)> + Send + Unpin + 'static,
    {
        let MeshService { tracker, ended, traffic, .. } = self.service.clone();
        // Dropping this future ends the sessions too.
        let _guard = ended.clone().drop_guard();
        let incoming = incoming.map(|(io, node)| Ok::<_, io::Error>(PeerIo { io, peer: PeerIdentity(node) }));
        let replication = ReplicationServer::new(self.service.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let service = MeshServer::new(self.service)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let serving = tonic::transport::Server::builder()
            .max_concurrent_streams(MAX_STREAMS)
            .http2_keepalive_interval(Some(PING_EVERY))
            .http2_keepalive_timeout(Some(PING_EVERY))
            .add_service(service)
            .add_service(replication)
            .add_optional_service(traffic.clone().map(observe::details_server))
            .add_optional_service(traffic.map(observe::server))
            .serve_with_incoming_shutdown(incoming, ended.clone().cancelled_owned());
        let ending = async {
            drain.reached(Phase::Cut).await;
            ended.cancel();
            tracker.close();
            let _ = tokio::time::timeout(END_WAIT, tracker.wait()).await;
        };
        tokio::select! {
            result = serving => {
                if let Err(error) = result {
                    tracing::error!(%error, "the Mesh service ended");
                }
                drain.reached(Phase::Cut).await;
            }
            () = ending => {}
        }
    }
}

/// The gRPC service, with the state that all sessions share.
#[derive(Clone)]
pub(super) struct MeshService {
    pub(super) applied: watch::Receiver<Option<Arc<Applied>>>,
    pub(super) log: Arc<DeltaLog>,
    pub(super) relays: Arc<RelayTable>,
    pub(super) uplink: Arc<Uplink>,
    pub(super) compressed: Arc<CompressedCache>,
    pub(super) registry: Arc<FollowerRegistry>,
    pub(super) metrics: Metrics,
    pub(super) keys: Arc<dyn KeyLookup>,
    pub(super) forward: Arc<dyn ForwardHandler>,
    pub(super) snapshots: Arc<TransferSlots>,
    /// Permits for sending a delta of at least [`LARGE_DELTA`](super::delta_log::LARGE_DELTA) bytes.
    pub(super) large_deltas: Arc<Semaphore>,
    traffic: Option<Arc<dyn TrafficSource>>,
    sessions: Arc<Semaphore>,
    forwards: Arc<Semaphore>,
    tracker: TaskTracker,
    pub(super) ended: CancellationToken,
}

impl MeshService {
    pub(super) fn new(
        replica: &Replica,
        registry: Arc<FollowerRegistry>,
        keys: Arc<dyn KeyLookup>,
        forward: Arc<dyn ForwardHandler>,
    ) -> Self {
        MeshService {
            applied: replica.outlets.applied.subscribe(),
            log: Arc::clone(&replica.log),
            relays: Arc::new(RelayTable::new(DEFAULT_RELAYS, replica.metrics.relayed.clone())),
            uplink: Arc::default(),
            compressed: Arc::default(),
            registry,
            metrics: replica.metrics.clone(),
            keys,
            forward,
            snapshots: Arc::default(),
            large_deltas: Arc::new(Semaphore::new(LARGE_DELTAS)),
            traffic: None,
            sessions: Arc::new(Semaphore::new(MAX_SESSIONS)),
            forwards: Arc::new(Semaphore::new(MAX_FORWARDS)),
            tracker: TaskTracker::new(),
            ended: CancellationToken::new(),
        }
    }

    /// Starts a follower's session, and returns its frames.
    fn open_session(&self, node: NodeName, requests: Requests, can_unpack: bool) -> Result<Frames, Status> {
        let room = Arc::clone(&self.sessions).try_acquire_owned();
        let permit = room.map_err(|_| Status::resource_exhausted("too many followers; ask another peer"))?;
        let (frames, stream) = mpsc::channel(FRAMES);
        let session = SyncSession { shared: self.clone(), node, can_unpack, frames };
        self.tracker.spawn(async move {
            session.run(requests).await;
            drop(permit);
        });
        Ok(ReceiverStream::new(stream))
    }
}

type Frames = ReceiverStream<Result<pb::FollowResponse, Status>>;

#[tonic::async_trait]
impl Replication for MeshService {
    type FollowStream = Frames;

    async fn follow(&self, request: Request<Streaming<pb::FollowRequest>>) -> Result<Response<Frames>, Status> {
        self.open_session(peer(&request)?, request.into_inner().boxed(), true).map(Response::new)
    }
}

#[tonic::async_trait]
impl Mesh for MeshService {
    type SyncStream = BoxStream<'static, Result<pb::SyncResponse, Status>>;

    async fn sync(&self, request: Request<Streaming<pb::SyncRequest>>) -> Result<Response<Self::SyncStream>, Status> {
        let frames = self.open_session(peer(&request)?, request.into_inner().map_ok(Into::into).boxed(), false)?;
        Ok(Response::new(frames.map_ok(|frame| frame.base.unwrap_or_default()).boxed()))
    }

    async fn fetch_keys(
        &self,
        request: Request<pb::FetchKeysRequest>,
    ) -> Result<Response<pb::FetchKeysResponse>, Status> {
        let node = peer(&request)?;
        let hashes = request.into_inner().key_hashes;
        if hashes.len() > MAX_KEYS {
            return Err(Status::invalid_argument(format!("more than {MAX_KEYS} keys in one call")));
        }
        let found = hashes.into_iter().filter_map(|key_hash| {
            let hash = <[u8; 32]>::try_from(key_hash.as_ref()).ok()?;
            let der = self.keys.lookup(&node, &hash)?;
            Some(pb::PrivateKey { key_hash, der })
        });
        Ok(Response::new(pb::FetchKeysResponse { keys: found.collect() }))
    }

    async fn forward(&self, request: Request<pb::ForwardRequest>) -> Result<Response<pb::ForwardResponse>, Status> {
        let node = peer(&request)?;
        let _permit = self.forwards.try_acquire().map_err(|_| Status::resource_exhausted("too many calls"))?;
        let pb::ForwardRequest { method, body } = request.into_inner();
        if body.len() > MAX_FORWARD_BYTES {
            return Err(Status::invalid_argument("the call is too large"));
        }
        let body = self.forward.forward(&node, &method, body).await.map_err(to_status)?;
        Ok(Response::new(pb::ForwardResponse { body }))
    }
}

impl Connected for PeerIo {
    type ConnectInfo = PeerIdentity;

    fn connect_info(&self) -> PeerIdentity {
        self.peer.clone()
    }
}

impl AsyncRead for PeerIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_read(cx, buf)
    }
}

impl AsyncWrite for PeerIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().io).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}
