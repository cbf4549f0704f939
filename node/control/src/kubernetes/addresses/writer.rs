//! Writes Services and EndpointSlices while this process is the leader.
//!
//! Writes run concurrently, but one at a time for each object. Objects that are up to date are not written.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kube::Client;
use meshgate_config::{GatewayAddresses, NodeAddresses, ServiceType};
use meshgate_core::compile::{ServiceRequirements, codes};
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::Key;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use tokio::sync::watch;
use tracing::{debug, warn};

use super::cluster::{self, NodeFacts};
use super::desired::{ExistingObjects, ServiceRequest};
use super::endpoints::count_in_removal_lead;
use super::plan::{Serving, Writes, plan, protect_from_deletion, ready_endpoints};
use super::probe::{Probes, Wait};
use super::request::send;
use super::resolve::{Address, AddressError, Addresses, not_assigned, of_nodes, resolve_addresses};
use super::{AddressOptions, PublishedState, names, ownership, present};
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

/// Interval of the check for timers that have run out, and for other changes without a notification.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The pause after a plan, as a multiple of the time that it took. In a large cluster, some node is always changing.
const PAUSE_FACTOR: u32 = 9;

/// The longest pause after a plan.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How long the view may take to reflect a write. A creation that is repeated earlier finds its own object in the way.
const VIEW_LAG: Duration = Duration::from_secs(5);

/// The base of the retry delay, which doubles with each failure.
const RETRY: Duration = Duration::from_millis(500);

/// Maximum retry delay.
const MAX_RETRY: Duration = Duration::from_secs(30);

/// How long a new leader waits for peers that have not reported to it yet.
const SETTLE: Duration = Duration::from_secs(5);

/// How long to wait for a load balancer before reporting that a requested address is not usable.
const BALANCER: Duration = Duration::from_secs(5);

/// Maintains the Services and EndpointSlices of Gateways.
pub struct ServiceWriter {
    /// The API server client.
    pub client: Client,
    /// A client for watches.
    pub watches: Client,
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
    /// Why the last attempt failed.
    error: Option<String>,
}

type FinishedWrite = (ObjectRef, Result<(), String>);

/// The inputs of a plan that change without a notification.
#[derive(PartialEq)]
struct PolledInputs {
    requests: Vec<ServiceRequest>,
    /// The existing objects that are not protected from deletion.
    objects: Vec<ObjectRef>,
    settled: bool,
    nodes_in_removal_lead: usize,
}

struct ServiceTerm<'a> {
    writer: &'a ServiceWriter,
    began: Instant,
    /// The objects as the last plan saw them.
    present: ExistingObjects,
    /// The last plan.
    writes: Writes,
    /// The inputs of the last plan. `None` after the notification of a change.
    planned_for: Option<PolledInputs>,
    records: HashMap<ObjectRef, ServiceWriteState>,
    flights: FuturesUnordered<BoxFuture<'static, FinishedWrite>>,
    /// When each Service was first seen, to time the wait for a load balancer's address.
    service_since: BTreeMap<ObjectRef, Instant>,
    /// Since when each Gateway without an address has had none in this term.
    unserved_since: BTreeMap<Key, Instant>,
    probes: Probes,
    facts: watch::Receiver<NodeFacts>,
    /// The Services whose names were refused to a Gateway, so that each is logged once.
    contested: BTreeSet<ObjectRef>,
    first: bool,
    failures: LogThrottle,
}

impl ServiceWriter {
    /// Writes in every term of this process, until it drains.
    pub async fn run(self, drain: Drain) {
        self.run_with(watch::channel(BTreeSet::new()).1, drain).await;
    }

