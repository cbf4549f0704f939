//! Writes statuses to the API server while this process is the leader.
//!
//! Writes run concurrently, with one request for each object. Statuses that are up to date are not written.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use meshgate_core::object::{ObjectKind, ObjectRef, ObjectStatus};
use meshgate_core::snapshot::Key;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use serde_json::Value;
use tokio::sync::watch;
use tracing::{debug, warn};

use super::patch::{StatusInputs, reported_live, status_patch};
use super::programmed::{PeerAcks, Peers, Programmed, StatusVerdict, brief, degraded, uncaptured, verdict};
use super::queue::Queue;
use super::request::{StatusUpdate, StatusWriteError, bundle, write};
use crate::elect::Term;
use crate::kubernetes::addresses::Addresses;
use crate::kubernetes::client::write_delay;
use crate::kubernetes::view::{ObjectsView, ObservedObject};
use crate::{LeaderHandle, status_store};

/// Maximum concurrent writes.
const PARALLEL: usize = 8;

/// Minimum time between two writes to one object. Changes in between are combined.
const GAP: Duration = Duration::from_millis(100);

/// How long to collect changes of the view before scanning them.
const COLLECT: Duration = Duration::from_millis(500);

/// The first delay after a write that failed or was reverted by another writer. It doubles each time.
const RETRY: Duration = Duration::from_millis(250);

/// Maximum retry delay.
const MAX_RETRY: Duration = Duration::from_secs(60);

/// How long a status waits for its Gateway's addresses to be determined.
const ADDRESSES: Duration = Duration::from_secs(2);

/// Interval of the leadership check.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Writes the statuses of users' objects.
pub struct StatusWriter {
    /// The API server client.
    pub client: Client,
    /// The current objects on the API server.
    pub view: ObjectsView,
    /// Gives the current term and the desired statuses.
    pub leader: LeaderHandle,
    /// The addresses of each Gateway.
    pub addresses: watch::Receiver<Arc<Addresses>>,
    /// `controllerName` of our GatewayClasses.
    pub controller: String,
}

/// The write state of one object.
#[derive(Debug, Default)]
struct StatusWriteState {
    /// The last `resourceVersion` whose status was correct or was written here.
    right: String,
    /// The version that the last write was based on.
    from: String,
    /// The status last written, compared by pointer.
    written: Option<Arc<ObjectStatus>>,
    written_at: Option<Instant>,
    /// Failed writes in a row.
    failures: u32,
    /// Recent writes that another writer reverted.
    undone: u32,
}

/// The outcome of a write, with the new `resourceVersion` on success.
type FinishedWrite = (ObjectRef, Result<String, StatusWriteError>);

/// The writer's state during one term.
struct StatusTerm<'a> {
    writer: &'a StatusWriter,
    term: &'a Term,
    /// The version of the CRDs.
    bundle: Option<String>,
    began: Instant,
    queue: Queue,
    records: HashMap<ObjectRef, StatusWriteState>,
    /// Statuses that must be reconsidered when a peer acknowledges.
    waiting: BTreeSet<ObjectRef>,
    peers: PeerAcks,
    /// Resources that a peer holds back or cannot bind.
    troubled: BTreeSet<Key>,
    /// Why routes attached to Services have no effect on some nodes.
    uncaptured: Option<String>,
    /// The problems of peers that still serve.
    degraded: Option<String>,
    flights: FuturesUnordered<BoxFuture<'static, FinishedWrite>>,
    failures: LogThrottle,
}

