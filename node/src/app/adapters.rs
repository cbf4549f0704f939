//! Implements the traits through which lower crates use parts that they may not import.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_ambient::peer::CapturedPods;
use meshgate_control::ReplicaView;
use meshgate_control::kubernetes::status::{PeerAck, PeerAcks, Peers};
use meshgate_control::source::Nodes;
use meshgate_core::session;
use meshgate_core::snapshot::{Key, SnapshotId, feature};
use meshgate_core::table::Table;
use meshgate_dataplane::proxy::{ProxyContext, Totals};
use meshgate_dataplane::{capture, edge};
use meshgate_identity::{KeyStore, MeshTls, NodeName};
use meshgate_proto::admin as pb;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{
    Applied, BoxedIo, Dialer, Follower, Followers, Handles, KeyEnsurer, KeyLookup, MeshRpcClient, RefusedCommit,
    RequiredAcks,
};
use meshgate_runtime::handover::Handover;
use meshgate_tunnel::{Transport, Tunnel};
use meshgate_wire::Snapshot;
use tokio::sync::watch;
use tracing::debug;

use super::{pod_report, views};
use crate::admin::{DataPlaneInfo, NO_TRANSPORT};

/// Dials the replication service of peers, by mTLS, from this node's own address.
pub(super) struct SyncDialer {
    pub tls: MeshTls,
    pub from: IpAddr,
}

impl Dialer for SyncDialer {
    fn dial(&self, node: &NodeName, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let (tls, node, from) = (self.tls.clone(), node.clone(), self.from);
        Box::pin(async move {
            let (stream, _) = tls.dial(Some(&node), address, Some(from)).await.map_err(io::Error::other)?;
            Ok(Box::new(tls.revocable(stream)) as BoxedIo)
        })
    }
}

/// Supplies the peers' acknowledgements to the status writer.
pub(super) struct StatusPeers {
    pub followers: Followers,
    pub members: watch::Receiver<Arc<Members>>,
    pub nodes: watch::Receiver<Nodes>,
}

impl Peers for StatusPeers {
    fn now(&self) -> PeerAcks {
        let nodes = self.nodes.borrow().clone();
        let members = self.members.borrow().clone();
        let expected = self.followers.read(|followers| RequiredAcks::new(followers, &members, nodes.as_deref(), false));
        let answer = |follower: Follower| PeerAck {
            applied: follower.ack.applied,
            live: follower.ack.live,
            held: follower.ack.held.into_iter().map(|held| (held.key, held.reason)).collect(),
            unbound: follower
                .ack
                .bind_errors
                .into_iter()
                .map(|error| match error.address.as_str() {
                    "" => (error.gateway, error.listener, error.message),
                    address => (error.gateway, error.listener, format!("{address}: {}", error.message)),
                })
                .collect(),
        };
        expected.peers.into_iter().map(|(node, follower)| (node.to_string(), follower.map(answer))).collect()
    }

    fn changed(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            tokio::select! {
                () = self.followers.changed_in_background() => {}
                Ok(()) = self.members.changed() => {}
                Ok(()) = self.nodes.changed() => {}
            }
        })
    }
}

/// Serves private keys to the peers that the current table entitles to them.
pub(super) struct StoredKeys {
    keys: Arc<KeyStore>,
    table: OnceLock<Arc<ArcSwap<Table>>>,
}

impl StoredKeys {
    /// It serves no key until it [follows](Self::follow) a table.
    pub(super) fn new(keys: &Arc<KeyStore>) -> Arc<Self> {
        Arc::new(StoredKeys { keys: Arc::clone(keys), table: OnceLock::new() })
    }

    pub(super) fn follow(&self, table: &Arc<ArcSwap<Table>>) {
        self.table.get_or_init(|| Arc::clone(table));
    }
}

impl KeyLookup for StoredKeys {
    fn lookup(&self, peer: &NodeName, hash: &[u8; 32]) -> Option<Bytes> {
        let key = self.keys.der(hash)?;
        if !self.table.get()?.load().may_hold_key(&peer.0, hash) {
            meshgate_runtime::warn_throttled!(
                "refused a private key to node {peer}, which serves nothing that uses it"
            );
            return None;
        }
        Some(Bytes::copy_from_slice(key.secret_der()))
    }
}

/// Fetches listeners' keys before a table that needs them is swapped in.
pub(super) struct KeyFetcher {
    pub keys: Arc<KeyStore>,
    pub members: watch::Receiver<Arc<Members>>,
    pub caller: MeshRpcClient,
    pub node: NodeName,
    /// This node's replication address.
    pub sync_address: SocketAddr,
    pub handover: Handover,
}

