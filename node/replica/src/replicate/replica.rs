//! The single owner of this peer's replicated state. It validates each update, applies it atomically, persists it and
//! announces it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use meshgate_core::replica::{self as rules, OfferRejection, Offered, Outcome, ReplicaAction, ReplicaEvent};
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_core::table::{HeldResource, Table};
use meshgate_identity::NodeName;
use meshgate_wire::{Commit, LeaderVerifier, LeafChange, SignedHeader, Snapshot, verify};
use tokio::sync::{oneshot, watch};

use super::apply::{self, PreparedTable};
use super::delta_log::DeltaLog;
use super::metrics::{Metrics, Reason, gauge};
use super::store::{CrashMarker, LastGoodVersions, ResourceFingerprint, Store};
use super::types::{Applied, KeyEnsurer, Origin};

/// How long an apply waits for private keys.
const KEYS_WAIT: Duration = Duration::from_secs(2);

/// Updates with more changes than this are built on a blocking thread, so that they do not stall the runtime.
const INLINE_CHANGES: usize = 256;

/// The payload that accompanies a snapshot header.
#[derive(Debug)]
pub(super) enum Content {
    /// Changes from a base.
    Delta { base: SnapshotId, changes: Vec<LeafChange> },
    /// A full snapshot.
    Full(Snapshot),
}

/// An update offered to the replica.
#[derive(Debug)]
pub(super) struct Offer {
    pub(super) head: SignedHeader,
    pub(super) content: Content,
    pub(super) origin: Origin,
    pub(super) source: Option<NodeName>,
    pub(super) received: Instant,
    /// Receives the outcome.
    pub(super) reply: Option<oneshot::Sender<Outcome>>,
}

impl From<OfferRejection> for Reason {
    fn from(refusal: OfferRejection) -> Reason {
        match refusal {
            OfferRejection::Mesh => Reason::Mesh,
            OfferRejection::Signature => Reason::Signature,
            OfferRejection::Stale(_) | OfferRejection::Fenced(_) => Reason::Stale,
            OfferRejection::Conflict => Reason::Conflict,
            OfferRejection::Digest => Reason::Digest,
            OfferRejection::Limit => Reason::Limit,
            OfferRejection::Panic => Reason::Panic,
        }
    }
}

/// The working state of an offer while it is validated and applied.
struct PendingApply {
    offer: Offer,
    /// The resulting snapshot. It and `changes` are set by `Replica::resolve`.
    snapshot: Snapshot,
    changes: Vec<LeafChange>,
    base: SnapshotId,
    /// The state of `base`, unless that is the empty one.
    before: Option<Arc<Applied>>,
    marked: bool,
    /// Details of a rejection, for the log.
    why: Option<String>,
}

/// The channels through which the replica publishes its state to the rest of the process.
#[derive(Debug)]
pub(super) struct StateChannels {
    pub(super) table: Arc<ArcSwap<Table>>,
    pub(super) applied: watch::Sender<Option<Arc<Applied>>>,
    pub(super) fence: watch::Sender<u64>,
}

impl StateChannels {
    /// Creates the channels, with an empty table.
    pub(super) fn new(empty: Table, fence: u64) -> StateChannels {
        let table = Arc::new(ArcSwap::from_pointee(empty));
        StateChannels { table, applied: watch::Sender::new(None), fence: watch::Sender::new(fence) }
    }
}

/// The replicated state, and the dependencies needed to update it.
pub(super) struct Replica {
    pub(super) rules: rules::Replica,
    pub(super) mesh_id: String,
    pub(super) verifier: Arc<dyn LeaderVerifier>,
    pub(super) ensurer: Arc<dyn KeyEnsurer>,
    pub(super) store: Store,
    pub(super) marker: CrashMarker,
    pub(super) quarantine: Arc<BTreeSet<ResourceFingerprint>>,
    pub(super) outlets: StateChannels,
    pub(super) metrics: Metrics,
    pub(super) current: Option<Arc<Applied>>,
    pub(super) held: BTreeMap<Key, HeldResource>,
    /// The last known good version of each held-back resource that has one. It is persisted separately, because the
    /// snapshot has only the newest version.
    pub(super) last_good: LastGoodVersions,
    pub(super) log: Arc<DeltaLog>,
    /// Hashes of private keys that are needed and missing.
    pub(super) missing_keys: Vec<[u8; 32]>,
}

