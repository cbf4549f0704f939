//! Verification of the source identity of inbound streams, through the real tunnel.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meshgate_core::snapshot::{AppProtocol, SnapshotId};
use meshgate_dataplane::proxy::{PodHost, ProxyContext};
use meshgate_http::relay::Stream;
use meshgate_identity::{
    Account, InstanceId, MeshCa, NodeIdentity, NodeKey, NodeName, RunDir, WorkloadCertificate, Workloads,
};
use meshgate_runtime::drain;
use meshgate_tunnel::{StreamHeader, StreamPrincipal, StreamRefusal, Tunnel, TunnelConfig, TunnelFailureKind};
use prometheus_client::registry::Registry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::client::{TIMEOUT, until};
use crate::layer4::Echo;
use crate::mesh::{Options, context};
use crate::resources::{Resources, pod_key};
use crate::tunnel::Wire;

/// The node n2, which hosts an echo, and what it knows.
pub struct Far {
    pub resources: Resources,
    context: Arc<ProxyContext>,
    applied: watch::Sender<SnapshotId>,
    rev: u64,
}

impl Far {
    pub fn hosting(echo: &Echo) -> (Far, PodHost) {
        let mut resources = Resources::at("n2");
        resources.service("a", AppProtocol::Http1, &[(echo.address, Some("n2"))]);
        let context = context("n2", resources.table(1), &Options::default(), &mut Registry::default());
        let (applied, follows) = watch::channel(SnapshotId { epoch: 1, rev: 1 });
        let host = PodHost::new(Arc::clone(&context), follows);
        (Far { resources, context, applied, rev: 1 }, host)
    }

    pub fn apply(&mut self) {
        self.rev += 1;
        let next = self.resources.update(&self.context.table.load(), self.rev);
        self.context.table.store(Arc::new(next));
        self.applied.send_replace(SnapshotId { epoch: 1, rev: self.rev });
    }
}

pub fn header(endpoint: SocketAddr, client: &str) -> StreamHeader {
    StreamHeader {
        endpoint,
        client: client.parse().unwrap(),
        chosen_by: SnapshotId::default(),
        app: None,
        secure: None,
        proxied: None,
        speaker: StreamPrincipal::default(),
        connection: None,
        carriage: None,
    }
}

pub async fn echoes(stream: &mut Stream) -> std::io::Result<()> {
    let mut answer = [0; 4];
    stream.write_all(b"ping").await?;
    let read = tokio::time::timeout(TIMEOUT, stream.read_exact(&mut answer)).await;
    read.expect("neither an answer nor an end").map(|_| ())
}

#[tokio::test]
async fn streams_of_a_pod_end_when_its_address_is_another_ones() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("cart", "10.1.0.7", "n1", "cart");
    far.resources.pod("far", "10.2.0.7", "n2", "cart");
    far.apply();
    let wire = Wire::between(host.clone(), host).await;
    // Of the pod, of a client from outside, and of a pod of another node that came from outside.
    let clients = ["10.1.0.7:1", "192.0.2.1:1", "10.2.0.7:1"];
    let mut streams = Vec::new();
    for client in clients {
        let mut stream = wire.near.connect(&"n2".into(), header(echo.address, client)).await.unwrap();
        echoes(&mut stream).await.unwrap();
        streams.push(stream);
    }
    far.resources.pod("other", "10.9.0.1", "n1", "cart");
    far.apply();
    for stream in &mut streams {
        echoes(stream).await.unwrap();
    }
    far.resources.all.remove(&pod_key("cart"));
    far.resources.pod("other", "10.1.0.7", "n1", "cart");
    far.resources.all.remove(&pod_key("far"));
    far.apply();
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, streams[0].read_to_end(&mut rest)).await;
    assert!(ended.expect("the stream goes on").is_err(), "it looks whole");
    for stream in &mut streams[1..] {
        echoes(stream).await.unwrap();
    }
    wire.cut().await;
}

const DAY: Duration = Duration::from_secs(24 * 3600);

fn account(name: &str) -> Account {
    Account::new("default", name)
}

