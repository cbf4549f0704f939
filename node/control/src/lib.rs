//! The reconciler: leader election, reading the source, publishing configuration and writing status.
//!
//! Every reconciler runs for election ([`elect`]). The winner opens an epoch and becomes the only writer of the mesh's
//! configuration. Its [`session`] reads the whole source, compiles it, signs and commits the result, and then repeats
//! that for every change.

#![deny(unreachable_pub)]

mod allocations;
mod claims;
mod compat;
pub mod elect;
mod fault_log;
pub mod key_sets;
pub mod kubernetes;
mod last_good;
pub mod lease_file;
mod node_labels;
mod node_sets;
mod older_versions;
mod placement;
mod private_keys;
mod publish;
mod query;
mod quota;
mod ready_since;
mod references;
mod session;
mod sleep_board;
pub mod source;
mod standby_use;
pub mod status_store;
mod trust;
mod unwind_safe;
mod zones;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::compile::{RouteSocket, Settings};
use meshgate_core::object::ObjectRef;
use meshgate_core::replica::CommitPace;
use meshgate_core::snapshot::{Key, Sandbox, SnapshotId};
use meshgate_identity::KeyStore;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use meshgate_wire::{Commit, HeaderSigner, Snapshot};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use status_store::{StatusReader, StatusStore};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tracing::warn;

use self::claims::Inbox;
pub use self::claims::{Harmless, Progress};
#[doc(hidden)]
pub use self::compat::leader::LeaderView;
use self::elect::Term;
use self::key_sets::{KeySetChannels, KeySetFetcher, ProviderResolver};
pub use self::node_sets::SealingKeySource;
use self::query::Query;
pub use self::query::QueryView;
pub use self::quota::QuotaLimits;
use self::sleep_board::SleepBoard;
use self::source::{Nodes, SourceConfig, Wake};
use self::trust::TrustInputs;

/// Timeout for a requested read of the source.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval for checking whether a lapsed term is valid again.
const LAPSED_TERM_POLL: Duration = Duration::from_millis(50);

/// Maximum pending requests to read the source.
const READ_REQUESTS: usize = 64;

/// The state of this process's replica, from which a new leader continues.
pub trait ReplicaView: Send + Sync {
    /// The last applied head and its snapshot.
    fn held(&self) -> (SnapshotId, Snapshot);
    /// The last applied head.
    fn head(&self) -> SnapshotId;
    /// The newest head that any live peer announces, including this one. It is unverified, so only a hint.
    fn newest(&self) -> SnapshotId;
    /// The number of peers that get this one's commits, directly or from another peer.
    fn mesh_size(&self) -> usize {
        0
    }
    /// Whether the replica is known to have refused no commit since its last applied head. It is then only slow if it
    /// lags behind the leader's session.
    fn accepts_commits(&self) -> bool {
        false
    }
    /// Whether some peer is too old to support TLS hosts as separate resources.
    fn has_older_peers(&self) -> bool {
        false
    }
    /// The names of the peers that lack a feature.
    fn peers_without(&self, _feature: u32) -> BTreeSet<String> {
        BTreeSet::new()
    }
    /// Whether a gateway is known on any of these nodes, even one that is down for now.
    fn has_gateway_on(&self, _nodes: &BTreeSet<String>) -> bool {
        true
    }
    /// A live gateway that has not yet reported that it serves this head, or a later one, with all of its sealing keys.
    fn gateway_without_keys(&self, _head: SnapshotId) -> Option<String> {
        None
    }
}

/// Makes the signing key of an epoch.
pub type SignerFactory = Arc<dyn Fn(u64) -> anyhow::Result<Box<dyn HeaderSigner>> + Send + Sync>;

/// The settings and dependencies of a reconciler.
#[derive(Clone)]
pub struct ReconcileConfig {
    /// The mesh's ID.
    pub mesh_id: String,
    /// The compiler's settings.
    pub settings: Settings,
    /// The source of users' objects.
    pub source: SourceConfig,
    /// This process's replica.
    pub replica: Arc<dyn ReplicaView>,
    /// Makes the signing key of an epoch.
    pub signer: SignerFactory,
    /// The store for listeners' private keys.
    pub keys: Arc<KeyStore>,
    /// Sends commits to this process's replica.
    pub commits: mpsc::Sender<Commit>,
}

/// A request to read the source now.
struct ReadNow {
    /// The object of interest, if there is one.
    object: Option<ObjectRef>,
    reply: oneshot::Sender<Result<Reading, String>>,
}

/// The result of a requested read of the source.
#[derive(Debug)]
pub struct Reading {
    /// The head that reflects the read.
    pub head: SnapshotId,
    /// Why nothing serves the object of interest.
    pub not_served: Option<String>,
    /// The sockets that serve the object of interest, if it is a route or an Ingress.
    pub sockets: Vec<RouteSocket>,
}

