//! Nodes that run the real gossip code over an in-memory network with three zones. `examples/gossip.rs` uses it too.

use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{InstanceId, NodeIdentity, NodeName, RunDir};
use meshgate_replica::gossip::{GossipConfig, GossipHandle, INTERVAL, Members, NodeMetadata, Roles};
use meshgate_runtime::drain;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

pub type Message = (SocketAddr, Bytes);
pub type Received = (SocketAddr, NodeName, Bytes);

const ZONES: usize = 3;
const LATENCY: Duration = Duration::from_millis(1);

/// Carries messages between nodes, by address.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<NetworkState>>);

#[derive(Default)]
struct NetworkState {
    receivers: HashMap<SocketAddr, mpsc::Sender<Received>>,
    drops: Option<Box<dyn Fn(usize, usize) -> bool + Send>>,
    sent: Traffic,
}

/// What all nodes have sent, in bytes and messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub bytes: f64,
    pub across_zones: f64,
    pub messages: f64,
}

impl Network {
    /// The ends of a node's channel, with the tunnel's capacity.
    pub fn join(&self, address: SocketAddr) -> (mpsc::Sender<Message>, mpsc::Receiver<Received>) {
        let (outgoing, mut to_send) = mpsc::channel::<Message>(256);
        let (received, incoming) = mpsc::channel(256);
        self.0.lock().unwrap().receivers.insert(address, received);
        let network = self.clone();
        tokio::spawn(async move {
            let mut messages = Vec::new();
            while to_send.recv_many(&mut messages, 256).await > 0 {
                sleep(LATENCY).await;
                messages.drain(..).for_each(|(to, bytes)| network.send(address, to, bytes));
            }
        });
        (outgoing, incoming)
    }

    pub fn send(&self, from: SocketAddr, to: SocketAddr, bytes: Bytes) {
        let state = &mut *self.0.lock().unwrap();
        state.sent.messages += 1.0;
        state.sent.bytes += bytes.len() as f64;
        if zone(number(from)) != zone(number(to)) {
            state.sent.across_zones += bytes.len() as f64;
        }
        let is_dropped = state.drops.as_ref().is_some_and(|drops| drops(number(from), number(to)));
        if let Some(receiver) = state.receivers.get(&to).filter(|_| !is_dropped) {
            let _ = receiver.try_send((from, from.ip().to_string().as_str().into(), bytes));
        }
    }

    /// Drops the messages for whose sender and receiver `drops` holds.
    pub fn drop_if(&self, drops: impl Fn(usize, usize) -> bool + Send + 'static) {
        self.0.lock().unwrap().drops = Some(Box::new(drops));
    }
}

/// Nodes with adjacent addresses are in different zones.
pub fn zone(node: usize) -> usize {
    node % ZONES
}

pub fn address(node: usize) -> SocketAddr {
    SocketAddr::from((Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, u16::try_from(node).unwrap()), 7946))
}

fn number(address: SocketAddr) -> usize {
    match address {
        SocketAddr::V6(address) => address.ip().segments()[7].into(),
        SocketAddr::V4(_) => 0,
    }
}

pub fn name(node: usize) -> NodeName {
    format!("n{node}").as_str().into()
}

fn metadata(identity: &NodeIdentity, at: SocketAddr) -> NodeMetadata {
    NodeMetadata {
        node: identity.node().clone(),
        instance: identity.instance(),
        tunnel: at,
        more_addresses: Vec::new(),
        sync: at,
        admin: at.to_string(),
        roles: Roles { gateway: true, reconciler: true },
        head: SnapshotId::default(),
        roots: String::new(),
        leader: None,
        ready: true,
        draining: false,
        version: "0.1.0".into(),
        cert_not_after: 1,
        authorities: Vec::new(),
        settled: true,
        tls_hosts: true,
        peer_calls: true,
    }
}

pub struct Node {
    pub cluster: GossipHandle,
    pub instance: InstanceId,
    task: JoinHandle<()>,
    _control: drain::DrainControl,
}

