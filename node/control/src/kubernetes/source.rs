//! The blocking [`ObjectSource`] interface to the watches' cache.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use kube::Client;
use meshgate_api::manifests::Batch;
use meshgate_core::compile::{Allocations, ForeignPolicies};
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::info;

use super::addresses;
use super::cache::Cache;
use super::foreign_policies::PolicyChecks;
use super::kinds::KINDS;
use super::reader::explain;
use super::view::ObjectsView;
use super::watch_request::WatchRequest;
use crate::claims::ClusterRanges;
use crate::compat::source::LastFindings;
use crate::source::{Enrolled, Nodes, ObjectSource, Wake};

/// How long a read error must last before it is reported.
const ERROR_GRACE: Duration = Duration::from_secs(2);

/// Timeout for a requested refresh of all objects.
const LIST_WITHIN: Duration = Duration::from_secs(8);

/// How long a watch may take to deliver a version that a direct read has returned.
const SHOWN_WITHIN: Duration = Duration::from_secs(2);

/// How long the standby's cache may take to reach the previous leader's watermarks.
const BEHIND: Duration = Duration::from_millis(200);

/// A burst of changes ends after this long without a change.
const QUIET: Duration = Duration::from_millis(2);

/// Maximum length of a burst. A single change that comes this long after the last batch is published without delay.
const BURST: Duration = Duration::from_millis(25);

/// A cluster's API server as a source of objects.
#[derive(Clone)]
pub struct KubeSource {
    pub(super) cache: Arc<Cache>,
    pub(super) requests: Client,
    pub(super) nodes: watch::Receiver<Nodes>,
    pub(crate) ranges: Arc<Mutex<ClusterRanges>>,
    /// `None` if the pod network's policies do not matter.
    pub(super) policy_checks: Option<PolicyChecks>,
    /// The election loads this before a term opens, and stores the leader's changes with the epoch.
    pub(super) enrolled: Arc<Mutex<Enrolled>>,
    /// Watches that are running for a future term: started by the standby, or left over from the last term.
    pub(super) next: NextSource,
}

/// See [`KubeSource::next`].
type NextSource = Arc<Mutex<Option<OpenedSource>>>;

impl KubeSource {
    /// The view of the cluster for the status and address writers.
    pub fn view(&self) -> ObjectsView {
        self.cache.view()
    }

    /// The names of the cluster's Nodes, known while the watches run.
    pub fn nodes(&self) -> watch::Receiver<Nodes> {
        self.nodes.clone()
    }

    /// Waits until the cache has the API server's current version of `object`, or of everything if that is `None`.
    /// Publishing continues meanwhile.
    ///
    /// # Errors
    /// The API server cannot be read. The message is meant for operators.
    pub(crate) async fn sync(&self, object: Option<&ObjectRef>) -> Result<(), String> {
        if let Some(object) = object
            && self.wait_for_object(object).await?
        {
            return Ok(());
        }
        let (cache, round) = (Arc::clone(&self.cache), self.cache.list_again());
        let listed = spawn_blocking(move || cache.wait_complete(round, LIST_WITHIN, ERROR_GRACE)).await;
        match listed.map_err(|error| error.to_string())?? {
            true => Ok(()),
            false => Err(format!("the API server did not list everything within {LIST_WITHIN:?}")),
        }
    }

    /// Reads an object's version and waits for the watch to deliver it. Returns `false` if the watch is behind. The
    /// object is not stored directly, because the watch could then overwrite it with an older version.
    async fn wait_for_object(&self, object: &ObjectRef) -> Result<bool, String> {
        let Some(watched) = KINDS.iter().find(|watched| watched.kind == object.kind) else { return Ok(false) };
        if self.cache.scope.collection_of(object).is_none() {
            return Err(format!("{object} is not read: the reconcilers' watchNamespaces does not list its namespace"));
        }
        let before = self.cache.version(object);
        let there = watched.version_of(&self.requests, object).await;
        let there = there.map_err(|error| format!("{object} can't be read: {}", explain(&error)))?;
        let (cache, object) = (Arc::clone(&self.cache), object.clone());
        let shown =
            spawn_blocking(move || cache.wait_object(&object, there.as_deref(), before.as_deref(), SHOWN_WITHIN));
        shown.await.map_err(|error| error.to_string())
    }

    /// Starts the watches for a term, or takes over those already running. Dropping the result stops them.
    pub fn open(&self) -> OpenedSource {
        let next = self.next.lock().take();
        let mut opened = next.filter(OpenedSource::is_running).unwrap_or_else(|| self.begin());
        opened.opened = Instant::now();
        opened
    }

    fn begin(&self) -> OpenedSource {
        let (wanted, cache, next) = (self.cache.begin(), Arc::clone(&self.cache), Arc::downgrade(&self.next));
        let now = Instant::now();
        let (after, read, policy_checks) = (String::new(), Batch::default(), self.policy_checks.clone());
        let enrolled = Arc::clone(&self.enrolled);
        OpenedSource {
            cache,
            wanted,
            opened: now,
            followed: now,
            after,
            read,
            policy_checks,
            enrolled,
            next,
            allows_unread: false,
            required: Vec::new(),
            released: LastFindings::default(),
        }
    }

    /// Starts the watches on the standby.
    pub(super) fn read_ahead(&self) {
        let ahead = self.begin();
        self.keep(Some(ahead));
    }

    /// Requires the standby's cache to be verified against the API server before a term uses it.
    pub(super) fn read_again(&self) {
        if let Some(ahead) = &mut *self.next.lock() {
            ahead.wanted.round = self.cache.list_again();
        }
    }

    /// Lets a term use the standby's cache once it has reached the previous leader's [watermarks](Cache::watermarks).
    pub(super) fn resume_after(&self, after: String) {
        if let Some(ahead) = &mut *self.next.lock() {
            ahead.after = after;
        }
    }

