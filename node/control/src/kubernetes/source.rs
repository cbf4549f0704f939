//! The blocking end of the API server as a source.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use kube::Client;
use meshgate_api::Batch;
use meshgate_core::compile::Allocations;
use meshgate_core::intent::{Finding, ObjectRef};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::info;

use super::addresses;
use super::cache::Cache;
use super::kinds::KINDS;
use super::reader::explain;
use super::view::ObjectsView;
use super::watch_request::Wanted;
use crate::source::{Nodes, Source, Wake};

/// How long something must have kept a kind from being read before it is said.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long a list of everything that somebody asked for may take.
const LIST_WITHIN: Duration = Duration::from_secs(8);

/// How long a watch may take to bring what the API server has shown already.
const SHOWN_WITHIN: Duration = Duration::from_secs(2);

/// How long what was read ahead may be behind the last leader.
const BEHIND: Duration = Duration::from_millis(200);

/// A burst of changes ends after this much quiet,
const QUIET: Duration = Duration::from_millis(2);

/// or after this long, whatever happens. What comes alone, so long after others, is none and need not wait.
const BURST: Duration = Duration::from_millis(25);

/// A cluster's API server as a source, and the view of it.
#[derive(Clone)]
pub struct KubeSource {
    pub(super) cache: Arc<Cache>,
    pub(super) requests: Client,
    pub(super) nodes: watch::Receiver<Nodes>,
    /// Open for a term that has not begun: read ahead, or left by the last one.
    pub(super) next: Next,
}

/// See [`KubeSource::next`].
type Next = Arc<Mutex<Option<Opened>>>;

impl KubeSource {
    /// What writers see of the cluster while this process leads.
    pub fn view(&self) -> ObjectsView {
        self.cache.view()
    }

    /// The cluster's Nodes, while this process leads.
    pub fn nodes(&self) -> watch::Receiver<Nodes> {
        self.nodes.clone()
    }

    /// Returns once what the API server holds now was read: of one object, or everything. Publishing goes on
    /// meanwhile.
    ///
    /// # Errors
    /// In words for operators: it can't be read.
    pub async fn refresh(&self, object: Option<&ObjectRef>) -> Result<(), String> {
        if let Some(object) = object
            && self.look(object).await?
        {
            return Ok(());
        }
        let (cache, round) = (Arc::clone(&self.cache), self.cache.list_again());
        let listed = spawn_blocking(move || cache.wait_complete(round, LIST_WITHIN, PATIENCE)).await;
        match listed.map_err(|error| error.to_string())?? {
            true => Ok(()),
            false => Err(format!("the API server did not list everything within {LIST_WITHIN:?}")),
        }
    }

    /// Asks for an object's version, and waits for the watch to bring that: what is asked for by name could
    /// be newer than what the watch brings next. False: the watch is behind.
    async fn look(&self, object: &ObjectRef) -> Result<bool, String> {
        let Some(watched) = KINDS.iter().find(|watched| watched.kind == object.kind) else { return Ok(false) };
        let before = self.cache.version(object);
        let there = watched.version_of(&self.requests, object).await;
        let there = there.map_err(|error| format!("{object} can't be read: {}", explain(&error)))?;
        let (cache, object) = (Arc::clone(&self.cache), object.clone());
        let shown =
            spawn_blocking(move || cache.wait_object(&object, there.as_deref(), before.as_deref(), SHOWN_WITHIN));
        shown.await.map_err(|error| error.to_string())
    }

    /// Begins to read for a term, or goes on with what was read before it; reading ends when what is returned is
    /// dropped.
    pub fn open(&self) -> Opened {
        let next = self.next.lock().take();
        let mut opened = next.filter(Opened::lasts).unwrap_or_else(|| self.begin());
        opened.opened = Instant::now();
        opened
    }

    fn begin(&self) -> Opened {
        let (wanted, cache, next) = (self.cache.begin(), Arc::clone(&self.cache), Arc::downgrade(&self.next));
        let now = Instant::now();
        Opened { cache, wanted, opened: now, followed: now, after: String::new(), read: Batch::default(), next }
    }

    /// Begins to read for a term that may be near.
    pub(super) fn read_ahead(&self) {
        let ahead = self.begin();
        self.keep(Some(ahead));
    }

    /// What was read ahead is complete only once it was compared with what the API server holds from now on.
    pub(super) fn read_again(&self) {
        if let Some(ahead) = &mut *self.next.lock() {
            ahead.wanted.round = self.cache.list_again();
        }
    }

