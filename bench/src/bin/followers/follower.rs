//! One light follower. It has a gateway's timeouts and backoff, but its only source is the leader.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use hyper_util::rt::TokioIo;
use meshgate_core::replica::{SILENCE_TIMEOUT, SourceBackoff};
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::FEATURES;
use meshgate_identity::{InstanceId, MeshCa, MeshTls, NodeIdentity};
use meshgate_proto::replication::mesh_client::MeshClient;
use meshgate_proto::replication::sync_request::Message as Request;
use meshgate_proto::replication::sync_response::Message as Response;
use meshgate_proto::replication::{Ack, Hello, SyncRequest, SyncResponse};
use meshgate_wire::{SignedHeader, head_id_to_proto};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

/// How long a gateway waits for a connection, and then for its stream to be accepted.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Capacity of the queue of requests to the leader.
const REQUESTS: usize = 4;

/// Totals of all followers.
#[derive(Default)]
pub struct Counts {
    /// Streams that the leader has accepted.
    pub streams: AtomicU64,
    /// Deltas that were received.
    pub deltas: AtomicU64,
    /// Full snapshots that were received to their end.
    pub snapshots: AtomicU64,
}

/// The state that outlives a restart of a node's gateway: its certificate and its snapshot version.
pub struct Follower {
    node: String,
    address: IpAddr,
    tls: MeshTls,
    held: Mutex<SnapshotId>,
    counts: Arc<Counts>,
}

impl Follower {
    /// Issues the node's certificate. The follower connects from `address`.
    pub fn new(ca: &MeshCa, node: &str, address: IpAddr, counts: Arc<Counts>) -> anyhow::Result<Self> {
        let tls = MeshTls::new(NodeIdentity::issue(ca, node.into(), InstanceId(rand::random()))?)?;
        Ok(Follower { node: node.to_owned(), address, tls, held: Mutex::default(), counts })
    }

    /// The version that it has received last.
    pub fn held(&self) -> SnapshotId {
        *self.held.lock()
    }

    /// Replaces that version.
    pub fn hold(&self, head: SnapshotId) {
        *self.held.lock() = head;
    }

    /// Follows whichever reconciler leads, until the task is aborted.
    pub async fn run(self: Arc<Self>, mut leader: watch::Receiver<Option<SocketAddr>>) {
        let instance = rand::random();
        loop {
            let address = *leader.borrow_and_update();
            tokio::select! {
                Some(()) = async { self.follow(address?, instance).await; Some(()) } => {}
                changed = leader.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Opens one stream after another.
    async fn follow(&self, leader: SocketAddr, instance: u64) {
        let mut backoff = SourceBackoff::default();
        loop {
            let before = self.held();
            // A stream ends only with an error. The benchmark sees that in the count of streams.
            let _ = self.replicate(leader, instance).await;
            if self.held() > before {
                backoff.works(&leader);
            }
            let now = Instant::now();
            backoff.unreachable(&leader, now, rand::random());
            tokio::time::sleep_until(backoff.next_retry(now).unwrap_or(now).into()).await;
        }
    }

    async fn replicate(&self, leader: SocketAddr, instance: u64) -> anyhow::Result<Infallible> {
        let mut client = timeout(OPEN_TIMEOUT, self.connect(leader)).await??;
        let (requests, stream) = mpsc::channel(REQUESTS);
        requests.send(self.hello(instance)).await?;
        let mut frames = timeout(OPEN_TIMEOUT, client.sync(ReceiverStream::new(stream))).await??.into_inner();
        self.counts.streams.fetch_add(1, Ordering::Relaxed);
        loop {
            requests.send(self.ack()).await?;
            self.hold(self.next_update(&mut frames).await?);
        }
    }

    async fn connect(&self, leader: SocketAddr) -> anyhow::Result<MeshClient<Channel>> {
        let (tls, address) = (self.tls.clone(), self.address);
        let connector = tower::service_fn(move |_| {
            let tls = tls.clone();
            async move { tls.dial(None, leader, Some(address)).await.map(|(stream, _)| TokioIo::new(stream)) }
        });
        let channel = Endpoint::from_static("http://mesh").connect_with_connector(connector).await?;
        Ok(MeshClient::new(channel).max_decoding_message_size(usize::MAX))
    }

    /// Reads a delta or a full snapshot, and returns its version.
    async fn next_update(&self, frames: &mut Streaming<SyncResponse>) -> anyhow::Result<SnapshotId> {
        let mut snapshot_head = None;
        let (head, count) = loop {
            let frame = timeout(SILENCE_TIMEOUT, frames.message()).await??.context("the stream has ended")?;
            match frame.message {
                Some(Response::Delta(delta)) => break (delta.head, &self.counts.deltas),
                Some(Response::Start(start)) => snapshot_head = start.head,
                Some(Response::End(_)) => break (snapshot_head, &self.counts.snapshots),
                Some(Response::Chunk(_) | Response::Announce(_)) | None => {}
            }
        };
        count.fetch_add(1, Ordering::Relaxed);
        Ok(SignedHeader::from_proto(head.context("an update has no head")?)?.id())
    }

    fn hello(&self, instance: u64) -> SyncRequest {
        let held = self.held();
        let hello = Hello {
            node: self.node.clone(),
            instance,
            held: Some(head_id_to_proto(held)),
            fence: held.epoch,
            features: FEATURES.to_vec(),
            ..Hello::default()
        };
        SyncRequest { message: Some(Request::Hello(hello)) }
    }

    fn ack(&self) -> SyncRequest {
        let head = Some(head_id_to_proto(self.held()));
        let ack = Ack { applied: head, live: head, table_ok: true, ..Ack::default() };
        SyncRequest { message: Some(Request::Ack(ack)) }
    }
}
