//! A leader with few relays, and more followers than that.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::{Key, Kind, SnapshotId};
use meshgate_proto::replication::sync_response::Message;
use meshgate_replica::replicate::PeerInfo;
use meshgate_testkit::poll::within;
use meshgate_wire::LeafChange;
use tempfile::tempdir;

use super::follow_by_hand;
use super::harness::{Leader, Peer, WAIT, put};

const DELTAS: &str = "meshgate_config_sent_total{kind=\"delta\"}";
const SNAPSHOTS: &str = "meshgate_config_sent_total{kind=\"snapshot\"}";
const RELAYED: &str = "meshgate_config_relayed_followers";

struct Mesh {
    leader: Peer,
    history: Leader,
    /// The relays come first.
    followers: Vec<Peer>,
}

impl Mesh {
    /// Starts the leader and its relays, and commits once.
    async fn start(dir: &Path, relays: usize) -> Mesh {
        let leader = Peer::start_with_relays("leader", dir, relays).await;
        let mut mesh = Mesh { leader, history: Leader::new(1), followers: Vec::new() };
        mesh.add(dir, relays).await;
        mesh.edit(vec![put("first", 10)]).await;
        mesh
    }

    async fn add(&mut self, dir: &Path, count: usize) {
        for _ in 0..count {
            self.followers.push(Peer::start(&format!("f{}", self.followers.len()), dir).await);
        }
        self.followers.iter().for_each(|follower| follower.see(Some("leader"), self.view()));
    }

    fn view(&self) -> Vec<PeerInfo> {
        self.followers.iter().chain([&self.leader]).map(|peer| peer.info(SnapshotId::default())).collect()
    }

    /// Commits, and waits until the leader knows that every follower has the result.
    async fn edit(&mut self, changes: Vec<LeafChange>) {
        self.leader.handles.commits.send(self.history.commit(changes)).await.unwrap();
        let names = Vec::from_iter(self.followers.iter().map(|follower| &*follower.node.0));
        self.leader.acknowledged(self.history.id, &names).await;
        for follower in &self.followers {
            assert_eq!(
                follower.handles.applied.borrow().as_ref().unwrap().snapshot.roots(),
                self.history.snapshot.roots()
            );
        }
    }

    /// Waits until every follower is connected, `relayed` of them through a relay.
    async fn settles(&self, relayed: usize) {
        let is_settled = || {
            value(&self.leader, RELAYED) == relayed
                && self.leader.handles.followers.connected() == self.followers.len() + 1
        };
        within("the followers are placed", WAIT, is_settled).await;
    }
}

fn value(peer: &Peer, series: &str) -> usize {
    let metrics = peer.metrics();
    metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_sends_only_to_its_relays_and_hears_from_all() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 2).await;
    mesh.add(dir.path(), 6).await;
    mesh.settles(6).await;
    let before = value(&mesh.leader, DELTAS);
    for round in 0..10 {
        mesh.edit(vec![put("edited", round)]).await;
    }
    mesh.leader.shows(&format!("{DELTAS} {}", before + 2 * 10)).await;
    let bad = Key::new(Kind::Service, "shop", "bad");
    mesh.edit(vec![LeafChange { key: bad.clone(), value: Some(Bytes::from_static(&[0xff])) }]).await;
    assert!(mesh.leader.handles.followers.snapshot()["f7"].ack.holds(&bad));
    mesh.followers.pop().unwrap().stop().await;
    mesh.settles(5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_followers_of_a_relay_that_stops_need_no_snapshot() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 1).await;
    mesh.add(dir.path(), 4).await;
    for relayed in [4, 3] {
        mesh.settles(relayed).await;
        let has_followers = |peer: &Peer| peer.handles.followers.connected() > 1;
        let relay = mesh.followers.iter().position(has_followers).expect("one follower is the relay");
        mesh.followers.remove(relay).stop().await;
        mesh.edit(vec![put("edited", relayed)]).await;
    }
    assert_eq!(mesh.followers.iter().chain([&mesh.leader]).map(|peer| value(peer, SNAPSHOTS)).sum::<usize>(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_that_loses_the_leader_sends_its_followers_back() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 1).await;
    mesh.add(dir.path(), 2).await;
    mesh.settles(2).await;
    let cut_off = mesh.followers.remove(0);
    cut_off.see(None, Vec::new());
    let has_left = || !mesh.leader.handles.followers.snapshot().get(&cut_off.node).is_some_and(|it| it.connected);
    within("the relay leaves the leader", WAIT, has_left).await;
    mesh.edit(vec![put("edited", 1)]).await;
    assert!(cut_off.head() < mesh.history.id);
}

/// A busy leader reaches the standby before a relay, so the standby has a commit here that the leader has not sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_stays_with_a_late_leader_while_it_has_followers() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 1).await;
    mesh.add(dir.path(), 2).await;
    mesh.settles(2).await;
    let (standby, sent) = (Peer::start("standby", dir.path()).await, mesh.history.id);
    standby.see(Some("leader"), vec![mesh.leader.info(sent)]);
    standby.reaches(sent).await;
    standby.see(None, Vec::new());
    standby.handles.commits.send(mesh.history.commit(vec![put("edited", 1)])).await.unwrap();
    standby.reaches(mesh.history.id).await;

    let relay = mesh.followers.remove(0);
    relay.see(Some("leader"), vec![mesh.leader.info(sent), standby.info(mesh.history.id)]);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!((relay.head(), value(&mesh.leader, RELAYED)), (sent, 2));

    for follower in mesh.followers {
        follower.stop().await;
    }
    relay.reaches(mesh.history.id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_cannot_reach_a_relay_stays_with_the_leader() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 1).await;
    let unreachable = PeerInfo { address: "127.0.0.1:1".parse().unwrap(), ..mesh.followers[0].info(mesh.history.id) };
    // Gossip does not know the relay at one follower, and has a wrong address at the other.
    for (name, relay) in [("unaware", None), ("misled", Some(unreachable))] {
        let follower = Peer::start(name, dir.path()).await;
        follower.see(Some("leader"), relay.into_iter().chain([mesh.leader.info(mesh.history.id)]).collect());
        mesh.followers.push(follower);
        for round in 0..3 {
            mesh.edit(vec![put(name, round)]).await;
        }
    }
    assert_eq!(mesh.followers[0].handles.followers.connected(), 1);
    assert_eq!(value(&mesh.leader, RELAYED), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relay_sends_the_snapshots_of_new_followers() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 1).await;
    mesh.edit(vec![put("large", 500_000)]).await;
    mesh.add(dir.path(), 3).await;
    mesh.edit(vec![put("edited", 1)]).await;
    mesh.followers[0].shows(&format!("{SNAPSHOTS} 3")).await;
    assert_eq!(value(&mesh.leader, SNAPSHOTS), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_follower_gets_plain_deltas_from_the_leader() {
    let dir = tempdir().unwrap();
    let mut mesh = Mesh::start(dir.path(), 1).await;
    let mut frames = follow_by_hand("released", &mesh.leader, mesh.history.id).await;
    let change = put("first", 20);
    mesh.edit(vec![change.clone()]).await;
    let delta = loop {
        match tokio::time::timeout(WAIT, frames.message()).await.unwrap().unwrap().unwrap().message {
            Some(Message::Announce(_)) => {}
            Some(Message::Delta(delta)) => break delta,
            other => panic!("unexpected frame {other:?}"),
        }
    };
    assert_eq!(delta.leaves, [change.to_proto()]);
    assert_eq!(value(&mesh.leader, RELAYED), 0);
}
