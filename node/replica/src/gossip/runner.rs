//! Runs chitchat: publishes this node's metadata, updates the member list, and restarts gossip when it fails.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::{Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use rand::seq::IteratorRandom as _;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::GossipConfig;
use super::admission::digest_bytes;
use super::members::{self, CERTIFICATE_KEY, METADATA_KEY, Members, Reader};
use super::metadata::{self, Incarnation, NodeMetadata, Signed};
use super::metrics::GossipMetrics;
use super::transport::Channels;

/// How long dead instances and deleted keys are remembered. They stay in every message's digest for half of this time,
/// so a rollout of all nodes must take longer than that.
const GRACE: Duration = Duration::from_secs(120);
/// The failure detector's initial heartbeat interval. `MAX_INTERVAL` is the longest interval that it samples.
const FIRST_INTERVAL: Duration = Duration::from_millis(400);
const MAX_INTERVAL: Duration = Duration::from_secs(2);
const PHI_THRESHOLD: f64 = 8.0;
const PHI_WINDOW: usize = 1000;
/// The most peers to which a change is pushed at once. The others get it in the next rounds.
const PUSH_FANOUT: usize = 16;
/// Pause before gossip restarts after a failure.
const RESTART_PAUSE: Duration = Duration::from_millis(500);
/// How long a replaced process stays alive in gossip, so that the node does not look dead before its successor is known.
const OVERLAP: Duration = Duration::from_secs(5);
/// A version of this node's values above this can only come from a malicious member.
const ABSURD_VERSION: u64 = 1 << 48;
/// Maximum keys in this node's own state. It sets only two itself.
const MAX_OWN_KEYS: usize = 64;
/// Gossip restarts when the digest exceeds this length, because it would soon not fit in a message.
const MAX_DIGEST_BYTES: usize = 60 * 1024;

/// Drives gossip for one node. See [`GossipRunner::run`].
pub struct GossipRunner {
    config: GossipConfig,
    transport: Channels,
    metadata: watch::Receiver<NodeMetadata>,
    members: watch::Sender<Arc<Members>>,
    introduced: mpsc::Receiver<SocketAddr>,
    metrics: GossipMetrics,
    generation: u64,
    serial: u64,
    /// The metadata that was signed last, and whether only its head differed from the one before.
    last_signed: Option<NodeMetadata>,
    only_head: bool,
    handover: Handover,
}

/// The reason why an incarnation ended.
enum IncarnationEnd {
    Drained,
    Replaced,
    Broken(String),
}

impl GossipRunner {
    pub(super) fn new(
        config: GossipConfig,
        transport: Channels,
        facts: watch::Receiver<NodeMetadata>,
        members: watch::Sender<Arc<Members>>,
        introduced: mpsc::Receiver<SocketAddr>,
        metrics: GossipMetrics,
    ) -> Self {
        let handover = Handover::default();
        GossipRunner {
            config,
            transport,
            metadata: facts,
            members,
            introduced,
            metrics,
            generation: 0,
            serial: 0,
            last_signed: None,
            only_head: false,
            handover,
        }
    }

    /// Gossips only while this process is the node's active one. The last member list stays published meanwhile.
    pub fn with_handover(self, handover: Handover) -> Self {
        GossipRunner { handover, ..self }
    }

    /// Gossips until the drain reaches [`Phase::Cut`]. If chitchat's task ends or its state is corrupted, gossip
    /// restarts as a new incarnation. The last member list stays published meanwhile.
    pub async fn run(mut self, drain: Drain) {
        loop {
            tokio::select! {
                () = self.handover.active() => {}
                () = drain.reached(Phase::Cut) => return,
            }
            self.generation = now_ms().max(self.generation + 1);
            let reason = match self.run_incarnation(&drain).await {
                IncarnationEnd::Drained => return,
                IncarnationEnd::Replaced => continue,
                IncarnationEnd::Broken(reason) => reason,
            };
            self.metrics.restarts.inc();
            meshgate_runtime::warn_throttled!(%reason, "gossip failed; restarting");
            tokio::select! {
                () = drain.reached(Phase::Cut) => return,
                () = tokio::time::sleep(RESTART_PAUSE) => {}
            }
        }
    }

