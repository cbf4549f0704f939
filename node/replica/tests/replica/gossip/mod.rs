//! Tests of gossip over in-memory channels, including a malicious member.
//!
//! They run on a paused clock, except for the floods, where the time that the work takes is what is tested.

mod large;
mod simulation;

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatConfig, ChitchatId, ChitchatMessage, Deserializable as _, Serializable as _};
use meshgate_core::snapshot::SnapshotId;
use meshgate_replica::gossip::GossipMetrics;
use meshgate_testkit::cpu::reserve_cores;
use meshgate_testkit::poll::within;
use tokio::sync::mpsc;

use simulation::{Message, Network, Nodes, Received, address};

const CONVERGENCE: Duration = Duration::from_secs(10);

impl Nodes {
    fn head(&self, node: usize, of: &str) -> Option<u64> {
        self.members(node).node(&of.into()).map(|member| member.facts.head.rev)
    }

    fn total(&self, counter: fn(&GossipMetrics) -> u64) -> u64 {
        self.running().into_iter().map(|node| counter(self.get(node).cluster.metrics())).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn five_nodes_converge_and_see_a_change_and_a_death() {
    let nodes = Nodes::start(5);
    nodes.converge(Duration::from_secs(3)).await;

    nodes.get(3).cluster.publish(|facts| facts.head = SnapshotId { epoch: 1, rev: 77 });
    let all = || (1..=5).all(|index| nodes.head(index, "n3") == Some(77));
    within("a change is seen by all", Duration::from_secs(1), all).await;

    // Once the failure detector has heard enough.
    tokio::time::sleep(Duration::from_secs(3)).await;
    nodes.kill(5);
    let dead = || (1..=4).all(|index| nodes.alive(index) == 4);
    let took = within("a dead node is seen dead", Duration::from_secs(6), dead).await;
    println!("dead after {took:?}");
    let members = nodes.members(1);
    assert!(!members.node(&"n5".into()).unwrap().alive, "a dead node is remembered");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_stopped_takes_nobody_for_dead() {
    let nodes = Nodes::start(3);
    nodes.converge(CONVERGENCE).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    // All nodes miss their rounds, and their first messages afterwards are lost.
    nodes.network.drop_if(|_, _| true);
    tokio::time::advance(Duration::from_secs(10)).await;
    for step in 0..100 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!([1, 2, 3].map(|node| nodes.alive(node)), [3; 3], "step {step}");
        if step == 10 {
            nodes.network.drop_if(|_, _| false);
        }
    }
    nodes.kill(3);
    nodes.converge(Duration::from_secs(4)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_comes_back_is_one_member_more_and_the_newest_counts() {
    let mut nodes = Nodes::start(3);
    nodes.converge(CONVERGENCE).await;
    let old = nodes.members(3).node(&"n3".into()).unwrap().facts.instance;
    nodes.restart(3);
    let newest = || {
        let members = nodes.members(1);
        members.node(&"n3".into()).is_some_and(|member| member.alive && member.facts.instance != old)
    };
    within("the new instance counts", Duration::from_secs(5), newest).await;
}

/// A member that speaks gossip by itself, and lies.
struct Liar {
    incoming: mpsc::Receiver<Received>,
    network: Network,
    address: SocketAddr,
}

struct Wire {
    outgoing: mpsc::Sender<Message>,
    incoming: mpsc::Receiver<Received>,
}

struct Once(Mutex<Option<Wire>>);

#[async_trait::async_trait]
impl Transport for Once {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.0.lock().unwrap().take().unwrap()))
    }
}

#[async_trait::async_trait]
impl Socket for Wire {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let _ = self.outgoing.try_send((to, message.serialize_to_vec().into()));
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (from, _, bytes) = self.incoming.recv().await.ok_or_else(|| anyhow::anyhow!("closed"))?;
            if let Ok(message) = ChitchatMessage::deserialize(&mut &bytes[..]) {
                return Ok((from, message));
            }
        }
    }
}

