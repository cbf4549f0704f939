//! Builds the parts of a peer and connects them.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::Context;
use meshgate_ambient::peer::CapturedPods;
use meshgate_config::{Config, Role};
use meshgate_control::elect::KnownEpochs;
use meshgate_control::{LeaderHandle, ReconcileConfig, start_with_keys};
use meshgate_core::compile::Settings;
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::Locality;
use meshgate_dataplane::edge;
use meshgate_identity::{EpochSigner, KeyStore, LeaderKey, MeshCa, MeshTls, MeshVerifier, NodeName, Workloads};
use meshgate_replica::gossip::{GossipConfig, GossipHandle, INTERVAL, Members};
use meshgate_replica::replicate::{self, Dialer, Handles, MeshRpcClient, ReplicaConfig};
use meshgate_runtime::drain::Drain;
use meshgate_runtime::handover::Handover;
use meshgate_runtime::telemetry::Telemetry;
use meshgate_tunnel::{GossipChannel, PeerDirectory, Tunnel, TunnelConfig, TunnelRunner};
use prometheus_client::metrics::counter::Counter;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tracing::info;

use super::data_plane::DataPlane;
use super::discovery::TrustSource;
use super::enrollment::{self, Enrollment, Issuer};
use super::live_report::follow_live;
use super::peer_directory::PeerPublisher;
use super::renew::{Renewal, RenewalAlarm};
use super::takeover::Takeover;
use super::workloads::{Certifier, WorkloadCertifier};
use super::{
    RunOptions, Tasks, adapters, availability, candidate, data_plane, discovery, forwarded_calls, key_sets, new_pods,
    node_metadata, pod_failures, published_state, ready, views, wiring, workloads,
};
use crate::admin::AdminContext;
use crate::admin::http::Health;
use crate::admin::inspect::{Inspector, NodeState};
use crate::admin::metrics::{StateCollector, full_metrics_max_nodes};
use crate::admin::service::AdminApi;
use crate::admin::socket::AdminSocket;
use crate::admin::traffic::LocalTraffic;

/// The parts that run outside the control runtime.
pub(super) struct Threads {
    pub handles: Vec<JoinHandle<()>>,
    pub edge_done: watch::Receiver<bool>,
    pub tunnel: Tunnel,
    pub handover: Handover,
    /// How long a drain keeps accepting connections, for the announcement that the listeners close.
    pub lead: watch::Sender<std::time::Duration>,
}

/// The dependencies that all parts share.
pub(super) struct Base<'a> {
    pub config: &'a Config,
    pub options: &'a RunOptions,
    pub node: NodeName,
    pub member: Enrollment,
    workloads: Workloads,
    pub keys: Arc<KeyStore>,
    pub telemetry: Telemetry,
    pub traffic: LocalTraffic,
    pub drain: &'a Drain,
    pub handover: Handover,
}

