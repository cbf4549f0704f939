//! Decides when an idle workload is scaled to zero, and when it is scaled up again. See `docs/design/sleep.md`.
//!
//! The leader tells a [`Sleeper`] what it sees and hears, publishes its [states](Sleeper::service_states), and carries out
//! its [questions](Sleeper::next_question) and [scalings](Sleeper::next_scalings). All times are durations since any
//! fixed instant.
//!
//! A workload is put to sleep in two steps, so that no request meets a pod that stops. Once no gateway has used it for its
//! period, its Services are closed, and new traffic waits. Only if all gateways then confirm that it is still unused, it
//! is scaled to zero.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::snapshot::Key;

/// The longest time for which Services stay closed while the gateways are asked.
const MAX_CLOSING: Duration = Duration::from_secs(15);

/// How long a scaling to zero may take to show in the workload, before it counts as failed.
const MAX_STOPPING: Duration = Duration::from_secs(15);

/// How long Services stay closed after a workload's controller has seen the zero, until its pods show as terminating.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The pause before a wake is repeated, unless the workload has changed.
const WAKE_RETRY: Duration = Duration::from_secs(1);

/// The most workloads in one question.
const MAX_ASKED: usize = 256;

/// The state of a workload that may sleep. A Service with several such workloads has the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum SleepState {
    /// It has no replicas.
    Asleep,
    /// It has been scaled up, and has no ready pod yet.
    Waking,
    /// It runs.
    Awake,
    /// It is about to be scaled to zero, so its Services offer no endpoints.
    Closing,
}

impl SleepState {
    /// Every state. The position is the state's number on the wire.
    pub const ALL: &[SleepState] = &[SleepState::Asleep, SleepState::Waking, SleepState::Awake, SleepState::Closing];
}

impl fmt::Display for SleepState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SleepState::Asleep => "asleep",
            SleepState::Waking => "waking",
            SleepState::Awake => "awake",
            SleepState::Closing => "closing",
        })
    }
}

/// What the API server says about a workload that has the label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkloadFacts {
    /// The Services that select its pods.
    pub services: BTreeSet<Key>,
    /// The idle time after which it sleeps; `None` if it cannot sleep, because of a mistake.
    pub sleep_after: Option<Duration>,
    /// `metadata.generation`.
    pub generation: u64,
    /// `spec.replicas` is zero.
    pub is_stopped: bool,
    /// Its controller has seen this generation.
    pub is_observed: bool,
    /// It has a ready pod.
    pub is_ready: bool,
}

/// Asks every live gateway for how long it has not used some Services.
#[derive(Clone, Debug)]
pub struct Question<W> {
    /// The Services. Gateways respond only once they have the states that were current when the question was made.
    pub services: Vec<Key>,
    /// The workloads, each with its phase at that time.
    workloads: Vec<(W, Phase)>,
}

/// A change of a workload's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scaling<W> {
    /// The workload.
    pub workload: W,
    /// Whether it is scaled up from zero. Otherwise it is scaled to zero.
    pub wakes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It has replicas, and may have been used until `used_at`.
    Running { used_at: Duration },
    /// Its Services are closed, and the gateways have yet to confirm that it is unused.
    Closing { until: Duration },
    /// They have, and it is scaled to zero.
    Stopping { until: Duration, is_sent: bool },
    /// It has no replicas. It is not scaled up before `wakes_from`.
    Stopped { wakes_from: Duration },
}

#[derive(Debug)]
struct Tracked {
    facts: WorkloadFacts,
    phase: Phase,
    /// Traffic has waited for it since it began to stop.
    is_wanted: bool,
    /// It has been at zero, and has had no ready pod since.
    is_starting: bool,
    /// Its Services stay closed until then, whatever its phase.
    closed_until: Option<Duration>,
}

/// The decisions of one leader about all workloads that have the label. `W` names a workload.
#[derive(Debug)]
pub struct Sleeper<W> {
    workloads: BTreeMap<W, Tracked>,
}

impl<W> Default for Sleeper<W> {
    fn default() -> Self {
        Sleeper { workloads: BTreeMap::new() }
    }
}