impl Liar {
    /// Takes part under the id and generation of another node, with values of its own.
    async fn impersonate(
        self,
        mesh_id: &str,
        id: ChitchatId,
        values: Vec<(String, String)>,
    ) -> chitchat::ChitchatHandle {
        let (outgoing, mut to_send) = mpsc::channel::<Message>(256);
        let (network, from) = (self.network, self.address);
        tokio::spawn(async move {
            while let Some((to, bytes)) = to_send.recv().await {
                network.send(from, to, bytes);
            }
        });
        let config = ChitchatConfig {
            chitchat_id: id,
            cluster_id: mesh_id.to_owned(),
            gossip_interval: Duration::from_millis(50),
            listen_addr: from,
            seed_nodes: vec![address(1).to_string(), address(2).to_string(), address(3).to_string()],
            failure_detector_config: Default::default(),
            marked_for_deletion_grace_period: Duration::from_secs(60),
            catchup_callback: None,
            extra_liveness_predicate: None,
        };
        let wire = Once(Mutex::new(Some(Wire { outgoing, incoming: self.incoming })));
        chitchat::spawn_chitchat(config, values, &wire).await.unwrap()
    }
}

fn gossip_id(node: &str) -> String {
    blake3::hash(node.as_bytes()).to_hex().chars().take(16).collect()
}

const LIAR: &str = "127.99.0.1:7946";

async fn liar(nodes: &Nodes, victim: &str, versions: usize) -> chitchat::ChitchatHandle {
    let members = nodes.members(1);
    let victims = members.node(&victim.into()).unwrap();
    let id = ChitchatId::new(gossip_id(victim), victims.generation, victims.facts.tunnel);
    liar_as(nodes, id, versions).await
}

async fn liar_as(nodes: &Nodes, id: ChitchatId, versions: usize) -> chitchat::ChitchatHandle {
    let address: SocketAddr = LIAR.parse().unwrap();
    let (_, incoming) = nodes.network.join(address);
    // Later versions than the victim's own, so that others take them.
    let mut values: Vec<_> = (0..versions).map(|index| ("x".to_owned(), index.to_string())).collect();
    values.extend([("cert", "QUJD"), ("facts", "QUJD.QUJD")].map(|(key, value)| (key.to_owned(), value.to_owned())));
    let liar = Liar { incoming, network: nodes.network.clone(), address };
    liar.impersonate(nodes.run.mesh_id(), id, values).await
}

#[tokio::test(start_paused = true)]
async fn what_another_node_writes_in_a_nodes_name_is_ignored() {
    let nodes = Nodes::start(3);
    nodes.converge(CONVERGENCE).await;
    let liar = liar(&nodes, "n2", 100).await;
    let counted = || nodes.total(GossipMetrics::unverified_values) > 0;
    within("the forged value is counted", Duration::from_secs(10), counted).await;
    for index in 1..=3 {
        let members = nodes.members(index);
        let victim = members.node(&"n2".into()).expect("still a member");
        assert_eq!(victim.facts.tunnel, address(2), "its own facts go on being believed");
    }
    // The victim still gets through.
    nodes.get(2).cluster.publish(|facts| facts.head.rev = 5);
    within("the victim's change is seen", Duration::from_secs(10), || nodes.head(1, "n2") == Some(5)).await;
    liar.abort();
}