    async fn run_incarnation(&mut self, drain: &Drain) -> IncarnationEnd {
        let mut published = match self.signed() {
            Ok(signed) => signed,
            Err(end) => return end,
        };
        let initial = pairs(&published);
        self.transport.admission.begin(self.id());
        let handle = match spawn_chitchat(self.chitchat_config(), initial, &self.transport).await {
            Ok(handle) => handle,
            Err(error) => return IncarnationEnd::Broken(error.to_string()),
        };
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let _listener = handle
            .with_chitchat(|chitchat| {
                let notify = notify.clone();
                chitchat.subscribe_event(METADATA_KEY, move |_| notify.notify_one())
            })
            .await;
        let mut reader = Reader::default();
        let mut tick = tokio::time::interval(self.config.interval);
        // Stay aligned with chitchat's own rounds, so that both wake the process only once.
        tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut terminated = std::pin::pin!(handle.termination_watcher());
        let mut introduced_open = true;
        let (mut news, mut read_next) = (true, Instant::now());
        loop {
            tokio::select! {
                end = interruption(&self.handover, drain) => return self.stop(handle, end, drain).await,
                ended = &mut terminated => return IncarnationEnd::Broken(match ended {
                    Ok(()) => "the gossip task ended".into(),
                    Err(error) => error.to_string(),
                }),
                Ok(()) = self.metadata.changed() => {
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
                    // Publish a renewed certificate, and restore values that another member overwrote.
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
                read_next = Instant::now() + self.transport.rounds.pace().read_pause();
            }
        }
    }

    /// Ends an incarnation. A replaced one first keeps sending heartbeats for [`OVERLAP`], with its last metadata.
    async fn stop(&self, handle: ChitchatHandle, end: IncarnationEnd, drain: &Drain) -> IncarnationEnd {
        tokio::select! {
            () = tokio::time::sleep(OVERLAP) => {}
            () = self.handover.active() => {}
            () = drain.reached(Phase::Cut) => {}
        }
        let _ = handle.shutdown().await;
        end
    }

    /// The gossip ID of this incarnation.
    fn id(&self) -> ChitchatId {
        let node = metadata::gossip_id(self.config.identity.node());
        ChitchatId::new(node, self.generation, self.config.gossip_addr)
    }

    fn certificate(&self) -> String {
        metadata::encoded(&self.config.identity.certificate_der())
    }

    /// Signs the current metadata for this incarnation.
    fn signed(&mut self) -> Result<Signed, IncarnationEnd> {
        self.serial += 1;
        let facts = self.metadata.borrow_and_update().clone();
        let last = self.last_signed.replace(facts.clone());
        self.only_head =
            last.is_some_and(|last| NodeMetadata { head: facts.head, roots: facts.roots.clone(), ..last } == facts);
        let life = Incarnation { generation: self.generation, address: self.config.gossip_addr };
        metadata::sign(&self.config.identity, &facts, life, self.serial)
            .map_err(|error| IncarnationEnd::Broken(error.to_string()))
    }

    /// Writes this node's values to gossip's state. Pushes them to peers if `urgent` is set or they differed.
    async fn publish(&self, handle: &ChitchatHandle, signed: &Signed, urgent: bool) -> Result<(), IncarnationEnd> {
        // All members get a new head at the same moment. In a large mesh, the rounds spread that at far less cost.
        let left_to_rounds = urgent && self.only_head && self.transport.rounds.pace().is_large();
        let peers = handle
            .with_chitchat(|chitchat| {
                if digest_bytes(chitchat) > MAX_DIGEST_BYTES {
                    return Err(format!("{} instances do not fit in a gossip message", chitchat.node_states().len()));
                }
                let state = chitchat.self_node_state();
                if state.max_version() > ABSURD_VERSION {
                    // Setting a value could overflow the version and panic.
                    return Err("a member overwrote this node's values with an implausible version".into());
                }
                if state.key_values_including_deleted().count() > MAX_OWN_KEYS {
                    return Err("a member wrote too many keys in this node's name".into());
                }
                let wanted = pairs(signed);
                let rewritten = wanted.iter().any(|(key, value)| state.get(key) != Some(value));
                for (key, value) in wanted {
                    state.set(key, value);
                }
                if left_to_rounds || (!urgent && !rewritten) {
                    return Ok(Vec::new());
                }
                let partners = self.transport.rounds.partners();
                if !partners.is_empty() {
                    return Ok(partners);
                }
                let me = chitchat.self_chitchat_id();
                let others = chitchat.live_nodes().filter(|id| *id != me).map(|id| id.gossip_advertise_addr);
                Ok(others.sample(&mut rand::rng(), PUSH_FANOUT))
            })
            .await
            .map_err(IncarnationEnd::Broken)?;
        if !peers.is_empty() {
            self.transport.rounds.push(&peers);
        }
        for peer in peers {
            // An error means that chitchat's task has ended, which the main loop detects.
            let _ = handle.gossip(peer);
        }
        Ok(())
    }

    async fn read(&self, handle: &ChitchatHandle, reader: &mut Reader) {
        let trust = self.config.identity.trust();
        let read = |chitchat: &mut Chitchat| {
            members::drop_surplus(chitchat, &self.metrics);
            let members = reader.read(chitchat, trust, self.transport.rounds.pace().min_silence(), &self.metrics);
            self.transport.admission.learn(reader.signed(), |id| chitchat.node_states().contains_key(id));
            members
        };
        let members = handle.with_chitchat(read).await;
        let before = Arc::clone(&self.members.borrow());
        if members.as_ref().unwrap_or(&before).is_urgent_after(&before) {
            self.transport.rounds.hurry();
        }
        let Some(members) = members else { return };
        self.transport.rounds.set_live(members.alive().map(|member| member.facts.tunnel));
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

/// Waits for a reason to end an incarnation that works.
async fn interruption(handover: &Handover, drain: &Drain) -> IncarnationEnd {
    tokio::select! {
        () = drain.reached(Phase::Cut) => IncarnationEnd::Drained,
        () = handover.passive() => IncarnationEnd::Replaced,
    }
}

fn pairs(signed: &Signed) -> Vec<(String, String)> {
    vec![(CERTIFICATE_KEY.to_owned(), signed.certificate.clone()), (METADATA_KEY.to_owned(), signed.metadata.clone())]
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