#[async_trait]
impl KeyEnsurer for KeyFetcher {
    async fn ensure(&self, hashes: &[[u8; 32]], source: Option<&NodeName>) -> Vec<[u8; 32]> {
        let mut missing = self.missing(hashes);
        for (node, address) in self.sources(source) {
            if missing.is_empty() {
                break;
            }
            match self.caller.fetch_keys(&node, address, &missing).await {
                Ok(fetched) => self.keep(fetched),
                Err(error) => debug!(%node, "no listener keys from this peer: {error}"),
            }
            missing = self.missing(hashes);
        }
        missing
    }

    fn release(&self, hashes: &BTreeSet<[u8; 32]>) {
        self.keys.forget(hashes);
    }
}

impl KeyFetcher {
    fn missing(&self, hashes: &[[u8; 32]]) -> Vec<[u8; 32]> {
        hashes.iter().filter(|hash| self.keys.get(hash).is_none()).copied().collect()
    }

    /// The peers to ask, in order: the sender of the head, the leader, then the rest at random, so that the same few
    /// unresponsive peers do not use up every attempt. A passive process asks the active one of its node.
    fn sources(&self, source: Option<&NodeName>) -> Vec<(NodeName, SocketAddr)> {
        if !self.handover.is_active() {
            return vec![(self.node.clone(), self.sync_address)];
        }
        let members = self.members.borrow().clone();
        let leader = members.leader().map(|claim| claim.node);
        let mut sources: Vec<_> = members
            .nodes()
            .filter(|member| member.alive && member.facts.node != self.node)
            .map(|member| (member.facts.node.clone(), member.facts.sync))
            .collect();
        sources.sort_by_cached_key(|(node, _)| {
            (Some(node) != source, Some(node) != leader.as_ref(), rand::random::<u64>())
        });
        sources
    }

    fn keep(&self, fetched: Vec<([u8; 32], Bytes)>) {
        for (hash, der) in fetched {
            let key = rustls_pki_types::PrivateKeyDer::try_from(der.to_vec());
            let kept = key.map_err(str::to_owned).and_then(|key| {
                // The store checks that the key belongs to its hash: a lying peer gains nothing.
                self.keys.insert(hash, key).map_err(|error| error.to_string())
            });
            if let Err(error) = kept {
                debug!("a peer sent an unusable listener key: {error}");
            }
        }
    }
}

/// The reconciler's view of the local replica.
pub(super) struct LocalReplicaView {
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
    pub refused: watch::Receiver<Option<RefusedCommit>>,
    pub followers: Followers,
    pub members: watch::Receiver<Arc<Members>>,
    pub nodes: watch::Receiver<Nodes>,
}

impl LocalReplicaView {
    pub(super) fn new(
        replica: &Handles,
        members: watch::Receiver<Arc<Members>>,
        nodes: watch::Receiver<Nodes>,
    ) -> Self {
        let Handles { applied, refused, followers, .. } = replica;
        let (applied, refused, followers) = (applied.clone(), refused.clone(), followers.clone());
        LocalReplicaView { applied, refused, followers, members, nodes }
    }
}

impl ReplicaView for LocalReplicaView {
    fn held(&self) -> (SnapshotId, Snapshot) {
        let applied = self.applied.borrow().clone();
        applied.map_or_else(Default::default, |applied| (applied.id(), applied.snapshot.clone()))
    }

    fn head(&self) -> SnapshotId {
        self.applied.borrow().as_ref().map_or_else(SnapshotId::default, |applied| applied.id())
    }

    fn newest(&self) -> SnapshotId {
        views::newest(&self.members.borrow()).max(self.head())
    }

    fn mesh_size(&self) -> usize {
        // Members count although they do not follow yet or any more, or a new or overloaded leader would commit faster.
        self.followers.connected().max(self.members.borrow().alive().count())
    }

    fn accepts_commits(&self) -> bool {
        let head = self.head();
        self.refused.borrow().as_ref().is_none_or(|refused| refused.head < head)
    }

    fn has_older_peers(&self) -> bool {
        !self.peers_without(feature::TLS_HOSTS).is_empty()
    }

    /// Counts peers that drain while their replacement runs, and dead gateways that have none yet. Dead reconcilers do
    /// not count, because their replacements have other names.
    fn peers_without(&self, feature: u32) -> BTreeSet<String> {
        let members = self.members.borrow();
        let gateways = members.nodes().filter(|member| member.facts.roles.gateway);
        let older = members.alive().chain(gateways).filter(|member| !members.supports(member, feature));
        older.map(|member| member.facts.node.to_string()).collect()
    }

