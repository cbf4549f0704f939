//! What was read of the API server and not yet handed to the session: written by the watches, read
//! by the session, which blocks on it.

mod pending;
mod progress;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_api::{Batch, PrivateKey, Translated};
use meshgate_core::intent::{Finding, Object, ObjectKind, ObjectRef, Refusal};
use parking_lot::{Condvar, Mutex, MutexGuard};
use pending::note_change;
use tokio::sync::{Notify, watch};

use super::kinds::is_meshed;
use super::view::{ObjectsView, Seen, ViewWriter};
use super::watch_request::Wanted;
use super::watermarks::{Noted, is_older};
use crate::references::{References, TARGETS};

/// How long changes wait for Secrets and ConfigMaps that they refer to for the first time.
const HOLD: Duration = Duration::from_secs(1);

/// How far one kind is.
#[derive(Debug, Default)]
struct Progress {
    /// The round in which it was read completely last.
    round: u64,
    /// Why it can't be read, and since when.
    trouble: Option<(String, Instant)>,
    /// It is being listed anew: what is read comes in no order of time.
    listing: bool,
}

/// An object as it was read last.
#[derive(Debug)]
struct Entry {
    version: Box<str>,
    /// Of all that is translated.
    digest: [u8; 32],
    /// An object was handed out.
    handed_out: bool,
    has_key: bool,
    refused: bool,
}

#[derive(Debug)]
pub(super) struct State {
    session: u64,
    kinds: HashMap<ObjectKind, Progress>,
    entries: HashMap<ObjectRef, Entry>,
    changes: BTreeMap<ObjectRef, Option<Object>>,
    keys: BTreeMap<ObjectRef, Option<PrivateKey>>,
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
    /// Refused, and never handed out.
    refused: BTreeSet<ObjectRef>,
    /// Why objects are refused that were not before, or otherwise.
    refusals: BTreeMap<ObjectRef, Option<Refusal>>,
    /// `findings` moved since they were collected.
    stale: bool,
    collected: Arc<Vec<Finding>>,
    pub(super) references: References,
    mesh: bool,
    /// Those because of which pods matter.
    meshing: BTreeSet<ObjectRef>,
    held_since: Option<Instant>,
    woken: bool,
    /// Something was handed out in this session.
    taken: bool,
    /// Counts what was put or removed.
    moves: u64,
    /// See [`Cache::note`].
    pub(super) noted: Noted,
    view: ViewWriter,
}

/// Shared by the watches and the session.
#[derive(Debug)]
pub(super) struct Cache {
    state: Mutex<State>,
    changed: Condvar,
    wanted: watch::Sender<Wanted>,
    /// Pods matter.
    meshed: watch::Sender<bool>,
    /// There is something to get by name.
    pub(super) fetch: Notify,
    kinds: Vec<ObjectKind>,
}

impl Cache {
    /// `mesh`: routes for the mesh are ours.
    pub(super) fn new(kinds: Vec<ObjectKind>, mesh: bool) -> Self {
        let state = State {
            mesh,
            session: 0,
            kinds: HashMap::new(),
            entries: HashMap::new(),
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
            noted: Noted::default(),
            view: ViewWriter::new(),
        };
        let (wanted, changed) = (watch::Sender::new(Wanted::default()), Condvar::new());
        let meshed = watch::Sender::new(false);
        Cache { state: Mutex::new(state), changed, wanted, meshed, fetch: Notify::new(), kinds }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn view(&self) -> ObjectsView {
        self.lock().view.reader()
    }

    pub(super) fn wanted(&self) -> watch::Receiver<Wanted> {
        self.wanted.subscribe()
    }

    pub(super) fn meshed(&self) -> watch::Receiver<bool> {
        self.meshed.subscribe()
    }

    fn tell_meshed(&self, state: &State) {
        let now = !state.meshing.is_empty();
        self.meshed.send_if_modified(|told| std::mem::replace(told, now) != now);
    }

    /// Does something to the state in the name of a session; nothing if it is over.
    pub(super) fn with<T>(&self, session: u64, change: impl FnOnce(&mut State) -> T) -> Option<T> {
        let mut state = self.lock();
        if state.session != session {
            return None;
        }
        let result = change(&mut state);
        let fetch = state.references.is_waiting();
        self.tell_meshed(&state);
        drop(state);
        if fetch {
            self.fetch.notify_one();
        }
        self.changed.notify_all();
        Some(result)
    }

    /// Begins a session with nothing known.
    pub(super) fn begin(&self) -> Wanted {
        let mut state = self.lock();
        let now = *self.wanted.borrow();
        // Rounds only grow, so that no session has another's number.
        let wanted = Wanted { session: now.round + 1, round: now.round + 1, ..now };
        state.forget();
        self.tell_meshed(&state);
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
            self.tell_meshed(&state);
            drop(state);
            // Another may have begun since.
            self.wanted.send_if_modified(|wanted| {
                let same = wanted.session == session;
                wanted.session = if same { 0 } else { wanted.session };
                same
            });
        }
    }

