//! Writes Services and EndpointSlices while this process leads: several at once, each object's one
//! after the other, and nothing that is as it should be.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kube::Client;
use meshgate_core::compile::{Asks, codes};
use meshgate_core::intent::{ObjectKind, ObjectRef};
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;
use tracing::{debug, warn};

use super::plan::{Present, Wish, Write, nodes, plan, spare};
use super::probe::Probes;
use super::request::send;
use super::resolve::{Addresses, not_assigned, reach};
use super::{Options, Scene, present};
use crate::LeaderHandle;
use crate::elect::Term;
use crate::kubernetes::client::write_delay;
use crate::kubernetes::view::ObjectsView;

/// Writes under way at once.
const PARALLEL: usize = 8;

/// How long changes are collected before they are looked at.
const COLLECT: Duration = Duration::from_millis(10);

/// How often it is looked whether this process leads.
const LOOK_AROUND: Duration = Duration::from_millis(50);

/// How often it is looked whether time alone has changed something: that costs as much as there are Gateways.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// How long the view may take to show what was written, and the first pause after a failed write;
/// doubled with each.
const RETRY: Duration = Duration::from_millis(500);

/// The longest pause.
const RETRY_MOST: Duration = Duration::from_secs(30);

/// How long a new leader waits for peers that it has not heard.
const SETTLE: Duration = Duration::from_secs(5);

/// How long a load balancer may take before the address within the cluster is told.
const BALANCER: Duration = Duration::from_secs(5);

/// Keeps the Services of Gateways.
pub struct Writer {
    /// For requests.
    pub client: Client,
    /// What the API server holds.
    pub view: ObjectsView,
    /// Who leads, and what Gateways ask for.
    pub leader: LeaderHandle,
    /// What is published, and who serves it.
    pub scene: watch::Receiver<Arc<Scene>>,
    /// What the operator chose.
    pub options: Options,
    /// Where Gateways are reached: told here.
    pub told: watch::Sender<Arc<Addresses>>,
}

/// What is remembered of an object that was written.
#[derive(Debug)]
struct Record {
    /// The version that the write went out from; empty for none.
    from: String,
    /// It is under way.
    flies: bool,
    /// Not before this.
    again: Instant,
    failures: u32,
}

type Landed = (ObjectRef, Result<(), String>);

struct Session<'a> {
    writer: &'a Writer,
    began: Instant,
    records: HashMap<ObjectRef, Record>,
    flights: FuturesUnordered<BoxFuture<'static, Landed>>,
    /// Since when a Service has been there without a load balancer's address.
    bare: BTreeMap<ObjectRef, Instant>,
    probes: Probes,
    first: bool,
}

impl Writer {
    /// Writes in every term of this process, until it drains.
    pub async fn run(self, drain: Drain) {
        while drain.phase() < Phase::Draining {
            if let Some(term) = self.leader.term() {
                self.write_while(&term, &drain).await;
            }
            tokio::time::sleep(LOOK_AROUND).await;
        }
    }

    async fn write_while(&self, term: &Term, drain: &Drain) {
        let leads = || term.holds() && drain.phase() < Phase::Draining;
        let (mut scene, mut view) = (self.scene.clone(), self.view.changed_for_addresses());
        // What this term has not published is not known; nothing may be taken away before.
        while leads() && !(self.view.is_complete() && scene.borrow().head.epoch == term.epoch) {
            tokio::time::sleep(LOOK_AROUND).await;
        }
        let mut session = Session {
            writer: self,
            began: Instant::now(),
            records: HashMap::new(),
            flights: FuturesUnordered::new(),
            bare: BTreeMap::new(),
            probes: Probes::default(),
            first: true,
        };
        let mut looked: Option<Instant> = None;
        while leads() {
            // While reading begins anew, nothing is known of what Gateways ask for.
            let entered = self.leader.book().entered(term.epoch);
            if entered && looked.is_none_or(|at| at.elapsed() >= LOOK_AGAIN) {
                scene.mark_unchanged();
                view.mark_unchanged();
                session.look();
                looked = Some(Instant::now());
            }
            tokio::select! {
                Some((object, landed)) = session.flights.next() => session.landed(&object, landed),
                () = session.probes.next() => {}
                Ok(()) = scene.changed() => tokio::time::sleep(COLLECT).await,
                Ok(()) = view.changed() => tokio::time::sleep(COLLECT).await,
                () = tokio::time::sleep(LOOK_AROUND) => continue,
            }
            looked = None;
        }
    }

