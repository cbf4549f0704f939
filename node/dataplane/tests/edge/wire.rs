//! The real tunnel between two nodes.
#![allow(dead_code)] // Each test binary uses its part.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_dataplane::proxy::PodHost;
use meshgate_identity::{InstanceId, NodeIdentity, NodeName, RunDir, WorkloadCertificate, Workloads};
use meshgate_runtime::drain::{self, DrainControl, Phase};
use meshgate_tunnel::{Tunnel, TunnelConfig};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::client::{PATIENCE, until};

/// The tunnels of two nodes; n2 hosts.
pub struct Wire {
    pub near: Tunnel,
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
        let (mut tunnels, mut runners) = (Vec::new(), Vec::new());
        let workloads = Workloads::new(run.trust(), None);
        for (name, host) in [("n1", near), ("n2", far)] {
            let node = NodeName::from(name);
            let config = TunnelConfig {
                listen: "127.0.0.1:0".parse().unwrap(),
                dial_from: "127.0.0.1".parse().unwrap(),
                identity: NodeIdentity::issue(&run, node.clone(), InstanceId::random()).unwrap(),
                workloads: workloads.clone(),
                peers: peers.clone(),
                reset_secret: run.reset_secret(&node),
            };
            let (tunnel, _gossip, runner) = Tunnel::bind(config).unwrap();
            directory.send_modify(|all| {
                Arc::make_mut(all).insert(node.clone(), runner.listen());
            });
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
            tunnels.push(tunnel);
        }
        let (near, far) = (tunnels.remove(0), tunnels.remove(0));
        until("the tunnel is up", || near.alive(&NodeName::from("n2"))).await;
        Wire { near, end, run, workloads, far, runners, _folder: folder }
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
        let join = tokio::task::spawn_blocking(|| self.runners.into_iter().for_each(|runner| runner.join().unwrap()));
        tokio::time::timeout(PATIENCE, join).await.expect("a tunnel does not end").unwrap();
    }
}
