//! A model of one workload that sleeps and wakes, with the real [`Sleeper`].
//!
//! Requests arrive at random, mostly around the end of the period. Gateways lag and fall silent, the watch lags, writes are
//! slow, refused or lost, and leaders change. The invariants: no request meets a pod that stops, the workload sleeps only
//! after a whole period without use, and every request that waits is served.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use meshgate_core::sleep::{Question, Scaling, SleepState, Sleeper, WorkloadFacts};
use meshgate_core::snapshot::{Key, Kind};

use crate::model::Rng;

const SEEDS: u64 = 60;
/// All times of the model are numbers of steps.
const STEP: Duration = Duration::from_millis(50);
const STEPS: u64 = 30_000;
const PERIOD: u64 = 200;
/// The longest that a request may wait, with every fault at once.
const MAX_WAIT: u64 = 900;
/// The longest delay of a message, a write or a controller.
const MAX_DELAY: u64 = 8;
const ELECTION: u64 = 40;
const CALL_TIMEOUT: u64 = 60;

/// What the leader publishes.
#[derive(Clone, Copy, Default, PartialEq)]
struct Table {
    is_closed: bool,
    ready_pod: Option<u64>,
}

#[derive(Default)]
struct Gateway {
    /// A position in [`Model::tables`].
    version: usize,
    used_at: u64,
    /// When each waiting request arrived.
    waiting: Vec<u64>,
    /// The pod and the end of each open request.
    open: Vec<(u64, u64)>,
    /// Until then it serves, but neither hears the leader nor is heard.
    silent_until: u64,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Deployment {
    replicas: u64,
    generation: u64,
    observed: u64,
    is_ready: bool,
}

struct Asking {
    question: Question<()>,
    version: usize,
    until: u64,
    idle: Vec<Option<u64>>,
}

#[derive(Default)]
struct Leader {
    sleeper: Sleeper<()>,
    leads_from: u64,
    seen: Option<Deployment>,
    watch: VecDeque<(u64, Deployment)>,
    asking: Option<Asking>,
}

#[derive(Default)]
struct Model {
    now: u64,
    /// A wrong rule, which the model must expose: gateways use the endpoints of a closed Service.
    ignores_closing: bool,
    deployment: Deployment,
    /// The pod's number, and when it is ready.
    pod: Option<(u64, u64)>,
    controller_acts_at: u64,
    tables: Vec<Table>,
    gateways: [Gateway; 3],
    leader: Leader,
    /// Each with when it arrives, and the version that it is based on.
    writes: Vec<(u64, Scaling<()>, Deployment)>,
    next_request: u64,
    last_use: u64,
    sleeps: u64,
    served_after_wait: u64,
}

fn service() -> Key {
    Key::new(Kind::Service, "shop", "cart")
}

fn time(steps: u64) -> Duration {
    STEP * steps as u32
}

impl Model {
    fn step(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.now += 1;
        if rng.below(3000) == 0 {
            self.leader = Leader { leads_from: self.now + ELECTION, ..Leader::default() };
        }
        let before = self.deployment;
        self.write(rng)?;
        self.control(rng)?;
        let leader = &mut self.leader;
        if self.deployment != before || leader.seen.is_none() && leader.watch.is_empty() {
            let earliest = leader.watch.back().map_or(0, |(at, _)| *at);
            leader.watch.push_back((earliest.max(self.now + rng.below(MAX_DELAY)), self.deployment));
        }
        self.serve(rng)?;
        if self.now >= self.leader.leads_from {
            self.lead(rng);
        }
        Ok(())
    }

    /// The API server.
    fn write(&mut self, rng: &mut Rng) -> Result<(), String> {
        for (_, scaling, based_on) in Vec::from_iter(self.writes.extract_if(.., |(at, ..)| *at <= self.now)) {
            match rng.below(20) {
                0 => {}
                1 => self.leader.sleeper.refuse(&scaling, time(self.now)),
                _ if based_on != self.deployment => self.leader.sleeper.refuse(&scaling, time(self.now)),
                _ if !scaling.wakes && self.now < self.last_use + PERIOD => return Err("it slept too early".to_owned()),
                _ => {
                    self.deployment.replicas = scaling.wakes.into();
                    self.deployment.generation += 1;
                    self.controller_acts_at = self.now + rng.below(MAX_DELAY);
                    self.sleeps += u64::from(!scaling.wakes);
                }
            }
        }
        Ok(())
    }

    /// The workload's controller and the kubelet.
    fn control(&mut self, rng: &mut Rng) -> Result<(), String> {
        if self.now >= self.controller_acts_at {
            self.deployment.observed = self.deployment.generation;
            let new = (self.deployment.generation, self.now + 5 + rng.below(60));
            self.pod = (self.deployment.replicas > 0).then(|| self.pod.unwrap_or(new));
        }
        self.deployment.is_ready = self.pod.is_some_and(|(_, ready_at)| ready_at <= self.now);
        let running = self.pod.map(|(number, _)| number);
        match self.gateways.iter().flat_map(|it| &it.open).all(|(pod, _)| Some(*pod) == running) {
            true => Ok(()),
            false => Err("a request met a pod that stops".to_owned()),
        }
    }