impl Replica {
    /// Applies or rejects an offer. The state machine in `meshgate_core` decides each step, and this performs it.
    pub(super) async fn take(&mut self, offer: Offer) -> Outcome {
        let base = match &offer.content {
            Content::Delta { base, .. } => Some(*base),
            Content::Full(_) => None,
        };
        let head = &offer.head;
        let own_mesh = head.head().mesh_id == self.mesh_id;
        let offered = Offered { own_mesh, id: head.id(), roots: head.roots(), base };
        let base = self.rules.held().id;
        let (snapshot, changes) = (Snapshot::default(), Vec::new());
        let mut work =
            PendingApply { offer, snapshot, changes, base, before: self.current.clone(), marked: false, why: None };
        let mut event = ReplicaEvent::Offered(offered);
        loop {
            event = match self.rules.next(event) {
                ReplicaAction::Verify => ReplicaEvent::Verified(self.verified(&mut work)),
                ReplicaAction::Resolve => self.resolve(&mut work),
                ReplicaAction::Fence(epoch) => {
                    self.store.fence(epoch).await;
                    ReplicaEvent::Fenced
                }
                ReplicaAction::Mark => {
                    self.publish_fence();
                    // The processes of a node share the marker.
                    work.marked = self.store.is_active();
                    if work.marked {
                        self.marker.set(apply::pairs(&work.changes));
                    }
                    ReplicaEvent::Marked
                }
                ReplicaAction::Apply => ReplicaEvent::Applied(self.apply(&mut work).await),
                ReplicaAction::Keep => {
                    self.persist(&mut work);
                    ReplicaEvent::Kept
                }
                ReplicaAction::Done(outcome) => return self.done(work, outcome),
            };
        }
    }

    fn verified(&self, work: &mut PendingApply) -> bool {
        let verified = verify(&work.offer.head, self.verifier.as_ref());
        work.why = verified.as_ref().err().map(ToString::to_string);
        verified.is_ok()
    }

    /// Computes the snapshot that the offer results in.
    fn resolve(&self, work: &mut PendingApply) -> ReplicaEvent {
        let now = self.snapshot();
        (work.snapshot, work.changes) = match &mut work.offer.content {
            Content::Delta { changes, .. } => {
                let next = now.apply(changes);
                // Unless the changes are strictly sorted they may repeat keys, so use the diff instead.
                let sorted = changes.is_sorted_by(|a, b| a.key < b.key);
                let changes = if sorted { std::mem::take(changes) } else { now.diff(&next) };
                (next, changes)
            }
            Content::Full(next) => (next.clone(), now.diff(next)),
        };
        let limits = work.snapshot.check_limits();
        work.why = limits.as_ref().err().map(ToString::to_string);
        ReplicaEvent::Resolved { roots: work.snapshot.roots(), fits: limits.is_ok() }
    }

    /// Publishes the fence. By now it is on disk, unless the disk has failed.
    fn publish_fence(&self) {
        let fence = self.rules.held().fence;
        self.outlets.fence.send_if_modified(|now| std::mem::replace(now, fence) != fence);
    }

    /// Builds the table, fetches its private keys and swaps it in. Returns false if building panicked.
    async fn apply(&mut self, work: &mut PendingApply) -> bool {
        let Some(built) = self.build(work).await else { return false };
        let added = built.table.keys_added_since(&self.outlets.table.load());
        self.ensure_keys(added, work.offer.source.as_ref()).await;
        self.note_held(&work.changes, built.held.into_iter());
        let Offer { head, origin, received, .. } = &work.offer;
        self.publish(head.clone(), work.snapshot.clone(), built.table, *origin, *received);
        true
    }

    /// Logs, persists and announces an applied update.
    fn persist(&mut self, work: &mut PendingApply) {
        let changes = std::mem::take(&mut work.changes);
        let commit = Arc::new(Commit { head: work.offer.head.clone(), base: work.base, changes });
        let before = work.before.as_ref().map(|before| (&before.head, &before.snapshot));
        self.log.push(Arc::clone(&commit), before, work.snapshot.bytes());
        self.store.append(commit, work.snapshot.clone());
        self.announce();
    }

    fn done(&mut self, work: PendingApply, outcome: Outcome) -> Outcome {
        if work.marked {
            self.marker.clear();
        }
        if let Outcome::Refused(refusal) = outcome {
            let reason = Reason::from(refusal);
            self.metrics.rejected(reason);
            let head = work.offer.head.id();
            let why = work.why.as_deref().unwrap_or_default();
            tracing::warn!(%head, reason = reason.name(), why, "update rejected; the configuration is unchanged: {refusal}");
        }
        outcome
    }

    async fn ensure_keys(&mut self, wanted: Vec<[u8; 32]>, source: Option<&NodeName>) {
        if wanted.is_empty() {
            return;
        }
        let asked = tokio::time::timeout(KEYS_WAIT, self.ensurer.ensure(&wanted, source)).await;
        let missing = asked.unwrap_or(wanted);
        self.missing_keys.extend(missing);
    }

    /// Builds the next table.
    async fn build(&self, work: &mut PendingApply) -> Option<PreparedTable> {
        let (table, head) = (self.outlets.table.load_full(), work.offer.head.id());
        if work.changes.len() <= INLINE_CHANGES {
            return apply::make(&table, head, &work.changes, &self.quarantine);
        }
        let (changes, quarantine) = (std::mem::take(&mut work.changes), Arc::clone(&self.quarantine));
        let made = tokio::task::spawn_blocking(move || (apply::make(&table, head, &changes, &quarantine), changes));
        let (built, changes) = made.await.ok()?;
        work.changes = changes;
        built
    }