/// Builds a peer; its tasks run on the current runtime, its threads are returned.
pub(super) async fn build(
    config: &Config,
    started: Instant,
    options: &RunOptions,
    drain: &Drain,
    tasks: &mut Tasks,
) -> anyhow::Result<Threads> {
    let member = Enrollment::enter(config, options).await?;
    let takeover = Takeover::join(config, options).await?;
    let base = Base::new(config, options, member, drain, takeover.handover.clone())?;
    let (head_sender, head) = watch::channel(SnapshotId::default());
    let peers = PeerPublisher::new(config, base.handover.clone());
    let (tunnel, gossip, tunnel_runner) = base.tunnel(peers.directory())?;
    // Before the edge starts, because it closes the inherited sockets that are left.
    let admin_sockets = wiring::AdminSockets::open(config, &base.handover)?;
    let cluster = base.start_gossip(gossip, tasks)?;
    let members = cluster.members();
    let (live_sender, live) = watch::channel(replicate::LiveReport::default());
    let mesh = base.replication(&members, peers.view(), live, tasks)?;
    wiring::follow_applied(tasks, mesh.replica.applied.clone(), head_sender, base.handover.clone());
    let unused = wiring::drop_unused_keys(Arc::clone(&base.keys), mesh.replica.applied.clone(), drain.clone());
    tasks.spawn_ok("listener keys", unused);

    let mut handles = Vec::new();
    let mut data = match config.has(Role::Gateway) {
        true => {
            let tunnel = (tunnel.clone(), tunnel_runner);
            data_plane::start(&base, &mesh.replica, &peers, tunnel, head, tasks, &mut handles)?
        }
        false => data_plane::none(&base, &mesh.replica, tunnel_runner, tasks, &mut handles)?,
    };
    tasks.spawn_ok("members", peers.run(members.clone()));
    base.report_to_leader(&mut data, &mesh.peer, tasks);
    let keys = config.has(Role::Gateway).then(|| Arc::clone(&base.keys));
    let pods = (config.node.clone(), &data.pods);
    follow_live(tasks, (data.live.clone(), data.captured), pods, keys, &mesh.replica, live_sender);

    let leader = match config.has(Role::Reconciler) {
        true => Some(base.reconciler(&mesh, tasks).await?),
        false => None,
    };
    base.maintain_membership(&cluster, &mesh.replica, leader.clone(), tasks).await?;
    let readiness = base.readiness(started, &mesh.replica, data.live.clone(), members.clone());
    let pods = data.pods.clone();
    let publisher = base.metadata_publisher(cluster, &mesh.replica, leader.clone(), Arc::clone(&readiness), pods);
    let lead = publisher.lead.clone();
    tasks.spawn_ok("facts", publisher.run());
    let context = AdminContext {
        node: base.node.clone(),
        started,
        applied: mesh.replica.applied,
        followers: mesh.replica.followers,
        members,
        leader,
        caller: mesh.peer.caller.clone(),
        verifier: mesh.verifier,
        readiness: readiness.clone(),
        surroundings: data.surroundings,
        sender: crate::admin::sender(config)?,
    };
    let admin = base.admin_api(context, tasks);
    base.watch_capacity(Arc::clone(&admin.context), tunnel.metrics().clone(), tasks);
    let issuer = base.ca().map(|ca| (ca, mesh.replica.table));
    mesh.forward.set(forwarded_calls::handler(&admin, issuer, mesh.peer, data.proxy, data.ambient));
    takeover.start(tasks, Arc::clone(&readiness), data.pods, drain.clone());
    let health = Health { telemetry: base.telemetry, readiness };
    handles.push(wiring::admin_thread(tasks, admin_sockets, admin, health, drain.clone())?);
    Ok(Threads { handles, edge_done: data.done, tunnel, handover: base.handover, lead })
}

/// This peer's replica and the related handles.
struct Replication {
    replica: Handles,
    forward: wiring::LateForward,
    peer: availability::Peer,
    verifier: Arc<MeshVerifier>,
}

impl<'a> Base<'a> {
    fn new(
        config: &'a Config,
        options: &'a RunOptions,
        member: Enrollment,
        drain: &'a Drain,
        handover: Handover,
    ) -> anyhow::Result<Self> {
        let node = NodeName::from(config.node.as_str());
        let keys = Arc::new(KeyStore::in_folder(config.run.join("keys").join(&config.node))?);
        let listener_keys = keys.load()?;
        info!(mesh = member.mesh_id(), instance = %member.identity.instance(), listener_keys, "identity loaded");
        let telemetry = Telemetry::for_build(&config.node, meshgate_version::COMMIT, meshgate_version::PROFILE);
        let workloads = workloads::load_saved(config, &member);
        let traffic = LocalTraffic::new(node.clone(), drain.clone(), handover.clone());
        Ok(Base { config, options, node, member, workloads, keys, telemetry, traffic, drain, handover })
    }

    /// Builds the admin API, and starts following the state that it shares with the metrics.
    fn admin_api(&self, context: AdminContext, tasks: &mut Tasks) -> AdminApi {
        let context = Arc::new(context);
        let (identity, workloads) = (self.member.identity.clone(), self.workloads.clone());
        let state = NodeState::new(Arc::clone(&context), self.config, identity, workloads);
        tasks.spawn_ok("mesh state", Arc::clone(&state).run(self.handover.clone(), self.drain.clone()));
        let max_nodes = full_metrics_max_nodes(self.config, self.options.full_metrics_max_nodes);
        let collector = StateCollector { state: Arc::clone(&state), full_metrics_max_nodes: max_nodes };
        self.telemetry.register(|registry| registry.register_collector(Box::new(collector)));
        AdminApi {
            context,
            inspector: Inspector::new(state, self.config.clone(), self.telemetry.clone()),
            traffic: self.traffic.clone(),
            socket: AdminSocket::new(self.config, self.handover.clone()),
        }
    }

    /// The mesh's CA, where this process holds it.
    pub(super) fn ca(&self) -> Option<MeshCa> {
        match &self.member.issuer {
            Issuer::Shared(run) => Some(AsRef::<MeshCa>::as_ref(run).clone()),
            Issuer::Cluster(ca, _) => Some(ca.clone()),
            Issuer::Reconciler(_) => None,
        }
    }

