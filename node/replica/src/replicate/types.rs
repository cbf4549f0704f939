//! The interfaces of replication: its configuration, the traits that it needs, and the state that it reports.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_core::table::{HeldResource, Locality, Table};
use meshgate_identity::{InstanceId, NodeName};
use meshgate_wire::{LeaderVerifier, SignedHeader, Snapshot};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// The state that this peer has applied. It is published after the table is swapped.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The snapshot header, as signed by the leader.
    pub head: SignedHeader,
    /// The encoded resources.
    pub snapshot: Snapshot,
    /// The table built from them.
    pub table: Arc<Table>,
    /// Held-back resources, whose previous version is still served, sorted by key.
    pub held: Arc<Vec<HeldResource>>,
    /// When the table was swapped.
    pub applied_at: Instant,
    /// The time from receiving the update to the swap.
    pub took: Duration,
    /// The source of the update.
    pub origin: Origin,
}

impl Applied {
    /// The snapshot version.
    pub fn id(&self) -> SnapshotId {
        self.head.id()
    }
}

/// The source of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// This process's own reconciler.
    Own,
    /// The leader.
    Leader,
    /// Another peer.
    Peer,
    /// The state folder, at start.
    Disk,
}

/// A commit of this process's own reconciler that was not applied. Nothing of it is in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedCommit {
    /// The commit's snapshot version.
    pub head: SnapshotId,
    /// The reason, for logs.
    pub reason: String,
}

/// The peers from which configuration can be fetched. The caller builds it from the gossip member list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerView {
    /// The leader, if known.
    pub leader: Option<NodeName>,
    /// The live peers, without this one.
    pub peers: Vec<PeerInfo>,
}

/// A peer that can be asked for configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    /// Its node.
    pub node: NodeName,
    /// Where its Mesh service listens.
    pub address: SocketAddr,
    /// The snapshot version that it claims to have applied. This is only a hint.
    pub head: SnapshotId,
}

/// The edge's report of what it serves. A peer without an edge uses [`LiveReport::always`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveReport {
    /// The newest snapshot version whose listeners are bound and serving.
    pub head: SnapshotId,
    /// Listeners that could not be bound.
    pub bind_errors: Vec<BindError>,
    /// Resources in the table that the edge cannot fully serve, so that it still serves their previous version.
    pub held: Vec<HeldResource>,
}

impl LiveReport {
    /// The report of a peer that binds no listeners: every version is live as soon as it is applied.
    pub fn always() -> Self {
        let head = SnapshotId { epoch: u64::MAX, rev: u64::MAX };
        LiveReport { head, bind_errors: Vec::new(), held: Vec::new() }
    }
}

/// A listener that is not served, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindError {
    /// The Gateway.
    pub gateway: Key,
    /// The listener's name. Empty if the error affects all listeners on the address.
    pub listener: String,
    /// The port that the listener declares, if known. The address may have another.
    pub port: Option<u16>,
    /// The address, as far as known.
    pub address: String,
    /// The reason.
    pub message: String,
}

/// A byte stream to or from a peer: already authenticated.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A boxed [`Io`].
pub type BoxedIo = Box<dyn Io>;

/// Opens authenticated streams to the Mesh service of peers.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `addr` and checks that `node` is there.
    fn dial(&self, node: &NodeName, addr: SocketAddr) -> BoxFuture<'static, io::Result<BoxedIo>>;
}

/// Gets private keys of listeners before a table that needs them is swapped in.
#[async_trait]
pub trait KeyEnsurer: Send + Sync + 'static {
    /// Tries to fetch the keys with these hashes, and returns the hashes that are still missing. `source` is the peer
    /// that sent the update that needs them. The caller applies a timeout.
    async fn ensure(&self, key_hashes: &[[u8; 32]], source: Option<&NodeName>) -> Vec<[u8; 32]>;

    /// Drops keys that the table no longer needs, immediately.
    fn release(&self, key_hashes: &BTreeSet<[u8; 32]>);
}

/// Serves the private keys of listeners to peers.
pub trait KeyLookup: Send + Sync + 'static {
    /// The PKCS#8 DER of a key, if it is here and `peer` may have it.
    fn lookup(&self, peer: &NodeName, key_hash: &[u8; 32]) -> Option<Bytes>;
}

/// The error of a forwarded call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// The callee has no such method: it is older or newer.
    #[error("the peer has no method {0}")]
    UnknownMethod(String),
    /// The callee cannot handle the call, for example because it is not the leader. Find the leader and retry.
    #[error("the peer is unavailable: {0}")]
    Unavailable(String),
    /// The request is invalid. Retrying will not help.
    #[error("invalid call: {0}")]
    Invalid(String),
    /// The call timed out. Retrying is safe, because every method is read-only.
    #[error("the call timed out")]
    Timeout,
}

/// Handles calls that other peers forward. The body is opaque to replication.
pub trait ForwardHandler: Send + Sync + 'static {
    /// Handles one call.
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>>;
}

/// The configuration and dependencies of replication.
pub struct ReplicaConfig {
    /// This peer's node.
    pub node: NodeName,
    /// This peer's location in the cluster.
    pub place: Locality,
    /// This process.
    pub instance: InstanceId,
    /// The mesh ID. Updates from other meshes are rejected.
    pub mesh_id: String,
    /// The folder of this peer's state, `state/<mesh_id>/<node>`; made if absent.
    pub state_dir: PathBuf,
    /// The folder of the crash marker, on tmpfs. It is created if absent.
    pub marker_dir: PathBuf,
    /// Verifies leader certificates.
    pub verifier: Arc<dyn LeaderVerifier>,
    /// Fetches the private keys of listeners.
    pub key_ensurer: Arc<dyn KeyEnsurer>,
    /// Serves private keys to peers.
    pub key_lookup: Arc<dyn KeyLookup>,
    /// Handles forwarded calls.
    pub forward: Arc<dyn ForwardHandler>,
    /// Connects to peers.
    pub dialer: Arc<dyn Dialer>,
    /// The peers from which configuration can be fetched.
    pub view: watch::Receiver<Arc<PeerView>>,
    /// The edge's report of what it serves.
    pub live: watch::Receiver<LiveReport>,
}
