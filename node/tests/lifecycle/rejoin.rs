//! Running gateways join again when their deleted Nodes come back.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meshgate_core::snapshot::RemovedNode;
use meshgate_identity::{MeshCa, NodeCredentials, RemovedNodes, RunDir, TrustFile};
use meshgate_testkit::peer::{self, Running};
use meshgate_testkit::poll::{Poller, TIMEOUT};

use crate::join::{new_ca, reconciler, start_gateway_as, trust_of};
use crate::removal::credentials;
use crate::support::{Process, get};

/// The folders of node `n<number>`, which has joined before.
struct Gateway {
    number: u8,
    folder: PathBuf,
    first: NodeCredentials,
}

impl Gateway {
    fn new(parent: &Path, ca: &MeshCa, number: u8, seeds: &[u8]) -> Self {
        peer::reserve(number);
        let node = format!("n{number}");
        let folder = parent.join(&node);
        let trust = folder.join("trust");
        fs::create_dir_all(&trust).unwrap();
        fs::write(trust.join(TrustFile::MESH_ID), ca.mesh_id()).unwrap();
        fs::write(trust.join(TrustFile::ROOTS), trust_of(ca).roots).unwrap();
        let seeds = Vec::from_iter(seeds.iter().map(|seed| format!("127.{seed}.0.1:15443")));
        fs::write(trust.join(TrustFile::SEEDS), seeds.join("\n")).unwrap();
        let token = token(&node, "first");
        fs::write(folder.join("token"), &token).unwrap();
        let first = credentials(ca, &node, Some("first")).by_token(&token);
        // Reading creates the run folder.
        NodeCredentials::read(&folder.join("run")).unwrap();
        first.write(&folder.join("run")).unwrap();
        Gateway { number, folder, first }
    }

    fn start(&self, join: SocketAddr) -> Running {
        start_gateway_as(&self.first.node().0, &format!("127.{}.0.1", self.number), &self.folder, join)
    }

    fn saved(&self) -> NodeCredentials {
        NodeCredentials::read(&self.folder.join("run")).unwrap().unwrap()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap()
    }

    fn is_ready(&self) -> bool {
        get(&format!("127.{}.0.1:15020", self.number), "/readyz").is_some_and(|(status, _)| status == 200)
    }

    /// The timeout allows for the minute of silence after which a gateway joins again.
    async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let poller = Poller::new(2 * TIMEOUT);
        while !condition(self) {
            poller.pause(|| format!("{what}\n{}", self.log())).await;
        }
    }
}

fn token(node: &str, node_uid: &str) -> String {
    let claims = serde_json::json!({"kubernetes.io": {"node": {"uid": node_uid}}}).to_string();
    format!("head.{}./token-{node}", URL_SAFE_NO_PAD.encode(claims))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_joins_again_when_its_token_names_a_new_node() {
    let folder = tempfile::tempdir().unwrap();
    let ca = new_ca();
    let gateway = Gateway::new(folder.path(), &ca, 213, &[]);
    let join = reconciler(ca).await;
    let _running = gateway.start(join.address);
    gateway.until("it has started", |it| it.log().contains("started in")).await;

    let token = token("n213", "second");
    fs::write(gateway.folder.join("token"), &token).unwrap();
    gateway.until("it joins again", |it| it.log().contains("joined again, because the certificate")).await;
    assert!(gateway.saved().is_for_node_of(&token));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_nodes_that_hear_only_each_other_join_again() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    fs::create_dir(folder.join("source")).unwrap();
    let run = RunDir::open(folder.join("run")).unwrap();
    let kept = Gateway::new(folder, run.as_ref(), 215, &[214]);
    let restored = [216, 217].map(|number| Gateway::new(folder, run.as_ref(), number, &[214, 216, 217]));
    let removed = RemovedNodes::default();
    // A removal also revokes the certificates of the next five minutes, which end now.
    let removed_at = UNIX_EPOCH.elapsed().unwrap().as_secs() - 300;
    removed.add(["n216", "n217"].map(|node| RemovedNode::new(node, "first", removed_at)));
    removed.save(run.path()).unwrap();
    let _leader = Process::start(folder, 214, "roles: [reconciler]\n");
    let join = reconciler(run.as_ref().clone()).await;
    let _kept = kept.start(join.address);
    kept.until("it has the snapshot", Gateway::is_ready).await;

    let _restored = restored.each_ref().map(|gateway| gateway.start(join.address));
    for gateway in &restored {
        gateway.until("it has the snapshot", Gateway::is_ready).await;
        gateway.until("it has a new certificate", |it| it.saved() != it.first).await;
    }
    assert!(restored.iter().any(|it| it.log().contains("joined again, because no reconciler responds")));
    assert_eq!(kept.saved(), kept.first, "a gateway that hears a reconciler keeps its certificate");
    let (_, metrics) = get("127.214.0.1:15020", "/metrics").unwrap();
    assert!(!metrics.contains("MG0510"), "all peers enforce removals");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateways_that_hear_only_each_other_contact_new_seeds() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    fs::create_dir(folder.join("source")).unwrap();
    let run = RunDir::open(folder.join("run")).unwrap();
    let join = reconciler(run.as_ref().clone()).await;
    let apart = [201, 202].map(|number| Gateway::new(folder, run.as_ref(), number, &[201, 202]));
    let _running = apart.each_ref().map(|gateway| gateway.start(join.address));
    let metrics = || get("127.201.0.1:15020", "/metrics").unwrap_or_default().1;
    apart[0].until("it hears the other", |_| metrics().contains("meshgate_gossip_peers{state=\"alive\"} 2")).await;

    let _leader = Process::start(folder, 203, "roles: [reconciler]\n");
    fs::write(apart[0].folder.join("trust").join(TrustFile::SEEDS), "127.203.0.1:15443").unwrap();
    apart[1].until("it has the snapshot", Gateway::is_ready).await;
}
