//! Writes Services and EndpointSlices while this process is the leader.
//!
//! Writes run concurrently, but one at a time for each object. Objects that are up to date are not written.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kube::Client;
use meshgate_core::compile::{ServiceRequirements, codes};
use meshgate_core::intent::{ObjectKind, ObjectRef};
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;
use tracing::{debug, warn};

use super::plan::{ExistingObjects, ServiceRequest, Write, nodes, plan, protect_from_deletion};
use super::probe::Probes;
use super::request::send;
use super::resolve::{Addresses, not_assigned, resolve_addresses};
use super::{AddressOptions, PublishedState, present};
use crate::LeaderHandle;
use crate::elect::Term;
use crate::kubernetes::client::write_delay;
use crate::kubernetes::view::ObjectsView;

/// Maximum concurrent writes.
const PARALLEL: usize = 8;

/// How long to collect changes before planning.
const COLLECT: Duration = Duration::from_millis(10);

/// Interval of the leadership check.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Interval of replanning without a change, for timers that have run out. A plan takes time linear in the Gateways.
const REPLAN_INTERVAL: Duration = Duration::from_millis(500);

/// How long the view may take to reflect a write. Also the base of the retry delay, which doubles with each failure.
const RETRY: Duration = Duration::from_millis(500);

/// Maximum retry delay.
const MAX_RETRY: Duration = Duration::from_secs(30);

/// How long a new leader waits for peers that have not reported to it yet.
const SETTLE: Duration = Duration::from_secs(5);

/// How long to wait for a load balancer's address before reporting the cluster IP.
const BALANCER: Duration = Duration::from_secs(5);

/// Maintains the Services and EndpointSlices of Gateways.
pub struct ServiceWriter {
    /// The API server client.
    pub client: Client,
    /// The current objects on the API server.
    pub view: ObjectsView,
    /// Gives the current term and the Gateways' Service settings.
    pub leader: LeaderHandle,
    /// The published Gateways and the peers that serve them.
    pub scene: watch::Receiver<Arc<PublishedState>>,
    /// Settings from the configuration file.
    pub options: AddressOptions,
    /// Output: the addresses of each Gateway.
    pub told: watch::Sender<Arc<Addresses>>,
}

/// The state of the last write to an object.
#[derive(Debug)]
struct ServiceWriteState {
    /// The `resourceVersion` that the write was based on; empty for a creation.
    from: String,
    /// Whether the write is in flight.
    in_flight: bool,
    /// Earliest time of the next attempt.
    again: Instant,
    failures: u32,
}

type FinishedWrite = (ObjectRef, Result<(), String>);

struct ServiceTerm<'a> {
    writer: &'a ServiceWriter,
    began: Instant,
    records: HashMap<ObjectRef, ServiceWriteState>,
    flights: FuturesUnordered<BoxFuture<'static, FinishedWrite>>,
    /// When each Service was first seen, to time the wait for a load balancer's address.
    service_since: BTreeMap<ObjectRef, Instant>,
    probes: Probes,
    first: bool,
}