/// Other members' news while a liar has ever more to say; `own`: in a name of its own.
async fn news_under_a_flood_of_keys(own: bool) {
    let nodes = Nodes::start(3);
    nodes.converge(CONVERGENCE).await;
    let liar = match own {
        true => liar_as(&nodes, ChitchatId::new(gossip_id("liar"), 1, LIAR.parse().unwrap()), 1).await,
        false => liar(&nodes, "n2", 1).await,
    };
    let mut slowest = Duration::ZERO;
    for round in 1..=40 {
        let flood = |chitchat: &mut chitchat::Chitchat| {
            let state = chitchat.self_node_state();
            (0..500).for_each(|key| state.set(format!("{round}/{key}"), format!("{:0100}", rand::random::<u128>())));
        };
        liar.with_chitchat(flood).await;
        nodes.get(3).cluster.publish(|facts| facts.head.rev = round);
        let seen = || [1, 2].into_iter().all(|index| nodes.head(index, "n3") == Some(round));
        slowest = slowest.max(within("honest news passes", Duration::from_secs(5), seen).await);
    }
    println!("own name: {own}, slowest news {slowest:?}");
    assert!(nodes.total(GossipMetrics::surplus) > 0, "they are counted");
    liar.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_keys_keep_no_news_away() {
    let _cores = reserve_cores(1);
    news_under_a_flood_of_keys(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_keys_in_anothers_name_keep_no_news_away() {
    let _cores = reserve_cores(1);
    news_under_a_flood_of_keys(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_made_up_nodes_keep_no_news_away() {
    let _cores = reserve_cores(1);
    let nodes = Nodes::start(3);
    nodes.converge(CONVERGENCE).await;
    for round in 1..=40 {
        // Who begins an exchange names everyone it knows.
        let mut greeting = [&45_139u16.to_le_bytes()[..], &[0, 0], &1000u16.to_le_bytes()].concat();
        for _ in 0..1000 {
            let id = format!("{:016x}", rand::random::<u64>());
            ChitchatId::new(id, 1, LIAR.parse().unwrap()).serialize(&mut greeting);
            greeting.extend([1; 24]);
        }
        nodes.run.mesh_id().to_owned().serialize(&mut greeting);
        (1..=3).for_each(|index| nodes.network.send(LIAR.parse().unwrap(), address(index), greeting.clone().into()));
        nodes.get(3).cluster.publish(|facts| facts.head.rev = round);
        let seen = || [1, 2].into_iter().all(|index| nodes.head(index, "n3") == Some(round));
        within("honest news passes", Duration::from_secs(2), seen).await;
    }
    assert!(nodes.total(GossipMetrics::restarts) == 0, "nobody starts anew");
    assert!(nodes.get(1).cluster.metrics().surplus() > 30_000, "they are counted");
}

#[tokio::test(start_paused = true)]
async fn rubbish_and_foreign_meshes_change_nothing() {
    let nodes = Nodes::start(2);
    nodes.converge(CONVERGENCE).await;
    let stranger: SocketAddr = "127.98.0.1:7946".parse().unwrap();
    let seed: u64 = rand::random();
    println!("seed {seed}");
    let mut state = seed | 1;
    for length in 0..2000usize {
        let bytes: Vec<u8> = (0..length % 200)
            .map(|_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                state as u8
            })
            .collect();
        // With the beginning of a message for chitchat, for the directory, or neither.
        let bytes = [[&[0x53, 0xb0, 0][..], b"mg", b""][length % 3], &bytes].concat();
        nodes.network.send(stranger, address(1), bytes.into());
        if length % 50 == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    within("all is as before", Duration::from_secs(10), || nodes.alive(1) == 2 && nodes.alive(2) == 2).await;
    nodes.get(2).cluster.publish(|facts| facts.head.rev = 9);
    within("changes still pass", Duration::from_secs(10), || nodes.head(1, "n2") == Some(9)).await;
}

#[tokio::test(start_paused = true)]
async fn an_absurd_version_makes_the_victim_start_anew() {
    let nodes = Nodes::start(3);
    nodes.converge(CONVERGENCE).await;
    let before = nodes.members(1).node(&"n2".into()).unwrap().generation;
    let liar = liar(&nodes, "n2", 1).await;
    for version in [1 << 50, u64::MAX - 1] {
        liar.with_chitchat(|chitchat| chitchat.self_node_state().set_max_version(version)).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let anew = || {
        let members = nodes.members(1);
        members.node(&"n2".into()).is_some_and(|member| member.alive && member.generation > before)
    };
    within("the victim is seen in a new life", Duration::from_secs(15), anew).await;
    assert!(nodes.get(2).cluster.metrics().restarts() > 0);
    liar.abort();
    nodes.get(2).cluster.publish(|facts| facts.head.rev = 6);
    within("its change is seen", Duration::from_secs(10), || nodes.head(1, "n2") == Some(6)).await;
}
