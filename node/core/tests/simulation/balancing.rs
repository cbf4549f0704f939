//! The default load balancer against bad pods, in virtual time. Round robin gets identical requests and ejects pods
//! too. The default may have neither more errors nor a higher 99th percentile, apart from [`Fault::tolerance`].

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use meshgate_core::balance::{Balancer, FAILURES, PickRequest, Picked, Strategy};
use meshgate_core::snapshot::{AppProtocol, SessionAffinity};
use meshgate_core::table::{Endpoint, ServicePort};

use crate::model::Rng;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;

/// The requests that a pod works on at once. Further ones wait in its queue.
const WORKERS: usize = 32;
/// When the first pod turns bad. Only later requests are measured.
const ONSET: u64 = 10 * SECOND;
/// The measured requests of one run.
const REQUESTS: usize = 10_000;
/// The runs of one scenario, each with its own seed.
const RUNS: usize = 3;
/// The time that a healthy pod needs for a short request is one of these.
const SHORT: [u64; 4] = [50 * MS, 75 * MS, 100 * MS, 175 * MS];
const LONG: u64 = 15 * SECOND;
const ROUTE_TIMEOUT: u64 = 15 * SECOND;

/// What is wrong with the first pod.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// It ends some requests in this way within a millisecond.
    FailsFast {
        per_mille: u64,
        outcome: Outcome,
    },
    Slow {
        factor: u64,
    },
    /// It never responds, and each request ends in this way after a time.
    Hangs {
        after: u64,
        outcome: Outcome,
    },
    /// It joins the Service ten times as slow as the others, and catches up within 30 s.
    JustStarted,
    /// Some requests take [`LONG`], on every pod.
    LongResponses {
        per_mille: u64,
    },
    /// Some requests are invalid, and every pod rejects them at once.
    BadRequests {
        per_mille: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Success,
    /// A status such as 429 or 500.
    ApplicationError,
    /// A status such as 503.
    Unavailable,
    TimedOut,
    Cancelled,
}

/// A request in flight. Requests are ordered by their end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    ends: u64,
    sent: u64,
    pod: usize,
    outcome: Outcome,
}

#[derive(Clone, Copy, Debug)]
struct Scenario {
    fault: Fault,
    pods: u8,
    /// The share of the workers that would be busy if all pods were healthy.
    load_percent: u64,
}

#[derive(Debug)]
struct Measured {
    errors: usize,
    /// The 99th percentile of the successful requests.
    p99_ms: u64,
}

fn port(pods: u8) -> ServicePort {
    let endpoint = |number| Endpoint {
        address: SocketAddr::from(([10, 0, 0, number], 80)),
        node: None,
        pod: None,
        id: u64::from(number),
        state: Arc::default(),
        ready_since: None,
    };
    ServicePort {
        app: AppProtocol::Http1,
        tls: None,
        proxy_protocol: false,
        affinity: SessionAffinity::None,
        endpoints: (0..pods).map(endpoint).collect(),
        preferred: usize::from(pods),
        retries: Arc::default(),
        retry: None,
    }
}

/// Picks a pod, and counts a request as in flight there.
fn begin(port: &ServicePort, strategy: Option<Strategy>, now: u64, entropy: u64) -> usize {
    let client = [192, 0, 2, 1].into();
    let request = PickRequest { now, entropy, exclude: &[], wanted: None, client, limit: u32::MAX, may_try: true };
    let Picked::Endpoint(endpoint) = Balancer::DEFAULT.pick(port, &request, strategy) else { panic!("no endpoint") };
    endpoint.state.begins();
    usize::try_from(endpoint.id).unwrap()
}

/// Reports the end of a request to the balancer, as the proxy does.
fn finish(port: &ServicePort, Request { ends, sent, pod, outcome }: Request) {
    let endpoint = &port.endpoints[pod];
    match outcome {
        Outcome::Success => endpoint.state.observe(ends, ends - sent),
        Outcome::ApplicationError | Outcome::Unavailable => endpoint.state.observe_error(ends, ends - sent),
        Outcome::TimedOut | Outcome::Cancelled => endpoint.state.count_error(),
    }
    match outcome {
        Outcome::Success | Outcome::ApplicationError => Balancer::DEFAULT.succeeded(endpoint, ends, sent),
        Outcome::Unavailable | Outcome::TimedOut => _ = Balancer::DEFAULT.failed(port, endpoint, ends),
        Outcome::Cancelled => {}
    }
    endpoint.state.ends();
}

