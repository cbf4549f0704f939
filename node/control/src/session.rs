//! The leader's main loop for one term: reads the whole source, compiles and commits it, then follows its changes.

mod closed_routes;
mod first_read;
mod replica_progress;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use meshgate_api::manifests::Batch;
use meshgate_core::compile::{AmbientMode, Compilation, Compiler};
use meshgate_core::object::{Finding, ObjectChange, ObjectKind, ObjectRef};
use meshgate_core::replica::{CommitPace, first_rev};
use meshgate_core::snapshot::{Key, Kind, SnapshotId, feature};
use meshgate_runtime::drain::{Drain, Phase};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tracing::info;

use self::closed_routes::ClosedRoutes;
use self::first_read::{LastReadError, first};
use self::replica_progress::ReplicaProgress;
use self::waits::{CATCH_UP, catch_up, wait_for_inputs};
use super::elect::Term;
use super::private_keys::PrivateKeys;
use super::publish::{PendingChange, Publisher, Resources};
use super::source::ObjectSource;
use super::{LeaderState, ReadNow, Reading, ReconcileConfig, ready_since};
use crate::allocations::{held_allocations, merge_allocations, was_for_older_peers};
use crate::claims::{Inbox, Ledger, Progress};
use crate::fault_log::log_findings;
use crate::key_sets::{KeySetChanges, KeySetPublisher};
use crate::last_good::LastGood;
use crate::node_sets::NodeSets;
use crate::older_versions::rollback::{Marker, NewRestrictions};
use crate::query::{Query, QueryPacer, QueryView};
use crate::sleep_board::SleepBoard;
use crate::status_store::{PassResult, StatusStore};
use crate::trust::TrustInputs;

/// Pause after an error.
pub(super) const AFTER_FAULT: Duration = Duration::from_millis(200);

/// How long to wait for changes before checking for requests, the end of the term and a drain.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Interval of full reads, which retry an unreadable source and pick up changes that inotify missed.
const RESCAN_INTERVAL: Duration = Duration::from_secs(5);

/// How long a new leader may take to discover the other peers.
pub(crate) const DISCOVERY_TIME: Duration = Duration::from_secs(10);

/// Leads until the term ends or the process drains.
///
/// # Errors
/// The source cannot be opened or signing fails. No partial state was published.
pub(super) fn lead(config: &ReconcileConfig, term: &Term, desk: &mut LeaderState, drain: &Drain) -> anyhow::Result<()> {
    let signer = (config.signer)(term.epoch).context("cannot create the leader's signing key")?;
    desk.store.begin(term.epoch, term.since_ms);
    let mut source = config.source.open_for_term()?;
    *desk.waker.lock() = Some(source.wake());
    catch_up(config, term, CATCH_UP);
    let mut trouble = LastReadError::default();
    let Some(mut batch) = first(config, term, &desk.store, source.as_mut(), &mut trouble, drain) else {
        source.leave(Batch::default());
        return Ok(());
    };
    wait_for_inputs(config, term, source.as_ref(), &batch);
    let held = config.replica.held();
    let rev = first_rev(held.0, config.replica.newest(), desk.last_rev);
    let allocations = merge_allocations(held_allocations(&held.1), source.allocations());
    let mut compiler = Compiler::new(config.settings.clone(), allocations);
    compiler.set_cluster_domain(config.source.cluster_domain());
    let enrolled = held.1.iter().filter(|(key, _)| key.kind == Kind::NamespaceMesh);
    compiler.resume_enrollment(enrolled.map(|(key, _)| Arc::clone(&key.name)).chain(source.enrolled()));
    let kept = LastGood::from_first_read(&mut batch, &held.1);
    desk.claims.begin(term.epoch);
    desk.sleep.begin();
    let claims = (config.settings.ambient != AmbientMode::Disabled).then(|| Ledger::resume(&batch.changes, &held.1));
    let older_until = was_for_older_peers(&held.1).then(|| Instant::now() + DISCOVERY_TIME);
    let key_sets = KeySetPublisher::new(&desk.key_sets, term.epoch, &held.1);
    let node_sets = NodeSets::resume(config, desk.key_source.clone(), &held.1);
    let publisher = Publisher::new(&config.mesh_id, signer.as_ref(), SnapshotId { epoch: term.epoch, rev }, held);
    let mut session = LeaderSession {
        config,
        term,
        store: &desk.store,
        publisher: publisher.for_peers_of(config.replica.as_ref()),
        pace: &desk.pace,
        compiler,
        private_keys: PrivateKeys::default(),
        node_sets,
        key_sets,
        restrictions: NewRestrictions::default(),
        trust: &desk.trust,
        inbox: &desk.claims,
        sleep: &desk.sleep,
        claims,
        first: true,
        last_good: kept,
        closed_routes: ClosedRoutes::default(),
        older_until,
        older_because: None,
        pending: Resources::new(),
        last_rev: &mut desk.last_rev,
        trouble,
    };
    let published = session.pass(source.as_ref(), batch, Instant::now());
    // A failure to publish is recorded in the status store and retried with every read.
    let published = published.or_else(|error| if term.holds() { Ok(()) } else { Err(error) });
    let ended = published.and_then(|()| session.follow(source.as_mut(), &mut desk.waiting, &mut desk.queries, drain));
    source.leave(session.read());
    ended
}

