//! Leader election: terms and epochs, and the file-based election of directory mode.
//!
//! Every term opens a new epoch. The Kubernetes election in [`crate::kubernetes::lease`] shares the term handling.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use meshgate_core::replica::{DIRECTORY_TIMES, Election as Rules, LeaseAction, LeaseRecord, LeaseTimes, next_epoch};
use meshgate_identity::{InstanceId, NodeName};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use tokio::sync::watch;
use tracing::{info, warn};

use super::lease_file::LeaseFile;
use crate::older_versions::rollback::Marker;

/// The marker that the session sets and the election stores. It keeps [`Term`] unwind safe, as it was released.
type SharedMarker = Arc<AssertUnwindSafe<parking_lot::Mutex<Marker>>>;

/// One period of leadership, from acquiring the lease to losing it.
#[derive(Clone, Debug)]
pub struct Term {
    /// The epoch that this term opened; no other term of the mesh has it.
    pub epoch: u64,
    /// Start of the term, as Unix time in milliseconds. For display only.
    pub since_ms: u64,
    deadline: Arc<SharedDeadline>,
    marker: SharedMarker,
}

impl Term {
    /// Whether the term is still valid. Check this right before acting as leader, so that a process that was paused
    /// past its deadline notices before it does harm.
    pub fn holds(&self) -> bool {
        Instant::now() < self.deadline.get()
    }

    /// A term that is valid for `duration` without a lease, for tests and offline tools.
    pub fn fixed(epoch: u64, duration: Duration) -> Self {
        let deadline = Arc::new(SharedDeadline::new());
        deadline.set(Instant::now() + duration);
        Term { epoch, since_ms: now_ms(), deadline, marker: Arc::default() }
    }

    /// Sets what later leaders must know. The election stores that with its next renewal.
    pub(crate) fn set_marker(&self, marker: Marker) {
        *self.marker.lock() = marker;
    }
}

/// An instant that one task updates while others read it.
#[derive(Debug)]
struct SharedDeadline {
    base: Instant,
    after_us: AtomicU64,
}

impl SharedDeadline {
    fn new() -> Self {
        SharedDeadline { base: Instant::now(), after_us: AtomicU64::new(0) }
    }

    fn get(&self) -> Instant {
        self.base + Duration::from_micros(self.after_us.load(Ordering::Acquire))
    }

    fn set(&self, to: Instant) {
        let after = u64::try_from(to.saturating_duration_since(self.base).as_micros()).unwrap_or(u64::MAX);
        self.after_us.store(after, Ordering::Release);
    }

    /// Moves the deadline into the past.
    fn end(&self) {
        self.after_us.store(0, Ordering::Release);
    }
}

/// A candidate's configuration.
#[derive(Debug)]
pub struct FileCandidate {
    /// The run folder, which holds the lease and epoch files.
    pub run: PathBuf,
    /// This node.
    pub node: NodeName,
    /// This process.
    pub instance: InstanceId,
    /// Epochs learned from the mesh.
    pub epochs: KnownEpochs,
}

/// Epochs of earlier terms that a candidate knows of, in addition to the stored epoch.
pub struct KnownEpochs {
    /// The highest epoch in leader-signed heads, on disk or from peers.
    pub seen: watch::Receiver<u64>,
    /// The highest epoch that peers announce. Called just before a term begins.
    pub announced: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl KnownEpochs {
    /// For a candidate that has no peers.
    pub fn alone(seen: u64) -> Self {
        KnownEpochs { seen: watch::channel(seen).1, announced: Box::new(|| 0) }
    }
}

impl fmt::Debug for KnownEpochs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownEpochs").field("seen", &*self.seen.borrow()).finish_non_exhaustive()
    }
}

/// Runs until the process drains; then releases the lease, so that the next leader need not wait.
///
/// `terms` holds the current term while this process is the leader. This future is its only writer.
///
/// # Errors
/// The run folder is unusable.
pub async fn run(candidate: FileCandidate, terms: watch::Sender<Option<Term>>, drain: Drain) -> anyhow::Result<()> {
    let mut election = FileElection {
        file: LeaseFile::open(&candidate.run)?,
        tenure: ElectionState::new(
            &candidate.node.0,
            &candidate.instance.to_string(),
            DIRECTORY_TIMES,
            candidate.epochs,
        ),
        failures: LogThrottle::new(),
    };
    loop {
        // File operations block (the lock, the epoch's fsync), so they leave the runtime.
        let leading_before = terms.borrow().clone();
        let (back, term) = tokio::task::spawn_blocking(move || {
            let term = election.step(leading_before);
            (election, term)
        })
        .await
        .context("the election task ended")?;
        election = back;
        publish(&terms, term, &drain);
        tokio::select! {
            () = tokio::time::sleep(DIRECTORY_TIMES.retry) => {}
            () = drain.reached(Phase::Draining) => break,
        }
    }
    terms.send_replace(None);
    tokio::task::spawn_blocking(move || election.release()).await.context("the election task ended")
}