    /// Starts a gateway's calls to the leader: about new pods, key sets, waiting traffic and standbys.
    fn report_to_leader(&self, data: &mut DataPlane, peer: &availability::Peer, tasks: &mut Tasks) {
        if let Some(proxy) = data.ambient.clone() {
            let availability::Peer { caller, members, applied } = peer.clone();
            let client =
                new_pods::Client { proxy, instance: self.member.identity.instance(), caller, members, applied };
            let running = new_pods::run(client, self.workloads.clone(), self.handover.clone(), self.drain.clone());
            tasks.spawn_ok("new pods", running);
        }
        if let Some(requests) = data.key_requests.take() {
            let (caller, members) = (peer.caller.clone(), peer.members.clone());
            tasks.spawn_ok(
                "key set requests",
                key_sets::request_refreshes(requests, caller, members, self.drain.clone()),
            );
        }
        if let Some(proxy) = data.proxy.clone() {
            tasks.spawn_ok("availability", peer.clone().report(proxy, self.handover.clone(), self.drain.clone()));
        }
    }

    /// Starts maintaining the workload certificates of this node's pods.
    fn certify_pods(
        &self,
        replica: &Handles,
        caller: &MeshRpcClient,
        members: watch::Receiver<Arc<Members>>,
        tasks: &mut Tasks,
    ) {
        let (node, workloads) = (self.node.clone(), self.workloads.clone());
        let certifier = self.ca().map_or_else(|| Certifier::Reconcilers(caller.clone(), members), Certifier::Own);
        let (table, applied) = (Arc::clone(&replica.table), replica.applied.clone());
        let follower = WorkloadCertifier { node, workloads, certifier, table, applied };
        tasks.spawn_ok("pods' certificates", follower.run(self.drain.clone(), self.handover.clone()));
    }

    /// Starts certificate renewal and peer discovery. On Kubernetes, a reconciler also starts the join server and
    /// maintains the trust ConfigMap.
    async fn maintain_membership(
        &self,
        cluster: &GossipHandle,
        replica: &Handles,
        leader: Option<LeaderHandle>,
        tasks: &mut Tasks,
    ) -> anyhow::Result<()> {
        let (identity, members) = (&self.member.identity, cluster.members());
        self.follow_authorities(leader.clone(), members.clone(), tasks);
        self.follow_removals(replica.applied.clone(), leader.clone(), members.clone(), tasks);
        if let Some(kubernetes) = &self.config.kubernetes {
            let about = match &self.member.issuer {
                Issuer::Cluster(_, api) => TrustSource::Api(api.clone()),
                _ => TrustSource::Mounted(kubernetes.trust.clone()),
            };
            let own = (self.member.mesh_id().to_owned(), self.node.clone());
            tasks.spawn("peer discovery", discovery::discover_peers(about, own, cluster.clone(), self.drain.clone()));
            let own = self.config.at(self.config.ports.tunnel);
            let file = enrollment::seeds_file(self.config, self.member.mesh_id());
            let failed = replica.persist_failed.clone();
            tasks.spawn_ok("seeds", discovery::save_seeds(file, own, members.clone(), failed, self.drain.clone()));
        }
        if let Issuer::Reconciler(renewal) = &self.member.issuer {
            let (alarm, failures) = self.telemetry.register(|registry| {
                let failures = Counter::default();
                // metrics.md#certificates: counter
                let help = "Failed renewals of this node's certificate. Only on a cluster's gateways";
                registry.register("meshgate_certificate_renewal_failures", help, failures.clone());
                (RenewalAlarm::new(identity.trust().clone(), registry), failures)
            });
            tasks.spawn_ok("alarm", alarm.clone().watch(self.drain.clone()));
            let renewal = Renewal::clone(renewal).run(alarm, failures, members.clone(), self.drain.clone());
            tasks.spawn_ok("certificate renewal", renewal);
            return Ok(());
        }
        tasks.spawn_ok("certificate renewal", identity.clone().renew_loop(self.drain.clone()));
        if let Issuer::Cluster(ca, api) = &self.member.issuer {
            let alarm = self.telemetry.register(|registry| RenewalAlarm::new(identity.trust().clone(), registry));
            tasks.spawn_ok("alarm", alarm.clone().watch(self.drain.clone()));
            self.serve_joins((ca, api, alarm), members.clone(), tasks).await?;
            if let Some(leader) = leader {
                self.publish_trust((ca, api), members.clone(), leader, tasks);
            }
        }
        Ok(())
    }

