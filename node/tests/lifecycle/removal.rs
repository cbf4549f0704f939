//! A removed node's certificate gets nothing any more, on real sockets.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use meshgate_core::snapshot::RemovedNode;
use meshgate_identity::{
    InstanceId, MeshCa, MeshTls, NodeCredentials, NodeIdentity, NodeKey, NodeName, RemovedNodes, RunDir, Workloads,
};
use meshgate_runtime::drain::{self, Drain};
use meshgate_testkit::poll::{Poller, TIMEOUT, eventually};
use meshgate_tunnel::{
    Connected, GossipChannel, InboundConnector, PeerDirectory, PodConnection, StreamHeader, StreamRefusal, Tunnel,
    TunnelConfig,
};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::join::{new_ca, trust_of};
use crate::support::Process;

const HOUR: u64 = 3600;

pub fn credentials(ca: &MeshCa, name: &str, uid: Option<&str>) -> NodeCredentials {
    let key = NodeKey::generate().unwrap();
    let certificate = ca.sign_node(&name.into(), uid, &key.signing_request().unwrap()).unwrap();
    NodeCredentials::new(&trust_of(ca), &name.into(), &certificate, &key, None).unwrap()
}

/// A node with a trust store of its own.
fn joined(ca: &MeshCa, name: &str, uid: Option<&str>) -> NodeIdentity {
    NodeIdentity::joined(&credentials(ca, name, uid), InstanceId::random()).unwrap()
}

#[test]
fn a_removal_revokes_only_the_certificates_of_that_node() {
    let ca = new_ca();
    let may_gossip = |identity: &NodeIdentity| {
        let (certificate, signature) = identity.sign_with_certificate(b"metadata").unwrap();
        ca.trust().verify_signed_by(&certificate, b"metadata", &signature).is_ok()
    };
    let nodes = [("a", Some("1")), ("a", None), ("a", Some("2")), ("ab", None), ("reconciler-0", None)];
    let nodes = nodes.map(|(name, uid)| joined(&ca, name, uid));
    ca.trust().removed().add_deleted("a", "1");
    assert_eq!(nodes.each_ref().map(may_gossip), [false, false, true, true, true]);

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    ca.trust()
        .removed()
        .add([RemovedNode::new("b", "3", now - 96 * HOUR), RemovedNode::new("c", "4", now - 97 * HOUR)]);
    assert_eq!(Vec::from_iter(ca.trust().removed().all().into_iter().map(|node| node.name)), ["a", "b"]);
    assert!(may_gossip(&joined(&ca, "b", None)), "a released reconciler admitted its successor");
    assert!(may_gossip(&joined(&ca, "b", Some("3"))), "a restore brought it back");

    ca.trust().removed().add([RemovedNode::new("d", "5", now - 90)]);
    assert!(!may_gossip(&joined(&ca, "d", None)), "a released reconciler admitted it while its pod still existed");
    assert!(may_gossip(&joined(&ca, "d", Some("6"))));
}

/// Echoes a call's body, and never responds to an empty one.
struct Calls(Arc<Notify>);

impl InboundConnector for Calls {
    fn connect(&self, _: &NodeName, _: StreamHeader) -> Connected<Box<dyn PodConnection>> {
        Box::pin(async { Err(StreamRefusal::NotHere) })
    }

    fn serve_call(&self, _: &NodeName, _: u8, body: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        if body.is_empty() {
            self.0.notify_one();
            return Box::pin(std::future::pending());
        }
        Box::pin(async { Some(body) })
    }
}

struct TunnelNode {
    tunnel: Tunnel,
    address: SocketAddr,
    has_open_call: Arc<Notify>,
    _gossip: GossipChannel,
}

impl TunnelNode {
    fn start(identity: NodeIdentity, peers: &PeerDirectory, drain: &Drain) -> Self {
        let listen = SocketAddr::from(([127, 212, 0, 1], 0));
        let workloads = Workloads::new(identity.trust(), None);
        let config = TunnelConfig {
            listen,
            dial_from: listen.ip(),
            identity,
            workloads,
            peers: peers.clone(),
            reset_secret: rand::random(),
        };
        let (tunnel, _gossip, runner) = Tunnel::bind(config).unwrap();
        let node = TunnelNode { tunnel, address: runner.listen(), has_open_call: Arc::default(), _gossip };
        tokio::spawn(runner.run(Arc::new(Calls(Arc::clone(&node.has_open_call))), drain.clone()));
        node
    }