    /// Discards the cache because another process is or was the leader. This includes the cache of a session that is
    /// still ending.
    pub(super) fn forget(&self) {
        // End the session first, so that a concurrent `leave` has nothing to hand over.
        self.cache.end(self.cache.session());
        self.keep(None);
    }

    /// Signals that the API server is reachable again.
    pub(super) fn notify_recovered(&self) {
        self.cache.notify_recovered();
    }

    /// Starts recording watermarks for a handover.
    pub(super) fn reset_watermarks(&self) {
        self.cache.reset_watermarks();
    }

    /// The serialized watermarks.
    pub(super) fn watermarks(&self) -> String {
        self.cache.watermarks()
    }

    fn keep(&self, next: Option<OpenedSource>) {
        let before = std::mem::replace(&mut *self.next.lock(), next);
        // Stops its watches, unless a newer session has begun.
        drop(before);
    }
}

/// The source of one term.
pub struct OpenedSource {
    cache: Arc<Cache>,
    wanted: WatchRequest,
    opened: Instant,
    /// When the last wait for changes ended.
    followed: Instant,
    /// The previous leader's watermarks, which the cache must also reach.
    after: String,
    /// The objects that earlier terms already took from the cache.
    read: Batch,
    policy_checks: Option<PolicyChecks>,
    enrolled: Arc<Mutex<Enrolled>>,
    next: Weak<Mutex<Option<OpenedSource>>>,
    /// See [`ObjectSource::allow_unread_namespaces`].
    allows_unread: bool,
    /// See [`ObjectSource::require_kinds`].
    required: Vec<ObjectKind>,
    pub(crate) released: LastFindings,
}

impl OpenedSource {
    /// Whether its watches are still running.
    fn is_running(&self) -> bool {
        self.cache.session() == self.wanted.session
    }
}

impl Drop for OpenedSource {
    fn drop(&mut self) {
        self.cache.end(self.wanted.session);
    }
}

impl ObjectSource for OpenedSource {
    fn first(&mut self, within: Duration) -> anyhow::Result<Option<Batch>> {
        let complete = self.cache.wait_complete(self.wanted.round, within, ERROR_GRACE);
        if !complete.map_err(|trouble| anyhow!(trouble))? {
            return Ok(None);
        }
        let skipped = self.cache.with(self.wanted.session, |state| state.skipped_among(&self.required));
        if let Some((kind, error)) = skipped.flatten() {
            bail!("{} can't be read: {error}. The leader waits, because such policies are in force", kind.name());
        }
        if self.policy_checks.as_ref().is_some_and(|checks| !checks.has_result()) {
            std::thread::sleep(within.min(QUIET));
            return Ok(None);
        }
        if !self.after.is_empty() {
            if !self.cache.wait_watermarks(&std::mem::take(&mut self.after), BEHIND) {
                // A deletion from before our list never arrives, so the watermark may be unreachable.
                self.wanted.round = self.cache.list_again();
            }
            // The last changes may reference objects that still need fetching.
            return Ok(None);
        }
        let mut batch =
            self.cache.take_first(self.wanted.session, self.allows_unread).map_err(|error| anyhow!(error))?;
        let read = std::mem::take(&mut self.read);
        if read.changes.is_empty() {
            let (objects, ms) = (batch.changes.len(), self.opened.elapsed().as_millis());
            info!(objects, ms, "read everything from the API server");
        } else {
            info!(
                objects = read.changes.len(),
                changes = batch.changes.len(),
                "resuming from the cache of the previous term"
            );
        }
        batch.follow(read);
        Ok(Some(batch))
    }

    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        if !self.cache.wait_changes(timeout) {
            return Ok(false);
        }
        // Batch a burst, so that objects applied together are published together.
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
        match self.cache.read_errors(ERROR_GRACE).filter(|_| !asked) {
            Some(trouble) => Err(anyhow!(trouble)),
            None => Ok(self.cache.take(self.wanted.session)),
        }
    }

    fn allow_unread_namespaces(&mut self) {
        self.allows_unread = true;
    }

    fn require_kinds(&mut self, kinds: Vec<ObjectKind>) {
        self.required = kinds;
    }

    fn is_unread(&self, namespace: &str) -> bool {
        self.cache.is_unread(self.wanted.session, namespace)
    }

    fn allocations(&self) -> Allocations {
        addresses::allocations(&self.cache.view())
    }

    fn foreign_policies(&self) -> ForeignPolicies {
        self.policy_checks.as_ref().map(PolicyChecks::current).unwrap_or_default()
    }

    fn check_foreign_policies(&self) {
        self.policy_checks.iter().for_each(PolicyChecks::check_now);
    }

    fn enrolled(&self) -> Enrolled {
        self.enrolled.lock().clone()
    }

    fn record_enrolled(&self, namespaces: &Enrolled) {
        self.enrolled.lock().clone_from(namespaces);
    }

    /// Keeps the watches running until another process is known to be the leader. A lapsed lease may be reacquired at
    /// once, and a full list would hit the API server just as it recovers.
    fn leave(mut self: Box<Self>, read: Batch) {
        let Some(next) = self.next.upgrade() else { return };
        let mut next = next.lock();
        if next.is_none() && self.is_running() {
            let earlier = std::mem::replace(&mut self.read, read);
            // Not empty if a term ended before it took its first batch.
            self.read.follow(earlier);
            *next = Some(*self);
        }
    }

    /// Kubernetes objects have no file location.
    fn locate(&self, _findings: &mut [Finding]) {}

    fn wake(&self) -> Wake {
        let cache = Arc::clone(&self.cache);
        Arc::new(move || cache.wake())
    }
}