impl<W: Clone + Ord> Sleeper<W> {
    /// Takes in the current facts of a workload, or with `None` that it is gone or has lost its label.
    pub fn observe(&mut self, workload: &W, facts: Option<WorkloadFacts>, now: Duration) {
        let Some(facts) = facts else {
            self.workloads.remove(workload);
            return;
        };
        let tracked = self.workloads.entry(workload.clone()).or_insert_with(|| Tracked {
            facts: facts.clone(),
            phase: Phase::Running { used_at: now },
            is_wanted: false,
            is_starting: false,
            closed_until: None,
        });
        tracked.observe(facts, now);
    }

    /// Takes in that traffic waits for an endpoint of a Service.
    pub fn want(&mut self, service: &Key, now: Duration) {
        for tracked in self.workloads.values_mut().filter(|it| it.facts.services.contains(service)) {
            match tracked.phase {
                Phase::Running { .. } | Phase::Closing { .. } | Phase::Stopping { is_sent: false, .. } => {
                    tracked.phase = Phase::Running { used_at: now };
                }
                Phase::Stopping { .. } | Phase::Stopped { .. } => tracked.is_wanted = true,
            }
        }
    }

    /// Ends the waits that are over.
    pub fn advance(&mut self, now: Duration) {
        for tracked in self.workloads.values_mut() {
            tracked.closed_until.take_if(|until| *until <= now);
            if matches!(tracked.phase, Phase::Closing { until } | Phase::Stopping { until, .. } if until <= now) {
                tracked.give_up(now);
            }
        }
    }

    /// The question to ask now, if there is one. Closed Services come first, because their traffic waits.
    pub fn next_question(&self, now: Duration) -> Option<Question<W>> {
        let with = |is_due: &dyn Fn(&Tracked) -> bool| {
            Vec::from_iter(self.workloads.iter().filter(|(_, it)| is_due(it)).take(MAX_ASKED))
        };
        let mut due = with(&|it| matches!(it.phase, Phase::Closing { .. }));
        if due.is_empty() {
            due = with(&|it| it.idle_at().is_some_and(|at| at <= now));
        }
        let services = BTreeSet::from_iter(due.iter().flat_map(|(_, it)| &it.facts.services).cloned());
        let workloads = Vec::from_iter(due.iter().map(|(name, it)| ((*name).clone(), it.phase)));
        (!workloads.is_empty()).then(|| Question { services: Vec::from_iter(services), workloads })
    }

    /// Takes in the shortest time for which any gateway has not used each Service of a question. A Service without a
    /// time counts as in use, so a caller that has not heard all gateways passes none.
    pub fn answer(&mut self, question: &Question<W>, idle: &[Duration], now: Duration) {
        let idle_of = |service: &Key| {
            question.services.binary_search(service).ok().and_then(|at| idle.get(at)).copied().unwrap_or_default()
        };
        for (name, phase) in &question.workloads {
            // A workload whose phase has changed has been used or changed since the question.
            let Some(tracked) = self.workloads.get_mut(name).filter(|it| it.phase == *phase) else { continue };
            let idle = tracked.facts.services.iter().map(idle_of).min().unwrap_or_default();
            let is_idle = tracked.facts.sleep_after.is_some_and(|period| idle >= period);
            tracked.phase = match *phase {
                Phase::Running { .. } if is_idle => Phase::Closing { until: now + MAX_CLOSING },
                Phase::Closing { .. } if is_idle => Phase::Stopping { until: now + MAX_STOPPING, is_sent: false },
                _ => Phase::Running { used_at: now.saturating_sub(idle) },
            };
        }
    }

    /// The scalings to begin now. Each must fail if the workload has changed since its last facts.
    pub fn next_scalings(&mut self, now: Duration) -> Vec<Scaling<W>> {
        let mut scalings = Vec::new();
        for (name, tracked) in &mut self.workloads {
            let must_wake = tracked.must_wake();
            match &mut tracked.phase {
                Phase::Stopping { is_sent: is_sent @ false, .. } => {
                    *is_sent = true;
                    scalings.push(Scaling { workload: name.clone(), wakes: false });
                }
                Phase::Stopped { wakes_from } if must_wake && *wakes_from <= now => {
                    *wakes_from = now + WAKE_RETRY;
                    scalings.push(Scaling { workload: name.clone(), wakes: true });
                }
                _ => {}
            }
        }
        scalings
    }