    /// Like [`Self::run`]. `closing` names the nodes whose peers close their listeners, or are about to.
    pub async fn run_with(self, closing: watch::Receiver<BTreeSet<String>>, drain: Drain) {
        while drain.phase() < Phase::Draining {
            if let Some(term) = self.leader.term() {
                self.write_while(&term, closing.clone(), &drain).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn write_while(&self, term: &Term, mut closing: watch::Receiver<BTreeSet<String>>, drain: &Drain) {
        let leads = || term.holds() && drain.phase() < Phase::Draining;
        let (mut scene, mut view) = (self.scene.clone(), self.view.changed_for_addresses());
        // Wait for this term's first head. Before that the Gateways are unknown, so nothing may be deleted.
        while leads() && !(self.view.is_complete() && scene.borrow().head.epoch == term.epoch) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let (node_facts, mut facts) = watch::channel(NodeFacts::default());
        let mut watching = pin!(cluster::follow(&self.watches, &self.view, &self.options, &node_facts));
        let mut session = ServiceTerm {
            writer: self,
            began: Instant::now(),
            present: ExistingObjects::new(),
            writes: Writes::new(),
            planned_for: None,
            records: HashMap::new(),
            flights: FuturesUnordered::new(),
            service_since: BTreeMap::new(),
            unserved_since: BTreeMap::new(),
            probes: Probes::default(),
            facts: facts.clone(),
            contested: BTreeSet::new(),
            first: true,
            failures: LogThrottle::new(),
        };
        let mut due = Instant::now();
        let mut not_before = due;
        while leads() {
            // While the source is being read from scratch, the Gateways' settings are unknown.
            let entered = self.leader.book().entered(term.epoch);
            let started = Instant::now();
            if entered && started >= due {
                let closing_now = closing.borrow().clone();
                session.reconcile(&closing_now);
                not_before = Instant::now() + MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR);
                due = not_before.max(started + CHECK_INTERVAL);
            }
            if entered {
                session.start_writes();
            }
            let pause = if entered { due.saturating_duration_since(Instant::now()) } else { POLL_INTERVAL };
            let delay = tokio::select! {
                Some((object, landed)) = session.flights.next() => {
                    session.finish_write(&object, landed);
                    continue;
                }
                () = session.probes.next() => Duration::ZERO,
                () = &mut watching => Duration::ZERO,
                Ok(()) = facts.changed() => Duration::ZERO,
                Ok(()) = closing.changed() => Duration::ZERO,
                Ok(()) = scene.changed() => COLLECT,
                Ok(()) = view.changed() => COLLECT,
                () = tokio::time::sleep(pause.min(POLL_INTERVAL)) => continue,
            };
            session.planned_for = None;
            due = due.min(not_before.max(Instant::now() + delay));
        }
    }

    /// The published Gateways, with their Service settings.
    fn service_requests(&self, scene: &PublishedState) -> Vec<ServiceRequest> {
        let placements = self.leader.book().placements();
        let request = |(key, gateway): (&Key, &super::PublishedGateway)| {
            let of_class = key.namespace.is_empty();
            let object = names::object(key);
            let asks = self.leader.book().status_of(&object).and_then(|status| status.service_requirements.clone());
            let uid = self.view.observed(&object).filter(|seen| !seen.deleting).map(|seen| seen.uid.clone());
            // A deleted Gateway gets no Service. Gateways generated for classes have no owner object.
            if uid.is_none() && !of_class {
                return None;
            }
            let known = asks.as_ref().is_some_and(|asks| !asks.unsettled);
            let ServiceRequirements { infrastructure, service, addresses, reach, unsettled: _ } =
                asks.unwrap_or_default();
            let placement = placements.gateways.get(key).cloned();
            let key = key.clone();
            let gateway = super::PublishedGateway { since: gateway.since.max(placements.since), ..gateway.clone() };
            Some(ServiceRequest { key, gateway, placement, uid, infrastructure, service, addresses, reach, known })
        };
        scene.gateways.iter().filter_map(request).collect()
    }

    /// Whether an unpublished Gateway may come back: it exists, and is ours or its class is missing and may be
    /// recreated. An IngressClass may if its parameters do not resolve, because they could ask to keep the Service.
    /// A Gateway that the leader has not read or compiled yet may too.
    fn may_return(&self, gateway: &ObjectRef) -> bool {
        if self.view.is_unread(&gateway.namespace) {
            return true;
        }
        let book = self.leader.book();
        if gateway.kind == ObjectKind::IngressClass {
            return book
                .status_of(gateway)
                .is_some_and(|status| status.service_requirements.as_ref().is_some_and(|asks| asks.unsettled));
        }
        let without_class = || {
            let found = book.compiler_findings(gateway).unwrap_or_default();
            found.iter().any(|finding| finding.code == codes::CLASS_NOT_FOUND.id)
        };
        let there = self.view.observed(gateway).is_some_and(|seen| !seen.deleting);
        there && (!book.has_object(gateway) || book.status_of(gateway).is_some() || without_class())
    }
}

impl ServiceTerm<'_> {
    /// Plans the writes and publishes the addresses, unless nothing has changed.
    fn reconcile(&mut self, closing: &BTreeSet<String>) {
        let scene = self.writer.scene.borrow().clone();
        let requests = self.writer.service_requests(&scene);
        self.present = present(&self.writer.view, &self.present);
        let all = self.present.clone();
        let mut present = all.clone();
        protect_from_deletion(&mut present, &requests, |gateway| self.writer.may_return(gateway));
        let receiver = self.facts.clone();
        let facts = receiver.borrow();
        let settled = self.began.elapsed() >= SETTLE;
        let inputs = PolledInputs {
            requests,
            objects: present.keys().cloned().collect(),
            settled,
            nodes_in_removal_lead: facts.leaving.as_ref().map_or(0, count_in_removal_lead),
        };
        let has_changed = self.planned_for.as_ref() != Some(&inputs);
        // The reason for a missing address changes with time, and with failed writes.
        let lacks_address = self.writer.told.borrow().values().any(Result::is_err);
        // A new leader must not withdraw external addresses just because it has not read them yet.
        let knows_addresses = settled
            || facts.external.is_some()
            || self.writer.options.publish.node_addresses != NodeAddresses::ExternalIP;
        if knows_addresses && (has_changed || lacks_address) {
            self.publish_addresses(&inputs.requests, &all, &facts);
            self.first = false;
        }
        if !has_changed {
            return;
        }
        let serving = Serving {
            peers: &scene.peers,
            closing,
            settled,
            pods: facts.pods.as_ref(),
            running: facts.running.as_ref(),
            leaving: facts.leaving.as_ref(),
        };
        self.writes = plan(&self.writer.options, &inputs.requests, serving, &present);
        self.planned_for = Some(inputs);
        self.records.retain(|object, record| record.in_flight || self.writes.contains_key(object));
    }

    /// Sends the planned writes. An object is skipped while a write is in flight or the view does not reflect the last one.
    fn start_writes(&mut self) {
        let now = Instant::now();
        for (object, write) in &self.writes {
            if self.flights.len() >= PARALLEL {
                return;
            }
            let from = self.present.get(object).map_or("", |seen| seen.resource_version.as_str());
            let known = self.records.get(object);
            if known.is_some_and(|it| it.in_flight || now < it.again && (it.from == from || it.failures > 0)) {
                continue;
            }
            let (failures, error) = known.map_or((0, None), |known| (known.failures, known.error.clone()));
            let record =
                ServiceWriteState { from: from.to_owned(), in_flight: true, again: now + RETRY, failures, error };
            self.records.insert(object.clone(), record);
            let client = self.writer.client.clone();
            let object = object.clone();
            let write = write.clone();
            self.flights.push(Box::pin(async move {
                let landed = send(&client, &object, &write).await;
                if landed.is_ok() {
                    debug!(%object, "wrote the object");
                }
                (object, landed)
            }));
        }
    }

    fn finish_write(&mut self, object: &ObjectRef, landed: Result<(), String>) {
        let Some(record) = self.records.get_mut(object) else { return };
        record.in_flight = false;
        match landed {
            Ok(()) => {
                record.failures = 0;
                record.error = None;
                record.again = Instant::now() + VIEW_LAG;
            }
            Err(error) => {
                record.failures += 1;
                let pause = write_delay(RETRY, record.failures, MAX_RETRY);
                record.again = Instant::now() + pause;
                match self.failures.allow() {
                    Some(suppressed) => warn!(suppressed, "cannot write {object}; retrying in {pause:?}: {error}"),
                    None => debug!("cannot write {object}; retrying in {pause:?}: {error}"),
                }
                record.error = Some(error);
            }
        }
    }

    /// Publishes the Gateways' addresses to the status writer.
    fn publish_addresses(&mut self, requests: &[ServiceRequest], present: &ExistingObjects, facts: &NodeFacts) {
        let options = &self.writer.options;
        let services = ownership::ServicesByOwner::new(present);
        let refused = ownership::refused(options, requests, present);
        let mut now = Addresses::new();
        let logged = std::mem::take(&mut self.contested);
        for (index, request) in requests.iter().enumerate() {
            let name = request.service(options);
            let missing = if refused.contains(&index) {
                let message = ownership::name_taken(&name);
                if self.contested.insert(name.clone()) && !logged.contains(&name) {
                    warn!("{}: {message}", names::object(&request.key));
                }
                message
            } else {
                match self.records.get(&name).and_then(|record| record.error.as_ref()) {
                    Some(error) => format!("the Gateway's Service cannot be created: {error}"),
                    None => "the Gateway's Service does not exist yet".to_owned(),
                }
            };
            let current = services.current(options, request);
            let addresses = self.addresses(request, current, present, facts, &missing);
            let addresses = addresses.map_err(|error| {
                error.after(self.unserved_since.entry(request.key.clone()).or_insert_with(Instant::now).elapsed())
            });
            now.insert(request.key.clone(), addresses);
        }
        self.unserved_since.retain(|key, _| now.get(key).is_some_and(Result::is_err));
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

    /// The addresses of one Gateway. `missing` is the message in case it has no Service.
    fn addresses(
        &mut self,
        request: &ServiceRequest,
        current: Option<ownership::OwnedService<'_>>,
        present: &ExistingObjects,
        facts: &NodeFacts,
        missing: &str,
    ) -> Result<Vec<Address>, AddressError> {
        let options = &self.writer.options;
        // A Service from an earlier term has already waited long enough for its load balancer.
        let begun = self.began.checked_sub(BALANCER).filter(|_| self.first).unwrap_or_else(Instant::now);
        let since = current.map(|(name, _)| *self.service_since.entry(name.clone()).or_insert(begun));
        let waited = since.is_some_and(|since| since.elapsed() >= BALANCER);
        let (mode, service) = (request.mode(options), current.map(|(_, seen)| seen.object()));
        let has_own_address = matches!(
            mode,
            GatewayAddresses::Service { service_type: ServiceType::LoadBalancer | ServiceType::ClusterIP, .. }
        );
        let at_nodes = current.filter(|_| !has_own_address);
        let endpoints = at_nodes.map(|(name, _)| ready_endpoints(name, present)).unwrap_or_default();
        let service = service.as_ref().ok_or_else(|| not_assigned(missing));
        let addresses =
            resolve_addresses(&mode, request, service, of_nodes(&options.publish, &endpoints, facts), waited)?;
        let wait = match mode {
            _ if self.first => Wait::Nothing,
            // Nodes have acknowledged their listeners.
            GatewayAddresses::Host | GatewayAddresses::Service { service_type: ServiceType::NodePort, .. } => {
                Wait::Nothing
            }
            GatewayAddresses::Service { .. } => Wait::KubeProxy,
            _ => Wait::Connection,
        };
        if self.probes.is_reachable(&request.key, &request.gateway, &addresses, wait) {
            return Ok(addresses);
        }
        // Those that it had stay in the status, and so in DNS, while an added one is probed.
        let kept = self.probes.proven_among(&request.key, addresses);
        if kept.is_empty() {
            Err(not_assigned("the Gateway's address does not accept connections yet"))
        } else {
            Ok(kept)
        }
    }
}