    /// The Gateways that are published, with what they ask for.
    fn wishes(&self, scene: &Scene) -> Vec<Wish> {
        let wish = |(key, gateway): (&meshgate_core::snapshot::Key, &super::Published)| {
            let of_class = key.namespace.is_empty();
            let kind = if of_class { ObjectKind::IngressClass } else { ObjectKind::Gateway };
            let object = ObjectRef::new(kind, &key.namespace, &key.name);
            let asks = self.leader.book().status(&object).and_then(|status| status.asks.clone());
            let uid = self.view.get(&object).filter(|seen| !seen.deleting).map(|seen| seen.uid.clone());
            // A Gateway that is not there (any more) owns nothing; those of classes have no owner.
            if uid.is_none() && !of_class {
                return None;
            }
            let known = asks.as_ref().is_some_and(|asks| !asks.unsettled);
            let Asks { infrastructure, service, addresses, reach, unsettled: _ } = asks.unwrap_or_default();
            let (key, gateway) = (key.clone(), gateway.clone());
            Some(Wish { key, gateway, uid, infrastructure, service, addresses, reach, known })
        };
        scene.gateways.iter().filter_map(wish).collect()
    }

    /// A Gateway that is there and is ours, or whose class is missing: that may be made anew.
    fn may_be_again(&self, gateway: &ObjectRef) -> bool {
        let book = self.leader.book();
        let without_class = || {
            let found = book.compiled(gateway).unwrap_or_default();
            found.iter().any(|finding| finding.code == codes::CLASS_NOT_FOUND.id)
        };
        let there = self.view.get(gateway).is_some_and(|seen| !seen.deleting);
        there && (book.status(gateway).is_some() || without_class())
    }
}

impl Session<'_> {
    fn look(&mut self) {
        let scene = self.writer.scene.borrow().clone();
        let wishes = self.writer.wishes(&scene);
        let mut present = present(&self.writer.view);
        self.tell(&wishes, &present);
        let wished = wishes.iter().map(|wish| wish.service(&self.writer.options)).collect();
        spare(&mut present, &wished, |gateway| self.writer.may_be_again(gateway));
        let settled = self.began.elapsed() >= SETTLE;
        let writes = plan(&self.writer.options, &wishes, &scene.peers, settled, &present);
        self.records.retain(|object, record| record.flies || writes.contains_key(object));
        for (object, write) in writes {
            let from = present.get(&object).map(|seen| seen.resource_version.clone()).unwrap_or_default();
            self.start(object, write, from);
        }
        self.first = false;
    }

    /// Sends a write, unless one is under way, or the view does not show the last one yet.
    fn start(&mut self, object: ObjectRef, write: Write, from: String) {
        let now = Instant::now();
        if self.flights.len() >= PARALLEL {
            return;
        }
        let known = self.records.get(&object);
        if known.is_some_and(|known| known.flies || now < known.again && (known.from == from || known.failures > 0)) {
            return;
        }
        let failures = known.map_or(0, |known| known.failures);
        self.records.insert(object.clone(), Record { from, flies: true, again: now + RETRY, failures });
        let client = self.writer.client.clone();
        self.flights.push(Box::pin(async move {
            let landed = send(&client, &object, &write).await;
            if landed.is_ok() {
                debug!(%object, "wrote");
            }
            (object, landed)
        }));
    }

    fn landed(&mut self, object: &ObjectRef, landed: Result<(), String>) {
        let Some(record) = self.records.get_mut(object) else { return };
        record.flies = false;
        match landed {
            Ok(()) => record.failures = 0,
            Err(error) => {
                record.failures += 1;
                let pause = write_delay(RETRY, record.failures, RETRY_MOST);
                record.again = Instant::now() + pause;
                warn!("{object} can't be written, trying again in {pause:?}: {error}");
            }
        }
    }

    /// Tells where Gateways are reached.
    fn tell(&mut self, wishes: &[Wish], present: &Present) {
        let options = &self.writer.options;
        let mut now = Addresses::new();
        for wish in wishes {
            let name = wish.service(options);
            let service = present.get(&name).map(|seen| seen.object());
            // One that an earlier leader left without has waited enough.
            let since = service.is_some().then(|| {
                let begun = if self.first { self.began.checked_sub(BALANCER) } else { None };
                *self.bare.entry(name.clone()).or_insert_with(|| begun.unwrap_or_else(Instant::now))
            });
            let waited = since.is_some_and(|since| since.elapsed() >= BALANCER);
            let nodes = nodes(options, wish, present);
            let reached = reach(&wish.mode(options), wish, service.as_ref(), &nodes, waited);
            let reached = reached.and_then(|addresses| {
                let answers = self.probes.answers(&wish.key, &wish.gateway, &addresses, self.first);
                if answers { Ok(addresses) } else { Err(not_assigned("its address does not answer yet")) }
            });
            now.insert(wish.key.clone(), reached);
        }
        self.probes.keep(|key| now.contains_key(key));
        self.bare.retain(|name, _| present.contains_key(name));
        self.writer.told.send_if_modified(|told| {
            let news = **told != now;
            if news {
                *told = Arc::new(now);
            }
            news
        });
    }
}
