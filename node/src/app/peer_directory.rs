//! Tells the tunnel, the proxy and replication which peers there are.
//!
//! Only a node's active process gossips. A passive one keeps the tunnel addresses that were last known, and gets its
//! configuration from the active one. The active process saves the addresses for its successor, which so has its tunnels
//! up before it accepts a connection.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use meshgate_config::{Config, Role};
use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::proxy::{ExpectedPeers, Owners};
use meshgate_identity::NodeName;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{PeerInfo, PeerView};
use meshgate_runtime::handover::Handover;
use meshgate_tunnel::PeerDirectory;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::{takeover, views};

/// How long the addresses from before a takeover are kept, while gossip rediscovers the peers.
const REDISCOVERY: Duration = Duration::from_secs(10);

type Addresses = HashMap<NodeName, SocketAddr>;

/// Derives the tunnel's directory and the replication sources from gossip.
pub(super) struct PeerPublisher {
    own: PeerInfo,
    /// Only gateways tunnel requests to each other.
    gateway: bool,
    handover: Handover,
    file: PathBuf,
    directory: watch::Sender<Arc<Addresses>>,
    /// The nodes whose pods are reached by tunnel: the keys of `directory`.
    expected: ExpectedPeers,
    /// The gateways that share rate limits and login state.
    owners: Arc<ArcSwap<Owners>>,
    view: watch::Sender<Arc<PeerView>>,
}

impl PeerPublisher {
    pub(super) fn new(config: &Config, handover: Handover) -> PeerPublisher {
        let node = NodeName::from(config.node.as_str());
        let publisher = PeerPublisher {
            own: PeerInfo { node, address: config.at(config.ports.sync), head: SnapshotId::default() },
            gateway: config.has(Role::Gateway),
            handover,
            file: takeover::folder(config).join("peers"),
            directory: watch::Sender::default(),
            expected: Arc::new(ArcSwap::default()),
            owners: Arc::default(),
            view: watch::Sender::default(),
        };
        if !publisher.handover.is_active() {
            publisher.set_directory(read(&publisher.file));
        }
        publisher
    }

    pub(super) fn directory(&self) -> PeerDirectory {
        self.directory.subscribe()
    }

    pub(super) fn expected(&self) -> ExpectedPeers {
        Arc::clone(&self.expected)
    }

    pub(super) fn owners(&self) -> Arc<ArcSwap<Owners>> {
        Arc::clone(&self.owners)
    }

    pub(super) fn view(&self) -> watch::Receiver<Arc<PeerView>> {
        self.view.subscribe()
    }

    /// Runs until gossip ends.
    pub(super) async fn run(self, mut members: watch::Receiver<Arc<Members>>) {
        loop {
            if !self.handover.is_active() {
                set(&self.view, PeerView { leader: Some(self.own.node.clone()), peers: vec![self.own.clone()] });
            }
            while !self.handover.is_active() {
                tokio::select! {
                    () = self.handover.active() => {}
                    changed = members.changed() => if changed.is_err() { return },
                }
            }
            tokio::select! {
                biased;
                () = self.handover.passive() => {}
                () = self.follow(&mut members) => return,
            }
        }
    }

    async fn follow(&self, members: &mut watch::Receiver<Arc<Members>>) {
        let (mut earlier, until) = (Addresses::clone(&self.directory.borrow()), Instant::now() + REDISCOVERY);
        loop {
            let now = members.borrow_and_update().clone();
            if self.gateway {
                self.owners.store(Arc::new(views::owners(&now)));
                let mut addresses = earlier.clone();
                addresses.extend(views::tunnels(&self.own.node, &now));
                if self.set_directory(addresses) && self.handover.is_enabled() {
                    self.save();
                }
            }
            set(&self.view, views::peer_view(&self.own.node, &now));
            tokio::select! {
                changed = members.changed() => if changed.is_err() { return },
                () = sleep_until(until), if !earlier.is_empty() => earlier.clear(),
            }
        }
    }

    /// Returns whether the addresses have changed.
    fn set_directory(&self, addresses: Addresses) -> bool {
        let changed = set(&self.directory, addresses);
        if changed {
            self.expected.store(Arc::new(self.directory.borrow().keys().cloned().collect()));
        }
        changed
    }

    fn save(&self) {
        let text: String = self.directory.borrow().iter().map(|(node, at)| format!("{at} {node}\n")).collect();
        let temporary = self.file.with_extension("new");
        if let Err(error) = std::fs::write(&temporary, text).and_then(|()| std::fs::rename(&temporary, &self.file)) {
            warn!("cannot save the peers' addresses for the next process in {}: {error}", self.file.display());
        }
    }
}

/// The file is missing while the active process knows of no other gateway.
fn read(file: &Path) -> Addresses {
    let peer = |line: &str| line.split_once(' ').and_then(|(at, node)| Some((NodeName::from(node), at.parse().ok()?)));
    std::fs::read_to_string(file).unwrap_or_default().lines().filter_map(peer).collect()
}

fn set<T: PartialEq>(sender: &watch::Sender<Arc<T>>, value: T) -> bool {
    sender.send_if_modified(|now| {
        let changed = **now != value;
        if changed {
            *now = Arc::new(value);
        }
        changed
    })
}
