//! Scales idle workloads to zero and back while this process leads. A [`Sleeper`] decides, and this module does the I/O.

mod workload;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use kube::core::DynamicObject;
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt as _, watcher as watch};
use kube::{Api, Client};
use meshgate_core::intent::Severity;
use meshgate_core::object::Finding;
use meshgate_core::sleep::{Question, Scaling, Sleeper};
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_runtime::drain::{Drain, Phase};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::time::{sleep, sleep_until, timeout};

use self::workload::{CANNOT_SLEEP, KINDS, Mistake, SLEEP_AFTER, Workload, WorkloadName, resource};
use self::writes::Scaled;
use super::client::WATCH_SECONDS;
use crate::LeaderHandle;
use crate::elect::Term;

/// Interval of the leadership check.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the states may take to be published before a question.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two questions about idle workloads, as a multiple of the time that the last one took. It lets a large
/// mesh ask about many workloads at once.
const PAUSE_FACTOR: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// A workload's Services may be created a moment after it. Its mistake is reported only if it lasts this long.
const MISTAKE_DELAY: Duration = Duration::from_secs(2);

/// Asks the gateways about their use of Services.
pub trait Gateways: Send + Sync {
    /// The shortest time for which any live gateway has not used each Service, once it has `head`. The result is empty
    /// unless all have responded.
    fn idle_times(&self, services: Vec<Key>, head: SnapshotId) -> BoxFuture<'static, Vec<Duration>>;
}