    /// The session for which is read; 0 for none.
    pub(super) fn session(&self) -> u64 {
        self.lock().session
    }

    /// The API server answers again: whatever waits after a failure need wait no longer.
    pub(super) fn answers_again(&self) {
        self.wanted.send_modify(|wanted| wanted.answers += 1);
    }

    /// Has every kind compared with what the API server holds from now on, or listed anew. Returns the round to wait for.
    pub(super) fn list_again(&self) -> u64 {
        self.wanted.send_modify(|wanted| wanted.round += 1);
        self.wanted.borrow().round
    }

    pub(super) fn wake(&self) {
        self.lock().woken = true;
        self.changed.notify_all();
    }

    /// Waits until every kind was read completely in `round` or later. Says why not, where
    /// something has kept it from that for longer than `patience`.
    pub(super) fn wait_complete(&self, round: u64, within: Duration, patience: Duration) -> Result<bool, String> {
        let deadline = Instant::now() + within;
        let mut state = self.lock();
        loop {
            let complete = |kind| state.kinds.get(kind).is_some_and(|progress| progress.round >= round);
            let matters = |kind: &&ObjectKind| !state.meshing.is_empty() || !is_meshed(**kind);
            if self.kinds.iter().filter(matters).all(complete) && state.references.is_complete() {
                state.view.complete();
                return Ok(true);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return state.trouble(patience).map_or(Ok(false), Err);
            }
            self.changed.wait_for(&mut state, left);
        }
    }

    /// The version of an object that was read last.
    pub(super) fn version(&self, object: &ObjectRef) -> Option<Box<str>> {
        self.lock().entries.get(object).map(|entry| entry.version.clone())
    }

    /// Waits until an object is known as the API server held it: in version `there` or a later one; not any
    /// more, or not in the version `before`, where it was gone. Then for what it refers to, for a while.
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

    /// From now on it is noted how far each kind is read.
    pub(super) fn note(&self) {
        self.lock().noted = Noted::default();
    }

    /// How far, for [`Cache::wait_noted`] of another process.
    pub(super) fn noted(&self) -> String {
        self.lock().noted.to_string()
    }

    /// Waits until as much was read here as another process had noted.
    pub(super) fn wait_noted(&self, theirs: &str, within: Duration) -> bool {
        !self.changed.wait_while_for(&mut self.lock(), |state| state.noted.is_behind(theirs), within).timed_out()
    }

    /// Why something can't be read, where that has lasted for longer than `patience`.
    pub(super) fn trouble(&self, patience: Duration) -> Option<String> {
        self.lock().trouble(patience)
    }

    /// Waits for changes: `true`. After the timeout, or when woken: `false`.
    pub(super) fn wait_changes(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut state = self.lock();
        loop {
            if std::mem::take(&mut state.woken) {
                return false;
            }
            if state.has_news() && !state.holds_back() {
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            self.changed.wait_for(&mut state, left);
        }
    }

    /// Does more happen within `quiet`?
    pub(super) fn grows_within(&self, quiet: Duration) -> bool {
        let mut state = self.lock();
        let before = state.moves;
        !self.changed.wait_while_for(&mut state, |state| state.moves == before, quiet).timed_out()
    }

    /// Everything that is new since the last call; nothing for a session that is over.
    pub(super) fn take(&self, session: u64) -> Batch {
        let mut state = self.lock();
        if state.session == session { state.take() } else { Batch::default() }
    }
}

impl State {
    fn forget(&mut self) {
        self.session = 0;
        self.kinds.clear();
        self.entries = HashMap::new();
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
        self.noted = Noted::default();
        self.view.clear();
    }

    /// A change waits until what it refers to is there too, or it would be found at fault for a
    /// moment.
    fn holds_back(&mut self) -> bool {
        if self.references.is_complete() {
            self.held_since = None;
            return false;
        }
        self.held_since.get_or_insert_with(Instant::now).elapsed() < HOLD
    }