/// Of a service account, for a time, by a mesh's CA.
fn certificate(run: &RunDir, name: &str, life: Duration) -> WorkloadCertificate {
    let (ca, key): (&MeshCa, _) = (run.as_ref(), NodeKey::generate().unwrap());
    let issued = ca.sign_workload(&account(name), &key.signing_request().unwrap(), life).unwrap();
    WorkloadCertificate::new(ca.mesh_id(), &account(name), &issued, &key).unwrap()
}

fn speaks(name: &str, endpoint: SocketAddr, client: &str) -> StreamHeader {
    StreamHeader { speaker: StreamPrincipal::Pod(account(name)), ..header(endpoint, client) }
}

#[tokio::test]
async fn who_speaks_for_a_pod_proves_its_account_and_that_it_is_there() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("cart", "10.1.0.7", "n1", "cart");
    far.resources.pod("web", "10.1.0.8", "n1", "web");
    far.resources.pod("elsewhere", "10.3.0.7", "n3", "cart");
    far.apply();
    let mut registry = Registry::default();
    host.register(&mut registry);
    let wire = Wire::between(host.clone(), host).await;
    let folder = tempfile::tempdir().unwrap();
    let other = RunDir::open(folder.path().join("run")).unwrap();
    let (ended, strange) = (certificate(&wire.run, "ended", Duration::ZERO), certificate(&other, "strange", DAY));
    let ends = SystemTime::now() + Duration::from_secs(1);
    wire.holds(vec![certificate(&wire.run, "cart", DAY), ended, strange]);

    let node = NodeName::from("n2");
    let mut stream = wire.near.connect(&node, speaks("cart", echo.address, "10.1.0.7:1")).await.unwrap();
    echoes(&mut stream).await.unwrap();
    let refused =
        async |name: &str, client: &str| match wire.near.connect(&node, speaks(name, echo.address, client)).await {
            Err(failure) => matches!(failure.kind, TunnelFailureKind::Refused(StreamRefusal::Denied)),
            Ok(_) => false,
        };
    for (client, reason) in
        [("10.1.0.8:1", "other_account"), ("10.3.0.7:1", "other_node"), ("10.1.0.99:1", "unknown_address")]
    {
        assert!(refused("cart", client).await, "{client}");
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(text.contains(&format!("meshgate_sources_refused_total{{reason=\"{reason}\"}} 1")), "{text}");
    }
    until("the certificate has ended", || SystemTime::now() > ends + Duration::from_secs(1)).await;
    for (name, reason) in [("ended", "expired"), ("strange", "trust_domain")] {
        assert!(refused(name, "10.1.0.7:1").await, "{name}");
        let counted = wire.counted();
        assert!(counted.contains(&format!("identities_heard_total{{reason=\"{reason}\"}} 1")), "{counted}");
    }
    assert_eq!(echo.connections(), 1, "nobody else got through");
    echoes(&mut stream).await.unwrap();
    wire.cut().await;
}

#[tokio::test]
async fn streams_end_with_their_certificate_unless_it_is_renewed() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    far.resources.pod("cart", "10.1.0.7", "n1", "cart");
    far.resources.pod("web", "10.1.0.8", "n1", "web");
    far.apply();
    let wire = Wire::between(host.clone(), host).await;
    let short = Duration::from_secs(5);
    wire.holds(vec![certificate(&wire.run, "cart", short), certificate(&wire.run, "web", short)]);
    let node = NodeName::from("n2");
    let mut cart = wire.near.connect(&node, speaks("cart", echo.address, "10.1.0.7:1")).await.unwrap();
    let mut web = wire.near.connect(&node, speaks("web", echo.address, "10.1.0.8:1")).await.unwrap();
    echoes(&mut cart).await.unwrap();
    echoes(&mut web).await.unwrap();
    wire.holds(vec![certificate(&wire.run, "web", DAY)]);
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, cart.read_to_end(&mut rest)).await;
    assert!(ended.expect("the stream outlives its certificate").is_err(), "it looks whole");
    echoes(&mut web).await.unwrap();
    until("it is counted", || wire.counted().contains("identities_heard_total{reason=\"ended\"} 1")).await;
    wire.cut().await;
}