    async fn call(&self, to: &str, body: &'static str) -> bool {
        timeout(TIMEOUT, self.tunnel.call(&to.into(), 1, body.into())).await.unwrap().is_ok()
    }

    async fn reach(&self, to: &str) {
        let poller = Poller::new(TIMEOUT);
        while !self.call(to, "ping").await {
            poller.pause(|| format!("{to} responds")).await;
        }
    }
}

#[tokio::test]
async fn a_removed_node_loses_its_open_tunnels_in_both_directions() {
    let ca = new_ca();
    let (_control, drain) = drain::channel();
    let (directory, peers) = watch::channel(Arc::default());
    let identity = joined(&ca, "kept", Some("0"));
    let kept = TunnelNode::start(identity.clone(), &peers, &drain);
    let gone = TunnelNode::start(joined(&ca, "gone", Some("1")), &peers, &drain);
    directory.send_replace(Arc::new(HashMap::from([("kept".into(), kept.address), ("gone".into(), gone.address)])));
    tokio::join!(kept.reach("gone"), gone.reach("kept"));

    let removal = timeout(TIMEOUT, async {
        tokio::join!(kept.has_open_call.notified(), gone.has_open_call.notified());
        identity.trust().removed().add_deleted("gone", "1");
    });
    let (outbound, inbound, removal) = tokio::join!(kept.call("gone", ""), gone.call("kept", ""), removal);
    assert!(removal.is_ok() && !outbound && !inbound);

    TunnelNode::start(joined(&ca, "gone", Some("2")), &peers, &drain).reach("kept").await;
    assert!(!gone.call("kept", "ping").await && !kept.call("gone", "ping").await);
}

/// Connects to the port of node 210 that serves replication, keys, forwarded calls and tap, and gets one response.
async fn sync_connection(identity: &NodeIdentity) -> Option<http2::SendRequest<String>> {
    let tls = MeshTls::new(identity.clone()).unwrap();
    let (stream, _) = tls.dial(None, ([127, 210, 0, 1], 15444).into(), None).await.ok()?;
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.ok()?;
    tokio::spawn(connection);
    let request = http::Request::post("http://mesh/").body(String::new()).unwrap();
    timeout(TIMEOUT, sender.send_request(request)).await.unwrap().ok()?;
    Some(sender)
}

async fn admitted(identity: &NodeIdentity) -> http2::SendRequest<String> {
    let poller = Poller::new(TIMEOUT);
    loop {
        match sync_connection(identity).await {
            Some(connection) => return connection,
            None => poller.pause(|| "the gateway accepts the certificate".to_owned()).await,
        }
    }
}

#[tokio::test]
async fn a_published_removal_ends_replication_and_outlasts_a_restart() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    fs::create_dir(folder.join("source")).unwrap();
    let run = RunDir::open(folder.join("run")).unwrap();
    let old = joined(run.as_ref(), "gone", Some("1"));
    let new = joined(run.as_ref(), "gone", Some("2"));
    let gateway = Process::start(folder, 210, "roles: [gateway]\n");
    let of_old = admitted(&old).await;
    let of_new = admitted(&new).await;

    // Only a starting process reads the file, so the gateway learns of it from the leader.
    let removed = RemovedNodes::default();
    removed.add_deleted("gone", "1");
    removed.save(&folder.join("run")).unwrap();
    let leader = Process::start(folder, 211, "roles: [reconciler]\nseeds: [210]\n");
    eventually("the open connection ends", || of_old.is_closed()).await;
    assert!(sync_connection(&old).await.is_none() && !of_new.is_closed());

    leader.kill();
    gateway.kill();
    let _gateway = Process::start(folder, 210, "roles: [gateway]\n");
    admitted(&new).await;
    assert!(sync_connection(&old).await.is_none());
}
