//! Buffers what the watches have read until the leader session takes it.
//!
//! The async watches write to the cache, and the session blocks on it from its own thread. A *session* number
//! identifies one run of the watches. A *round* is one request to bring every kind up to date.

mod denials;
mod pending;
mod progress;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use denials::Denial;
use meshgate_api::manifests::Batch;
use meshgate_api::translation::{PrivateKey, Translated};
use meshgate_core::object::{Finding, Object, ObjectKind, ObjectRef, ObjectRejection};
use parking_lot::{Condvar, Mutex, MutexGuard};
use pending::note_change;
use progress::Progress;
use tokio::sync::{Notify, watch};

use super::kinds::is_meshed;
use super::view::{ObjectsView, ObservedObject, ViewWriter};
use super::watch_request::WatchRequest;
use super::watch_scope::{Collection, WatchScope};
use super::watermarks::{Watermarks, is_older};
use crate::references::{References, TARGETS};

/// How long a change is delayed while newly referenced Secrets and ConfigMaps are fetched.
const HOLD: Duration = Duration::from_secs(1);

/// The last version read of an object.
#[derive(Debug)]
struct CachedObject {
    version: Box<str>,
    /// Digest of the translated fields.
    digest: [u8; 32],
    /// Whether a valid version was queued for the session.
    handed_out: bool,
    has_key: bool,
    refused: bool,
}

#[derive(Debug)]
pub(super) struct CacheState {
    session: u64,
    scope: Arc<WatchScope>,
    progress: HashMap<Collection, Progress>,
    /// The collections of single namespaces that the API server has denied since their last list.
    denied: BTreeMap<Collection, Denial>,
    /// The namespaces that all batches so far have left out.
    unread: BTreeSet<Arc<str>>,
    entries: HashMap<ObjectRef, CachedObject>,
    /// The number of entries of each kind.
    counts: HashMap<ObjectKind, usize>,
    /// Boxed, because on a standby this holds every object, and the nodes of a map are often half empty.
    changes: BTreeMap<ObjectRef, Option<Box<Object>>>,
    keys: BTreeMap<ObjectRef, Option<PrivateKey>>,
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
    /// Rejected objects that have no earlier valid version.
    refused: BTreeSet<ObjectRef>,
    /// Rejections that are new, changed or lifted since the last batch.
    refusals: BTreeMap<ObjectRef, Option<ObjectRejection>>,
    /// Whether `findings` or the denials have changed since `collected` was built.
    stale: bool,
    collected: Arc<Vec<Finding>>,
    pub(super) references: References,
    mesh: bool,
    /// The objects that make it necessary to watch pods.
    meshing: BTreeSet<ObjectRef>,
    held_since: Option<Instant>,
    woken: bool,
    /// Whether a batch has been taken in this session.
    taken: bool,
    /// Counts insertions and removals.
    moves: u64,
    /// See [`Cache::reset_watermarks`].
    pub(super) watermarks: Watermarks,
    view: ViewWriter,
}

/// Shared by the watches and the session.
#[derive(Debug)]
pub(super) struct Cache {
    state: Mutex<CacheState>,
    changed: Condvar,
    wanted: watch::Sender<WatchRequest>,
    /// Whether pods must be watched.
    meshed: watch::Sender<bool>,
    /// Signals that a Secret or ConfigMap needs fetching.
    pub(super) fetch: Notify,
    pub(super) scope: Arc<WatchScope>,
    collections: Vec<Collection>,
}