/// Nodes `n1` and on, each with the first two as its seeds.
pub struct Nodes {
    pub run: RunDir,
    pub network: Network,
    nodes: Vec<Node>,
    _folder: tempfile::TempDir,
}

impl Nodes {
    pub fn start(count: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let mut nodes = Nodes { run, network: Network::default(), nodes: Vec::new(), _folder: folder };
        (0..count).for_each(|_| nodes.add());
        nodes
    }

    pub fn add(&mut self) {
        self.nodes.push(self.launch(self.nodes.len() + 1));
    }

    /// Ends a node's process without notice.
    pub fn kill(&self, node: usize) {
        self.get(node).task.abort();
        self.network.0.lock().unwrap().receivers.remove(&address(node));
    }

    pub fn restart(&mut self, node: usize) {
        self.kill(node);
        self.nodes[node - 1] = self.launch(node);
    }

    fn launch(&self, node: usize) -> Node {
        let instance = InstanceId::random();
        let identity = NodeIdentity::issue(&self.run, name(node), instance).unwrap();
        let (outgoing, incoming) = self.network.join(address(node));
        let metadata = metadata(&identity, address(node));
        let seeds = [1, 2].into_iter().filter(|seed| *seed != node).map(address).collect();
        let config = GossipConfig { identity, gossip_addr: address(node), seeds, interval: INTERVAL };
        let (cluster, runner) = GossipHandle::start(config, outgoing, incoming, metadata);
        cluster.set_zone(&format!("zone-{}", zone(node)));
        let (control, drain) = drain::channel();
        Node { cluster, instance, task: tokio::spawn(runner.run(drain)), _control: control }
    }

    pub fn get(&self, node: usize) -> &Node {
        &self.nodes[node - 1]
    }

    /// The numbers of the nodes that have not been killed.
    pub fn running(&self) -> Vec<usize> {
        let receivers = &self.network.0.lock().unwrap().receivers;
        (1..=self.nodes.len()).filter(|node| receivers.contains_key(&address(*node))).collect()
    }

    pub fn members(&self, node: usize) -> Arc<Members> {
        self.get(node).cluster.members().borrow().clone()
    }

    /// How many live members a node sees.
    pub fn alive(&self, node: usize) -> usize {
        self.members(node).alive().count()
    }

    /// Waits until `holds` does for the member list of each running node. Returns the time that took.
    pub async fn until(&self, what: &str, timeout: Duration, holds: impl Fn(usize, &Members) -> bool) -> Duration {
        let start = Instant::now();
        while let Some(node) = self.running().into_iter().find(|node| !holds(*node, &self.members(*node))) {
            assert!(start.elapsed() < timeout, "{what}: not on n{node}, which sees {} alive", self.alive(node));
            sleep(Duration::from_millis(50)).await;
        }
        start.elapsed()
    }

    /// Waits until all consider exactly the running processes alive.
    pub async fn converge(&self, timeout: Duration) -> Duration {
        let sum = |instances: &mut dyn Iterator<Item = InstanceId>| instances.map(|it| u128::from(it.0)).sum::<u128>();
        let running = sum(&mut self.running().into_iter().map(|node| self.get(node).instance));
        self.until("all see all", timeout, |_, members| {
            sum(&mut members.alive().map(|it| it.facts.instance)) == running
        })
        .await
    }

    /// What a running node sends in a second during `work`, on average.
    pub async fn traffic(&self, work: impl Future) -> Traffic {
        self.network.0.lock().unwrap().sent = Traffic::default();
        let start = Instant::now();
        work.await;
        let share = start.elapsed().as_secs_f64() * self.running().len() as f64;
        let Traffic { bytes, across_zones, messages } = self.network.0.lock().unwrap().sent;
        Traffic { bytes: bytes / share, across_zones: across_zones / share, messages: messages / share }
    }

    /// Gives every node a new head, as often as a peer may announce one, for this many seconds.
    pub async fn edit(&self, seconds: u64) {
        for _ in 0..seconds {
            self.nodes.iter().for_each(|node| node.cluster.publish(|metadata| metadata.head.rev += 1));
            sleep(Duration::from_secs(1)).await;
        }
    }
}
