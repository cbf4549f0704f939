//! Runs chitchat: publishes this node's metadata, updates the member list, and restarts gossip when it fails.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ListenerHandle, spawn_chitchat,
};
use meshgate_identity::IdentityError;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use rand::seq::IteratorRandom as _;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use super::GossipConfig;
use super::admission::{MAX_DIGEST_BYTES, digest_bytes};
use super::announcement::{Announcement, OwnState};
use super::directory::GRACE;
use super::members::Members;
use super::membership::Membership;
use super::metadata::{self, Incarnation, Signed};
use super::metrics::GossipMetrics;
use super::pace::Pace;
use super::reader::{CERTIFICATE_KEY, METADATA_KEY};
use super::round_timer::RoundTimer;
use super::transport::{Channels, Event};

/// The failure detector's initial heartbeat interval. `MAX_INTERVAL` is the longest interval that it samples.
const FIRST_INTERVAL: Duration = Duration::from_millis(400);
const MAX_INTERVAL: Duration = Duration::from_secs(4);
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

/// Drives gossip for one node. See [`GossipRunner::run`].
pub struct GossipRunner {
    config: GossipConfig,
    transport: Channels,
    events: mpsc::Receiver<Event>,
    own: watch::Receiver<OwnState>,
    members: watch::Sender<Arc<Members>>,
    introduced: mpsc::Receiver<SocketAddr>,
    metrics: GossipMetrics,
    generation: u64,
    handover: Handover,
}

/// The reason why an incarnation ended.
enum IncarnationEnd {
    Drained,
    Replaced,
    Broken(String),
}

impl From<IdentityError> for IncarnationEnd {
    fn from(error: IdentityError) -> Self {
        IncarnationEnd::Broken(error.to_string())
    }
}

