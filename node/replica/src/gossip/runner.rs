//! Keeps gossip going: starts it, publishes, reads, and starts it anew when it breaks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use meshgate_runtime::drain::{Drain, Phase};
use rand::seq::IteratorRandom as _;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::ClusterConfig;
use super::members::{self, CERTIFICATE_KEY, FACTS_KEY, Members, Reader};
use super::metadata::{self, Facts, Life, Signed};
use super::metrics::ClusterMetrics;
use super::transport::Channels;

/// How long dead instances and deleted keys are remembered. The digest of every message holds them for half of it, so
/// that a rollout of all nodes must not fall into so short a time.
const GRACE: Duration = Duration::from_secs(120);
/// The failure detector's guess before it has heard enough, and what it takes for an outage.
const FIRST_INTERVAL: Duration = Duration::from_millis(400);
const MAX_INTERVAL: Duration = Duration::from_secs(2);
const PHI_THRESHOLD: f64 = 8.0;
const PHI_WINDOW: usize = 1000;
/// Peers that are told of a change at once; the others hear it in the next rounds.
const TOLD_AT_ONCE: usize = 16;
/// A new life begins at the earliest so long after the last one ended.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// A version of our own values that only a hostile member can have made.
const ABSURD_VERSION: u64 = 1 << 48;
/// Keys in our own state, of which two are ours.
const MAX_OWN_KEYS: usize = 64;
/// Instances in the digest of a message from which on gossip starts anew: it would soon be too long.
const MAX_IN_DIGEST: usize = 800;
/// How long news is collected before all of it is read: after a head every node has some.
const READ_PAUSE: Duration = Duration::from_millis(25);

/// A node's part in gossip that does not run yet.
pub struct ClusterRunner {
    config: ClusterConfig,
    transport: Channels,
    facts: watch::Receiver<Facts>,
    members: watch::Sender<Arc<Members>>,
    introduced: mpsc::Receiver<SocketAddr>,
    metrics: ClusterMetrics,
    generation: u64,
    serial: u64,
}

/// Why one life of gossip ended.
enum End {
    Drained,
    Broken(String),
}

impl ClusterRunner {
    pub(super) fn new(
        config: ClusterConfig,
        transport: Channels,
        facts: watch::Receiver<Facts>,
        members: watch::Sender<Arc<Members>>,
        introduced: mpsc::Receiver<SocketAddr>,
        metrics: ClusterMetrics,
    ) -> Self {
        ClusterRunner { config, transport, facts, members, introduced, metrics, generation: 0, serial: 0 }
    }

