//! One light follower. It has a gateway's timeouts and backoff. It follows the leader, or the relay that the leader names.

use std::collections::HashMap;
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
use meshgate_proto::replication::replication_client::ReplicationClient;
use meshgate_proto::replication::sync_request::Message as Request;
use meshgate_proto::replication::sync_response::Message as Response;
use meshgate_proto::replication::{Ack, FollowRequest, FollowResponse, Hello, Redirect, SyncRequest};
use meshgate_wire::{AckSeal, SignedHeader, head_id_to_proto};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

/// How long a gateway waits for a connection, and then for its stream to be accepted.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Bounds the streams that are being opened. One process cannot make thousands of handshakes within their timeout.
static OPENING: Semaphore = Semaphore::const_new(64);
/// Capacity of the queue of requests to the source.
const REQUESTS: usize = 4;

/// Totals of all followers.
#[derive(Default)]
pub struct Counts {
    /// Streams that the leader or a relay has accepted.
    pub streams: AtomicU64,
    /// Deltas that were received.
    pub deltas: AtomicU64,
    /// Full snapshots that were received to their end.
    pub snapshots: AtomicU64,
}

/// What a gateway learns by gossip.
#[derive(Deserialize)]
pub struct Sources {
    /// The leader's replication address.
    leader: SocketAddr,
    /// The replication addresses of the real gateways, by node. Only they can be relays.
    gateways: HashMap<String, SocketAddr>,
}

/// What a stream has brought.
enum Update {
    Version(SnapshotId),
    Redirect(Redirect),
}

/// The state that outlives a restart of a node's gateway: its certificate and its snapshot version.
pub struct Follower {
    node: String,
    address: IpAddr,
    tls: MeshTls,
    /// Whether it stays with the leader, as a relay would.
    is_direct: bool,
    held: Mutex<SnapshotId>,
    counts: Arc<Counts>,
}

impl Follower {
    /// Issues the node's certificate. The follower connects from `address`.
    pub fn new(ca: &MeshCa, node: &str, address: IpAddr, is_direct: bool, counts: Arc<Counts>) -> anyhow::Result<Self> {
        let tls = MeshTls::new(NodeIdentity::issue(ca, node.into(), InstanceId(rand::random()))?)?;
        Ok(Follower { node: node.to_owned(), address, tls, is_direct, held: Mutex::default(), counts })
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
    pub async fn run(self: Arc<Self>, mut sources: watch::Receiver<Option<Arc<Sources>>>) {
        let instance = rand::random();
        loop {
            let now = sources.borrow_and_update().clone();
            tokio::select! {
                Some(()) = async { self.follow(&*now?, instance).await; Some(()) } => {}
                changed = sources.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Opens one stream after another. The benchmark sees a stream that fails in the count of streams.
    async fn follow(&self, sources: &Sources, instance: u64) {
        let mut backoff = SourceBackoff::default();
        loop {
            let before = self.held();
            if let Ok(redirect) = self.replicate(sources.leader, instance, None).await
                && let Some(relay) = sources.gateways.get(&redirect.relay)
            {
                let _ = self.replicate(*relay, instance, Some(redirect)).await;
            }
            if self.held() > before {
                backoff.works(&sources.leader);
            }
            let now = Instant::now();
            backoff.unreachable(&sources.leader, now, rand::random());
            tokio::time::sleep_until(backoff.next_retry(now).unwrap_or(now).into()).await;
        }
    }

    /// Follows the leader, or the relay of `redirect`, until the stream fails or brings a redirect.
    async fn replicate(
        &self,
        source: SocketAddr,
        instance: u64,
        redirect: Option<Redirect>,
    ) -> anyhow::Result<Redirect> {
        let turn = OPENING.acquire().await?;
        let mut client = timeout(OPEN_TIMEOUT, self.connect(source)).await??;
        let (requests, stream) = mpsc::channel(REQUESTS);
        let mut seal = redirect.as_ref().and_then(AckSeal::new);
        let mut hello = self.hello(instance);
        hello.accepts_redirect = !self.is_direct && redirect.is_none();
        hello.relay_stream = redirect.map(|redirect| redirect.stream);
        hello.sealed = seal.as_mut().map(|seal| seal.seal(None));
        requests.send(hello).await?;
        let mut frames = timeout(OPEN_TIMEOUT, client.follow(ReceiverStream::new(stream))).await??.into_inner();
        drop(turn);
        self.counts.streams.fetch_add(1, Ordering::Relaxed);
        loop {
            requests.send(self.ack(seal.as_mut())).await?;
            match self.next_update(&mut frames).await? {
                Update::Version(head) => self.hold(head),
                Update::Redirect(redirect) => return Ok(redirect),
            }
        }
    }

    async fn connect(&self, source: SocketAddr) -> anyhow::Result<ReplicationClient<Channel>> {
        let (tls, address) = (self.tls.clone(), self.address);
        let connector = tower::service_fn(move |_| {
            let tls = tls.clone();
            async move { tls.dial(None, source, Some(address)).await.map(|(stream, _)| TokioIo::new(stream)) }
        });
        let channel = Endpoint::from_static("http://mesh").connect_with_connector(connector).await?;
        Ok(ReplicationClient::new(channel).max_decoding_message_size(usize::MAX))
    }

    /// Reads a delta, a full snapshot or a redirect.
    async fn next_update(&self, frames: &mut Streaming<FollowResponse>) -> anyhow::Result<Update> {
        let mut snapshot_head = None;
        let (head, count) = loop {
            let frame = timeout(SILENCE_TIMEOUT, frames.message()).await??.context("the stream has ended")?;
            if let Some(redirect) = frame.redirect {
                return Ok(Update::Redirect(redirect));
            }
            if let Some(delta) = frame.packed {
                break (delta.head, &self.counts.deltas);
            }
            match frame.base.and_then(|base| base.message) {
                Some(Response::Delta(delta)) => break (delta.head, &self.counts.deltas),
                Some(Response::Start(start)) => snapshot_head = start.head,
                Some(Response::End(_)) => break (snapshot_head, &self.counts.snapshots),
                Some(Response::Chunk(_) | Response::Announce(_)) | None => {}
            }
        };
        count.fetch_add(1, Ordering::Relaxed);
        Ok(Update::Version(SignedHeader::from_proto(head.context("an update has no head")?)?.id()))
    }

    fn hello(&self, instance: u64) -> FollowRequest {
        let held = self.held();
        let hello = Hello {
            node: self.node.clone(),
            instance,
            held: Some(head_id_to_proto(held)),
            fence: held.epoch,
            features: FEATURES.to_vec(),
            ..Hello::default()
        };
        SyncRequest { message: Some(Request::Hello(hello)) }.into()
    }

    fn ack(&self, seal: Option<&mut AckSeal>) -> FollowRequest {
        let head = Some(head_id_to_proto(self.held()));
        let ack = Ack { applied: head, live: head, table_ok: true, ..Ack::default() };
        let sealed = seal.map(|seal| seal.seal(Some(&ack)));
        let mut request = FollowRequest::from(SyncRequest { message: Some(Request::Ack(ack)) });
        request.sealed = sealed;
        request
    }
}