impl Cache {
    /// `mesh` says whether meshgate handles mesh routes.
    pub(super) fn new(kinds: &[ObjectKind], scope: WatchScope, mesh: bool) -> Self {
        let collections = kinds.iter().flat_map(|kind| scope.split(&Collection::all(*kind))).collect();
        let scope = Arc::new(scope);
        let state = CacheState {
            mesh,
            scope: Arc::clone(&scope),
            session: 0,
            progress: HashMap::new(),
            denied: BTreeMap::new(),
            unread: BTreeSet::new(),
            entries: HashMap::new(),
            counts: HashMap::new(),
            changes: BTreeMap::new(),
            keys: BTreeMap::new(),
            findings: BTreeMap::new(),
            refused: BTreeSet::new(),
            refusals: BTreeMap::new(),
            stale: false,
            collected: Arc::default(),
            references: References::default(),
            meshing: BTreeSet::new(),
            held_since: None,
            woken: false,
            taken: false,
            moves: 0,
            watermarks: Watermarks::default(),
            view: ViewWriter::new(),
        };
        let (wanted, changed) = (watch::Sender::new(WatchRequest::default()), Condvar::new());
        let meshed = watch::Sender::new(false);
        Cache { state: Mutex::new(state), changed, wanted, meshed, fetch: Notify::new(), scope, collections }
    }

    fn lock(&self) -> MutexGuard<'_, CacheState> {
        self.state.lock()
    }

    pub(super) fn view(&self) -> ObjectsView {
        self.lock().view.reader()
    }

    pub(super) fn wanted(&self) -> watch::Receiver<WatchRequest> {
        self.wanted.subscribe()
    }

    pub(super) fn meshed(&self) -> watch::Receiver<bool> {
        self.meshed.subscribe()
    }

    fn notify_meshed(&self, state: &CacheState) {
        let now = state.needs_pods();
        self.meshed.send_if_modified(|told| std::mem::replace(told, now) != now);
    }

    /// Applies `change` to the state, unless `session` has ended.
    pub(super) fn with<T>(&self, session: u64, change: impl FnOnce(&mut CacheState) -> T) -> Option<T> {
        let mut state = self.lock();
        if state.session != session {
            return None;
        }
        let result = change(&mut state);
        let fetch = state.references.is_waiting();
        self.notify_meshed(&state);
        drop(state);
        if fetch {
            self.fetch.notify_one();
        }
        self.changed.notify_all();
        Some(result)
    }

    /// Begins a session with an empty cache.
    pub(super) fn begin(&self) -> WatchRequest {
        let mut state = self.lock();
        let now = *self.wanted.borrow();
        // Rounds only grow, so session numbers are unique.
        let wanted = WatchRequest { session: now.round + 1, round: now.round + 1, ..now };
        state.forget();
        self.notify_meshed(&state);
        state.session = wanted.session;
        drop(state);
        self.wanted.send_replace(wanted);
        wanted
    }

    /// Ends a session, and with it the watches.
    pub(super) fn end(&self, session: u64) {
        let mut state = self.lock();
        if state.session == session && session != 0 {
            state.forget();
            self.notify_meshed(&state);
            drop(state);
            // Another session may have begun in the meantime.
            self.wanted.send_if_modified(|wanted| {
                let same = wanted.session == session;
                wanted.session = if same { 0 } else { wanted.session };
                same
            });
        }
    }

    /// The current session; 0 if there is none.
    pub(super) fn session(&self) -> u64 {
        self.lock().session
    }

    /// Signals that the API server is reachable again, which ends all retry delays.
    pub(super) fn notify_recovered(&self) {
        self.wanted.send_modify(|wanted| wanted.recoveries += 1);
    }

    /// Starts a round in which every kind is verified against the API server or relisted. Returns the round to wait
    /// for.
    pub(super) fn list_again(&self) -> u64 {
        self.wanted.send_modify(|wanted| wanted.round += 1);
        self.wanted.borrow().round
    }

    pub(super) fn wake(&self) {
        self.lock().woken = true;
        self.changed.notify_all();
    }

    /// Waits until every collection has been read completely in `round` or later, or has a lasting denial. On timeout,
    /// returns the read errors that have lasted longer than `grace_period`, or `Ok(false)` if there are none.
    pub(super) fn wait_complete(&self, round: u64, within: Duration, grace_period: Duration) -> Result<bool, String> {
        let deadline = Instant::now() + within;
        let mut state = self.lock();
        loop {
            let mut needed = self.collections.iter().filter(|it| state.needs_pods() || !is_meshed(it.kind));
            if needed.all(|it| state.round(it) >= round || state.has_lasting_denial(it))
                && state.references.is_complete()
            {
                state.view.complete();
                return Ok(true);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return state.read_errors(grace_period).map_or(Ok(false), Err);
            }
            self.changed.wait_for(&mut state, left);
        }
    }

    /// The version of an object that was read last.
    pub(super) fn version(&self, object: &ObjectRef) -> Option<Box<str>> {
        self.lock().entries.get(object).map(|entry| entry.version.clone())
    }

    /// Waits until the cache has the object in version `there` or later. If `there` is `None`, waits until the object
    /// is gone or no longer in version `before`. Then waits up to [`HOLD`] for the objects that it references.
    pub(super) fn wait_object(
        &self,
        object: &ObjectRef,
        there: Option<&str>,
        before: Option<&str>,
        within: Duration,
    ) -> bool {
        let (mut state, begun) = (self.lock(), Instant::now());
        loop {
            let known = state.shows(object, there, before);
            if known && (state.references.is_complete() || begun.elapsed() >= HOLD) {
                return true;
            }
            let left = within.saturating_sub(begun.elapsed());
            if left.is_zero() {
                return known;
            }
            self.changed.wait_for(&mut state, left.min(HOLD));
        }
    }

    /// Resets the watermarks, which record how far each kind is read from now on.
    pub(super) fn reset_watermarks(&self) {
        self.lock().watermarks = Watermarks::default();
    }

    /// The serialized watermarks, for [`Cache::wait_watermarks`] in another process.
    pub(super) fn watermarks(&self) -> String {
        self.lock().watermarks.to_string()
    }

    /// Waits until this cache has reached another process's watermarks.
    pub(super) fn wait_watermarks(&self, theirs: &str, within: Duration) -> bool {
        !self.changed.wait_while_for(&mut self.lock(), |state| state.watermarks.is_behind(theirs), within).timed_out()
    }

    /// The read errors that have lasted longer than `grace_period`.
    pub(super) fn read_errors(&self, grace_period: Duration) -> Option<String> {
        self.lock().read_errors(grace_period)
    }

    /// Waits for changes. Returns `false` on timeout or when woken.
    pub(super) fn wait_changes(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut state = self.lock();
        loop {
            if std::mem::take(&mut state.woken) {
                return false;
            }
            if state.has_pending() && !state.holds_back() {
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            self.changed.wait_for(&mut state, left);
        }
    }

    /// Whether another change arrives within `quiet`.
    pub(super) fn grows_within(&self, quiet: Duration) -> bool {
        let mut state = self.lock();
        let before = state.moves;
        !self.changed.wait_while_for(&mut state, |state| state.moves == before, quiet).timed_out()
    }

    /// Takes the changes since the last call. Empty if `session` has ended.
    pub(super) fn take(&self, session: u64) -> Batch {
        let mut state = self.lock();
        if state.session == session { state.take() } else { Batch::default() }
    }
}