/// Scales the workloads that have the label `meshgate.dev/sleep-after`.
pub struct WorkloadScaler {
    leader: LeaderHandle,
    gateways: Arc<dyn Gateways>,
    /// `None` stands for all.
    namespaces: Option<BTreeSet<String>>,
    states: Family<[(&'static str, String); 2], Gauge>,
    scalings: Family<[(&'static str, &'static str); 1], Counter>,
}

/// The kind and namespace of one watch.
type Collection = (&'static str, Option<String>);

/// The end of something that the scaler has begun.
enum Finished {
    Answer(Question<WorkloadName>, Vec<Duration>, Duration),
    Scaling(Scaling<WorkloadName>, Scaled),
    Event,
}

/// The scaler's state during one term.
struct ScalerTerm<'a> {
    scaler: &'a WorkloadScaler,
    client: &'a Client,
    began: Instant,
    sleeper: Sleeper<WorkloadName>,
    workloads: BTreeMap<WorkloadName, Workload>,
    /// Each with the time at which it is reported, until it has been.
    mistakes: BTreeMap<WorkloadName, (Mistake, Option<Instant>)>,
    /// The workloads that a list in progress has not had yet.
    unlisted: BTreeSet<WorkloadName>,
    watch_errors: BTreeMap<Collection, String>,
    /// At most one question, and a few writes for each workload.
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// When idle workloads may be asked about again; `None` while a question is open.
    asks_from: Option<Instant>,
}

impl WorkloadScaler {
    /// Needs [`LeaderHandle::enable_sleep`]. `namespaces` limits the workloads, if it is set.
    pub fn new(
        leader: LeaderHandle,
        gateways: Arc<dyn Gateways>,
        namespaces: Option<BTreeSet<String>>,
        registry: &mut Registry,
    ) -> Self {
        let (states, scalings) = (Family::default(), Family::default());
        // metrics.md#configuration: gauge by workload, state
        let help = "1 for the state of each workload that may sleep: `awake`, `closing`, `asleep` or `waking`";
        registry.register("meshgate_sleep_state", help, states.clone());
        // metrics.md#configuration: counter by action
        let help = "Times that this leader has scaled a workload to zero (`sleep`) or up from zero (`wake`)";
        registry.register("meshgate_sleep_scalings", help, scalings.clone());
        WorkloadScaler { leader, gateways, namespaces, states, scalings }
    }

    /// Runs in every term of this process, until it drains.
    pub async fn run(self, client: Client, watches: Client, drain: Drain) {
        let terms = async {
            loop {
                if let Some(term) = self.leader.term().filter(|term| self.leader.book().entered(term.epoch)) {
                    self.lead(&term, &client, &watches).await;
                    self.leader.sleep.set_states(BTreeMap::new());
                    self.states.clear();
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            () = terms => {}
            () = drain.reached(Phase::Draining) => {}
        }
    }

    async fn lead(&self, term: &Term, client: &Client, watches: &Client) {
        let mut changes = stream::select_all(self.collections().into_iter().map(|it| follow(watches, it)));
        let (sleeper, workloads, mistakes, unlisted, watch_errors, running) = Default::default();
        let began = Instant::now();
        let asks_from = Some(began);
        let mut state = ScalerTerm {
            scaler: self,
            client,
            began,
            sleeper,
            workloads,
            mistakes,
            unlisted,
            watch_errors,
            running,
            asks_from,
        };
        let mut leadership = tokio::time::interval(POLL_INTERVAL);
        // A new session forgets the Services, and every workload would seem to have none.
        let is_current = || term.holds() && self.leader.book().entered(term.epoch);
        let mut due = None;
        while is_current() {
            tokio::select! {
                Some((collection, change)) = changes.next() => state.take_change(collection, change),
                Some(finished) = state.running.next() => state.finish(finished),
                () = self.leader.sleep.has_news.notified() => {}
                () = sleep_until(due.unwrap_or(began).into()), if due.is_some() => {}
                _ = leadership.tick() => continue,
            }
            // A list brings many workloads at once.
            while let Some(Some((collection, change))) = changes.next().now_or_never() {
                state.take_change(collection, change);
            }
            if is_current() {
                due = state.act();
            }
        }
    }

    fn collections(&self) -> Vec<Collection> {
        let namespaces = self.namespaces.as_ref().map_or(vec![None], |all| all.iter().cloned().map(Some).collect());
        KINDS.iter().flat_map(|kind| namespaces.iter().map(|namespace| (*kind, namespace.clone()))).collect()
    }
}

type Change = watcher::Result<Event<DynamicObject>>;

fn follow(client: &Client, collection: Collection) -> BoxStream<'static, (Collection, Change)> {
    let api = match &collection {
        (kind, Some(namespace)) => Api::namespaced_with(client.clone(), namespace, &resource(kind)),
        (kind, None) => Api::all_with(client.clone(), &resource(kind)),
    };
    let config = watcher::Config::default().labels(SLEEP_AFTER).timeout(WATCH_SECONDS);
    watch(api, config).default_backoff().map(move |change| (collection.clone(), change)).boxed()
}

impl ScalerTerm<'_> {
    fn take_change(&mut self, collection: Collection, change: Change) {
        let (kind, namespace) = &collection;
        let contains =
            |name: &WorkloadName| name.kind == *kind && namespace.as_ref().is_none_or(|it| *it == name.namespace);
        match change {
            Ok(Event::Init) => return self.unlisted.extend(self.workloads.keys().filter(|it| contains(it)).cloned()),
            Ok(Event::InitApply(object) | Event::Apply(object)) => {
                self.put(WorkloadName::of(kind, &object), Workload::read(object))
            }
            Ok(Event::Delete(object)) => self.put(WorkloadName::of(kind, &object), None),
            Ok(Event::InitDone) => {
                Vec::from_iter(self.unlisted.extract_if(.., contains)).into_iter().for_each(|name| self.put(name, None))
            }
            Err(error) => {
                meshgate_runtime::warn_throttled!("cannot watch the {kind}s that may sleep: {error}");
                // The watch resumes after other errors, and then reports nothing until a workload changes.
                if matches!(error, watcher::Error::InitialListFailed(_)) {
                    self.watch_errors.insert(collection, error.to_string());
                }
                return;
            }
        }
        self.watch_errors.remove(&collection);
    }

    fn put(&mut self, name: WorkloadName, workload: Option<Workload>) {
        self.unlisted.remove(&name);
        match workload {
            Some(workload) => self.workloads.insert(name.clone(), workload),
            None => self.workloads.remove(&name),
        };
        self.judge(&name);
    }

    /// Tells the sleeper the current facts of a workload.
    fn judge(&mut self, name: &WorkloadName) {
        let services = |it: &Workload| self.scaler.leader.sleep.services_of(&name.namespace, &it.pod_labels);
        let (facts, mistake) = self.workloads.get(name).map(|it| it.judge(services(it))).unzip();
        self.sleeper.observe(name, facts, self.began.elapsed());
        match mistake.flatten() {
            Some(mistake) if self.mistakes.get(name).is_some_and(|(known, _)| *known == mistake) => {}
            Some(mistake) => drop(self.mistakes.insert(name.clone(), (mistake, Some(Instant::now() + MISTAKE_DELAY)))),
            None => drop(self.mistakes.remove(name)),
        }
    }

    fn finish(&mut self, finished: Finished) {
        let now = self.began.elapsed();
        match finished {
            Finished::Answer(question, idle, took) => {
                self.sleeper.answer(&question, &idle, now);
                self.asks_from = Some(Instant::now() + (took * PAUSE_FACTOR).min(MAX_PAUSE));
            }
            Finished::Scaling(scaling, Scaled::Done) => {
                self.scaler.scalings.get_or_create(&[("action", if scaling.wakes { "wake" } else { "sleep" })]).inc();
            }
            Finished::Scaling(scaling, Scaled::Refused) => self.sleeper.refuse(&scaling, now),
            Finished::Scaling(_, Scaled::Unknown) | Finished::Event => {}
        }
    }

    /// Does what is due. Returns when something is due next.
    fn act(&mut self) -> Option<Instant> {
        let leader = &self.scaler.leader;
        let (namespaces, wanted) = leader.sleep.take_news();
        let changed = self.workloads.keys().filter(|name| namespaces.contains(name.namespace.as_str()));
        Vec::from_iter(changed.cloned()).iter().for_each(|name| self.judge(name));
        let now = self.began.elapsed();
        wanted.iter().for_each(|service| self.sleeper.want(service, now));
        self.sleeper.advance(now);
        if leader.sleep.set_states(self.sleeper.service_states()) {
            leader.wake();
        }
        for scaling in self.sleeper.next_scalings(now) {
            let Some(workload) = self.workloads.get(&scaling.workload) else { continue };
            let writing = writes::scale(self.client.clone(), &scaling, workload);
            self.running.push(Box::pin(writing.map(|scaled| Finished::Scaling(scaling, scaled))));
        }
        let paused_until = self.ask(now);
        let deadline = self.sleeper.next_deadline(now).map(|at| self.began + at);
        [paused_until, deadline, self.report()].into_iter().flatten().min()
    }

    /// Asks the gateways, if a question is due. Returns the end of the pause that keeps it back.
    fn ask(&mut self, now: Duration) -> Option<Instant> {
        let (from, question) = (self.asks_from?, self.sleeper.next_question(now)?);
        if Instant::now() < from && !self.sleeper.is_closing() {
            return Some(from);
        }
        self.asks_from = None;
        let (leader, gateways) = (self.scaler.leader.clone(), Arc::clone(&self.scaler.gateways));
        self.running.push(Box::pin(async move {
            let published = timeout(PUBLISH_TIMEOUT, leader.catch_up()).await.ok().flatten();
            let began = Instant::now();
            let idle = match published {
                Some(progress) => gateways.idle_times(question.services.clone(), progress.head).await,
                None => Vec::new(),
            };
            Finished::Answer(question, idle, began.elapsed())
        }));
        None
    }

    /// Updates the metric and the findings, and creates the Events about mistakes. Returns when the next one is due.
    fn report(&mut self) -> Option<Instant> {
        self.scaler.states.clear();
        for (name, state) in self.sleeper.workload_states() {
            self.scaler.states.get_or_create(&[("workload", name.to_string()), ("state", state.to_string())]).set(1);
        }
        for (name, (mistake, due)) in &mut self.mistakes {
            if let (Some(_), Some(workload)) = (due.take_if(|at| *at <= Instant::now()), self.workloads.get(name)) {
                let message = format!("{mistake} ({CANNOT_SLEEP})");
                self.running.push(Box::pin(
                    writes::warn(self.client.clone(), name, workload, message).map(|()| Finished::Event),
                ));
            }
        }
        let reported = self.mistakes.iter().filter(|(_, (_, due))| due.is_none());
        let unwatched = self.watch_errors.iter().map(|((kind, _), error)| {
            Finding::new(
                CANNOT_SLEEP,
                Severity::Warning,
                format!("{kind}s cannot be listed, so none sleeps or wakes: {error}"),
            )
        });
        let findings = reported.map(|(name, (mistake, _))| mistake.to_finding(name)).chain(unwatched);
        self.scaler.leader.book().set_workload_findings(findings.collect());
        self.mistakes.values().filter_map(|(_, due)| *due).min()
    }
}
