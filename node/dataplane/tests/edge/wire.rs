//! The real tunnel between two nodes, with worker threads on both sides.
#![allow(dead_code)] // Each test binary uses its part.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::thread::ThreadId;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Response, request};
use meshgate_dataplane::edge::{Edge, EdgeConfig, EdgeDeps};
use meshgate_dataplane::proxy::{PodHost, Remote, RemoteError};
use meshgate_http::Body;
use meshgate_http::h1::{EncodedRequest, Interim, Reply};
use meshgate_http::relay::{BoxedEnd, Flow, Stream};
use meshgate_http::replay::AttemptBody;
use meshgate_identity::{InstanceId, KeyStore, NodeIdentity, NodeName, RunDir, WorkloadCertificate, Workloads};
use meshgate_runtime::drain::{self, Drain, DrainControl, Phase};
use meshgate_tunnel::{StreamHeader, Tunnel, TunnelConfig, TunnelFailureKind, TunnelWorker};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::client::{TIMEOUT, until};
use crate::mesh::{Options, context};
use crate::resources::Resources;

/// The most threads that may send through one wire.
const MAX_SENDERS: usize = 16;

/// The tunnels of two nodes; n2 hosts.
pub struct Wire {
    pub near: Sender,
    pub end: DrainControl,
    /// The mesh that both are of.
    pub run: RunDir,
    /// Whom n1 may speak for.
    workloads: Workloads,
    far: Tunnel,
    runners: Vec<std::thread::JoinHandle<()>>,
    _folder: tempfile::TempDir,
}

impl Wire {
    pub async fn between(near: PodHost, far: PodHost) -> Wire {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let (directory, peers) = watch::channel(Arc::new(HashMap::<NodeName, SocketAddr>::new()));
        let (end, drain) = drain::channel();
        let mut runners = Vec::new();
        let workloads = Workloads::new(run.trust(), None);
        let mut start = |name: &str, host: PodHost, threads: usize| {
            let node = NodeName::from(name);
            let config = TunnelConfig {
                listen: "127.0.0.1:0".parse().unwrap(),
                dial_from: "127.0.0.1".parse().unwrap(),
                identity: NodeIdentity::issue(&run, node.clone(), InstanceId::random()).unwrap(),
                workloads: workloads.clone(),
                peers: peers.clone(),
                reset_secret: run.reset_secret(&node),
            };
            let (tunnel, _gossip, mut runner) = Tunnel::bind(config).unwrap();
            directory.send_modify(|all| {
                Arc::make_mut(all).insert(node.clone(), runner.listen());
            });
            let workers = runner.workers(threads);
            let drain = drain.clone();
            runners.push(std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                let maintenance = host.maintain();
                runtime.block_on(async {
                    tokio::select! {
                        ended = runner.run(Arc::new(host), drain) => ended.unwrap(),
                        () = maintenance => {}
                    }
                });
            }));
            (tunnel, workers)
        };
        let (tunnel, unused) = start("n1", near.clone(), MAX_SENDERS);
        let workers = Workers { unused, threads: HashSet::new(), host: near, drain: drain.clone() };
        let near = Sender { tunnel, workers: Arc::new(Mutex::new(workers)) };
        near.on_worker();
        let (tunnel, workers) = start("n2", far.clone(), 2);
        start_receiving_edge(workers, &far, KeyStore::in_folder(folder.path().join("keys")).unwrap(), drain);
        until("the tunnel is up", || near.alive(&NodeName::from("n2"))).await;
        Wire { near, end, run, workloads, far: tunnel, runners, _folder: folder }
    }

    /// Gives n1 these certificates for pods, and no others.
    pub fn holds(&self, certificates: Vec<WorkloadCertificate>) {
        let accounts = certificates.iter().map(|one| one.account().clone()).collect();
        self.workloads.replace(&accounts, certificates).unwrap();
    }

    /// What n2's tunnel counts.
    pub fn counted(&self) -> String {
        let mut registry = Registry::default();
        self.far.metrics().register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text
    }

    /// Ends both nodes' tunnels.
    pub async fn cut(self) {
        self.end.advance(Phase::Cut);
        // The runner would wait for them.
        self.near.workers.lock().unwrap().unused.clear();
        let join = tokio::task::spawn_blocking(|| self.runners.into_iter().for_each(|runner| runner.join().unwrap()));
        tokio::time::timeout(TIMEOUT, join).await.expect("a tunnel does not end").unwrap();
    }
}