/// Announces the start or end of a term. An end is expected only during a drain.
pub(super) fn publish(terms: &watch::Sender<Option<Term>>, term: Option<Term>, drain: &Drain) {
    terms.send_if_modified(|now| {
        let changed = now.as_ref().map(|term| term.epoch) != term.as_ref().map(|term| term.epoch);
        if changed {
            match &term {
                Some(term) => info!(epoch = term.epoch, "this peer is now the leader"),
                None if drain.phase() == Phase::Serving => warn!("this peer is no longer the leader"),
                None => info!("this peer is no longer the leader"),
            }
            *now = term;
        }
        changed
    });
}

/// The election rules, plus the deadline shared by all clones of the current [`Term`].
pub(super) struct ElectionState {
    pub(super) rules: Rules,
    deadline: Arc<SharedDeadline>,
    marker: SharedMarker,
    epochs: KnownEpochs,
}

impl ElectionState {
    pub(super) fn new(node: &str, instance: &str, times: LeaseTimes, epochs: KnownEpochs) -> Self {
        let (rules, deadline) = (Rules::new(node, instance, times), Arc::new(SharedDeadline::new()));
        ElectionState { rules, deadline, marker: Arc::default(), epochs }
    }

    /// The marker that the stored epoch must have to exclude [older versions](crate::older_versions::rollback).
    pub(super) fn needs_marker(&self) -> Marker {
        *self.marker.lock()
    }

    /// Lets the next term start with the marker as it is stored, until its session has read the source.
    pub(super) fn inherit_marker(&mut self, marker: Marker) {
        self.marker = Arc::new(AssertUnwindSafe(parking_lot::Mutex::new(marker)));
    }

    /// Decides whether to take, renew or leave the lease `current`. `stored` is the highest stored epoch read so far.
    pub(super) fn decide(&mut self, started: Instant, current: Option<LeaseRecord>, stored: u64) -> LeaseAction {
        let seen = *self.epochs.seen.borrow();
        self.rules.decide(started, current, stored.max(seen))
    }

    /// The epoch for a new term, given the highest stored epoch.
    pub(super) fn next_epoch(&self, stored: u64) -> u64 {
        next_epoch(stored, *self.epochs.seen.borrow(), (self.epochs.announced)())
    }

    /// Ends the current term, including all its clones.
    pub(super) fn end(&self) {
        self.deadline.end();
    }

    /// Begins a term. Call this once the epoch is stored.
    pub(super) fn open(&mut self, epoch: u64) {
        self.rules.opened(epoch);
        self.deadline = Arc::new(SharedDeadline::new());
    }

    /// The term, if this process is the leader after an attempt that began at `started`.
    pub(super) fn term(&self, started: Instant, current: Option<Term>) -> Option<Term> {
        let Some((epoch, deadline)) = self.rules.term(started).zip(self.rules.deadline()) else {
            self.deadline.end();
            return None;
        };
        self.deadline.set(deadline);
        let since_ms = current.filter(|term| term.epoch == epoch).map_or_else(now_ms, |term| term.since_ms);
        let marker = Arc::clone(&self.marker);
        Some(Term { epoch, since_ms, deadline: Arc::clone(&self.deadline), marker })
    }
}

struct FileElection {
    file: LeaseFile,
    tenure: ElectionState,
    failures: LogThrottle,
}

impl FileElection {
    /// Tries once to renew or acquire the lease. Returns the term if this process is now the leader.
    fn step(&mut self, current: Option<Term>) -> Option<Term> {
        match self.attempt(current.clone()) {
            Ok(term) => term,
            Err(error) => {
                if let Some(suppressed) = self.failures.allow() {
                    warn!(suppressed, "lease not renewed: {error:#}");
                }
                current.filter(Term::holds)
            }
        }
    }

    fn attempt(&mut self, current: Option<Term>) -> anyhow::Result<Option<Term>> {
        let started = Instant::now();
        // Only a process that has something to write may overtake another.
        let lease = self.file.lease().context("cannot read the lease")?;
        if self.tenure.decide(started, lease, self.file.marked_epoch()?.0) != LeaseAction::Leave {
            self.write(started)?;
        }
        Ok(self.tenure.term(started, current))
    }