impl ServiceWriter {
    /// Writes in every term of this process, until it drains.
    pub async fn run(self, drain: Drain) {
        while drain.phase() < Phase::Draining {
            if let Some(term) = self.leader.term() {
                self.write_while(&term, &drain).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn write_while(&self, term: &Term, drain: &Drain) {
        let leads = || term.holds() && drain.phase() < Phase::Draining;
        let (mut scene, mut view) = (self.scene.clone(), self.view.changed_for_addresses());
        // Wait for this term's first head. Before that the Gateways are unknown, so nothing may be deleted.
        while leads() && !(self.view.is_complete() && scene.borrow().head.epoch == term.epoch) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let mut session = ServiceTerm {
            writer: self,
            began: Instant::now(),
            records: HashMap::new(),
            flights: FuturesUnordered::new(),
            service_since: BTreeMap::new(),
            probes: Probes::default(),
            first: true,
        };
        let mut looked: Option<Instant> = None;
        while leads() {
            // While the source is being read from scratch, the Gateways' settings are unknown.
            let entered = self.leader.book().entered(term.epoch);
            if entered && looked.is_none_or(|at| at.elapsed() >= REPLAN_INTERVAL) {
                scene.mark_unchanged();
                view.mark_unchanged();
                session.reconcile();
                looked = Some(Instant::now());
            }
            tokio::select! {
                Some((object, landed)) = session.flights.next() => session.finish_write(&object, landed),
                () = session.probes.next() => {}
                Ok(()) = scene.changed() => tokio::time::sleep(COLLECT).await,
                Ok(()) = view.changed() => tokio::time::sleep(COLLECT).await,
                () = tokio::time::sleep(POLL_INTERVAL) => continue,
            }
            looked = None;
        }
    }

    /// The published Gateways, with their Service settings.
    fn service_requests(&self, scene: &PublishedState) -> Vec<ServiceRequest> {
        let wish = |(key, gateway): (&meshgate_core::snapshot::Key, &super::PublishedGateway)| {
            let of_class = key.namespace.is_empty();
            let kind = if of_class { ObjectKind::IngressClass } else { ObjectKind::Gateway };
            let object = ObjectRef::new(kind, &key.namespace, &key.name);
            let asks = self.leader.book().status(&object).and_then(|status| status.asks.clone());
            let uid = self.view.get(&object).filter(|seen| !seen.deleting).map(|seen| seen.uid.clone());
            // A deleted Gateway gets no Service. Gateways generated for classes have no owner object.
            if uid.is_none() && !of_class {
                return None;
            }
            let known = asks.as_ref().is_some_and(|asks| !asks.unsettled);
            let ServiceRequirements { infrastructure, service, addresses, reach, unsettled: _ } =
                asks.unwrap_or_default();
            let (key, gateway) = (key.clone(), gateway.clone());
            Some(ServiceRequest { key, gateway, uid, infrastructure, service, addresses, reach, known })
        };
        scene.gateways.iter().filter_map(wish).collect()
    }

    /// Whether an unpublished Gateway may come back: it exists, and is ours or its class is missing and may be
    /// recreated.
    fn may_return(&self, gateway: &ObjectRef) -> bool {
        let book = self.leader.book();
        let without_class = || {
            let found = book.compiled(gateway).unwrap_or_default();
            found.iter().any(|finding| finding.code == codes::CLASS_NOT_FOUND.id)
        };
        let there = self.view.get(gateway).is_some_and(|seen| !seen.deleting);
        there && (book.status(gateway).is_some() || without_class())
    }
}

impl ServiceTerm<'_> {
    fn reconcile(&mut self) {
        let scene = self.writer.scene.borrow().clone();
        let wishes = self.writer.service_requests(&scene);
        let mut present = present(&self.writer.view);
        self.publish_addresses(&wishes, &present);
        let wished = wishes.iter().map(|wish| wish.service(&self.writer.options)).collect();
        protect_from_deletion(&mut present, &wished, |gateway| self.writer.may_return(gateway));
        let settled = self.began.elapsed() >= SETTLE;
        let writes = plan(&self.writer.options, &wishes, &scene.peers, settled, &present);
        self.records.retain(|object, record| record.in_flight || writes.contains_key(object));
        for (object, write) in writes {
            let from = present.get(&object).map(|seen| seen.resource_version.clone()).unwrap_or_default();
            self.start(object, write, from);
        }
        self.first = false;
    }

    /// Sends a write, unless one is in flight or the view does not reflect the last one yet.
    fn start(&mut self, object: ObjectRef, write: Write, from: String) {
        let now = Instant::now();
        if self.flights.len() >= PARALLEL {
            return;
        }
        let known = self.records.get(&object);
        if known.is_some_and(|known| known.in_flight || now < known.again && (known.from == from || known.failures > 0))
        {
            return;
        }
        let failures = known.map_or(0, |known| known.failures);
        self.records.insert(object.clone(), ServiceWriteState { from, in_flight: true, again: now + RETRY, failures });
        let client = self.writer.client.clone();
        self.flights.push(Box::pin(async move {
            let landed = send(&client, &object, &write).await;
            if landed.is_ok() {
                debug!(%object, "wrote the object");
            }
            (object, landed)
        }));
    }

    fn finish_write(&mut self, object: &ObjectRef, landed: Result<(), String>) {
        let Some(record) = self.records.get_mut(object) else { return };
        record.in_flight = false;
        match landed {
            Ok(()) => record.failures = 0,
            Err(error) => {
                record.failures += 1;
                let pause = write_delay(RETRY, record.failures, MAX_RETRY);
                record.again = Instant::now() + pause;
                warn!("cannot write {object}; retrying in {pause:?}: {error}");
            }
        }
    }

    /// Publishes the Gateways' addresses to the status writer.
    fn publish_addresses(&mut self, wishes: &[ServiceRequest], present: &ExistingObjects) {
        let options = &self.writer.options;
        let mut now = Addresses::new();
        for wish in wishes {
            let name = wish.service(options);
            let service = present.get(&name).map(|seen| seen.object());
            // A Service from an earlier term has already waited long enough for its load balancer.
            let since = service.is_some().then(|| {
                let begun = if self.first { self.began.checked_sub(BALANCER) } else { None };
                *self.service_since.entry(name.clone()).or_insert_with(|| begun.unwrap_or_else(Instant::now))
            });
            let waited = since.is_some_and(|since| since.elapsed() >= BALANCER);
            let nodes = nodes(options, wish, present);
            let reached = resolve_addresses(&wish.mode(options), wish, service.as_ref(), &nodes, waited);
            let reached = reached.and_then(|addresses| {
                let answers = self.probes.is_reachable(&wish.key, &wish.gateway, &addresses, self.first);
                if answers {
                    Ok(addresses)
                } else {
                    Err(not_assigned("the Gateway's address does not accept connections yet"))
                }
            });
            now.insert(wish.key.clone(), reached);
        }
        self.probes.keep(|key| now.contains_key(key));
        self.service_since.retain(|name, _| present.contains_key(name));
        self.writer.told.send_if_modified(|told| {
            let news = **told != now;
            if news {
                *told = Arc::new(now);
            }
            news
        });
    }
}