    fn tunnel(&self, peers: PeerDirectory) -> anyhow::Result<(Tunnel, GossipChannel, TunnelRunner)> {
        let config = TunnelConfig {
            listen: self.config.at(self.config.ports.tunnel),
            dial_from: self.config.base(),
            identity: self.member.identity.clone(),
            workloads: self.workloads.clone(),
            peers,
            reset_secret: self.member.reset_secret,
        };
        let bound = Tunnel::bind_shared(config, self.handover.clone())?;
        bound.0.metrics().limit_peer_series(full_metrics_max_nodes(self.config, self.options.full_metrics_max_nodes));
        self.telemetry.register(|registry| bound.0.metrics().register(registry));
        Ok(bound)
    }

    fn start_gossip(&self, gossip: GossipChannel, tasks: &mut Tasks) -> anyhow::Result<GossipHandle> {
        let config = GossipConfig {
            identity: self.member.identity.clone(),
            gossip_addr: self.config.at(self.config.ports.tunnel),
            seeds: self.member.seeds.clone(),
            interval: INTERVAL,
        };
        let facts = node_metadata::initial(self.config, &self.member.identity);
        let (cluster, runner) = GossipHandle::start(config, gossip.outgoing, gossip.incoming, facts);
        self.telemetry.register(|registry| cluster.metrics().register(registry));
        wiring::gossip_thread(tasks, runner.with_handover(self.handover.clone()), self.drain.clone())?;
        let seeds = self.member.seeds.clone();
        let introducing =
            wiring::introduce(cluster.clone(), self.node.clone(), seeds, self.handover.clone(), self.drain.clone());
        tasks.spawn_ok("introductions", introducing);
        Ok(cluster)
    }

    fn replication(
        &self,
        members: &watch::Receiver<Arc<Members>>,
        view: watch::Receiver<Arc<replicate::PeerView>>,
        live: watch::Receiver<replicate::LiveReport>,
        tasks: &mut Tasks,
    ) -> anyhow::Result<Replication> {
        let tls = MeshTls::new(self.member.identity.clone())?;
        let dialer: Arc<dyn Dialer> = Arc::new(adapters::SyncDialer { tls: tls.clone(), from: self.config.base() });
        let caller = MeshRpcClient::new(Arc::clone(&dialer));
        let forward = wiring::LateForward::default();
        let verifier = Arc::new(MeshVerifier::new(self.member.identity.trust().clone()));
        let address = self.config.at(self.config.ports.sync);
        let stored_keys = adapters::StoredKeys::new(&self.keys);
        let config = ReplicaConfig {
            node: self.node.clone(),
            place: Locality { node: Some(Arc::clone(&self.node.0)), zone: self.config.zone.as_deref().map(Arc::from) },
            instance: self.member.identity.instance(),
            mesh_id: self.member.mesh_id().to_owned(),
            state_dir: enrollment::state_dir(self.config, self.member.mesh_id()),
            marker_dir: self.config.run.join("applying").join(&self.config.node),
            verifier: verifier.clone(),
            key_ensurer: Arc::new(adapters::KeyFetcher {
                keys: Arc::clone(&self.keys),
                members: members.clone(),
                caller: caller.clone(),
                node: self.node.clone(),
                sync_address: address,
                handover: self.handover.clone(),
            }),
            key_lookup: stored_keys.clone(),
            forward: Arc::new(forward.clone()),
            dialer,
            view,
            live,
        };
        let (replica, parts) =
            self.telemetry.register(|registry| replicate::start_shared(config, registry, self.handover.clone()));
        stored_keys.follow(&replica.table);
        let incoming = TcpListener::from_std(wiring::listen(&self.handover, address, "replication")?)?;
        tasks.spawn_ok("replica", parts.replica.run(self.drain.clone()));
        // A standby must be as current as can be, and has work of its own when it takes over.
        let client = if self.config.has(Role::Gateway) { parts.client } else { parts.client.without_relays() };
        tasks.spawn_ok("sync client", client.run(self.drain.clone()));
        let incoming = wiring::accept(tasks, incoming, tls, self.handover.clone());
        let server = parts.server.with_traffic(Arc::new(self.traffic.clone()));
        let server = server.with_relays(self.options.relays.unwrap_or(meshgate_core::replica::DEFAULT_RELAYS));
        tasks.spawn_ok("sync server", server.run(incoming, self.drain.clone()));
        if self.config.has(Role::Gateway) {
            self.certify_pods(&replica, &caller, members.clone(), tasks);
        }
        let peer = availability::Peer { caller, members: members.clone(), applied: replica.applied.clone() };
        Ok(Replication { replica, forward, peer, verifier })
    }