impl Fault {
    /// The extra errors that the default may have. Both balancers soon eject a pod that is always unavailable, but a
    /// late success of an earlier request restarts the count. That may happen once more in each run.
    fn tolerance(self) -> usize {
        match self {
            Fault::FailsFast { per_mille: 1000, outcome: Outcome::Unavailable } => RUNS * FAILURES as usize,
            _ => 0,
        }
    }

    /// How a request ends, and how long it takes without queueing.
    fn serve(self, pod: usize, now: u64, mut rng: Rng) -> (Outcome, u64) {
        let short = SHORT[usize::try_from(rng.below(SHORT.len() as u64)).unwrap()];
        match self {
            Fault::LongResponses { per_mille } if rng.chance(per_mille) => (Outcome::Success, LONG),
            Fault::BadRequests { per_mille } if rng.chance(per_mille) => (Outcome::ApplicationError, MS),
            _ if pod != 0 || now < ONSET => (Outcome::Success, short),
            Fault::FailsFast { per_mille, outcome } if rng.chance(per_mille) => (outcome, MS),
            Fault::Slow { factor } => (Outcome::Success, short * factor),
            Fault::Hangs { after, outcome } => (outcome, after),
            Fault::JustStarted => (Outcome::Success, short * (10 - ((now - ONSET) / (3 * SECOND)).min(9))),
            Fault::FailsFast { .. } | Fault::LongResponses { .. } | Fault::BadRequests { .. } => {
                (Outcome::Success, short)
            }
        }
    }
}

impl Scenario {
    /// The mean time between two requests.
    fn interval(self) -> u64 {
        let long = if let Fault::LongResponses { per_mille } = self.fault { LONG * per_mille / 1000 } else { 0 };
        let work = SHORT.iter().sum::<u64>() / SHORT.len() as u64 + long;
        work * 100 / (self.load_percent * u64::from(self.pods) * WORKERS as u64)
    }

    fn measure(self, strategy: Option<Strategy>) -> Measured {
        let mut latencies: Vec<u64> = (0..RUNS).flat_map(|seed| self.run(strategy, seed as u64)).collect();
        let rank = latencies.len() * 99 / 100;
        Measured { errors: RUNS * REQUESTS - latencies.len(), p99_ms: *latencies.select_nth_unstable(rank).1 / MS }
    }

    /// Returns the latencies of the successful requests.
    fn run(self, strategy: Option<Strategy>, seed: u64) -> Vec<u64> {
        let port = port(self.pods);
        let mut before_onset = port.clone();
        if matches!(self.fault, Fault::JustStarted) {
            before_onset.endpoints.remove(0);
        }
        let mut rng = Rng(seed);
        let mut busy_until = vec![[0; WORKERS]; port.endpoints.len()];
        let mut in_flight = BinaryHeap::<Reverse<Request>>::new();
        let mut latencies = Vec::new();
        let mut errors = 0;
        let mut now = 0;
        while latencies.len() + errors < REQUESTS {
            now += rng.below(2 * self.interval());
            while in_flight.peek().is_some_and(|first| first.0.ends <= now) {
                finish(&port, in_flight.pop().unwrap().0);
            }
            let pod = begin(if now < ONSET { &before_onset } else { &port }, strategy, now, rng.next());
            let (outcome, time) = self.fault.serve(pod, now, Rng(rng.next()));
            let mut ends = now + time;
            if outcome == Outcome::Success {
                let worker = busy_until[pod].iter_mut().min().unwrap();
                ends = now.max(*worker) + time;
                *worker = ends;
                latencies.extend((now >= ONSET).then_some(ends - now));
            } else {
                errors += usize::from(now >= ONSET);
            }
            in_flight.push(Reverse(Request { ends, sent: now, pod, outcome }));
        }
        latencies
    }
}