impl StatusWriter {
    /// Writes in every term of this process, until it drains. `peers` supplies the acknowledgements.
    pub async fn run(self, mut peers: Box<dyn Peers>, drain: Drain) {
        while drain.phase() < Phase::Draining {
            if let Some(term) = self.leader.term() {
                self.write_while(&term, peers.as_mut(), &drain).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn write_while(&self, term: &Term, peers: &mut dyn Peers, drain: &Drain) {
        let leads = |term: &Term| term.holds() && drain.phase() < Phase::Draining;
        let mut news = self.leader.book().follow_statuses();
        let mut view = self.view.changed();
        let mut addresses = self.addresses.clone();
        while leads(term) && !(self.view.is_complete() && self.leader.book().entered(term.epoch)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let mut session = StatusTerm::new(self, term, bundle(&self.client).await);
        session.begin(peers.now());
        view.mark_unchanged();
        let mut look = None;
        while leads(term) {
            session.start_writes();
            let wake = [session.queue.next(), look].into_iter().flatten().min();
            let wake = wake.unwrap_or_else(|| Instant::now() + POLL_INTERVAL).min(Instant::now() + POLL_INTERVAL);
            tokio::select! {
                Some((object, landed)) = session.flights.next() => session.finish_write(&object, landed),
                Ok(()) = news.changed() => session.queue_changed_statuses(),
                () = peers.changed() => session.peers_moved(peers.now()),
                Ok(()) = addresses.changed() => session.addresses_moved(&addresses),
                Ok(()) = view.changed(), if look.is_none() => look = Some(Instant::now() + COLLECT),
                () = tokio::time::sleep_until(wake.into()) => {}
            }
            if look.is_some_and(|at| at <= Instant::now()) {
                look = None;
                view.mark_unchanged();
                session.queue_changed_objects();
            }
        }
        // Writes in flight are dropped; the next leader writes those statuses.
    }
}

impl<'a> StatusTerm<'a> {
    fn new(writer: &'a StatusWriter, term: &'a Term, bundle: Option<String>) -> Self {
        let (queue, records, waiting, peers, troubled, uncaptured, degraded) = Default::default();
        let flights = FuturesUnordered::new();
        StatusTerm {
            writer,
            term,
            bundle,
            began: Instant::now(),
            failures: LogThrottle::new(),
            queue,
            records,
            waiting,
            peers,
            troubled,
            uncaptured,
            degraded,
            flights,
        }
    }

    /// Queues every object, including those that are no longer meshgate's but may have a status from an earlier leader.
    fn begin(&mut self, peers: PeerAcks) {
        self.peers_moved(peers);
        self.writer.view.objects().into_iter().for_each(|(object, _)| self.queue.push(object));
    }

    fn queue_changed_statuses(&mut self) {
        self.writer.leader.book().take_changed_statuses().into_iter().for_each(|object| self.queue.push(object));
    }

    fn peers_moved(&mut self, peers: PeerAcks) {
        self.peers = peers;
        std::mem::take(&mut self.waiting).into_iter().for_each(|object| self.queue.push(object));
        let answers = || self.peers.values().flatten();
        let held = answers().flat_map(|answer| answer.held.keys().cloned());
        let unbound = answers().flat_map(|answer| answer.unbound.iter().map(|(key, _, _)| key.clone()));
        let troubled: BTreeSet<Key> = held.chain(unbound).collect();
        for key in self.troubled.symmetric_difference(&troubled) {
            if let Some(object) = status_store::object_of(key) {
                self.queue.push(object);
            }
        }
        let uncaptured = uncaptured(&self.peers);
        if self.uncaptured != uncaptured {
            self.uncaptured = uncaptured;
            let statuses = self.writer.leader.book().all_statuses().into_iter();
            statuses.filter(|(_, status)| of_service(status)).for_each(|(object, _)| self.queue.push(object));
        }
        let degraded = degraded(&self.peers);
        if self.degraded != degraded {
            self.degraded = degraded;
            let statuses = self.writer.leader.book().all_statuses().into_iter();
            statuses.filter(|(_, status)| is_served_gateway(status)).for_each(|(object, _)| self.queue.push(object));
        }
        self.troubled = troubled;
    }

    fn addresses_moved(&mut self, addresses: &watch::Receiver<Arc<Addresses>>) {
        let known = addresses.borrow().clone();
        for (object, status) in self.writer.leader.book().all_statuses() {
            if status.gateway.as_ref().is_some_and(|key| known.contains_key(key)) {
                self.queue.push(object);
            }
        }
    }

    /// Queues every object that changed on the API server since its status was last found correct or written.
    fn queue_changed_objects(&mut self) {
        let book = self.writer.leader.book();
        // The store is empty while the source is read from scratch. Refilling it queues the objects anyway.
        for object in self.writer.view.take_changed().into_iter().filter(|object| book.status_of(object).is_some()) {
            let Some(seen) = self.writer.view.observed(&object) else { continue };
            let known = self.records.get(&object);
            if known.is_none_or(|known| known.right != seen.resource_version) {
                self.queue.push(object);
            }
        }
    }

    fn start_writes(&mut self) {
        while self.flights.len() < PARALLEL && self.term.holds() {
            let now = Instant::now();
            let Some(object) = self.queue.take(now) else { return };
            if let Some(flight) = self.consider(&object, now) {
                self.queue.start_write(object);
                self.flights.push(flight);
            }
        }
    }

    /// Decides what to do about an object's status now.
    fn consider(&mut self, object: &ObjectRef, now: Instant) -> Option<BoxFuture<'static, FinishedWrite>> {
        let Some(seen) = self.writer.view.observed(object) else {
            // The object is gone or not yet visible. A change of the view will queue it again.
            self.records.remove(object);
            return None;
        };
        let book = self.writer.leader.book();
        if !book.entered(self.term.epoch) {
            // The source is being read from scratch, so a missing status does not mean that it was removed.
            self.queue.defer(object.clone(), now + POLL_INTERVAL);
            return None;
        }
        let status = book.status_of(object);
        if status.as_ref().is_some_and(|status| status.generation != seen.generation) {
            return None;
        }
        let record = self.records.entry(object.clone()).or_default();
        if record.from == seen.resource_version {
            // The view does not reflect the last write yet.
            self.queue.defer(object.clone(), now + RETRY);
            return None;
        }
        if let Some(gap) = record.written_at.map(|at| at + GAP).filter(|gap| *gap > now) {
            self.queue.defer(object.clone(), gap);
            return None;
        }
        let present = seen.status();
        let programmed = match self.programmed(object, status.as_deref(), &present, now) {
            StatusVerdict::Say(programmed) if status.as_deref().is_some_and(of_service) => {
                Programmed { uncaptured: self.uncaptured.clone(), ..programmed }
            }
            StatusVerdict::Say(programmed) if status.as_deref().is_some_and(is_served_gateway) => {
                Programmed { degraded: self.degraded.clone(), ..programmed }
            }
            StatusVerdict::Say(programmed) => programmed,
            StatusVerdict::Wait(until) => {
                self.waiting.insert(object.clone());
                self.queue.defer(object.clone(), until);
                return None;
            }
        };
        // Any acknowledgement may make it live.
        if programmed == Programmed::default() {
            self.waiting.remove(object);
        } else {
            self.waiting.insert(object.clone());
        }
        let said = self.status_patch(object, status.as_deref(), &present, &programmed);
        self.compose(object, &seen, status, said, now)
    }

    fn programmed(
        &self,
        object: &ObjectRef,
        status: Option<&ObjectStatus>,
        present: &Value,
        now: Instant,
    ) -> StatusVerdict {
        let Some((status, key)) = status.and_then(|status| Some((status, status.key.as_ref()?))) else {
            return StatusVerdict::Say(Programmed::default());
        };
        let book = self.writer.leader.book();
        if let Some(why) = book.withheld(key) {
            return StatusVerdict::Say(Programmed { refused: true, pending: Some(why), ..Programmed::default() });
        }
        // Publishing failed and will be retried.
        let Some(mut changed) = book.published(key) else { return StatusVerdict::Wait(now + COLLECT) };
        // A Gateway is not programmed until its addresses are determined.
        let addressed = |key| self.writer.addresses.borrow().contains_key(key);
        if !status.gateway.as_ref().is_none_or(addressed) && now < changed.read_at + ADDRESSES {
            return StatusVerdict::Wait(now + COLLECT);
        }
        let placements = book.placements();
        let placement = placements.gateways.get(key);
        // A new member must also have acknowledged its set.
        changed.head = placement.map_or(changed.head, |_| changed.head.max(placements.since));
        let ack_of = |node: &String| Some((node.clone(), self.peers.get(node)?.clone()));
        let members: Option<PeerAcks> = placement.map(|it| it.members.iter().filter_map(ack_of).collect());
        let peers = members.as_ref().unwrap_or(&self.peers);
        match reported_live(object.kind, present, status.generation) {
            Some(told) => verdict(peers, key, changed, told, self.began, now),
            None => brief(verdict(peers, key, changed, false, self.began, now), changed, now),
        }
    }

    fn status_patch(
        &self,
        object: &ObjectRef,
        status: Option<&ObjectStatus>,
        present: &Value,
        programmed: &Programmed,
    ) -> Option<Value> {
        let addresses = self.writer.addresses.borrow().clone();
        let facts = StatusInputs {
            controller: &self.writer.controller,
            now: &now_text(),
            programmed,
            addresses: status.and_then(|status| addresses.get(status.gateway.as_ref()?)),
            bundle: self.bundle.as_deref(),
        };
        status_patch(object.kind, status, present, facts)
    }

    /// Builds the write, if one is needed. Backs off if another writer has just reverted the last one.
    fn compose(
        &mut self,
        object: &ObjectRef,
        seen: &ObservedObject,
        status: Option<Arc<ObjectStatus>>,
        said: Option<Value>,
        now: Instant,
    ) -> Option<BoxFuture<'static, FinishedWrite>> {
        let record = self.records.entry(object.clone()).or_default();
        let Some(said) = said else {
            record.right.clone_from(&seen.resource_version);
            if record.written_at.is_some_and(|at| at + MAX_RETRY < now) {
                record.undone = 0;
            }
            return None;
        };
        let same = |said: &Arc<ObjectStatus>| status.as_ref().is_some_and(|status| Arc::ptr_eq(said, status));
        let undone = record.written.as_ref().is_some_and(same) && record.right != seen.resource_version;
        if let Some(at) = record.written_at.filter(|_| undone) {
            let until = at + write_delay(RETRY, record.undone, MAX_RETRY);
            if until > now {
                self.queue.defer(object.clone(), until);
                return None;
            }
            record.undone += 1;
        }
        record.written = status;
        record.from.clone_from(&seen.resource_version);
        record.written_at = Some(now);
        let (uid, resource_version) = (seen.uid.clone(), seen.resource_version.clone());
        let update = StatusUpdate { uid, resource_version, present: seen.status(), patch: said };
        let (client, object) = (self.writer.client.clone(), object.clone());
        Some(Box::pin(async move {
            let written = write(&client, &object, update).await;
            (object, written)
        }))
    }

    fn finish_write(&mut self, object: &ObjectRef, landed: Result<String, StatusWriteError>) {
        self.queue.finish_write(object);
        let Some(record) = self.records.get_mut(object) else { return };
        match landed {
            Ok(version) => {
                let took = record.written_at.map(|at| at.elapsed());
                debug!(%object, ?took, "wrote the status");
                if record.from == version {
                    // The write changed nothing: the API server dropped the fields.
                    record.from.clear();
                }
                record.right = version;
                record.failures = 0;
                return;
            }
            // The view will show a deletion. While it still has the object, the CRD may just have been reinstalled.
            Err(StatusWriteError::Gone) => {
                debug!(%object, "status write found no object; retrying while the watch still has it")
            }
            Err(StatusWriteError::Conflict) => debug!(%object, "status write conflicted; retrying"),
            Err(StatusWriteError::Other(error)) => match self.failures.allow() {
                Some(suppressed) => warn!(suppressed, "can't write the status of {object}: {error}"),
                None => debug!("can't write the status of {object}: {error}"),
            },
        }
        record.from.clear();
        let pause = write_delay(RETRY, record.failures, MAX_RETRY);
        record.failures += 1;
        self.queue.defer(object.clone(), Instant::now() + pause);
    }
}

fn is_served_gateway(status: &ObjectStatus) -> bool {
    status.object.kind == ObjectKind::Gateway && status.key.is_some()
}

/// Whether one of the object's parents is a Service.
fn of_service(status: &ObjectStatus) -> bool {
    status.parents.iter().any(|parent| parent.reference.is_service())
}

/// Now, in whole seconds, as the API server writes times.
fn now_text() -> String {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default().to_string()
}
