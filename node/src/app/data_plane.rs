//! Starts the data plane in a process with the gateway role, or a stub in one without it.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use meshgate_ambient::peer::{self, CapturedPods, FollowerDeps};
use meshgate_config::AccessLogOutput;
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_dataplane::capture::{Capture, CaptureDeps, CaptureStatusHandle};
use meshgate_dataplane::edge::{CaptureSockets, Edge, EdgeConfig, EdgeDeps, LiveReport, SocketStore};
use meshgate_dataplane::proxy::access_log::AccessLogWriter;
use meshgate_dataplane::proxy::{
    AccessLog, AccessLogTarget, ClientLimiter, Clock, ExternalHosts, NameServers, PeerCalls, PodHost, PolicyState,
    ProxyContext, ProxyMetrics, Spans, UpstreamTls, run_health_checks, run_span_export,
};
use meshgate_identity::NodeName;
use meshgate_replica::replicate::Handles;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::migration::Migration;
use meshgate_runtime::watchdog::Watchdog;
use meshgate_tunnel::{Connected, InboundConnector, PodConnection, StreamHeader, StreamRefusal, Tunnel, TunnelRunner};
use tokio::sync::{mpsc, watch};

use super::build::Base;
use super::peer_directory::PeerPublisher;
use super::reopen::ReopenSignals;
use super::{Tasks, adapters, affinity_file, pod_report, wiring};
use crate::admin::DataPlaneInfo;

/// The default of [`RunOptions::resume_timeout`](super::RunOptions::resume_timeout).
const RESUME_TIMEOUT: Duration = Duration::from_secs(120);

/// The data plane's interface to the rest of the process.
pub(super) struct DataPlane {
    /// The head and the listeners that are live on this peer.
    pub live: watch::Receiver<LiveReport>,
    /// True once the last client is gone.
    pub done: watch::Receiver<bool>,
    /// The state of capture, if it is enabled.
    pub captured: Option<CaptureStatusHandle>,
    /// This node's enrolled pods.
    pub pods: CapturedPods,
    /// The proxy, if this peer has the ambient mesh.
    pub ambient: Option<Arc<ProxyContext>>,
    /// The proxy, if this peer is a gateway.
    pub proxy: Option<Arc<ProxyContext>>,
    /// The state that the admin API shows.
    pub surroundings: Arc<dyn DataPlaneInfo>,
    /// The key sets that the proxy wants the leader to fetch now.
    pub key_requests: Option<mpsc::Receiver<Key>>,
}

/// Starts the edge, the proxy, and the inbound side of the tunnel.
pub(super) fn start(
    base: &Base<'_>,
    replica: &Handles,
    peers: &PeerPublisher,
    (tunnel, mut runner): (Tunnel, TunnelRunner),
    head: watch::Receiver<SnapshotId>,
    tasks: &mut Tasks,
    handles: &mut Vec<JoinHandle<()>>,
) -> anyhow::Result<DataPlane> {
    base.start_migration(&tunnel, tasks);
    let ambient = base.config.ambient.as_ref().map(|config| peer::open(config.socket.clone()));
    let pods = ambient.as_ref().map(|(pods, ..)| pods.clone()).unwrap_or_default();
    let proxy = base.proxy(replica, &tunnel, peers, pods, handles)?;
    let reopening = ReopenSignals::listen()?.reopen(proxy.access_log.clone());
    tasks.spawn_ok("access log signals", until_cut(reopening, base.drain.clone()));
    let host = PodHost::new(Arc::clone(&proxy), head.clone());
    base.telemetry.register(|registry| host.register(registry));
    let config = base.edge_config()?;
    let (workers, maintenance) = (runner.workers(config.worker_threads()), host.maintain());
    handles.push(wiring::tunnel_thread(tasks, runner, Arc::new(host.clone()), maintenance, base.drain.clone())?);
    let captures = base.config.capture.as_ref().map(|config| Capture::open_shared(config, base.handover.clone()));
    let (capture, listeners) =
        captures.map_or_else(Default::default, |(capture, listeners)| (Some(capture), listeners));
    let entrance = CaptureSockets { listeners, ..CaptureSockets::default() };
    let released = entrance.released.clone().drop_guard();
    let deps = base.edge_deps(Arc::clone(&proxy), head.clone(), entrance, tasks.watchdog.clone());
    let edge = Edge::start_with_tunnel(config, deps, workers, &host).context("cannot start the edge")?;
    base.telemetry.register(|registry| edge.stats.register(registry));
    if let Some((_, connection, follower)) = ambient {
        let deps = FollowerDeps {
            node: base.config.node.clone(),
            node_addresses: base.config.node_addresses(),
            changed: head.clone(),
            table: Arc::clone(&replica.table),
            serving: edge.vitals.clone(),
            handover: base.handover.clone(),
            drain: base.drain.clone(),
        };
        tasks.spawn_ok("connection to the helper", connection.run(base.drain.clone()));
        let follower = follower.excluding(base.options.exclude_outbound.clone(), NameServers::of_system().addresses());
        let follower = follower.keeping_lookups_in(base.config.run.join("lookups").join(&base.config.node));
        tasks.spawn_ok("enrolled pods", follower.run(deps));
        affinity_file::start(base, &proxy, tasks);
    }
    // The ambient mesh applies routes on Services too, so the lack of `capture` is then no problem.
    let captured = capture.as_ref().map(Capture::report).or_else(|| proxy.pods.is_enabled().then(Default::default));
    if let Some(capture) = capture {
        base.telemetry.register(|registry| capture.report().register(registry));
        let (table, drain) = (Arc::clone(&replica.table), base.drain.clone());
        let came = Arc::clone(&edge.stats.captured);
        let follows = CaptureDeps { changed: head, table, came, serving: edge.vitals, drain };
        tasks.spawn_ok("capture", capture.run(follows, released));
    }
    let live = edge.live.clone();
    let (ended, done) = watch::channel(false);
    tasks.spawn_ok("edge", async move {
        edge.run.await;
        ended.send_replace(true);
    });
    base.telemetry.register(|registry| pod_report::register(&proxy.pods, registry));
    let key_requests = base.start_policies(&proxy, tasks);
    let (pods, shown) = (proxy.pods.clone(), captured.clone());
    let ambient = pods.is_enabled().then(|| Arc::clone(&proxy));
    let surroundings =
        Arc::new(adapters::DataPath { live: live.clone(), tunnel, proxy: Arc::clone(&proxy), captured: shown });
    Ok(DataPlane { live, done, captured, pods, ambient, proxy: Some(proxy), surroundings, key_requests })
}