/// Compares the two balancers for Services of several sizes, from nearly idle up to `max_load_percent`.
fn assert_no_worse_than_round_robin(fault: Fault, max_load_percent: u64) {
    let mut worse = Vec::new();
    for pods in [2, 3, 10] {
        for load_percent in [1, 10, max_load_percent] {
            let scenario = Scenario { fault, pods, load_percent };
            let default = scenario.measure(None);
            let round_robin = scenario.measure(Some(Strategy::RoundRobin));
            if default.errors > round_robin.errors + fault.tolerance() || default.p99_ms > round_robin.p99_ms {
                worse.push(format!("{scenario:?}: {default:?}, but {round_robin:?} with round robin"));
            }
        }
    }
    assert!(worse.is_empty(), "{}", worse.join("\n"));
}

/// A load that one pod of two can bear alone. Above it, serving the requests that round robin fails causes queues.
const REDUNDANT_LOAD: u64 = 35;
const HIGH_LOAD: u64 = 80;

#[test]
fn a_pod_that_fails_fast_does_no_more_harm_than_with_round_robin() {
    for outcome in [Outcome::ApplicationError, Outcome::Unavailable] {
        for per_mille in [1000, 200] {
            assert_no_worse_than_round_robin(Fault::FailsFast { per_mille, outcome }, REDUNDANT_LOAD);
        }
    }
}

#[test]
fn a_slow_pod_does_no_more_harm_than_with_round_robin() {
    for factor in [2, 50] {
        assert_no_worse_than_round_robin(Fault::Slow { factor }, HIGH_LOAD);
    }
}

#[test]
fn a_pod_that_hangs_does_no_more_harm_than_with_round_robin() {
    for (after, outcome) in [(ROUTE_TIMEOUT, Outcome::TimedOut), (250 * MS, Outcome::Cancelled)] {
        assert_no_worse_than_round_robin(Fault::Hangs { after, outcome }, REDUNDANT_LOAD);
    }
}

#[test]
fn a_pod_that_has_just_started_does_no_more_harm_than_with_round_robin() {
    assert_no_worse_than_round_robin(Fault::JustStarted, REDUNDANT_LOAD);
}

#[test]
fn very_long_responses_do_no_more_harm_than_with_round_robin() {
    for per_mille in [1, 5, 100] {
        assert_no_worse_than_round_robin(Fault::LongResponses { per_mille }, HIGH_LOAD);
    }
}

#[test]
fn bad_requests_do_no_more_harm_than_with_round_robin() {
    for per_mille in [20, 200] {
        assert_no_worse_than_round_robin(Fault::BadRequests { per_mille }, HIGH_LOAD);
    }
}

/// Two pods that have each responded in 10 ms.
fn equal_pods() -> ServicePort {
    let port = port(2);
    port.endpoints.iter().for_each(|endpoint| endpoint.state.observe(SECOND, 10 * MS));
    port
}

/// How many of 40 streams that stay open go to the first pod.
fn streams_of_first_pod(port: &ServicePort) -> u32 {
    let mut rng = Rng(0);
    for _ in 0..40 {
        begin(port, None, SECOND, rng.next());
    }
    port.endpoints[0].state.in_flight.load(Relaxed)
}

#[test]
fn streams_are_spread_after_one_slow_response() {
    let port = equal_pods();
    port.endpoints[0].state.observe(SECOND, LONG);
    let streams = streams_of_first_pod(&port);
    assert!((18..=20).contains(&streams), "{streams}");
}

#[test]
fn a_pod_that_refuses_is_avoided_under_load_until_it_responds() {
    let port = equal_pods();
    port.endpoints[0].state.observe_refusal(SECOND);
    assert_eq!(streams_of_first_pod(&port), 0);
    port.endpoints[0].state.observe(SECOND, 10 * MS);
    assert!(streams_of_first_pod(&port) >= 20);
}

#[test]
fn errors_that_one_client_provokes_leave_a_pod_in_service() {
    let port = equal_pods();
    (0..10_000).for_each(|_| port.endpoints[0].state.observe_error(SECOND, MS));
    let streams = streams_of_first_pod(&port);
    assert!((5..20).contains(&streams), "{streams}");
}
