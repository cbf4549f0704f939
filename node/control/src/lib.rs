//! Reads the source and leads: the only writer of the mesh's configuration.
//!
//! Every reconciler runs for election ([`elect`]); the one that wins opens an epoch and leads a
//! [`session`]: read the source whole, compile, sign, commit; then again for every change.

pub mod elect;
pub mod kubernetes;
mod last_good;
pub mod lease_file;
mod passwords;
mod private_keys;
mod publish;
mod quota;
mod references;
mod session;
pub mod source;
pub mod status_store;

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::compile::Settings;
use meshgate_core::intent::ObjectRef;
use meshgate_core::snapshot::HeadId;
use meshgate_identity::KeyStore;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_wire::{Commit, HeadSigner, Snapshot};
use parking_lot::Mutex;
use status_store::{Book, BookReader};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tracing::warn;

use self::elect::Term;
use self::source::{Nodes, SourceConfig, Wake};

/// How long a requested read of the source may take.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// How often it is looked whether a term holds again that did not.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Requests to read the source now that may wait.
const READ_REQUESTS: usize = 64;

/// What this process's replica holds, for the leader to go on from.
pub trait ReplicaView: Send + Sync {
    /// Head and snapshot applied last.
    fn held(&self) -> (HeadId, Snapshot);
    /// Head applied last.
    fn head(&self) -> HeadId;
    /// The newest head that any live peer announces, this one included. A hint.
    fn newest(&self) -> HeadId;
    /// Some peer knows no TLS hosts as resources.
    fn has_older_peers(&self) -> bool {
        false
    }
}

/// Makes the signing key of an epoch.
pub type SignerFactory = Arc<dyn Fn(u64) -> anyhow::Result<Box<dyn HeadSigner>> + Send + Sync>;

/// What a reconciler works with.
#[derive(Clone)]
pub struct ReconcileConfig {
    /// The mesh.
    pub mesh_id: String,
    /// What the compiler must know besides the objects.
    pub settings: Settings,
    /// Where the objects are.
    pub source: SourceConfig,
    /// What is held here.
    pub replica: Arc<dyn ReplicaView>,
    /// Makes the key of an epoch.
    pub signer: SignerFactory,
    /// Where listeners' private keys go.
    pub keys: Arc<KeyStore>,
    /// Where commits go: this process's replica.
    pub commits: mpsc::Sender<Commit>,
}

/// A request to read the source now; answered with the head that shows what it holds.
type ReadNow = oneshot::Sender<Result<HeadId, String>>;

/// Ends the session's wait for changes of the source.
type SharedWaker = Arc<Mutex<Option<Wake>>>;

/// Asks the leading session things.
#[derive(Clone)]
pub struct LeaderHandle {
    requests: mpsc::Sender<ReadNow>,
    /// One for each caller that may wait.
    places: Arc<Semaphore>,
    source: SourceConfig,
    waker: SharedWaker,
    terms: watch::Receiver<Option<Term>>,
    book: BookReader,
}

impl LeaderHandle {
    /// The term, while this process leads.
    pub fn term(&self) -> Option<Term> {
        self.terms.borrow().clone().filter(Term::holds)
    }

    /// Returns when this process has begun to lead, or ended, since it was last asked; never, once it can't lead any more.
    pub async fn changed(&mut self) {
        if self.terms.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// What the session wrote down; only meaningful while this process leads.
    pub fn book(&self) -> &BookReader {
        &self.book
    }

    /// The cluster's Nodes, as far as they are known here.
    pub fn nodes(&self) -> watch::Receiver<Nodes> {
        self.source.nodes()
    }

    /// Publishes what the source holds now: of one object, or all of it. Returns the head that shows it.
    ///
    /// # Errors
    /// This process does not lead (ask the leader), or the source can't be read.
    pub async fn read_now(&self, object: Option<&ObjectRef>) -> Result<HeadId, String> {
        let unavailable = || "this peer does not lead".to_owned();
        if self.term().is_none() {
            return Err(unavailable());
        }
        let busy = "too many callers wait for the source; retry";
        let _place = self.places.try_acquire().map_err(|_| busy.to_owned())?;
        let read = async {
            self.source.refresh(object).await?;
            let (answer, answered) = oneshot::channel();
            self.requests.try_send(answer).map_err(|_| busy.to_owned())?;
            let waker = self.waker.lock().clone();
            if let Some(wake) = waker {
                wake();
            }
            answered.await.map_err(|_| unavailable())?
        };
        let read = tokio::time::timeout(READ_WITHIN, read).await;
        read.map_err(|_| format!("the source was not read within {READ_WITHIN:?}"))?
    }
}

/// What one session hands to the next.
struct Desk {
    /// No rev is signed twice, whatever became of the commit.
    last_rev: u64,
    book: Book,
    waiting: mpsc::Receiver<ReadNow>,
    waker: SharedWaker,
}

/// A reconciler and the way to ask it.
pub fn start(
    config: ReconcileConfig,
    terms: watch::Receiver<Option<Term>>,
    drain: Drain,
) -> (LeaderHandle, impl Future<Output = anyhow::Result<()>> + Send) {
    let book = Book::default();
    let (requests, waiting) = mpsc::channel(READ_REQUESTS);
    let waker = SharedWaker::default();
    let handle = LeaderHandle {
        requests,
        places: Arc::new(Semaphore::new(READ_REQUESTS)),
        source: config.source.clone(),
        waker: Arc::clone(&waker),
        terms: terms.clone(),
        book: book.reader(),
    };
    (handle, run(config, Desk { last_rev: 0, book, waiting, waker }, terms, drain))
}

/// Leads a session for every term, until the process drains.
async fn run(
    config: ReconcileConfig,
    mut desk: Desk,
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
                warn!(epoch, "the session ended: {error:#}");
                desk.book.complain(&config.source.name(), &format!("{error:#}"));
                // The term may well hold; trying again at once would spin on a lasting fault.
                std::thread::sleep(session::AFTER_FAULT);
            }
            config.keys.withdraw_all();
            // Nobody is left who would answer them in time.
            while desk.waiting.try_recv().is_ok() {}
            desk
        })
        .await?;
    }
}

/// Waits for a term that holds. `None` when the election is over. A term that lapsed, because its
/// renewal was slow, may hold again without any news of it.
async fn next_term(terms: &mut watch::Receiver<Option<Term>>) -> Option<Term> {
    loop {
        let term = terms.borrow_and_update().clone();
        let changed = match term {
            None => terms.changed().await,
            Some(term) if term.holds() => return Some(term),
            Some(_) => tokio::time::timeout(LOOK_AGAIN, terms.changed()).await.unwrap_or(Ok(())),
        };
        changed.ok()?;
    }
}