    /// Takes in that the API server has refused a scaling, so that it cannot take effect any more.
    pub fn refuse(&mut self, scaling: &Scaling<W>, now: Duration) {
        let tracked = self.workloads.get_mut(&scaling.workload);
        if let Some(tracked) = tracked.filter(|it| !scaling.wakes && matches!(it.phase, Phase::Stopping { .. })) {
            tracked.give_up(now);
        }
    }

    /// The next time at which something is due without any news, apart from questions that are due at `now` already.
    pub fn next_deadline(&self, now: Duration) -> Option<Duration> {
        let deadlines = self.workloads.values().flat_map(|it| {
            let of_phase = match it.phase {
                Phase::Running { .. } => it.idle_at(),
                Phase::Closing { until } | Phase::Stopping { until, .. } => Some(until),
                Phase::Stopped { wakes_from } => it.must_wake().then_some(wakes_from),
            };
            [of_phase, it.closed_until]
        });
        deadlines.flatten().filter(|at| *at > now).min()
    }

    /// The state of each workload that may sleep.
    pub fn workload_states(&self) -> impl Iterator<Item = (&W, SleepState)> {
        self.workloads.iter().filter_map(|(name, tracked)| Some((name, tracked.state()?)))
    }

    /// The state of each Service with a workload that may sleep.
    pub fn service_states(&self) -> BTreeMap<Key, SleepState> {
        let mut states = BTreeMap::new();
        for (tracked, state) in self.workloads.values().filter_map(|it| Some((it, it.state()?))) {
            for service in &tracked.facts.services {
                let highest = states.entry(service.clone()).or_insert(state);
                *highest = state.max(*highest);
            }
        }
        states
    }

    /// Whether some Services are closed until the gateways have responded.
    pub fn is_closing(&self) -> bool {
        self.workloads.values().any(|it| matches!(it.phase, Phase::Closing { .. }))
    }
}

impl Tracked {
    fn observe(&mut self, facts: WorkloadFacts, now: Duration) {
        let before = std::mem::replace(&mut self.facts, facts);
        let facts = &self.facts;
        self.is_starting = facts.is_stopped || self.is_starting && !facts.is_ready;
        match self.phase {
            // Its pods may not be terminating yet.
            Phase::Stopping { .. } if facts.is_stopped && !facts.is_observed => {}
            Phase::Stopping { .. } if facts.is_stopped => {
                self.phase = Phase::Stopped { wakes_from: now };
                self.closed_until = Some(now + SETTLE_TIME);
            }
            // The scaling is under way, and fails if anything else has changed.
            Phase::Stopping { is_sent: true, .. } if facts.generation == before.generation => {}
            // A change may be why the last wake was refused.
            _ if facts.is_stopped => self.phase = Phase::Stopped { wakes_from: now },
            Phase::Running { .. } | Phase::Closing { .. } | Phase::Stopping { .. } if *facts == before => {}
            _ => (self.phase, self.is_wanted) = (Phase::Running { used_at: now }, false),
        }
    }

    /// Ends an attempt to put it to sleep.
    fn give_up(&mut self, now: Duration) {
        self.is_wanted &= self.facts.is_stopped;
        self.phase =
            if self.facts.is_stopped { Phase::Stopped { wakes_from: now } } else { Phase::Running { used_at: now } };
    }

    /// When its period ends, unless a gateway has used it meanwhile.
    fn idle_at(&self) -> Option<Duration> {
        let Phase::Running { used_at } = self.phase else { return None };
        Some(used_at + self.facts.sleep_after?)
    }

    /// After a mistake, traffic may be unable to wake it.
    fn must_wake(&self) -> bool {
        self.is_wanted || self.facts.sleep_after.is_none()
    }

    fn state(&self) -> Option<SleepState> {
        self.facts.sleep_after?;
        Some(match self.phase {
            Phase::Closing { .. } | Phase::Stopping { .. } => SleepState::Closing,
            _ if self.closed_until.is_some() => SleepState::Closing,
            Phase::Stopped { .. } if !self.is_wanted => SleepState::Asleep,
            _ if self.is_starting => SleepState::Waking,
            _ => SleepState::Awake,
        })
    }
}