/// Runs `workers` as a peer does: on the threads of an edge, each with its own copy of `host`. The edge has no listeners.
fn start_receiving_edge(workers: Vec<TunnelWorker>, host: &PodHost, keys: KeyStore, drain: Drain) {
    let (changed, table_changed) = watch::channel(Default::default());
    let deps = EdgeDeps {
        table_changed,
        keys: Arc::new(keys),
        proxy: context("n2", Resources::default().table(1), &Options::default(), &mut Registry::default()),
        sockets: Default::default(),
        entrance: Default::default(),
        drain,
        watchdog: Default::default(),
    };
    let config = EdgeConfig { threads: workers.len(), ..EdgeConfig::default() };
    let edge = Edge::start_with_tunnel(config, deps, workers, host).unwrap();
    tokio::spawn(edge.run.map(|()| drop(changed)));
}

/// n1's tunnel. The test's thread is one of its workers, and an edge's thread becomes one with its first stream.
#[derive(Clone)]
pub struct Sender {
    tunnel: Tunnel,
    workers: Arc<Mutex<Workers>>,
}

struct Workers {
    unused: Vec<TunnelWorker>,
    /// The threads that run one.
    threads: HashSet<ThreadId>,
    host: PodHost,
    drain: Drain,
}

impl Sender {
    /// Returns the tunnel once the current thread runs one of its workers.
    fn on_worker(&self) -> &Tunnel {
        let mut workers = self.workers.lock().unwrap();
        if workers.drain.phase() < Phase::Cut && workers.threads.insert(std::thread::current().id()) {
            let worker = workers.unused.pop().expect("at most MAX_SENDERS threads send");
            let mut running = worker.run(Arc::new(workers.host.clone()), workers.drain.clone()).boxed();
            // The first poll binds the thread to the worker.
            match (&mut running).now_or_never() {
                Some(ended) => ended.unwrap(),
                None => drop(tokio::spawn(running)),
            }
        }
        &self.tunnel
    }
}

impl Deref for Sender {
    type Target = Tunnel;

    fn deref(&self) -> &Tunnel {
        &self.tunnel
    }
}

impl Remote for Sender {
    fn send_encoded<'a>(
        &'a self,
        node: NodeName,
        header: StreamHeader,
        request: &'a EncodedRequest<'a>,
        interim: &'a Interim,
        is_pod_gone: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    ) -> BoxFuture<'a, Result<Reply<Body>, RemoteError>> {
        self.on_worker().send_encoded(node, header, request, interim, is_pod_gone)
    }

    fn send<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
        head: &'a request::Parts,
        body: AttemptBody,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>> {
        Remote::send(self.on_worker(), node, header, head, body)
    }

    fn connect<'a>(&'a self, node: &'a NodeName, header: StreamHeader) -> BoxFuture<'a, Result<Stream, RemoteError>> {
        Remote::connect(self.on_worker(), node, header)
    }

    fn connect_end<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
    ) -> BoxFuture<'a, Result<BoxedEnd, RemoteError>> {
        Remote::connect_end(self.on_worker(), node, header)
    }

    fn flow<'a>(
        &'a self,
        node: &'a NodeName,
        header: StreamHeader,
    ) -> BoxFuture<'a, Result<Box<dyn Flow>, RemoteError>> {
        Remote::flow(self.on_worker(), node, header)
    }

    fn call<'a>(
        &'a self,
        node: &'a NodeName,
        topic: u8,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, TunnelFailureKind>> {
        Remote::call(self.on_worker(), node, topic, body)
    }
}