/// Starts the stub for a process without the gateway role. It reports every applied head as live.
pub(super) fn none(
    base: &Base<'_>,
    replica: &Handles,
    runner: TunnelRunner,
    tasks: &mut Tasks,
    handles: &mut Vec<JoinHandle<()>>,
) -> anyhow::Result<DataPlane> {
    handles.push(wiring::tunnel_thread(tasks, runner, Arc::new(NoPods), std::future::pending(), base.drain.clone())?);
    let (report, live) = watch::channel(LiveReport::default());
    let mut applied = replica.applied.clone();
    tasks.spawn_ok("live report without an edge", async move {
        loop {
            let head = applied.borrow_and_update().as_ref().map_or_else(SnapshotId::default, |applied| applied.id());
            report.send_replace(LiveReport { head, ..LiveReport::default() });
            if applied.changed().await.is_err() {
                return;
            }
        }
    });
    let (done, captured) = (watch::channel(true).1, Some(CaptureStatusHandle::default()));
    let surroundings = Arc::new(adapters::NoDataPath);
    Ok(DataPlane {
        live,
        done,
        captured,
        pods: CapturedPods::default(),
        ambient: None,
        proxy: None,
        surroundings,
        key_requests: None,
    })
}

/// Runs a task that never ends by itself until [`Phase::Cut`].
async fn until_cut(task: impl Future<Output = ()>, drain: Drain) {
    tokio::select! {
        () = task => {}
        () = drain.reached(Phase::Cut) => {}
    }
}

/// Refuses all inbound tunnel streams.
struct NoPods;

impl InboundConnector for NoPods {
    fn connect(&self, _: &NodeName, _: StreamHeader) -> Connected<Box<dyn PodConnection>> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }
}

fn open_access_log(configured: &str) -> anyhow::Result<(AccessLog, Option<AccessLogWriter>)> {
    let target = match AccessLogOutput::parse(configured)? {
        AccessLogOutput::Off => AccessLogTarget::Off,
        AccessLogOutput::Stderr => AccessLogTarget::Stderr,
        AccessLogOutput::File(path) => AccessLogTarget::File(path.to_owned()),
        AccessLogOutput::Stdout => {
            let (log, writer) = AccessLog::to(Box::new(std::io::stdout()));
            return Ok((log, Some(writer)));
        }
    };
    AccessLog::open(&target).with_context(|| format!("accessLog: cannot open {configured}"))
}