    /// What was read ahead will do for a term, once it holds what the last leader had [noted](Cache::noted).
    pub(super) fn go_on(&self, after: String) {
        if let Some(ahead) = &mut *self.next.lock() {
            ahead.after = after;
        }
    }

    /// Somebody else leads, or did: what was read before is of no use, also what a session that is about to end holds.
    pub(super) fn forget(&self) {
        // In this order: who leaves now leaves nothing.
        self.cache.end(self.cache.session());
        self.keep(None);
    }

    /// The API server answers after it did not.
    pub(super) fn answers_again(&self) {
        self.cache.answers_again();
    }

    /// From now on it is noted how far this process reads.
    pub(super) fn note(&self) {
        self.cache.note();
    }

    /// How far it was since.
    pub(super) fn noted(&self) -> String {
        self.cache.noted()
    }

    fn keep(&self, next: Option<Opened>) {
        let before = std::mem::replace(&mut *self.next.lock(), next);
        // Ends its reading, if nobody else reads by now.
        drop(before);
    }
}

/// The source of one term.
pub struct Opened {
    cache: Arc<Cache>,
    wanted: Wanted,
    opened: Instant,
    /// When changes were waited for last.
    followed: Instant,
    /// How far it must have read besides.
    after: String,
    /// What the terms before this one have taken out already.
    read: Batch,
    next: Weak<Mutex<Option<Opened>>>,
}

impl Opened {
    /// Is it still read for?
    fn lasts(&self) -> bool {
        self.cache.session() == self.wanted.session
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.cache.end(self.wanted.session);
    }
}

impl Source for Opened {
    fn first(&mut self, within: Duration) -> anyhow::Result<Option<Batch>> {
        let complete = self.cache.wait_complete(self.wanted.round, within, PATIENCE);
        if !complete.map_err(|trouble| anyhow!(trouble))? {
            return Ok(None);
        }
        if !self.after.is_empty() {
            if !self.cache.wait_noted(&std::mem::take(&mut self.after), BEHIND) {
                // What was deleted before it was listed is never seen here.
                self.wanted.round = self.cache.list_again();
            }
            // What came last may refer to something that is to be read.
            return Ok(None);
        }
        let (mut batch, read) = (self.cache.take(self.wanted.session), std::mem::take(&mut self.read));
        if read.changes.is_empty() {
            let (objects, ms) = (batch.changes.len(), self.opened.elapsed().as_millis());
            info!(objects, ms, "read everything from the API server");
        } else {
            info!(objects = read.changes.len(), changes = batch.changes.len(), "goes on with what was read before");
        }
        batch.follow(read);
        Ok(Some(batch))
    }

    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        if !self.cache.wait_changes(timeout) {
            return Ok(false);
        }
        // What is applied together is published together.
        let begun = Instant::now();
        let alone = begun.duration_since(self.followed) >= BURST && self.cache.has_one_change();
        while !alone && begun.elapsed() < BURST && self.cache.grows_within(QUIET) {}
        self.followed = Instant::now();
        Ok(true)
    }

    fn read_changes(&mut self) -> anyhow::Result<Batch> {
        Ok(self.cache.take(self.wanted.session))
    }

    fn read(&mut self, asked: bool) -> anyhow::Result<Batch> {
        match self.cache.trouble(PATIENCE).filter(|_| !asked) {
            Some(trouble) => Err(anyhow!(trouble)),
            None => Ok(self.cache.take(self.wanted.session)),
        }
    }

    fn allocations(&self) -> Allocations {
        addresses::allocations(&self.cache.view())
    }

    /// Watches go on until it is known that somebody else leads: what lapses may be taken again at once, and to list
    /// everything anew would cost the API server most when it has just come back.
    fn leave(mut self: Box<Self>, read: Batch) {
        let Some(next) = self.next.upgrade() else { return };
        let mut next = next.lock();
        if next.is_none() && self.lasts() {
            let earlier = std::mem::replace(&mut self.read, read);
            // Not empty where a term ended before it took anything out.
            self.read.follow(earlier);
            *next = Some(*self);
        }
    }

    /// Objects on a cluster have no place but their name.
    fn locate(&self, _findings: &mut [Finding]) {}

    fn wake(&self) -> Wake {
        let cache = Arc::clone(&self.cache);
        Arc::new(move || cache.wake())
    }
}
