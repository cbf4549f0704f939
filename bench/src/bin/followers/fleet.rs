//! Starts and stops the followers, and waits until they have a snapshot version.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context;
use meshgate_core::replica::DEFAULT_RELAYS;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::MeshCa;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::follower::{Counts, Follower, Sources};

/// The resolution of [`Command::Reach`].
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An epoch and a revision.
type Head = (u64, u64);

/// What the benchmark asks for.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Command {
    /// Gives every follower this version, as if it had loaded it from its disk.
    Hold(Head),
    /// Names the leader and the possible relays.
    Follow(Sources),
    /// Starts these nodes' followers, each as a new process would.
    Start(Vec<u32>),
    /// Stops these nodes' followers. They keep their versions.
    Stop(Vec<u32>),
    /// Waits until all running followers have this version or a later one. It ends early if the caller disconnects.
    Reach(Head),
    /// Does nothing but report.
    Report,
}

/// One follower for each node.
pub struct Fleet {
    followers: Vec<Arc<Follower>>,
    running: Mutex<BTreeMap<u32, JoinHandle<()>>>,
    sources: watch::Sender<Option<Arc<Sources>>>,
    counts: Arc<Counts>,
}

impl Fleet {
    /// Issues the certificates. No follower runs yet. As many followers stay with the leader as a real mesh has relays.
    pub fn new(ca: &MeshCa, nodes: u32, first_address: Ipv4Addr) -> anyhow::Result<Self> {
        let counts = Arc::<Counts>::default();
        let follower = |node: u32| {
            let address = Ipv4Addr::from_bits(first_address.to_bits() + node);
            let is_direct = (node as usize) < DEFAULT_RELAYS;
            Follower::new(ca, &format!("node-{node}"), address.into(), is_direct, Arc::clone(&counts)).map(Arc::new)
        };
        let followers = (0..nodes).map(follower).collect::<anyhow::Result<_>>()?;
        Ok(Fleet { followers, running: Mutex::default(), sources: watch::Sender::new(None), counts })
    }

    /// Carries out a command.
    pub async fn run(&self, command: Command) -> anyhow::Result<()> {
        match command {
            Command::Hold((epoch, rev)) => self.followers.iter().for_each(|it| it.hold(SnapshotId { epoch, rev })),
            Command::Follow(sources) => drop(self.sources.send_replace(Some(Arc::new(sources)))),
            Command::Start(nodes) => nodes.into_iter().try_for_each(|node| self.start(node))?,
            Command::Stop(nodes) => nodes.into_iter().for_each(|node| self.stop(node)),
            Command::Reach((epoch, rev)) => self.reach(SnapshotId { epoch, rev }).await,
            Command::Report => {}
        }
        Ok(())
    }

    /// The response to every command.
    pub fn report(&self) -> Value {
        let Counts { streams, deltas, snapshots } = &*self.counts;
        let [streams, deltas, snapshots] = [streams, deltas, snapshots].map(|count| count.load(Ordering::Relaxed));
        json!({"streams": streams, "deltas": deltas, "snapshots": snapshots})
    }

    fn start(&self, node: u32) -> anyhow::Result<()> {
        let follower = self.followers.get(node as usize).with_context(|| format!("there is no node-{node}"))?;
        self.stop(node);
        let task = tokio::spawn(Arc::clone(follower).run(self.sources.subscribe()));
        self.running.lock().insert(node, task);
        Ok(())
    }

    fn stop(&self, node: u32) {
        let running = self.running.lock().remove(&node);
        if let Some(task) = running {
            task.abort();
        }
    }

    async fn reach(&self, head: SnapshotId) {
        while self.running.lock().keys().any(|node| self.followers[*node as usize].held() < head) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
