//! Replication between peers on loopback.

// The lint that allows them in tests does not see the helpers of an integration test.

mod disk;
mod harness;
mod liars;
mod relays;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::{
    Certificate, Gateway, GatewayAddress, HostPattern, Key, Kind, Listener, Protocol, Resource, SnapshotId,
};
use meshgate_core::table::HeldResource;
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use meshgate_replica::replicate::{
    BindError, BoxedIo, Dialer, ForwardError, KeptConnection, LiveReport, MeshRpcClient, Origin,
};
use meshgate_wire::LeafChange;
use tempfile::tempdir;

use harness::{Leader, Peer, WAIT, dialer, put};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_get_deltas_and_acknowledge() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let followers = [Peer::start("b", dir.path()).await, Peer::start("c", dir.path()).await];
    for follower in &followers {
        follower.see(Some("a"), vec![leader.info(SnapshotId::default())]);
    }
    let mut history = Leader::new(1);
    for round in 0..20 {
        leader.handles.commits.send(history.commit(vec![put(&format!("s{}", round % 3), round)])).await.unwrap();
        leader.acknowledged(history.id, &["a", "b", "c"]).await;
    }
    for follower in &followers {
        let applied = follower.handles.applied.borrow().clone().unwrap();
        assert_eq!(applied.snapshot.roots(), history.snapshot.roots());
        assert_eq!(follower.handles.table.load().head(), history.id);
        assert_eq!(applied.origin, Origin::Leader);
    }
    assert!(leader.metrics().contains("meshgate_config_sent_total{kind=\"delta\"}"));
    leader.shows("meshgate_config_applied_rev 20").await;
    let [b, c] = followers;
    b.stop().await;
    let mut map = leader.handles.followers.clone();
    let left = map.wait_for(|map| !map["b"].connected && map["c"].connected);
    tokio::time::timeout(WAIT, left).await.unwrap();
    c.stop().await;
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_delta_reaches_more_followers_than_get_it_at_once() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let names: Vec<String> = (0..20).map(|number| format!("f{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut followers = Vec::new();
    for name in &names {
        let follower = Peer::start(name, dir.path()).await;
        follower.see(Some("a"), vec![leader.info(SnapshotId::default())]);
        followers.push(follower);
    }
    let mut history = Leader::new(1);
    // A delta that is nearly everything would not be sent.
    let everything = (0..8).map(|number| put(&format!("s{number}"), 100_000)).collect();
    for changes in [everything, vec![put("large", 270_000)]] {
        leader.handles.commits.send(history.commit(changes)).await.unwrap();
        leader.acknowledged(history.id, &names).await;
    }
    leader.shows("meshgate_config_sent_total{kind=\"delta\"} 20").await;
}

/// Such a commit is the first of a new leader in a cluster of thousands of nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_of_megabytes_is_a_delta_for_all_but_released_followers() {
    let dir = tempdir().unwrap();
    let (leader, follower) = (Peer::start("a", dir.path()).await, Peer::start("b", dir.path()).await);
    follower.see(Some("a"), vec![leader.info(SnapshotId::default())]);
    let mut history = Leader::new(1);
    let megabytes = |count: usize| Vec::from_iter((0..count).map(|number| put(&format!("s{number}"), 1_000_000)));
    for count in [20, 9] {
        leader.handles.commits.send(history.commit(megabytes(count))).await.unwrap();
        leader.acknowledged(history.id, &["b"]).await;
    }
    leader.shows("meshgate_config_sent_total{kind=\"delta\"} 1").await;

    let mut released = follow_by_hand("released", &leader, SnapshotId { rev: 1, ..history.id }).await;
    let mut next = async || tokio::time::timeout(WAIT, released.message()).await.unwrap().unwrap().unwrap().message;
    let mut first = next().await;
    while matches!(first, Some(pb::sync_response::Message::Announce(_))) {
        first = next().await;
    }
    assert!(matches!(first, Some(pb::sync_response::Message::Start(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_joiner_gets_everything() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    let many: Vec<LeafChange> = (0..3000).map(|n| put(&format!("s{n}"), 1000)).collect();
    leader.handles.commits.send(history.commit(many)).await.unwrap();
    for round in 0..600 {
        leader.handles.commits.send(history.commit(vec![put("again", round)])).await.unwrap();
    }
    leader.reaches(history.id).await;
    let joiner = Peer::start("b", dir.path()).await;
    joiner.see(Some("a"), vec![leader.info(history.id)]);
    leader.acknowledged(history.id, &["b"]).await;
    assert_eq!(joiner.handles.applied.borrow().as_ref().unwrap().snapshot.len(), 3001);
    leader.shows("meshgate_config_sent_total{kind=\"snapshot\"} 1").await;
    joiner.shows("meshgate_config_bootstrap_total{source=\"leader\"} 1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_any_peer_that_is_ahead_will_do() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let middle = Peer::start("b", dir.path()).await;
    middle.see(Some("a"), vec![leader.info(SnapshotId::default())]);
    let mut history = Leader::new(1);
    leader.handles.commits.send(history.commit(vec![put("x", 10)])).await.unwrap();
    middle.reaches(history.id).await;
    let gone = leader.info(history.id);
    leader.stop().await;
    let last = Peer::start("c", dir.path()).await;
    // Gossip still names the leader that is gone.
    last.see(Some("a"), vec![gone, middle.info(history.id)]);
    last.reaches(history.id).await;
    assert_eq!(last.handles.applied.borrow().as_ref().unwrap().origin, Origin::Peer);

    // A new leader comes up: everyone switches to it.
    let mut next = history.successor(2);
    let leader = Peer::start("d", dir.path()).await;
    leader.see(None, vec![middle.info(history.id)]);
    leader.reaches(history.id).await;
    last.see(Some("d"), vec![middle.info(history.id), leader.info(history.id)]);
    leader.handles.commits.send(next.commit(vec![put("y", 10)])).await.unwrap();
    leader.acknowledged(next.id, &["c"]).await;
    assert_eq!(*last.handles.fence.borrow(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_follower_gets_one_merged_delta() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    leader.handles.commits.send(history.commit(vec![put("x", 0)])).await.unwrap();
    leader.reaches(history.id).await;
    let first = history.id;

    let mut frames = follow_by_hand("slow", &leader, first).await;
    const COMMITS: u64 = 70;
    for _ in 0..COMMITS {
        leader.handles.commits.send(history.commit(vec![put("x", 100_000)])).await.unwrap();
    }
    leader.reaches(history.id).await;
    let mut deltas = Vec::new();
    let mut at = first;
    while at < history.id {
        let frame = tokio::time::timeout(WAIT, frames.message()).await.unwrap().unwrap().unwrap();
        if let Some(pb::sync_response::Message::Delta(delta)) = frame.message {
            let commit = meshgate_wire::Commit::from_proto(delta).unwrap();
            assert_eq!(commit.base, at);
            assert_eq!(commit.changes.len(), 1);
            at = commit.head.id();
            deltas.push(at.rev - commit.base.rev);
        }
    }
    assert!((deltas.len() as u64) < COMMITS && deltas.iter().any(|revs| *revs > 5), "not merged: {deltas:?}");
}

/// They come within a second, so the later ones get the delta that was merged for the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_at_different_versions_each_catch_up_with_one_large_delta() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let followers = [(1, Peer::start("b", dir.path()).await), (3, Peer::start("c", dir.path()).await)];
    let mut history = Leader::new(1);
    for rev in 1..=20 {
        let commit = history.commit(vec![put(&format!("s{rev}"), 20_000)]);
        for (_, follower) in followers.iter().filter(|(last, _)| rev <= *last) {
            follower.handles.commits.send(commit.clone()).await.unwrap();
            follower.reaches(history.id).await;
        }
        leader.handles.commits.send(commit).await.unwrap();
    }
    leader.reaches(history.id).await;
    for (_, follower) in &followers {
        follower.see(Some("a"), vec![leader.info(history.id)]);
        follower.reaches(history.id).await;
    }
    let held = SnapshotId { rev: 4, ..history.id };
    let mut released = follow_by_hand("released", &leader, held).await;
    let delta = loop {
        let frame = tokio::time::timeout(WAIT, released.message()).await.unwrap().unwrap().unwrap();
        if let Some(pb::sync_response::Message::Delta(delta)) = frame.message {
            break meshgate_wire::Commit::from_proto(delta).unwrap();
        }
    };
    assert_eq!((delta.base, delta.head.id()), (held, history.id));
    leader.shows("meshgate_config_sent_total{kind=\"delta\"} 3").await;
}

/// With the delta that it first asked for, it would be as far behind again, and the queue would never end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_has_waited_for_a_large_delta_gets_the_newest_version() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    for count in [8, 3] {
        let changes = (0..count).map(|number| put(&format!("s{number}"), 1_000_000)).collect();
        leader.handles.commits.send(history.commit(changes)).await.unwrap();
    }
    leader.reaches(history.id).await;
    let held = SnapshotId { rev: 1, ..history.id };
    let mut not_reading = Vec::new();
    for number in 0..24 {
        not_reading.push(follow_by_hand(&format!("f{number}"), &leader, held).await);
    }
    let mut waiting = follow_by_hand("waiting", &leader, held).await;
    let mut next = async || tokio::time::timeout(WAIT, waiting.message()).await.unwrap().unwrap().unwrap().message;
    assert!(matches!(next().await, Some(pb::sync_response::Message::Announce(_))));
    leader.handles.commits.send(history.commit(vec![put("later", 10)])).await.unwrap();
    leader.reaches(history.id).await;
    for mut follower in not_reading {
        tokio::spawn(async move { while let Ok(Some(_)) = follower.message().await {} });
    }
    let delta = loop {
        if let Some(pb::sync_response::Message::Delta(delta)) = next().await {
            break meshgate_wire::Commit::from_proto(delta).unwrap();
        }
    };
    assert_eq!((delta.base, delta.head.id()), (held, history.id));
}

/// The delta of 6 MB that is merged for the first follower would serve the second too, but exceeds its limit of 4 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_follower_gets_its_own_delta_if_the_shared_one_is_too_large() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    let megabyte = |number| put(&format!("s{number}"), 1_000_000);
    leader.handles.commits.send(history.commit((6..14).map(megabyte).collect())).await.unwrap();
    for number in 0..6 {
        leader.handles.commits.send(history.commit(vec![megabyte(number)])).await.unwrap();
    }
    leader.reaches(history.id).await;
    // It gets no delta, but its request leaves the merged one in the log.
    let mut first = follow_by_hand("first", &leader, SnapshotId { rev: 1, ..history.id }).await;
    first.message().await.unwrap();
    let mut second = follow_by_hand("second", &leader, SnapshotId { rev: 3, ..history.id }).await;
    let update = loop {
        match tokio::time::timeout(WAIT, second.message()).await.unwrap().unwrap().unwrap().message {
            Some(pb::sync_response::Message::Announce(_)) => {}
            update => break update,
        }
    };
    assert!(matches!(update, Some(pb::sync_response::Message::Delta(delta)) if delta.leaves.len() == 4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_followers_get_an_edit() {
    // Raises the limit of open files.
    meshgate_runtime::limits::init(None);
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let mut followers = Vec::new();
    for number in 0..2000 {
        followers.push(follow_by_hand(&format!("f{number}"), &leader, SnapshotId::default()).await);
    }
    leader.handles.commits.send(Leader::new(1).commit(vec![put("s", 10)])).await.unwrap();
    for follower in &mut followers {
        assert!(tokio::time::timeout(WAIT, follower.message()).await.unwrap().unwrap().is_some());
    }
    let known = leader.handles.followers.snapshot();
    assert_eq!(known.iter().filter(|(node, it)| node.0.starts_with('f') && it.connected).count(), 2000);
}

/// A follower that reads only when told to.
async fn follow_by_hand(name: &str, leader: &Peer, held: SnapshotId) -> tonic::Streaming<pb::SyncResponse> {
    let io = harness::dial(&name.into(), leader.address).await.unwrap();
    let io = std::sync::Arc::new(std::sync::Mutex::new(Some(hyper_util::rt::TokioIo::new(io))));
    let connector = tower::service_fn(move |_: http::Uri| {
        let io = io.lock().unwrap().take().ok_or(std::io::Error::other("once"));
        std::future::ready(io)
    });
    let endpoint = tonic::transport::Endpoint::from_static("http://mesh");
    let channel = endpoint.connect_with_connector(connector).await.unwrap();
    let hello = pb::Hello { held: Some(meshgate_wire::head_id_to_proto(held)), ..Default::default() };
    let hello = pb::SyncRequest { message: Some(pb::sync_request::Message::Hello(hello)) };
    let requests = futures_util::StreamExt::chain(tokio_stream::once(hello), tokio_stream::pending());
    let mut client = pb::mesh_client::MeshClient::new(channel);
    client.sync(requests).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_tell_what_is_held_and_what_is_live() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let follower = Peer::start("b", dir.path()).await;
    follower.live.send_replace(LiveReport::default());
    follower.see(Some("a"), vec![leader.info(SnapshotId::default())]);
    let mut history = Leader::new(1);
    let bad = LeafChange { key: Key::new(Kind::Service, "shop", "bad"), value: Some(Bytes::from_static(&[0xff])) };
    leader.handles.commits.send(history.commit(vec![bad.clone(), put("good", 1)])).await.unwrap();

    // Nothing is live yet: after a while the follower says what is known.
    let mut followers = leader.handles.followers.clone();
    let id = history.id;
    let told = followers.wait_for(|map| map.get("b").is_some_and(|one| one.ack.applied == id));
    tokio::time::timeout(WAIT, told).await.unwrap();
    let ack = leader.handles.followers.snapshot()["b"].ack.clone();
    assert_eq!(ack.live, SnapshotId::default());
    assert!(ack.table_ok && ack.holds(&bad.key) && !ack.holds(&put("good", 0).key));
    let held = follower.handles.applied.borrow().as_ref().unwrap().held.clone();
    assert!(matches!(held.as_slice(), [HeldResource { key, .. }] if *key == bad.key));

    // Live, with a listener that can't be bound; then that is cured without a new head.
    let gateway = Key::new(Kind::Gateway, "shop", "web");
    let (listener, address, message) = ("http".to_owned(), "127.0.0.1:80".to_owned(), "in use".to_owned());
    let error = BindError { gateway: gateway.clone(), listener, port: Some(80), address, message };
    follower.live.send_replace(LiveReport { head: id, bind_errors: vec![error.clone()], ..LiveReport::default() });
    leader.acknowledged(id, &["b"]).await;
    assert_eq!(leader.handles.followers.snapshot()["b"].ack.bind_errors, [error]);
    let held = HeldResource { key: gateway.clone(), reason: "no key".to_owned() };
    follower.live.send_replace(LiveReport { head: id, held: vec![held.clone()], ..LiveReport::default() });
    let cured = followers.wait_for(|map| map["b"].ack.bind_errors.is_empty());
    tokio::time::timeout(WAIT, cured).await.unwrap();
    let ack = leader.handles.followers.snapshot()["b"].ack.clone();
    assert!(ack.holds(&gateway) && ack.holds(&bad.key) && ack.held_total == 2);

    // The bad one is replaced: nothing is held any more.
    follower.live.send_replace(LiveReport::always());
    leader.handles.commits.send(history.commit(vec![put("bad", 0)])).await.unwrap();
    leader.acknowledged(history.id, &["b"]).await;
    assert_eq!(leader.handles.followers.snapshot()["b"].ack.held, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_and_forwarded_calls() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    peer.services.keys.lock().unwrap().insert([1; 32], Bytes::from_static(b"der"));
    let caller = MeshRpcClient::new(dialer("b"));
    let keys = caller.fetch_keys(&peer.node, peer.address, &[[1; 32], [2; 32]]).await.unwrap();
    assert_eq!(keys, [([1; 32], Bytes::from_static(b"der"))]);
    let body = Bytes::from_static(b"hello");
    let answer = caller.forward(&peer.node, peer.address, "echo", body.clone(), WAIT).await.unwrap();
    assert_eq!(answer, "b: hello");
    let unknown = caller.forward(&peer.node, peer.address, "nothing", body.clone(), WAIT).await;
    assert_eq!(unknown, Err(ForwardError::UnknownMethod("nothing".to_owned())));
    let (node, address) = (peer.node.clone(), peer.address);
    peer.stop().await;
    let gone = caller.forward(&node, address, "echo", body, WAIT).await;
    assert!(matches!(gone, Err(ForwardError::Unavailable(_))), "{gone:?}");
}

/// Counts its connections, and leads each to the address that it has at that time.
struct MovingDialer(Mutex<(SocketAddr, usize)>);

impl Dialer for MovingDialer {
    fn dial(&self, node: &NodeName, _: SocketAddr) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let (address, count) = &mut *self.0.lock().unwrap();
        *count += 1;
        dialer("b").dial(node, *address)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kept_connection_is_reused_until_its_process_ends() {
    let dirs = [tempdir().unwrap(), tempdir().unwrap()];
    let (first, second) = (Peer::start("a", dirs[0].path()).await, Peer::start("a", dirs[1].path()).await);
    let (node, address) = (first.node.clone(), first.address);
    let moving = Arc::new(MovingDialer(Mutex::new((address, 0))));
    let (caller, mut kept) = (MeshRpcClient::new(Arc::clone(&moving) as Arc<dyn Dialer>), KeptConnection::default());
    let mut dials_after_call = async || {
        let request = pb::ForwardRequest { method: "echo".to_owned(), body: Bytes::from_static(b"hello") };
        assert_eq!(caller.forward_on(&mut kept, &node, address, request, WAIT).await.unwrap(), "b: hello");
        moving.0.lock().unwrap().1
    };
    assert_eq!([dials_after_call().await, dials_after_call().await], [1, 1]);
    moving.0.lock().unwrap().0 = second.address;
    first.stop().await;
    assert_eq!([dials_after_call().await, dials_after_call().await], [2, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_starts_elsewhere_is_refused() {
    let dir = tempdir().unwrap();
    let leader = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    let _lost = history.commit(vec![put("x", 1)]);
    leader.handles.commits.send(history.commit(vec![put("y", 1)])).await.unwrap();
    let mut refused = leader.handles.refused.clone();
    let refusal = tokio::time::timeout(WAIT, refused.wait_for(Option::is_some)).await.unwrap().unwrap().clone();
    assert_eq!(refusal.unwrap().head, history.id);
    assert_eq!(leader.head(), SnapshotId::default());
}

/// A Gateway with a certificate whose key has this hash; `referred`: the Gateway names it.
fn https(hash: [u8; 32], referred: bool) -> Vec<LeafChange> {
    let certificate = Key::new(Kind::Certificate, "shop", "tls");
    let listener = Listener {
        name: "https".to_owned(),
        port: 443,
        protocol: Protocol::Https,
        hostname: HostPattern::Any,
        certificates: if referred { vec![certificate.clone()] } else { Vec::new() },
        versions: Default::default(),
        clients: None,
        policies: Default::default(),
    };
    let gateway = Gateway {
        generation: 1,
        address: GatewayAddress::Loopback(1),
        listeners: vec![listener],
        tls_hosts: false,
        client_certificate: None,
        parameters: Default::default(),
    };
    let tls = Certificate { chain: vec![vec![1]], key_hash: hash, dns_names: vec![], not_after: 0 };
    let change = |key, resource| LeafChange { key, value: Some(meshgate_wire::encode(&resource)) };
    vec![
        change(certificate, Resource::Certificate(tls)),
        change(Key::new(Kind::Gateway, "shop", "web"), Resource::Gateway(gateway)),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_is_dropped_while_it_is_needed_is_asked_for_again() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let hash = [7; 32];
    peer.services.keys.lock().unwrap().insert(hash, Bytes::new());
    let mut history = Leader::new(1);
    peer.handles.commits.send(history.commit(https(hash, true))).await.unwrap();
    peer.reaches(history.id).await;
    assert_eq!(peer.handles.table.load().certificates().count(), 1);
    peer.shows("meshgate_config_missing_keys 0").await;
    // The apply has seen it; then it is gone, and no other apply looks for it.
    peer.services.keys.lock().unwrap().clear();
    peer.shows("meshgate_config_missing_keys 1").await;
    peer.services.keys.lock().unwrap().insert(hash, Bytes::new());
    peer.shows("meshgate_config_missing_keys 0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_goes_with_the_table_that_needed_it() {
    let dir = tempdir().unwrap();
    let peers = [Peer::start("a", dir.path()).await, Peer::start("b", dir.path()).await];
    let [leader, follower] = &peers;
    follower.see(Some("a"), vec![leader.info(SnapshotId::default())]);
    let mut history = Leader::new(1);
    let gone = LeafChange { key: Key::new(Kind::Certificate, "shop", "tls"), value: None };
    // The grant goes, then the Secret, then the certificate is renewed with another key.
    for without in [https([7; 32], false), vec![gone], https([8; 32], true)] {
        for peer in &peers {
            peer.services.keys.lock().unwrap().extend([7, 8, 9].map(|byte| ([byte; 32], Bytes::new())));
        }
        leader.handles.commits.send(history.commit(https([7; 32], true))).await.unwrap();
        leader.acknowledged(history.id, &["a", "b"]).await;
        leader.handles.commits.send(history.commit(without)).await.unwrap();
        for peer in &peers {
            peer.reaches(history.id).await;
            let left: Vec<u8> = peer.services.keys.lock().unwrap().keys().map(|hash| hash[0]).collect();
            assert_eq!(left, [8, 9], "no more and no less goes, and at once");
        }
    }
}