    fn trouble(&self, patience: Duration) -> Option<String> {
        let lasting = self.kinds.iter().filter_map(|(kind, progress)| {
            let (trouble, _) = progress.trouble.as_ref().filter(|(_, since)| since.elapsed() >= patience)?;
            Some(format!("{} can't be read: {trouble}", kind.name()))
        });
        let mut lasting: Vec<_> = lasting.collect();
        lasting.sort();
        (!lasting.is_empty()).then(|| lasting.join("; "))
    }

    fn shows(&self, object: &ObjectRef, there: Option<&str>, before: Option<&str>) -> bool {
        let known = self.entries.get(object).map(|entry| &*entry.version);
        match (there, known) {
            (Some(there), Some(known)) => !is_older(known, there),
            (Some(_), None) => TARGETS.contains(&object.kind) && !self.references.has(object),
            (None, known) => known.is_none() || known != before,
        }
    }

    /// Is the object known in this version?
    pub(super) fn is_known(&self, object: &ObjectRef, version: &str) -> bool {
        self.entries.get(object).is_some_and(|entry| *entry.version == *version)
    }

    /// A version of an object was read. True if something that is translated differs from before.
    pub(super) fn is_other(&mut self, object: &ObjectRef, version: &str, digest: [u8; 32]) -> bool {
        let Some(entry) = self.entries.get_mut(object) else { return true };
        let other = entry.digest != digest;
        // Else it is known once it was put.
        if !other {
            entry.version = version.into();
        }
        other
    }

    /// What became of an object that was read.
    pub(super) fn put(&mut self, object: &ObjectRef, version: &str, digest: [u8; 32], read: Translated) {
        self.moves += 1;
        let Translated { name, object: made, key, findings, refusal } = read;
        let before = self.entries.get(object);
        let had_key = before.is_some_and(|entry| entry.has_key);
        let was_handed_out = before.is_some_and(|entry| entry.handed_out);
        let was_refused = before.is_some_and(|entry| entry.refused);
        // A refused object leaves in place what was made of its last good version.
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
                note_change(&mut self.changes, self.taken, object, made);
            }
            if key.is_some() || had_key {
                note_change(&mut self.keys, self.taken, object, key);
            }
        }
        if refused || was_refused {
            note_change(&mut self.refusals, self.taken, object, refusal);
        }
        let entry = Entry { version: version.into(), digest, handed_out, has_key, refused };
        self.entries.insert(object.clone(), entry);
    }

    /// Was its last version refused?
    pub(super) fn is_refused(&self, object: &ObjectRef) -> bool {
        self.entries.get(object).is_some_and(|entry| entry.refused)
    }

    /// Is some version of the object in use?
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

    /// An object is gone.
    pub(super) fn remove(&mut self, object: &ObjectRef) {
        self.view.put(object, None);
        self.note(object, Vec::new());
        self.refused.remove(object);
        let Some(entry) = self.entries.remove(object) else { return };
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

    /// What writers see of an object.
    pub(super) fn show(&mut self, object: &ObjectRef, seen: Option<Seen>) {
        self.view.put(object, seen);
    }

    /// A kind was listed to its end: what was not in the list is gone.
    pub(super) fn listed(&mut self, kind: ObjectKind, round: u64, listed: &BTreeSet<ObjectRef>) {
        let unlisted = |object: &&ObjectRef| object.kind == kind && !listed.contains(*object);
        let gone: Vec<ObjectRef> = self.entries.keys().filter(unlisted).cloned().collect();
        for object in gone {
            self.remove(&object);
        }
        self.kinds.insert(kind, Progress { round, ..Progress::default() });
    }

    /// A kind whose objects are got by name was listed: those that are known are looked at again.
    pub(super) fn listed_names(&mut self, kind: ObjectKind, round: u64, listed: &BTreeSet<ObjectRef>) {
        let unlisted = |object: &&ObjectRef| object.kind == kind && !listed.contains(*object);
        let gone: Vec<ObjectRef> = self.entries.keys().filter(unlisted).cloned().collect();
        for object in gone {
            self.references.lose(&object);
        }
        self.kinds.insert(kind, Progress { round, ..Progress::default() });
    }

    /// A kind can't be read; or again it can.
    pub(super) fn set_trouble(&mut self, kind: ObjectKind, trouble: Option<String>) {
        let progress = self.kinds.entry(kind).or_default();
        progress.trouble = trouble.map(|trouble| {
            let since = progress.trouble.as_ref().map_or_else(Instant::now, |(_, since)| *since);
            (trouble, since)
        });
    }

    /// How many objects of a kind are known.
    pub(super) fn count(&self, kind: ObjectKind) -> usize {
        self.entries.keys().filter(|object| object.kind == kind).count()
    }
}