    /// Decides again as the only writer, and writes the result.
    fn write(&mut self, started: Instant) -> anyhow::Result<()> {
        let locked = self.file.overtake().context("cannot lock the lease")?;
        let lease = locked.lease().context("cannot read the lease")?;
        let (stored, marked) = self.file.marked_epoch()?;
        match self.tenure.decide(started, lease, stored) {
            LeaseAction::Leave => {}
            LeaseAction::Renew(record) => {
                locked.put_lease(&record).context("cannot write the lease")?;
                self.tenure.rules.written(started, record);
                let needs_marker = self.tenure.needs_marker();
                // A failure must not cost the term. The next renewal tries again.
                if let Some(epoch) = self.tenure.rules.term(started).filter(|_| marked != needs_marker)
                    && let Err(error) = locked.put_marked_epoch(epoch.max(stored), needs_marker)
                    && let Some(suppressed) = self.failures.allow()
                {
                    warn!(suppressed, "cannot record whether older versions may lead: {error}");
                }
            }
            LeaseAction::Take(record) => {
                let epoch = self.tenure.next_epoch(stored);
                self.tenure.end();
                locked.put_lease(&record).context("cannot write the lease")?;
                self.tenure.rules.written(started, record);
                // The epoch must be durable before it is announced.
                locked.put_marked_epoch(epoch, marked).context("cannot store the epoch")?;
                self.tenure.inherit_marker(marked);
                self.tenure.open(epoch);
            }
        }
        Ok(())
    }

    fn release(mut self) {
        self.tenure.end();
        let released = self.file.overtake().and_then(|locked| {
            let lease = locked.lease()?;
            self.tenure.rules.release(lease).map_or(Ok(()), |record| locked.put_lease(&record))
        });
        if let Err(error) = released {
            warn!("lease not released; the next leader must wait for it to expire: {error}");
        }
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(run: &std::path::Path, node: &str, instance: u64, seen: u64) -> FileCandidate {
        FileCandidate {
            run: run.to_owned(),
            node: node.into(),
            instance: InstanceId(instance),
            epochs: KnownEpochs::alone(seen),
        }
    }

    async fn leads(terms: &mut watch::Receiver<Option<Term>>) -> Term {
        let wait = terms.wait_for(Option::is_some);
        tokio::time::timeout(Duration::from_secs(5), wait).await.unwrap().unwrap().clone().unwrap()
    }

    #[tokio::test]
    async fn a_drained_leader_hands_over_at_once_and_epochs_grow_past_what_was_seen() {
        let folder = tempfile::tempdir().unwrap();
        let (first_control, first_drain) = meshgate_runtime::drain::channel();
        let (first_sender, mut first) = watch::channel(None);
        let one = tokio::spawn(run(candidate(folder.path(), "a", 1, 41), first_sender, first_drain));
        let epoch = leads(&mut first).await.epoch;
        assert!(epoch > 41, "above what peers have seen");

        let (second_control, second_drain) = meshgate_runtime::drain::channel();
        let (second_sender, mut second) = watch::channel(None);
        let two = tokio::spawn(run(candidate(folder.path(), "b", 2, 0), second_sender, second_drain));
        first_control.advance(Phase::Draining);
        one.await.unwrap().unwrap();
        let started = Instant::now();
        assert_eq!(leads(&mut second).await.epoch, epoch + 1, "above what the mesh has stored");
        assert!(started.elapsed() < DIRECTORY_TIMES.lease, "released, not expired");
        second_control.advance(Phase::Draining);
        two.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_paused_writer_does_not_stop_the_election() {
        let folder = tempfile::tempdir().unwrap();
        let paused = LeaseFile::open(folder.path()).unwrap();
        let locked = paused.overtake().unwrap();
        locked.put_epoch(5).unwrap();
        let (control, drain) = meshgate_runtime::drain::channel();
        let (sender, mut terms) = watch::channel(None);
        let election = tokio::spawn(run(candidate(folder.path(), "a", 1, 0), sender, drain));
        assert_eq!(leads(&mut terms).await.epoch, 6);
        control.advance(Phase::Draining);
        election.await.unwrap().unwrap();
    }

    #[test]
    fn a_term_ends_by_itself() {
        let term = Term::fixed(1, Duration::ZERO);
        assert!(!term.holds());
        assert!(Term::fixed(1, Duration::from_secs(60)).holds());
    }
}