impl GossipRunner {
    pub(super) fn new(
        config: GossipConfig,
        transport: Channels,
        events: mpsc::Receiver<Event>,
        own: watch::Receiver<OwnState>,
        members: watch::Sender<Arc<Members>>,
        introduced: mpsc::Receiver<SocketAddr>,
        metrics: GossipMetrics,
    ) -> Self {
        let handover = Handover::default();
        GossipRunner { config, transport, events, own, members, introduced, metrics, generation: 0, handover }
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
            let Err(end) = self.run_incarnation(&drain).await;
            // A resting task would not notice that its handle is gone.
            self.transport.rest.end();
            let reason = match end {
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

    async fn run_incarnation(&mut self, drain: &Drain) -> Result<Infallible, IncarnationEnd> {
        let incarnation = Incarnation { generation: self.generation, address: self.config.gossip_addr };
        let mut own =
            Announcement::new(self.config.identity.clone(), incarnation, self.own.borrow_and_update().clone())?;
        let mut membership = Membership::new(self.id(), &self.config, &self.metrics, Instant::now());
        self.transport.admission.begin(self.id());
        self.transport.rounds.set_has_neighbors(false);
        let handle = spawn_chitchat(self.chitchat_config(), pairs(&own.signed), &self.transport).await;
        let handle = handle.map_err(|error| IncarnationEnd::Broken(error.to_string()))?;
        let changed = Arc::new(Notify::new());
        let _listener = handle.with_chitchat(|chitchat| notify_of_metadata(chitchat, Arc::clone(&changed))).await;
        let mut timer = RoundTimer::new(self.config.interval, Instant::now());
        let mut terminated = std::pin::pin!(handle.termination_watcher());
        let (mut news, mut read_next) = (true, Instant::now());
        loop {
            let mut is_round = false;
            let next_round = timer.plan(membership.rounds_to_sleep());
            tokio::select! {
                end = interruption(&self.handover, drain) => return Err(self.stop(handle, end, drain).await),
                ended = &mut terminated => return Err(IncarnationEnd::Broken(match ended {
                    Ok(()) => "the gossip task ended".into(),
                    Err(error) => error.to_string(),
                })),
                Ok(()) = self.own.changed() => {
                    let is_major = own.update(self.own.borrow_and_update().clone())?;
                    write(&handle, &own.signed).await?;
                    // All members get a new head at the same moment. In a large mesh, the rounds spread that at far less cost.
                    if is_major || !self.transport.rounds.pace().is_large() {
                        self.push(&handle, &membership).await;
                    }
                }
                Some(address) = self.introduced.recv() => drop(handle.gossip(address)),
                Some(event) = self.events.recv() => match event {
                    Event::Message(from, message) => membership.receive(from, message, Instant::now()),
                    Event::NonNeighbor(address) => membership.offer_directory(address),
                },
                () = changed.notified() => {}
                () = tokio::time::sleep_until(read_next), if news => {}
                () = tokio::time::sleep_until(next_round) => {
                    is_round = true;
                    own.refresh(membership.is_suspected(own.envelope.revision))?;
                    // This also restores values that another member has overwritten.
                    if write(&handle, &own.signed).await? {
                        self.push(&handle, &membership).await;
                    }
                }
            }
            if timer.is_late(Instant::now()) {
                membership.note_starvation(Instant::now());
            }
            news = Instant::now() < read_next && !(is_round && membership.has_neighbors());
            if !news {
                self.read(&handle, &mut membership).await;
                let pace = if membership.has_neighbors() { Pace(1) } else { self.transport.rounds.pace() };
                read_next = Instant::now() + pace.read_pause();
            }
            if is_round {
                let now = Instant::now();
                self.exchange(&handle, &membership.round(timer.advance(now), now));
                self.transport.rest.round(membership.may_rest());
            }
            for (to, message) in membership.take_messages() {
                self.transport.send(to, message.into_bytes());
            }
        }
    }

    /// Ends an incarnation. A replaced one first keeps sending heartbeats for [`OVERLAP`], with its last metadata.
    async fn stop(&self, handle: ChitchatHandle, end: IncarnationEnd, drain: &Drain) -> IncarnationEnd {
        self.transport.rest.end();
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

    /// Sends this node's new values to some members at once. Neighbors get them through the directory instead.
    async fn push(&self, handle: &ChitchatHandle, membership: &Membership) {
        if membership.has_neighbors() {
            return;
        }
        let sample = |chitchat: &mut Chitchat| {
            let me = chitchat.self_chitchat_id();
            let others = chitchat.live_nodes().filter(|id| *id != me).map(|id| id.gossip_advertise_addr);
            others.sample(&mut rand::rng(), PUSH_FANOUT)
        };
        let partners = self.transport.rounds.partners();
        let peers = if partners.is_empty() { handle.with_chitchat(sample).await } else { partners };
        self.exchange(handle, &peers);
    }

    fn exchange(&self, handle: &ChitchatHandle, peers: &[SocketAddr]) {
        if !peers.is_empty() {
            self.transport.rounds.push(peers);
        }
        for peer in peers {
            // An error means that chitchat's task has ended, which the main loop detects.
            let _ = handle.gossip(*peer);
        }
    }

    async fn read(&self, handle: &ChitchatHandle, membership: &mut Membership) {
        let read = |chitchat: &mut Chitchat| {
            let now = Instant::now();
            membership.read(chitchat, now);
            let members = membership.members(now);
            let held = chitchat.node_states();
            let signed = held.keys().filter(|id| membership.is_signed(id));
            self.transport.admission.learn(signed, |id| held.contains_key(id), membership.scope(chitchat));
            members
        };
        let members = handle.with_chitchat(read).await;
        self.transport.rounds.set_has_neighbors(membership.has_neighbors());
        let before = Arc::clone(&self.members.borrow());
        if !membership.has_neighbors() && members.as_ref().unwrap_or(&before).is_urgent_after(&before) {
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

/// Notifies of each new value of any member's metadata, until the result is dropped.
fn notify_of_metadata(chitchat: &Chitchat, changed: Arc<Notify>) -> ListenerHandle {
    chitchat.subscribe_event(METADATA_KEY, move |_| changed.notify_one())
}

/// Writes this node's values to chitchat's state. Returns whether it had others.
async fn write(handle: &ChitchatHandle, signed: &Signed) -> Result<bool, IncarnationEnd> {
    let write = |chitchat: &mut Chitchat| {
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
        let version = state.max_version();
        for (key, value) in pairs(signed) {
            state.set(key, value);
        }
        Ok(state.max_version() != version)
    };
    handle.with_chitchat(write).await.map_err(IncarnationEnd::Broken)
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