    fn readiness(
        &self,
        started: Instant,
        replica: &Handles,
        live: watch::Receiver<edge::LiveReport>,
        members: watch::Receiver<Arc<Members>>,
    ) -> Arc<ready::Ready> {
        let (node, applied, drain) = (self.node.clone(), replica.applied.clone(), self.drain.clone());
        Arc::new(ready::Ready { node, started, applied, live, members, drain, caught_up: false.into() })
    }

    fn metadata_publisher(
        &self,
        cluster: GossipHandle,
        replica: &Handles,
        leader: Option<LeaderHandle>,
        readiness: Arc<ready::Ready>,
        pods: CapturedPods,
    ) -> node_metadata::MetadataPublisher {
        node_metadata::MetadataPublisher {
            cluster,
            identity: self.member.identity.clone(),
            workloads: self.workloads.clone(),
            base: node_metadata::initial(self.config, &self.member.identity),
            applied: replica.applied.clone(),
            leader,
            readiness,
            drain: self.drain.clone(),
            lead: watch::Sender::default(),
            pods,
        }
    }

    /// Runs for election and leads when elected.
    async fn reconciler(
        &self,
        Replication { replica, peer, .. }: &Replication,
        tasks: &mut Tasks,
    ) -> anyhow::Result<LeaderHandle> {
        let members = peer.members.clone();
        let ca = self.ca().context("this process does not hold the mesh's CA, so it can't lead")?;
        let sealing_key = Some(self.keys.keep(&ca.sealing_key())?);
        let settings = Settings { sealing_key, ..self.config.compile_settings()? };
        let (terms_sender, terms) = watch::channel(None);
        let others = members.clone();
        let announced = Box::new(move || views::newest(&others.borrow()).epoch);
        let standing = candidate::ElectionInputs {
            config: self.config,
            options: self.options,
            run: &self.config.run,
            node: self.node.clone(),
            instance: self.member.identity.instance(),
            epochs: KnownEpochs { seen: replica.fence.clone(), announced },
            members: members.clone(),
            drain: self.drain,
        };
        let informed = wiring::informed(self.node.clone(), members.clone(), replica.applied.clone());
        let source = candidate::join_election(standing, informed, terms_sender, tasks).await?;
        let scene = published_state::follow(
            replica.applied.clone(),
            replica.followers.clone(),
            members.clone(),
            self.config.http3,
            tasks,
        );
        let (followers, nodes) = (replica.followers.clone(), source.nodes());
        let peers = adapters::StatusPeers { followers, members: members.clone(), nodes };
        let (keys, directory_mode) = (Arc::clone(&self.keys), self.config.kubernetes.is_none());
        let resolver = Arc::new(key_sets::TableResolver::new(replica, members.clone(), keys, directory_mode));
        let node = self.node.clone();
        let config = ReconcileConfig {
            mesh_id: self.member.mesh_id().to_owned(),
            settings,
            source: source.clone(),
            replica: Arc::new(adapters::LocalReplicaView::new(replica, members, source.nodes())),
            signer: Arc::new(move |epoch| {
                let key = LeaderKey::issue(&ca, &node, epoch)?;
                Ok(Box::new(EpochSigner(key, ca.trust().clone())) as Box<_>)
            }),
            keys: Arc::clone(&self.keys),
            commits: replica.commits.clone(),
        };
        let (leader, leading) = start_with_keys(config, self.member.issuer.key_source(), terms, self.drain.clone());
        leader.set_has_outside_issuer(self.options.issuer_secret.is_some());
        availability::scale_workloads((self.config, self.options), &leader, peer, &self.telemetry, self.drain, tasks)
            .await?;
        tasks.spawn("reconciler", leading);
        let fetcher = self.telemetry.register(|registry| leader.key_set_fetcher(resolver, registry));
        tasks.spawn_ok("key sets", fetcher.run(self.drain.clone()));
        if self.config.kubernetes.as_ref().is_none_or(|kubernetes| kubernetes.ambient) {
            let (followers, table) = (replica.followers.clone(), Arc::clone(&replica.table));
            tasks.spawn_ok("pod failures", pod_failures::record(leader.clone(), followers, table, self.drain.clone()));
        }
        candidate::start_writers(self.config, &source, leader.clone(), Box::new(peers), scene, self.drain, tasks)
            .await?;
        Ok(leader)
    }
}