    fn serve(&mut self, rng: &mut Rng) -> Result<(), String> {
        let now = self.now;
        if now >= self.next_request {
            self.gateways[rng.below(3) as usize].waiting.push(now);
            self.next_request =
                now + if rng.below(4) == 0 { rng.below(3 * PERIOD) } else { PERIOD + rng.below(PERIOD) };
        }
        for gateway in &mut self.gateways {
            if rng.below(4000) == 0 {
                gateway.silent_until = now + rng.below(PERIOD);
            }
            if now >= gateway.silent_until && rng.below(3) == 0 {
                gateway.version = self.tables.len() - 1;
            }
            let table = self.tables[gateway.version];
            if let Some(pod) = table.ready_pod.filter(|_| !table.is_closed || self.ignores_closing) {
                for arrived in gateway.waiting.drain(..) {
                    self.served_after_wait += u64::from(arrived < now);
                    gateway.open.push((pod, now + if rng.below(20) == 0 { 2 * PERIOD } else { 1 + rng.below(10) }));
                }
            }
            if !gateway.open.is_empty() {
                self.last_use = now;
            }
            if !gateway.open.is_empty() || !gateway.waiting.is_empty() {
                gateway.used_at = now;
            }
            gateway.open.retain(|(_, end)| now < *end);
            if gateway.waiting.iter().any(|arrived| now > arrived + MAX_WAIT) {
                return Err("a request was not served".to_owned());
            }
        }
        Ok(())
    }

    fn lead(&mut self, rng: &mut Rng) {
        let (now, at, leader) = (self.now, time(self.now), &mut self.leader);
        while let Some((_, seen)) = leader.watch.pop_front_if(|(due, _)| *due <= now) {
            let mut facts = WorkloadFacts::default();
            facts.services = BTreeSet::from([service()]);
            facts.sleep_after = Some(time(PERIOD));
            facts.generation = seen.generation;
            facts.is_stopped = seen.replicas == 0;
            facts.is_observed = seen.observed == seen.generation;
            facts.is_ready = seen.is_ready;
            leader.sleeper.observe(&(), Some(facts), at);
            leader.seen = Some(seen);
        }
        if self.gateways.iter().any(|it| !it.waiting.is_empty() && now >= it.silent_until && rng.below(4) == 0) {
            leader.sleeper.want(&service(), at);
        }
        if let Some(asking) = &mut leader.asking {
            for (gateway, idle) in self.gateways.iter().zip(&mut asking.idle) {
                if idle.is_none()
                    && now >= gateway.silent_until
                    && gateway.version >= asking.version
                    && rng.below(3) == 0
                {
                    *idle = Some(now - gateway.used_at);
                }
            }
        }
        if let Some(asked) = leader.asking.take_if(|it| now >= it.until || it.idle.iter().all(Option::is_some)) {
            let shortest = asked.idle.into_iter().min().flatten();
            leader.sleeper.answer(&asked.question, shortest.map(time).as_slice(), at);
        }
        leader.sleeper.advance(at);
        let is_closed = leader.sleeper.service_states().get(&service()) == Some(&SleepState::Closing);
        let table =
            Table { is_closed, ready_pod: self.pod.filter(|_| self.deployment.is_ready).map(|(number, _)| number) };
        if self.tables.last() != Some(&table) {
            self.tables.push(table);
        }
        for scaling in leader.sleeper.next_scalings(at) {
            self.writes.push((now + 1 + rng.below(MAX_DELAY), scaling, leader.seen.unwrap()));
        }
        if leader.asking.is_none() {
            let (version, until) = (self.tables.len() - 1, now + CALL_TIMEOUT);
            leader.asking = leader.sleeper.next_question(at).map(|question| Asking {
                question,
                version,
                until,
                idle: vec![None; 3],
            });
        }
    }
}

fn run(seed: u64, ignores_closing: bool) -> Result<Model, String> {
    let mut rng = Rng(seed);
    let deployment = Deployment { replicas: 1, generation: 1, ..Deployment::default() };
    let mut model = Model { ignores_closing, deployment, tables: vec![Table::default()], ..Model::default() };
    for _ in 0..STEPS {
        model.step(&mut rng).map_err(|what| format!("seed {seed}, step {}: {what}", model.now))?;
    }
    Ok(model)
}

#[test]
fn no_request_is_lost_to_a_sleep() {
    for seed in 0..SEEDS {
        let model = run(seed, false).unwrap();
        assert!(model.sleeps >= 20 && model.served_after_wait >= 20, "seed {seed}: {} sleeps", model.sleeps);
    }
}

#[test]
fn the_model_loses_requests_if_services_are_not_closed_first() {
    assert!(
        (0..SEEDS).any(|seed| run(seed, true).is_err_and(|what| what.contains("too early") || what.contains("stops")))
    );
}

#[test]
fn a_workload_with_a_mistake_is_woken_and_never_asked_about() {
    let (mut sleeper, mut facts) = (Sleeper::default(), WorkloadFacts::default());
    facts.is_stopped = true;
    sleeper.observe(&(), Some(facts.clone()), time(0));
    assert!(matches!(sleeper.next_scalings(time(0))[..], [Scaling { wakes: true, .. }]));
    facts.is_stopped = false;
    sleeper.observe(&(), Some(facts), time(1));
    assert!(sleeper.next_question(time(STEPS)).is_none() && sleeper.next_scalings(time(STEPS)).is_empty());
}