    /// Updates the held-back resources, and their last known good versions, for the changed keys.
    pub(super) fn note_held(&mut self, changes: &[LeafChange], held: impl Iterator<Item = HeldResource>) {
        let (before, known) = (self.snapshot(), self.last_good.len());
        let gone = changes.iter().filter_map(|change| self.held.remove(&change.key));
        let mut were: BTreeSet<Key> = gone.map(|held| held.key).collect();
        let mut changed = false;
        for held in held {
            tracing::warn!(resource = %held.key, reason = held.reason, "resource held back; its previous version is still served");
            // If it was already held back, the previous snapshot's version was never served.
            if were.insert(held.key.clone())
                && let Some(leaf) = before.get(&held.key)
            {
                self.last_good.insert(held.key.clone(), leaf.value.clone());
                changed = true;
            }
            self.held.insert(held.key.clone(), held);
        }
        self.last_good.retain(|key, _| self.held.contains_key(key));
        if changed || self.last_good.len() != known {
            self.store.set_last_good(self.last_good.clone());
        }
    }

    /// Swaps in the table. Requests see it from here on.
    pub(super) fn publish(
        &mut self,
        head: SignedHeader,
        snapshot: Snapshot,
        table: Table,
        origin: Origin,
        received: Instant,
    ) {
        let table = Arc::new(table);
        let before = self.outlets.table.swap(Arc::clone(&table));
        let applied_at = Instant::now();
        self.release_keys(&before, &table);
        let applied = Arc::new(Applied {
            head,
            snapshot,
            table,
            held: Arc::new(self.held.values().cloned().collect()),
            applied_at,
            took: applied_at.saturating_duration_since(received),
            origin,
        });
        self.metrics.applied(&applied, self.current.is_none());
        self.current = Some(applied);
        self.prune_missing_keys();
    }

    /// Releases the private keys that the table no longer needs, as when a Secret or its grant is removed. This runs
    /// before the next update, which may need such a key again.
    fn release_keys(&self, before: &Table, now: &Table) {
        let released = before.listening().keys_unlike(now.listening());
        if !released.is_empty() {
            self.ensurer.release(&released);
        }
    }

    /// Announces the applied state to followers and the rest of the process.
    pub(super) fn announce(&self) {
        let Some(applied) = &self.current else { return };
        self.outlets.applied.send_replace(Some(Arc::clone(applied)));
    }

    /// Forgets missing keys that nothing needs any more.
    fn prune_missing_keys(&mut self) {
        if let Some(applied) = &self.current
            && !self.missing_keys.is_empty()
        {
            let listening = applied.table.listening();
            let sealing = applied.table.sealing_keys();
            self.missing_keys.retain(|hash| listening.needs_key(hash) || sealing.contains(hash));
            self.missing_keys.sort_unstable();
            self.missing_keys.dedup();
        }
        self.metrics.missing_keys.set(gauge(self.missing_keys.len()));
    }

    /// Records the result of a key check.
    pub(super) fn record_key_check(&mut self, look: KeyCheck) {
        let KeyCheck { asked, missing } = look;
        if !missing.is_empty() {
            meshgate_runtime::warn_throttled!(
                keys = missing.len(),
                "private keys are still missing; check that this peer reaches the reconcilers' replication port"
            );
        }
        // Keep the keys that went missing while the check ran.
        self.missing_keys.retain(|hash| !asked.contains(hash));
        self.missing_keys.extend(missing);
        self.prune_missing_keys();
    }

    fn snapshot(&self) -> Snapshot {
        self.current.as_ref().map_or_else(Snapshot::default, |applied| applied.snapshot.clone())
    }
}

/// The result of a key check: the keys that were checked, and those that are missing.
pub(super) struct KeyCheck {
    asked: BTreeSet<[u8; 32]>,
    missing: Vec<[u8; 32]>,
}

/// Checks that the keys of all certificates in the table are present, and fetches those that are not. A key may have
/// been dropped as unused just before the table that needs it was swapped in.
pub(super) async fn check_keys(ensurer: Arc<dyn KeyEnsurer>, table: Arc<ArcSwap<Table>>, delay: Duration) -> KeyCheck {
    tokio::time::sleep(delay).await;
    let asked: BTreeSet<[u8; 32]> = table.load_full().needed_keys().collect();
    if asked.is_empty() {
        return KeyCheck { asked, missing: Vec::new() };
    }
    let hashes: Vec<[u8; 32]> = asked.iter().copied().collect();
    match tokio::time::timeout(KEYS_WAIT, ensurer.ensure(&hashes, None)).await {
        Ok(missing) => KeyCheck { asked, missing },
        // On timeout, leave the list of missing keys as it is.
        Err(_) => KeyCheck { asked: BTreeSet::new(), missing: Vec::new() },
    }
}