struct LeaderSession<'a> {
    config: &'a ReconcileConfig,
    term: &'a Term,
    store: &'a StatusStore,
    publisher: Publisher<'a>,
    pace: &'a Mutex<CommitPace>,
    compiler: Compiler,
    private_keys: PrivateKeys,
    node_sets: NodeSets<'a>,
    key_sets: KeySetPublisher<'a>,
    restrictions: NewRestrictions,
    trust: &'a TrustInputs,
    inbox: &'a Inbox,
    sleep: &'a SleepBoard,
    /// `None` without the ambient mesh.
    claims: Option<Ledger>,
    first: bool,
    last_good: LastGood,
    closed_routes: ClosedRoutes,
    /// Until this instant, there may be older peers that gossip has not reported yet.
    older_until: Option<Instant>,
    /// The result of [`LeaderSession::older_peers`] that was last logged.
    older_because: Option<&'static str>,
    /// Compiled resources that are not yet published because publishing failed.
    pending: Resources,
    last_rev: &'a mut u64,
    trouble: LastReadError,
}

impl LeaderSession<'_> {
    fn follow(
        &mut self,
        source: &mut dyn ObjectSource,
        requests: &mut mpsc::Receiver<ReadNow>,
        queries: &mut mpsc::Receiver<Query>,
        drain: &Drain,
    ) -> anyhow::Result<()> {
        let mut pacer = QueryPacer::default();
        let mut read_last = Instant::now();
        let mut replica = ReplicaProgress::new(self.publisher.head(), Instant::now());
        // After a CA rotation the term continues in a new session, whose first head is signed under the new CA.
        while self.term.holds() && drain.phase() < Phase::Draining && !self.publisher.outdated() {
            let reason_not_served = |object: &ObjectRef| self.reading(Some(object)).not_served;
            pacer.run_next(queries, &QueryView { compiler: &self.compiler, reason_not_served: &reason_not_served });
            let pause = self.pace.lock().pause(Instant::now());
            if !pause.is_zero() {
                std::thread::sleep(pause.min(POLL_INTERVAL));
                continue;
            }
            let changed = source.wait(if self.inbox.has_waiting() { Duration::ZERO } else { POLL_INTERVAL })?;
            let waiting = self.inbox.take_waiting();
            // A wait that was interrupted has not looked for changes.
            let changed = changed || waiting.is_some() && source.wait(Duration::ZERO)?;
            let read_at = Instant::now();
            replica.check(self.publisher.head(), self.config.replica.as_ref(), read_at)?;
            let mut asked = Vec::new();
            while let Ok(request) = requests.try_recv() {
                asked.push(request);
            }
            let batch = if !asked.is_empty() || read_last.elapsed() >= RESCAN_INTERVAL {
                read_last = read_at;
                source.read(!asked.is_empty())
            } else if changed
                || self.trust.has_changes()
                || self.key_sets.has_changes()
                || self.sleep.has_changes()
                || self.update_claims()
                || self.update_surroundings(source, &[])
            {
                source.read_changes()
            } else {
                self.tell_progress(waiting);
                continue;
            };
            // An unreadable source is never treated as empty: the published configuration stays.
            let outcome = match batch {
                Ok(batch) => self.pass(source, batch, read_at).map_err(|error| format!("{error:#}")),
                Err(error) => Err(self.trouble.unreadable(self.config, self.store, &error)),
            };
            self.tell_progress(waiting.filter(|_| outcome.is_ok()));
            let ended = outcome.is_err() && !self.term.holds();
            for ReadNow { object, reply } in asked {
                // The caller may have timed out.
                let _ = reply.send(outcome.clone().map(|()| self.reading(object.as_ref())));
            }
            if ended {
                break;
            }
        }
        Ok(())
    }

    fn tell_progress(&self, waiting: Option<watch::Sender<Option<Progress>>>) {
        let Some(waiting) = waiting.filter(|_| self.pending.is_empty()) else { return };
        let enrolled = self.compiler.enrolled_namespaces();
        let starting_on = self.claims.as_ref().map(|claims| claims.starting_on(enrolled, Instant::now()));
        let refused_on = self.claims.as_ref().map(Ledger::refused_nodes).unwrap_or_default();
        let progress = self.inbox.progress(self.publisher.head(), starting_on.unwrap_or_default(), refused_on);
        waiting.send_replace(Some(progress));
    }

    /// Takes in the nodes' reports and the cluster's ranges. Returns whether that requires a new pass.
    fn update_claims(&mut self) -> bool {
        let reports = self.inbox.take_changes();
        let Some(claims) = &mut self.claims else { return false };
        reports.into_iter().for_each(|(node, sandboxes)| claims.set_sandboxes(node, &sandboxes));
        claims.set_ranges(self.config.source.ranges());
        claims.is_outdated()
    }

    fn reading(&self, object: Option<&ObjectRef>) -> Reading {
        let sockets = object.map(|object| self.compiler.sockets(object)).unwrap_or_default();
        let not_served = object.and_then(|object| self.compiler.reason_not_served(object));
        let not_served = not_served.or_else(|| self.node_sets.why_not_served(&sockets));
        Reading { head: self.publisher.head(), not_served, sockets }
    }

    /// The epoch's marker for the restrictions that no single object shows.
    fn marker_of_resources(&self) -> Marker {
        let has_revocation_lists =
            self.compiler.gateways_have_revocation_lists() || self.last_good.has_revocation_lists();
        // An older leader would keep the namespaces enrolled, and publish none of these policies.
        let has_later_policies = (self.compiler.publishes_cluster_policies()
            || self.compiler.publishes_egress_policies())
            && !self.compiler.enrolled_namespaces().is_empty();
        if has_revocation_lists || has_later_policies {
            Marker::EdgeConditions
        } else if self.node_sets.excludes_older_leaders() {
            Marker::AccessRules
        } else {
            Marker::None
        }
    }

    /// Compiles and publishes one batch. Records the result even if publishing fails, because the compiler reports each
    /// change only once.
    fn pass(&mut self, source: &dyn ObjectSource, batch: Batch, read_at: Instant) -> anyhow::Result<()> {
        self.trouble.0.clear();
        let Batch { mut changes, keys, findings: of_source, moved, refused, refusals, .. } = batch;
        let freed = self.last_good.release(&refused, &mut changes);
        let of_sleep = if self.sleep.apply(&mut changes) { Marker::StandbyOrSleep } else { Marker::None };
        let marker = self.trust.marker(self.restrictions.update(&changes, &refused)).max(of_sleep);
        self.pending.extend(self.trust.take_removed(self.publisher.snapshot(), self.first));
        self.update_claims();
        let address_plan = self.claims.as_mut().map(|claims| claims.apply(&mut changes));
        self.pending.extend(address_plan.into_iter().flatten());
        let KeySetChanges { resources: key_sets, problems } = self.key_sets.take_changes();
        if self.compiler.may_enroll_namespace(&changes) {
            source.check_foreign_policies();
        }
        let is_outdated = self.update_surroundings(source, &changes) || !key_sets.is_empty() || problems.is_some();
        if let Some(problems) = problems {
            self.compiler.set_key_problems(problems);
        }
        let quiet = changes.is_empty() && keys.is_empty() && freed.is_empty() && !self.first && !is_outdated;
        let gone = changes.iter().filter(|(_, now)| now.is_none()).map(|(name, _)| name.clone()).collect();
        let appeared = changes.iter().filter(|(_, now)| now.is_some()).map(|(name, _)| name.clone()).collect();
        let retained_targets = self.last_good.policy_targets(&changes);
        let Compilation { mut resources, findings, mut statuses, .. } = self.compiler.compile(changes, refusals);
        if self.first || resources.iter().any(|(key, _)| key.kind == Kind::NamespaceMesh) {
            source.record_enrolled(self.compiler.enrolled_namespaces());
        }
        // A peer that applies a certificate requests its key, so the key must be stored first.
        self.private_keys.update_store(&self.config.keys, keys, &resources);
        self.last_good.restore_attachments(&mut resources, self.publisher.snapshot());
        retained_targets.into_iter().for_each(|target| target.bind(&mut resources, self.publisher.snapshot()));
        let compiled = self.compiler.compiled_resources();
        resources.extend(freed.iter().map(|key| (key.clone(), compiled.get(key).cloned())));
        if !quiet {
            resources.extend(self.last_good.read_client_bundles(&self.compiler));
        }
        ready_since::stamp(&mut resources, self.publisher.snapshot(), ready_since::now());
        resources.extend(key_sets);
        self.pending.extend(resources.into_iter().chain(self.last_good.take_class_defaults()));
        self.complete_pending(source, &refused);
        self.term.set_marker(marker.max(self.marker_of_resources()));
        let quiet = quiet && self.pending.is_empty();
        let mut keys: BTreeSet<Key> = self.pending.keys().cloned().collect();
        let published = if quiet { Ok(Vec::new()) } else { self.publish() };
        match &published {
            // Include resources that were waiting for quota.
            Ok(changed) => keys.extend(changed.iter().cloned()),
            Err(_) => keys.clear(),
        }
        // The end of the term is not an error to report.
        let fault = published.as_ref().err().filter(|_| self.term.holds());
        let mut unsent: Vec<Finding> = self.publisher.refused().collect();
        source.locate(&mut unsent);
        log_findings(&self.node_sets.report(self.store, &mut statuses));
        let new = self.store.record_pass(PassResult {
            head: self.publisher.head(),
            read_at,
            unpublished: fault.map(|error| format!("{error:#}")),
            keys: keys.into_iter().collect(),
            appeared,
            gone,
            compiled: self.located(source, findings, moved),
            source: of_source,
            refused: unsent,
            statuses,
        });
        log_findings(&new);
        published.map(|_| ())
    }

    /// Adds the changes that follow from the pending ones and from what is already published.
    fn complete_pending(&mut self, source: &dyn ObjectSource, refused: &BTreeSet<ObjectRef>) {
        self.closed_routes.release(source, &self.compiler, refused, &mut self.pending);
        if self.first {
            self.pending.extend(self.left_over());
            self.closed_routes = ClosedRoutes::close(source, self.publisher.snapshot(), &mut self.pending);
        }
        self.last_good.add_listener_needs(&mut self.pending, self.publisher.snapshot());
        self.node_sets.complete(&mut self.pending, self.publisher.snapshot());
    }

    /// The reason to publish TLS hosts in the format for older peers, if there is one.
    fn older_peers(&self) -> Option<&'static str> {
        let reasons = [
            (self.config.replica.has_older_peers(), "a peer of an older version is in the mesh"),
            (
                self.last_good.is_for_older_peers(),
                "a rejected Ingress is served in its last known good version; fix or delete it",
            ),
            (self.older_until.is_some_and(|until| Instant::now() < until), "the previous leader published this format"),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }

    /// Tells the compiler what it needs besides the objects and their `changes`. Returns whether that requires a new pass.
    fn update_surroundings(&mut self, source: &dyn ObjectSource, changes: &[ObjectChange]) -> bool {
        let mut policies = source.foreign_policies();
        policies.has_older_peers = (policies.known_with_older_peers.is_some()
            || self.compiler.publishes_cluster_policies())
            && !self.config.replica.peers_without(feature::CLUSTER_NETWORK_POLICIES).is_empty();
        let has_other_policies = self.compiler.set_foreign_policies(policies);
        let has_other_nodes = self.node_sets.refresh();
        let has_egress_policies = self.compiler.publishes_egress_policies()
            || changes.iter().any(|(object, _)| object.kind == ObjectKind::EgressPolicy);
        let without_egress = if has_egress_policies {
            self.config.replica.peers_without(feature::EGRESS_POLICIES)
        } else {
            BTreeSet::new()
        };
        let has_other_peers = self.compiler.set_peers_without_egress(without_egress);
        self.update_older_peers() || has_other_policies || has_other_nodes || has_other_peers
    }

    /// Tells the compiler whether there are older peers. Returns whether that requires a new pass.
    fn update_older_peers(&mut self) -> bool {
        let why = self.older_peers();
        if std::mem::replace(&mut self.older_because, why) != why {
            match why {
                Some(why) => {
                    info!(why, "publishing TLS hosts as listeners for older peers; changes to them are slower")
                }
                None => info!("publishing TLS hosts as separate resources"),
            }
        }
        self.compiler.serve_older_peers(why.is_some())
    }

    /// Adds source locations to new findings, and updates those of earlier findings whose objects have moved.
    fn located(
        &self,
        source: &dyn ObjectSource,
        mut findings: Vec<(ObjectRef, Vec<Finding>)>,
        mut moved: BTreeSet<ObjectRef>,
    ) -> Vec<(ObjectRef, Vec<Finding>)> {
        moved.retain(|object| findings.binary_search_by(|(known, _)| known.cmp(object)).is_err());
        let book = self.store.reader();
        for object in moved {
            let Some(mut found) = book.compiler_findings(&object) else { continue };
            found.iter_mut().for_each(|finding| finding.origin.clear());
            findings.push((object, found));
        }
        findings.iter_mut().for_each(|(_, found)| source.locate(found));
        findings
    }

    /// The current state of all objects read, for the next term to continue from.
    fn read(self) -> Batch {
        let mut batch = Batch::default();
        (batch.changes, batch.refusals) = self.compiler.into_input();
        if let Some(claims) = self.claims {
            claims.restore(&mut batch.changes);
        }
        // The next term reconstructs the objects that are still rejected then.
        batch.changes.retain(|(object, _)| !self.last_good.is_recalled(object));
        batch.keys = self.private_keys.into_changes();
        batch
    }

    /// Commits the pending resources. Returns the keys that changed.
    fn publish(&mut self) -> anyhow::Result<Vec<Key>> {
        let commit = self.publisher.commit(&mut self.pending, self.first).map_err(|error| anyhow!(error))?;
        let first = std::mem::take(&mut self.first);
        let Some(commit) = commit else {
            self.pending.clear();
            return Ok(Vec::new());
        };
        *self.last_rev = commit.head.id().rev;
        let head = commit.head.id();
        let changed: Vec<Key> = commit.changes.iter().map(|change| change.key.clone()).collect();
        // Check the term right before sending. Receivers also fence by epoch.
        if !self.term.holds() {
            return Err(anyhow!("the term of epoch {} ended before head {head} was sent", self.term.epoch));
        }
        let mesh_size = self.config.replica.mesh_size();
        self.pace.lock().record(mesh_size, Instant::now());
        self.store.record_publication(head, &changed);
        self.node_sets.record_commit(self.store, head, &changed);
        self.config.commits.blocking_send(commit).map_err(|_| anyhow!("this peer's replica is gone"))?;
        self.pending.clear();
        // No caller learns of this head before the pass has ended, so the commit need not wait for this.
        match self.claims {
            Some(_) if first => self.inbox.published.begin(head, self.publisher.snapshot()),
            Some(_) => self.inbox.published.record(head, &changed, self.publisher.snapshot()),
            None => {}
        }
        self.key_sets.follow(&changed, self.publisher.snapshot(), head, first);
        info!(%head, changes = changed.len(), "published");
        Ok(changed)
    }

    /// Deletions for resources that an earlier leader published and that are no longer in the source. Key sets never
    /// are, and go with the last policy that uses them. The record of class defaults always stays.
    fn left_over(&self) -> Vec<PendingChange> {
        let compiled = self.compiler.compiled_resources();
        let held = |key: &Key| {
            compiled.contains_key(key)
                || self.last_good.has(key)
                || matches!(
                    key.kind,
                    Kind::KeySet | Kind::CLASS_DEFAULTS | Kind::NODE | Kind::NODE_SET | Kind::REMOVED_NODES
                )
                || key.kind == Kind::ADDRESS_PLAN && self.claims.is_some()
        };
        let published = self.publisher.snapshot().iter();
        published.filter(|(key, _)| !held(key)).map(|(key, _)| (key.clone(), None)).collect()
    }
}