impl CacheState {
    fn forget(&mut self) {
        self.session = 0;
        self.progress.clear();
        self.denied.clear();
        self.unread.clear();
        self.entries = HashMap::new();
        self.counts.clear();
        self.changes.clear();
        self.keys.clear();
        self.findings.clear();
        self.refused.clear();
        self.refusals.clear();
        self.stale = true;
        self.references = References::default();
        self.meshing.clear();
        self.held_since = None;
        self.taken = false;
        self.watermarks = Watermarks::default();
        self.view.clear();
    }

    /// Whether to delay changes until the objects that they reference are fetched. Otherwise they would briefly get
    /// false findings.
    fn holds_back(&mut self) -> bool {
        if self.references.is_complete() {
            self.held_since = None;
            return false;
        }
        self.held_since.get_or_insert_with(Instant::now).elapsed() < HOLD
    }

    fn shows(&self, object: &ObjectRef, there: Option<&str>, before: Option<&str>) -> bool {
        let known = self.entries.get(object).map(|entry| &*entry.version);
        match (there, known) {
            (Some(there), Some(known)) => !is_older(known, there),
            (Some(_), None) => TARGETS.contains(&object.kind) && !self.references.has(object),
            (None, known) => known.is_none() || known != before,
        }
    }

    /// Whether this version of the object is cached.
    pub(super) fn is_known(&self, object: &ObjectRef, version: &str) -> bool {
        self.entries.get(object).is_some_and(|entry| *entry.version == *version)
    }