    /// Gossips until the process is cut. The library's own task is watched: when it ends or holds
    /// absurd state, gossip starts anew as a new generation. Whoever was believed stays so meanwhile.
    pub async fn run(mut self, drain: Drain) {
        loop {
            self.generation = now_ms().max(self.generation + 1);
            let end = self.live(&drain).await;
            let End::Broken(reason) = end else { return };
            self.metrics.restarts.inc();
            tracing::warn!(%reason, "gossip broke; starting anew");
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                () = tokio::time::sleep(RESTART_PAUSE) => {}
            }
        }
    }

    async fn live(&mut self, drain: &Drain) -> End {
        let mut published = match self.signed() {
            Ok(signed) => signed,
            Err(end) => return end,
        };
        let initial = pairs(&published);
        self.transport.guard.begin(self.id());
        let handle = match spawn_chitchat(self.chitchat_config(), initial, &self.transport).await {
            Ok(handle) => handle,
            Err(error) => return End::Broken(error.to_string()),
        };
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let _listener = handle
            .with_chitchat(|chitchat| {
                let notify = notify.clone();
                chitchat.subscribe_event(FACTS_KEY, move |_| notify.notify_one())
            })
            .await;
        let mut reader = Reader::default();
        let mut tick = tokio::time::interval(self.config.interval);
        // With the library's own rounds, so that both wake the process once.
        tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut terminated = std::pin::pin!(handle.termination_watcher());
        let mut introduced_open = true;
        let (mut news, mut read_next) = (true, Instant::now());
        loop {
            tokio::select! {
                () = drain.reached(Phase::Cut) => {
                    let _ = handle.shutdown().await;
                    return End::Drained;
                }
                ended = &mut terminated => return End::Broken(match ended {
                    Ok(()) => "it ended".into(),
                    Err(error) => error.to_string(),
                }),
                Ok(()) = self.facts.changed() => {
                    published = match self.signed() {
                        Ok(signed) => signed,
                        Err(end) => return end,
                    };
                    if let Err(end) = self.publish(&handle, &published, true).await { return end }
                }
                address = self.introduced.recv(), if introduced_open => match address {
                    Some(address) => drop(handle.gossip(address)),
                    None => introduced_open = false,
                },
                () = changed.notified() => {}
                () = tokio::time::sleep_until(read_next), if news => {}
                _ = tick.tick() => {
                    // A renewed certificate is published; a value that another member rewrote, again.
                    if published.certificate != self.certificate() {
                        published = match self.signed() {
                            Ok(signed) => signed,
                            Err(end) => return end,
                        };
                    }
                    if let Err(end) = self.publish(&handle, &published, false).await { return end }
                }
            }
            news = Instant::now() < read_next;
            if !news {
                self.read(&handle, &mut reader).await;
                read_next = Instant::now() + READ_PAUSE;
            }
        }
    }

    /// Of this life.
    fn id(&self) -> ChitchatId {
        let node = metadata::gossip_id(self.config.identity.node());
        ChitchatId::new(node, self.generation, self.config.gossip_addr)
    }

    fn certificate(&self) -> String {
        metadata::encoded(&self.config.identity.certificate_der())
    }

    /// The facts of now, signed for this life.
    fn signed(&mut self) -> Result<Signed, End> {
        self.serial += 1;
        let facts = self.facts.borrow_and_update().clone();
        let life = Life { generation: self.generation, address: self.config.gossip_addr };
        metadata::sign(&self.config.identity, &facts, life, self.serial).map_err(|error| End::Broken(error.to_string()))
    }

    /// Puts our values where gossip reads them, unless they are there, and tells peers if it matters.
    async fn publish(&self, handle: &ChitchatHandle, signed: &Signed, urgent: bool) -> Result<(), End> {
        let peers = handle
            .with_chitchat(|chitchat| {
                if chitchat.node_states().len() - chitchat.scheduled_for_deletion_nodes().count() > MAX_IN_DIGEST {
                    return Err(format!("it holds more than {MAX_IN_DIGEST} instances"));
                }
                let state = chitchat.self_node_state();
                if state.max_version() > ABSURD_VERSION {
                    // To set a value would overflow, and panic.
                    return Err("a member has rewritten our values with an absurd version".into());
                }
                if state.key_values_including_deleted().count() > MAX_OWN_KEYS {
                    return Err("a member has written many keys in our name".into());
                }
                let wanted = pairs(signed);
                let rewritten = wanted.iter().any(|(key, value)| state.get(key) != Some(value));
                for (key, value) in wanted {
                    state.set(key, value);
                }
                if !urgent && !rewritten {
                    return Ok(Vec::new());
                }
                let me = chitchat.self_chitchat_id();
                let others = chitchat.live_nodes().filter(|id| *id != me).map(|id| id.gossip_advertise_addr);
                Ok(others.sample(&mut rand::rng(), TOLD_AT_ONCE))
            })
            .await
            .map_err(End::Broken)?;
        if !peers.is_empty() {
            self.transport.rounds.news();
        }
        for peer in peers {
            // An error means that its task has ended, which is noticed by itself.
            let _ = handle.gossip(peer);
        }
        Ok(())
    }

    async fn read(&self, handle: &ChitchatHandle, reader: &mut Reader) {
        let trust = self.config.identity.trust();
        let read = |chitchat: &mut Chitchat| {
            members::drop_surplus(chitchat, &self.metrics);
            let members = reader.read(chitchat, trust, &self.metrics);
            self.transport.guard.learn(reader.signed(), |id| chitchat.node_states().contains_key(id));
            members
        };
        let members = handle.with_chitchat(read).await;
        self.members.send_if_modified(|now| {
            let different = **now != members;
            if different {
                *now = Arc::new(members);
            }
            different
        });
    }

    fn chitchat_config(&self) -> ChitchatConfig {
        ChitchatConfig {
            chitchat_id: self.id(),
            cluster_id: self.config.identity.trust().mesh_id().to_owned(),
            gossip_interval: self.config.interval,
            listen_addr: self.config.gossip_addr,
            seed_nodes: self.config.seeds.iter().map(SocketAddr::to_string).collect(),
            failure_detector_config: FailureDetectorConfig::new(
                PHI_THRESHOLD,
                PHI_WINDOW,
                MAX_INTERVAL,
                FIRST_INTERVAL,
                GRACE,
            ),
            marked_for_deletion_grace_period: GRACE,
            catchup_callback: None,
            extra_liveness_predicate: None,
        }
    }
}

fn pairs(signed: &Signed) -> Vec<(String, String)> {
    vec![(CERTIFICATE_KEY.to_owned(), signed.certificate.clone()), (FACTS_KEY.to_owned(), signed.facts.clone())]
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