impl Base<'_> {
    fn proxy(
        &self,
        replica: &Handles,
        tunnel: &Tunnel,
        peers: &PeerPublisher,
        pods: CapturedPods,
        handles: &mut Vec<JoinHandle<()>>,
    ) -> anyhow::Result<Arc<ProxyContext>> {
        let (access_log, writer) = open_access_log(&self.config.access_log)?;
        let access_log = access_log.with_filter(self.options.access_log_filter.clone());
        self.telemetry.register(|registry| access_log.register(registry));
        if let Some(writer) = writer {
            handles.push(wiring::thread("access-log", move || writer.run())?);
        }
        let spans = self.config.traces.as_ref();
        let spans = spans.map(|traces| Spans::open(&traces.endpoint, traces.share, &self.node.0)).transpose()?;
        self.telemetry.register(|registry| spans.iter().for_each(|spans| spans.register(registry)));
        Ok(Arc::new(ProxyContext {
            node: self.node.clone(),
            source: Some(self.config.base()),
            table: Arc::clone(&replica.table),
            remote: Arc::new(tunnel.clone()),
            expected: peers.expected(),
            metrics: self.telemetry.register(|registry| Arc::new(ProxyMetrics::new(registry, &replica.table))),
            clock: Clock::start(),
            access_log,
            spans,
            watch: self.traffic.watch(),
            max_requests_per_endpoint: match self.config.max_requests_per_endpoint {
                0 => u32::MAX,
                limit => limit,
            },
            upstream_idle: Duration::from_secs(self.config.upstream_idle_seconds.into()),
            debug_headers: self.config.debug_headers,
            max_header_bytes: self.config.max_header_bytes as usize,
            keep_underscores: self.config.underscores_in_headers,
            retained: Arc::default(),
            used: ClientLimiter::default(),
            upstream_tls: UpstreamTls::new(Some(Arc::clone(&self.keys))),
            unknown_addresses: Default::default(),
            external: ExternalHosts::new(NameServers::of_system(), peers.directory()),
            keys: Some(Arc::clone(&self.keys)),
            pods,
            policies: PolicyState { peer_calls: PeerCalls::new(peers.owners()), ..PolicyState::default() },
        }))
    }

    /// Lets relayed connections outlive their tunnel and this process.
    fn start_migration(&self, tunnel: &Tunnel, tasks: &mut Tasks) {
        let timeout = self.options.resume_timeout.unwrap_or(RESUME_TIMEOUT);
        let is_protected = !self.options.no_crash_protection && !timeout.is_zero();
        let helper = self.config.ambient.as_ref().filter(|_| is_protected).map(|ambient| ambient.socket.clone());
        let migration = Migration::new(self.handover.clone(), self.drain.clone(), helper, timeout);
        self.telemetry.register(|registry| migration.register(registry));
        tunnel.set_resume_timeout(timeout);
        tunnel.set_migration(migration.clone());
        tasks.spawn_ok("migration", migration.run());
    }

    /// Registers the metrics of route policies and starts their tasks. Returns the requests for key sets.
    fn start_policies(&self, proxy: &Arc<ProxyContext>, tasks: &mut Tasks) -> Option<mpsc::Receiver<Key>> {
        self.telemetry.register(|registry| proxy.policies.register(registry));
        tasks.spawn_ok("health checks", until_cut(run_health_checks(Arc::clone(proxy)), self.drain.clone()));
        tasks.spawn_ok("span export", until_cut(run_span_export(Arc::clone(proxy)), self.drain.clone()));
        proxy.policies.authentication.key_requests()
    }

    fn edge_config(&self) -> anyhow::Result<EdgeConfig> {
        let listen = self.config.listen.clone().unwrap_or_default();
        Ok(EdgeConfig {
            listen_address: listen.address,
            listen_ports: listen.ports,
            node_number: self.config.number,
            node_addresses: self.config.node_addresses(),
            extra_addresses: self.config.extra_addresses.clone(),
            threads: self.config.threads,
            port_offset_below_1024: self.config.low_port_offset,
            http3: self.config.http3,
            trusted_proxies: self.config.trusted_proxies()?.into(),
            proxy_protocol_from: self.config.proxy_protocol_from()?.into(),
            ..EdgeConfig::default()
        })
    }

    fn edge_deps(
        &self,
        proxy: Arc<ProxyContext>,
        table_changed: watch::Receiver<SnapshotId>,
        entrance: CaptureSockets,
        watchdog: Watchdog,
    ) -> EdgeDeps {
        let keys = Arc::clone(&self.keys);
        let sockets = SocketStore::shared(self.handover.clone());
        EdgeDeps { table_changed, keys, proxy, sockets, entrance, drain: self.drain.clone(), watchdog }
    }
}