    /// Whether a translated field differs from the cached version. If not, only the new version number is recorded.
    pub(super) fn differs(&mut self, object: &ObjectRef, version: &str, digest: [u8; 32]) -> bool {
        let Some(entry) = self.entries.get_mut(object) else { return true };
        let other = entry.digest != digest;
        // Otherwise `put` records the version.
        if !other {
            entry.version = version.into();
        }
        other
    }

    /// Stores the result of translating an object.
    pub(super) fn put(&mut self, object: &ObjectRef, version: &str, digest: [u8; 32], read: Translated) {
        self.moves += 1;
        let Translated { name, object: made, key, findings, refusal, .. } = read;
        let before = self.entries.get(object);
        let had_key = before.is_some_and(|entry| entry.has_key);
        let was_handed_out = before.is_some_and(|entry| entry.handed_out);
        let was_refused = before.is_some_and(|entry| entry.refused);
        // A rejected object leaves its last valid version in place.
        let refused = name.is_some() && made.is_none();
        let has_key = key.is_some() || refused && had_key;
        let handed_out = made.is_some() || refused && was_handed_out;
        self.note(object, findings);
        match refused && !handed_out {
            true => self.refused.insert(object.clone()),
            false => self.refused.remove(object),
        };
        if !refused {
            self.references.refer(object, made.as_ref());
            match made.as_ref().is_some_and(|made| made.concerns_pods(self.mesh)) {
                true => self.meshing.insert(object.clone()),
                false => self.meshing.remove(object),
            };
            if made.is_some() || was_handed_out {
                note_change(&mut self.changes, self.taken, object, made.map(Box::new));
            }
            if key.is_some() || had_key {
                note_change(&mut self.keys, self.taken, object, key);
            }
        }
        if refused && !handed_out && object.kind == ObjectKind::Gateway {
            // The version that an earlier leader has published still needs the current CAs and revocation lists.
            self.references.refer(object, refusal.as_ref().and_then(|refusal| refusal.draft.as_deref()));
        }
        if refused || was_refused {
            note_change(&mut self.refusals, self.taken, object, refusal);
        }
        let entry = CachedObject { version: version.into(), digest, handed_out, has_key, refused };
        if self.entries.insert(object.clone(), entry).is_none() {
            *self.counts.entry(object.kind).or_default() += 1;
        }
    }

    /// Whether the object's latest version was rejected.
    pub(super) fn is_refused(&self, object: &ObjectRef) -> bool {
        self.entries.get(object).is_some_and(|entry| entry.refused)
    }

    /// Whether some version of the object is in use.
    pub(super) fn is_handed_out(&self, object: &ObjectRef) -> bool {
        self.entries.get(object).is_some_and(|entry| entry.handed_out)
    }

    fn note(&mut self, object: &ObjectRef, findings: Vec<Finding>) {
        if self.findings.get(object).map_or(&[][..], Vec::as_slice) == findings {
            return;
        }
        self.stale = true;
        match findings.is_empty() {
            true => self.findings.remove(object),
            false => self.findings.insert(object.clone(), findings),
        };
    }

    /// Removes a deleted object.
    pub(super) fn remove(&mut self, object: &ObjectRef) {
        self.view.put(object, None);
        self.note(object, Vec::new());
        self.refused.remove(object);
        let Some(entry) = self.entries.remove(object) else { return };
        self.counts.entry(object.kind).and_modify(|count| *count -= 1);
        self.moves += 1;
        self.references.refer(object, None);
        self.meshing.remove(object);
        if entry.handed_out {
            note_change(&mut self.changes, self.taken, object, None);
        }
        if entry.has_key {
            note_change(&mut self.keys, self.taken, object, None);
        }
        if entry.refused {
            note_change(&mut self.refusals, self.taken, object, None);
        }
    }

    /// Updates the object in the writers' view.
    pub(super) fn show(&mut self, object: &ObjectRef, seen: Option<ObservedObject>) {
        self.view.put(object, seen);
    }
}