#[tokio::test]
async fn a_new_pod_waits_for_its_certificate_and_for_the_word_about_it() {
    let echo = Echo::start("echo").await;
    let (mut far, host) = Far::hosting(&echo);
    let wire = Wire::between(host.clone(), host).await;
    let header = StreamHeader {
        chosen_by: SnapshotId { epoch: 1, rev: far.rev + 1 },
        ..speaks("cart", echo.address, "10.1.0.7:1")
    };
    let near = wire.near.clone();
    let connecting = tokio::spawn(async move { near.connect(&"n2".into(), header).await });
    tokio::task::yield_now().await;
    wire.holds(vec![certificate(&wire.run, "cart", DAY)]);
    until("the certificate is shown", || wire.counted().contains("identities_heard_total{reason=\"ok\"} 1")).await;
    far.resources.pod("cart", "10.1.0.7", "n1", "cart");
    far.apply();
    let mut stream = connecting.await.unwrap().unwrap();
    echoes(&mut stream).await.unwrap();
    wire.cut().await;
}

/// A peer of the first version, which knows no proofs: takes connections and sends back what comes.
async fn older(endpoint: quinn::Endpoint) {
    const PROVE: u8 = 17;
    let mut streams = JoinSet::new();
    while let Some(incoming) = endpoint.accept().await {
        let Ok(connection) = incoming.await else { continue };
        streams.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((mut send, mut receive)) = connection.accept_bi().await {
                open.spawn(async move {
                    let mut frame = [0; 5];
                    receive.read_exact(&mut frame).await.unwrap();
                    if frame[0] == PROVE {
                        return send.reset(3u32.into()).unwrap();
                    }
                    let mut header = vec![0; frame[4].into()];
                    receive.read_exact(&mut header).await.unwrap();
                    send.write_all(&[6, 0, 0, 0, 0]).await.unwrap();
                    let _ = tokio::io::copy(&mut receive, &mut send).await;
                });
            }
        });
    }
}

#[tokio::test]
async fn an_older_peer_is_told_nothing_that_it_does_not_know() {
    let folder = tempfile::tempdir().unwrap();
    let run = RunDir::open(folder.path().join("run")).unwrap();
    let identity = |node: &str| NodeIdentity::issue(&run, node.into(), InstanceId::random()).unwrap();
    let tls = identity("n2").server_config(&[b"meshgate-http/1"]).unwrap();
    let tls = quinn::crypto::rustls::QuicServerConfig::try_from(tls).unwrap();
    let server = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let endpoint = quinn::Endpoint::server(server, "127.0.0.1:0".parse().unwrap()).unwrap();
    let peers = HashMap::from([(NodeName::from("n2"), endpoint.local_addr().unwrap())]);
    let _older = tokio::spawn(older(endpoint));
    let workloads = Workloads::new(run.trust(), None);
    workloads.replace(&[account("cart")].into(), vec![certificate(&run, "cart", DAY)]).unwrap();
    let config = TunnelConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        dial_from: "127.0.0.1".parse().unwrap(),
        identity: identity("n1"),
        workloads,
        peers: watch::channel(Arc::new(peers)).1,
        reset_secret: run.reset_secret(&"n1".into()),
    };
    let (tunnel, _gossip, mut runner) = Tunnel::bind(config).unwrap();
    let (_control, drain) = drain::channel();
    let (_, host) = Far::hosting(&Echo::start("none").await);
    let _worker = tokio::spawn(runner.workers(2).remove(0).run(Arc::new(host.clone()), drain.clone()));
    let _running = tokio::spawn(runner.run(Arc::new(host), drain));
    until("the tunnel is up", || tunnel.alive(&"n2".into())).await;
    for _ in 0..2 {
        let header = speaks("cart", "10.2.0.1:80".parse().unwrap(), "10.1.0.7:1");
        let mut stream = tunnel.connect(&"n2".into(), header).await.unwrap();
        echoes(&mut stream).await.unwrap();
    }
}