    fn has_gateway_on(&self, nodes: &BTreeSet<String>) -> bool {
        self.members.borrow().nodes().any(|member| member.facts.roles.gateway && nodes.contains(&*member.facts.node.0))
    }

    fn gateway_without_keys(&self, head: SnapshotId) -> Option<String> {
        let (members, nodes) = (self.members.borrow().clone(), self.nodes.borrow().clone());
        let required = self.followers.read(|followers| RequiredAcks::new(followers, &members, nodes.as_deref(), false));
        required.first_without(&session::sealing_key(), head).map(NodeName::to_string)
    }
}

/// The admin API's view of a process without the gateway role.
pub(super) struct NoDataPath;

impl DataPlaneInfo for NoDataPath {
    fn bound(&self) -> Vec<pb::Bound> {
        Vec::new()
    }

    fn tunnel(&self, _: &NodeName) -> Option<pb::Tunnel> {
        None
    }

    fn totals(&self) -> Totals {
        Totals::default()
    }
}

/// The admin API's view of the data plane.
pub(super) struct DataPath {
    pub live: watch::Receiver<edge::LiveReport>,
    pub tunnel: Tunnel,
    pub proxy: Arc<ProxyContext>,
    /// The state of capture, if it is enabled.
    pub captured: Option<capture::CaptureStatusHandle>,
}

impl DataPlaneInfo for DataPath {
    fn bound(&self) -> Vec<pb::Bound> {
        let live = self.live.borrow();
        let bound = live.bound.iter().map(|bound| pb::Bound {
            gateway: bound.gateway.to_string(),
            port: u32::from(bound.port),
            address: bound.address.to_string(),
            error: String::new(),
            protocol: bound.protocol.name().to_owned(),
        });
        let errors = live.errors.iter().map(|error| pb::Bound {
            gateway: error.gateway.to_string(),
            port: u32::from(error.port),
            address: error.address.map(|address| address.to_string()).unwrap_or_default(),
            error: error.message.clone(),
            protocol: String::new(),
        });
        let problem = self.captured.as_ref().and_then(|captured| captured.now().problem);
        let mesh = problem.map(|error| pb::Bound { gateway: "mesh".to_owned(), error, ..pb::Bound::default() });
        bound.chain(errors).chain(mesh).collect()
    }

    fn tunnel(&self, node: &NodeName) -> Option<pb::Tunnel> {
        let stats = self.tunnel.stats(node)?;
        Some(pb::Tunnel {
            transport: transport_name((stats.connections > 0).then_some(stats.transport)),
            rtt_ms: stats.rtt.as_secs_f64() * 1e3,
            loss_percent: stats.lost_percent,
            mtu: u32::from(stats.mtu),
            connections: u32::try_from(stats.connections).unwrap_or(u32::MAX),
            gso: stats.gso,
        })
    }

    fn totals(&self) -> Totals {
        self.proxy.metrics.totals()
    }

    fn is_unhealthy(&self, service: &Key, port: u16, endpoint: SocketAddr) -> bool {
        self.proxy.policies.health.is_unhealthy(service, port, endpoint)
    }

    fn route_failures(&self, wanted: &dyn Fn(&Key, u64) -> bool) -> pb::ListRouteFailuresResponse {
        self.proxy.route_failures(wanted)
    }

    fn enrolled_pods(&self) -> pb::ListPodsResponse {
        pod_report::enrolled_pods(&self.proxy.pods, &self.proxy.metrics)
    }

    fn captured_pods(&self) -> CapturedPods {
        self.proxy.pods.clone()
    }

    fn node_status(&self) -> pb::NodeStatus {
        let mut status = pod_report::node_status(&self.proxy.pods);
        let inbound = self.tunnel.metrics().inbound_connections();
        status.inbound_connections = inbound.open as u64;
        status.inbound_connection_limit = inbound.limit as u64;
        status
    }

    fn probe_tunnel<'a>(&'a self, node: &'a NodeName) -> BoxFuture<'a, Option<pb::TunnelProbe>> {
        Box::pin(async move {
            let probe = self.tunnel.probe(node).await;
            Some(pb::TunnelProbe {
                problem: probe.problem.unwrap_or_default(),
                transport: transport_name(probe.transport),
                packet_bytes: probe.packet_bytes.into(),
                cut_short: probe.cut_short,
                full_bytes: probe.full_bytes.into(),
                rtt_ms: probe.rtt.as_secs_f64() * 1e3,
                ..pb::TunnelProbe::default()
            })
        })
    }
}

fn transport_name(transport: Option<Transport>) -> String {
    match transport {
        Some(Transport::Quic) => "quic",
        Some(Transport::Tcp) => "tcp",
        None => NO_TRANSPORT,
    }
    .to_owned()
}