/// Ends the session's wait for changes of the source.
type SharedWaker = Arc<Mutex<Option<Wake>>>;

/// A handle to this process's reconciler.
#[derive(Clone)]
pub struct LeaderHandle {
    requests: mpsc::Sender<ReadNow>,
    queries: mpsc::Sender<Query>,
    /// Limits concurrent callers of [`LeaderHandle::read_source`].
    permits: Arc<Semaphore>,
    source: SourceConfig,
    waker: SharedWaker,
    terms: watch::Receiver<Option<Term>>,
    book: StatusReader,
    trust: Arc<TrustInputs>,
    claims: Arc<Inbox>,
    key_sets: Arc<KeySetChannels>,
    sleep: Arc<SleepBoard>,
    pace: Arc<Mutex<CommitPace>>,
}

impl LeaderHandle {
    /// The term, while this process leads.
    pub fn term(&self) -> Option<Term> {
        self.terms.borrow().clone().filter(Term::holds)
    }

    /// Waits until this process has gained or lost leadership since the last call. Never returns after the election has
    /// stopped.
    pub async fn changed(&mut self) {
        if self.terms.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// How long a change may wait for the next commit, which depends on the size of the mesh.
    pub fn commit_interval(&self) -> Duration {
        self.pace.lock().interval()
    }

    /// The status store. Its content is meaningful only while this process is the leader.
    pub fn book(&self) -> &StatusReader {
        &self.book
    }

    /// The names of the cluster's Nodes, if known.
    pub fn nodes(&self) -> watch::Receiver<Nodes> {
        self.source.nodes()
    }

    /// Creates the fetcher of key sets. A process needs one, or policies with remote keys admit no request.
    pub fn key_set_fetcher(&self, resolver: Arc<dyn ProviderResolver>, registry: &mut Registry) -> KeySetFetcher {
        KeySetFetcher::new(Arc::clone(&self.key_sets), self.terms.clone(), resolver, registry)
    }

    /// Has a key set fetched again, at once or after the pause that protects its provider.
    pub fn refresh_key_set(&self, key: Key) {
        self.key_sets.request(key);
    }

    /// Records which sandboxes an authenticated node has, or with `None` that it cannot tell. `sent` orders its reports.
    /// Returns whether this process leads.
    pub fn report_sandboxes(&self, node: &str, sent: u64, sandboxes: Option<Vec<Sandbox>>) -> bool {
        let Some(term) = self.term() else { return false };
        self.claims.put(term.epoch, node, sent, sandboxes);
        true
    }

    /// Waits until the reports and changes that have arrived are published. Bound it with a timeout. Returns `None` if
    /// this process does not lead or cannot publish.
    pub async fn catch_up(&self) -> Option<Progress> {
        self.term()?;
        let mut progress = self.claims.subscribe();
        self.wake();
        progress.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Which gateways may lack the enrolled pods among `sandboxes` while these start on `node`, without sending them
    /// plain text from strict pods. `None` if all need the current version. Call it after [`LeaderHandle::catch_up`].
    pub fn harmless(&self, node: &str, sandboxes: &[Sandbox]) -> Option<Harmless> {
        self.claims.published.harmless(node, sandboxes)
    }

    fn wake(&self) {
        let waker = self.waker.lock().clone();
        if let Some(wake) = waker {
            wake();
        }
    }

    /// Publishes the source's current version of `part`, or of everything. Returns the head that reflects it, and whether
    /// `object` is served afterwards.
    ///
    /// # Errors
    /// This process is not the leader, or the source cannot be read.
    pub async fn read_source(&self, object: Option<&ObjectRef>, part: Option<&ObjectRef>) -> Result<Reading, String> {
        let unavailable = || "this peer is not the leader".to_owned();
        if self.term().is_none() {
            return Err(unavailable());
        }
        let busy = "too many pending requests to read the source; retry";
        let _place = self.permits.try_acquire().map_err(|_| busy.to_owned())?;
        let read = async {
            self.source.sync(part).await?;
            let (reply, answered) = oneshot::channel();
            self.requests.try_send(ReadNow { object: object.cloned(), reply }).map_err(|_| busy.to_owned())?;
            self.wake();
            answered.await.map_err(|_| unavailable())?
        };
        let read = tokio::time::timeout(READ_TIMEOUT, read).await;
        read.map_err(|_| format!("the source was not read within {READ_TIMEOUT:?}"))?
    }
}

/// Leader state that outlives a session.
struct LeaderState {
    /// Ensures that no revision is signed twice, even if its commit was lost.
    last_rev: u64,
    store: StatusStore,
    waiting: mpsc::Receiver<ReadNow>,
    queries: mpsc::Receiver<Query>,
    waker: SharedWaker,
    failures: LogThrottle,
    key_source: Option<SealingKeySource>,
    trust: Arc<TrustInputs>,
    claims: Arc<Inbox>,
    key_sets: Arc<KeySetChannels>,
    sleep: Arc<SleepBoard>,
    pace: Arc<Mutex<CommitPace>>,
}

/// Creates a reconciler. Returns its handle and the future that runs it.
pub fn start(
    config: ReconcileConfig,
    terms: watch::Receiver<Option<Term>>,
    drain: Drain,
) -> (LeaderHandle, impl Future<Output = anyhow::Result<()>> + Send) {
    start_with_keys(config, None, terms, drain)
}

/// Like [`start`]. Without a `key_source`, Gateways with a node selector have no sessions and no secrets.
pub fn start_with_keys(
    config: ReconcileConfig,
    key_source: Option<SealingKeySource>,
    terms: watch::Receiver<Option<Term>>,
    drain: Drain,
) -> (LeaderHandle, impl Future<Output = anyhow::Result<()>> + Send) {
    let book = StatusStore::default();
    let (requests, waiting) = mpsc::channel(READ_REQUESTS);
    let (queries, pending_queries) = mpsc::channel(READ_REQUESTS);
    let (waker, key_sets) = (SharedWaker::default(), Arc::default());
    let handle = LeaderHandle {
        requests,
        queries,
        permits: Arc::new(Semaphore::new(READ_REQUESTS)),
        source: config.source.clone(),
        waker: Arc::clone(&waker),
        terms: terms.clone(),
        book: book.reader(),
        trust: Arc::default(),
        claims: Arc::default(),
        key_sets: Arc::clone(&key_sets),
        sleep: Arc::default(),
        pace: Arc::default(),
    };
    let claims = Arc::clone(&handle.claims);
    let state = LeaderState {
        last_rev: 0,
        claims,
        store: book,
        waiting,
        queries: pending_queries,
        waker,
        failures: LogThrottle::new(),
        key_source,
        trust: Arc::clone(&handle.trust),
        key_sets,
        sleep: Arc::clone(&handle.sleep),
        pace: Arc::clone(&handle.pace),
    };
    let running = async move {
        let Some(keys) = state.key_source.clone() else { return run(config, state, terms, drain).await };
        // A leader without a snapshot would otherwise seal with keys that have been replaced.
        tokio::select! {
            () = keys.refresh() => {}
            () = drain.reached(Phase::Draining) => return Ok(()),
        }
        tokio::select! {
            ended = run(config, state, terms, drain) => ended,
            () = keys.follow() => Ok(()),
        }
    };
    (handle, running)
}

/// Runs a session for every term, until the process drains.
async fn run(
    config: ReconcileConfig,
    mut desk: LeaderState,
    mut terms: watch::Receiver<Option<Term>>,
    drain: Drain,
) -> anyhow::Result<()> {
    loop {
        let term = tokio::select! {
            term = next_term(&mut terms) => term,
            () = drain.reached(Phase::Draining) => return Ok(()),
        };
        let Some(term) = term else { return Ok(()) };
        let (config, session_drain) = (config.clone(), drain.clone());
        // Reading files, compiling and waiting for inotify block.
        desk = tokio::task::spawn_blocking(move || {
            let epoch = term.epoch;
            if let Err(error) = session::lead(&config, &term, &mut desk, &session_drain) {
                if let Some(suppressed) = desk.failures.allow() {
                    warn!(epoch, suppressed, "the leader session failed: {error:#}");
                }
                desk.store.complain(&config.source.name(), &format!("{error:#}"));
                // The term may still be valid, and an immediate retry would spin on a persistent error.
                std::thread::sleep(session::AFTER_FAULT);
            }
            config.keys.withdraw_all();
            // Fail pending requests, because no session would serve them in time.
            while desk.waiting.try_recv().is_ok() {}
            desk
        })
        .await?;
    }
}

/// Waits for a valid term; `None` when the election has stopped. A term that lapsed because of a slow renewal can
/// become valid again without a notification, so it is polled.
async fn next_term(terms: &mut watch::Receiver<Option<Term>>) -> Option<Term> {
    loop {
        let term = terms.borrow_and_update().clone();
        let changed = match term {
            None => terms.changed().await,
            Some(term) if term.holds() => return Some(term),
            Some(_) => tokio::time::timeout(LAPSED_TERM_POLL, terms.changed()).await.unwrap_or(Ok(())),
        };
        changed.ok()?;
    }
}
