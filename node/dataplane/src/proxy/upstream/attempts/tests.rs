//! Tests of the attempt loop, on a clock that the test sets.

use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{Method, StatusCode};
use meshgate_core::balance::{Balancer, EJECTION, FAILURES};
use meshgate_core::snapshot::{AppProtocol, Retry, SessionAffinity};
use meshgate_core::table::{Denial, Locality, ServicePort, Table};
use meshgate_http::replay::{self, Replay};
use meshgate_identity::NodeName;
use prometheus_client::registry::Registry;

use super::plan::HttpRequest;
use super::*;
use crate::proxy::state::context::ExpectedPeers;
use crate::proxy::telemetry::metrics::ProxyMetrics;
use crate::proxy::upstream::attempt::{AttemptError, Broken, NodeFailure};
use crate::proxy::upstream::peers::Peers;
use crate::proxy::upstream::retry::RetryPolicy;

const MS: u64 = 1_000_000;
const NEWER: SnapshotId = SnapshotId { epoch: 1, rev: 2 };
const REFUSED: Outcome = Outcome::Error(AttemptError::Refused("connect"));
const TIMED_OUT: Outcome = Outcome::Error(AttemptError::TimedOut);
const UNKNOWN_POD: Outcome = Outcome::Error(AttemptError::UnknownPod);

struct Fixture {
    metrics: ProxyMetrics,
    node: NodeName,
    expected: ExpectedPeers,
    port: ServicePort,
    method: Method,
    body: Replay,
}

impl Fixture {
    fn new(pods: u8, method: Method) -> Self {
        let endpoint = |id: u8| Endpoint {
            address: SocketAddr::from(([10, 0, 0, id], 80)),
            node: None,
            pod: None,
            id: id.into(),
            state: Arc::default(),
            ready_since: None,
        };
        let table = Arc::new(ArcSwap::from_pointee(Table::at(Locality { node: None, zone: None })));
        Fixture {
            metrics: ProxyMetrics::new(&mut Registry::default(), &table),
            node: NodeName::from("n1"),
            expected: ExpectedPeers::default(),
            port: ServicePort {
                endpoints: (0..pods).map(endpoint).collect(),
                preferred: pods.into(),
                app: AppProtocol::Http1,
                tls: None,
                proxy_protocol: false,
                affinity: SessionAffinity::None,
                retries: Arc::default(),
                retry: None,
            },
            method,
            body: Replay::new(replay::empty(), &Arc::default()),
        }
    }

    /// A plan that tries endpoint 0 first.
    fn plan(&self, purpose: Purpose) -> Plan<'_> {
        Plan {
            metrics: &self.metrics,
            peers: Peers { own: &self.node, expected: &self.expected, for_enrolled_client: None, is_implicit: false },
            table: SnapshotId { epoch: 1, rev: 1 },
            port: &self.port,
            backend: None,
            unreachable: &[],
            balancer: Balancer::DEFAULT,
            strategy: None,
            pinned: Some(0),
            is_ordered: false,
            client: [10, 1, 0, 1].into(),
            affinities: None,
            transport: meshgate_core::snapshot::Transport::Tcp,
            peer_limit: 100,
            policy_limit: None,
            policy: RetryPolicy::for_purpose(purpose),
            request: (purpose != Purpose::Connection).then_some(HttpRequest { method: &self.method, body: &self.body }),
            started: 0,
            deadline: None,
            awaits_rollout: true,
            awaits_unknown_pods: true,
        }
    }
}

/// [`Next`] in a form that can be compared.
#[derive(Debug, PartialEq)]
enum Step {
    Sent(u64),
    Backoff,
    AwaitTable,
    Fail(Failure),
}

/// Takes one step. If that is an attempt, it ends with `outcome`.
fn step(attempts: &mut Attempts, plan: &Plan<'_>, now: u64, outcome: Outcome) -> Step {
    match attempts.next(plan, now) {
        Next::Send(attempt, _in_flight) => {
            attempts.record(plan, attempt, outcome, Timing { sent: now, now });
            Step::Sent(attempt.endpoint.id)
        }
        Next::Backoff(_) => Step::Backoff,
        Next::AwaitTable => Step::AwaitTable,
        Next::Fail(failure) => Step::Fail(failure),
    }
}

fn count_attempts(plan: &Plan<'_>, now: u64, outcome: Outcome) -> usize {
    let mut attempts = Attempts::default();
    let sent = (0..100).take_while(|_| matches!(step(&mut attempts, plan, now, outcome), Step::Sent(_))).count();
    assert_eq!(attempts.count() as usize, sent, "the number in `x-meshgate-attempts`");
    sent
}

#[test]
fn the_endpoints_of_a_picker_are_tried_in_order() {
    let fixture = Fixture::new(3, Method::POST);
    let plan = Plan { is_ordered: true, pinned: Some(2), awaits_rollout: false, ..fixture.plan(Purpose::Request) };
    let (mut attempts, refused) = (Attempts::default(), Outcome::Error(AttemptError::Refused("connect")));
    let steps = std::iter::repeat_with(|| step(&mut attempts, &plan, 0, refused)).filter(|it| *it != Step::Backoff);
    let expected = [Step::Sent(0), Step::Sent(1), Step::Sent(2), Step::Fail(Failure::Refused)];
    assert_eq!(Vec::from_iter(steps.take(4)), expected);
}

fn closed(reused: bool) -> Outcome {
    Outcome::Error(AttemptError::Broken(Broken { silent: true, reused, peer_lost: false, fault: Fault::Connection }))
}

#[test]
fn only_what_is_safe_to_repeat_is_sent_again() {
    let cases = [
        (Purpose::Request, Method::GET, 9, closed(false), 3),
        (Purpose::Request, Method::GET, 1, closed(false), 1),
        (Purpose::Request, Method::POST, 9, closed(false), 1),
        (Purpose::Request, Method::POST, 9, closed(true), 1),
        (Purpose::Request, Method::POST, 9, TIMED_OUT, 1),
        (Purpose::Request, Method::POST, 9, REFUSED, 8),
        (Purpose::Check, Method::POST, 9, closed(false), 3),
        (Purpose::Check, Method::POST, 1, closed(false), 2),
        (Purpose::Mirror, Method::GET, 9, closed(false), 1),
    ];
    for (index, (purpose, method, pods, outcome, expected)) in cases.into_iter().enumerate() {
        assert_eq!(count_attempts(&Fixture::new(pods, method).plan(purpose), 0, outcome), expected, "case {index}");
    }
}

#[test]
fn a_check_needs_no_retry_budget_to_replace_an_idle_connection() {
    let fixture = Fixture::new(9, Method::GET);
    assert!((0..10_000).any(|_| !fixture.port.retries.withdraw(&fixture.port, 0)));
    assert_eq!(count_attempts(&fixture.plan(Purpose::Check), 0, closed(false)), 1);
    assert!(count_attempts(&fixture.plan(Purpose::Check), 0, closed(true)) > 1);
}

#[test]
fn after_the_rollout_grace_only_a_connection_tries_eight_endpoints() {
    let fixture = Fixture::new(20, Method::GET);
    assert_eq!(count_attempts(&fixture.plan(Purpose::Request), 500 * MS, REFUSED), 3);
    assert_eq!(count_attempts(&fixture.plan(Purpose::Connection), 500 * MS, REFUSED), 8);
}

#[test]
fn a_rollout_wait_ends_with_a_newer_table_the_grace_or_the_deadline() {
    for purpose in [Purpose::Request, Purpose::Check, Purpose::Connection] {
        let old = Fixture::new(1, Method::POST);
        let new = Fixture::new(2, Method::POST);
        let cases = [
            (old.plan(purpose), 499, Step::AwaitTable),
            (old.plan(purpose), 500, Step::Fail(Failure::Refused)),
            (Plan { deadline: Some(100 * MS), ..old.plan(purpose) }, 100, Step::Fail(Failure::Timeout)),
            (Plan { table: NEWER, ..old.plan(purpose) }, 100, Step::AwaitTable),
            (Plan { table: NEWER, ..new.plan(purpose) }, 100, Step::Sent(1)),
        ];
        for (later, milliseconds, expected) in cases {
            let mut attempts = Attempts::default();
            assert_eq!(step(&mut attempts, &old.plan(purpose), 0, REFUSED), Step::Sent(0));
            assert_eq!(step(&mut attempts, &old.plan(purpose), 0, REFUSED), Step::AwaitTable);
            assert_eq!(step(&mut attempts, &later, milliseconds * MS, REFUSED), expected, "{purpose:?}");
        }
    }
}

#[test]
fn the_wait_after_a_late_refusal_or_a_terminating_pod_ends_although_tables_keep_coming() {
    let fixture = Fixture::new(1, Method::POST);
    let old = fixture.plan(Purpose::Request);
    let newer = Plan { table: NEWER, ..fixture.plan(Purpose::Request) };
    let terminating = Outcome::Error(AttemptError::Terminating);
    for (outcome, milliseconds, expected) in [
        (REFUSED, 600, Step::Fail(Failure::Refused)),
        (terminating, 4_999, Step::AwaitTable),
        (terminating, 5_000, Step::Fail(Failure::Refused)),
    ] {
        let mut attempts = Attempts::default();
        assert_eq!(step(&mut attempts, &old, 600 * MS, outcome), Step::Sent(0));
        assert_eq!(step(&mut attempts, &old, 600 * MS, outcome), Step::AwaitTable);
        assert_eq!(step(&mut attempts, &newer, milliseconds * MS, outcome), expected);
    }
}

#[test]
fn an_unknown_pod_is_awaited_for_two_seconds() {
    let fixture = Fixture::new(1, Method::GET);
    let plan = fixture.plan(Purpose::Request);
    let mut attempts = Attempts::default();
    let steps = [0, 0, 1_999, 2_000].map(|now| step(&mut attempts, &plan, now * MS, UNKNOWN_POD));
    let denied = Step::Fail(Failure::Denied(Denial::UnknownPod.name()));
    assert_eq!(steps, [Step::Sent(0), Step::AwaitTable, Step::AwaitTable, denied]);
}

#[test]
fn a_connection_checks_a_new_pod_again_without_a_newer_table() {
    let fixture = Fixture::new(1, Method::GET);
    let plan = fixture.plan(Purpose::Connection);
    let mut attempts = Attempts::default();
    let steps = [0, 0, 2_000, 2_000].map(|now| step(&mut attempts, &plan, now * MS, UNKNOWN_POD));
    assert!(matches!(steps, [Step::Sent(0), Step::AwaitTable, Step::Sent(0), Step::Fail(_)]), "{steps:?}");
}

#[test]
fn a_newer_table_does_not_reset_the_attempts_of_a_rule() {
    let fixture = Fixture::new(9, Method::GET);
    let retry = Retry { codes: Vec::new(), attempts: 1, backoff: None };
    let mut plan = Plan { policy: RetryPolicy::new(Some(&retry)), ..fixture.plan(Purpose::Request) };
    let mut attempts = Attempts::default();
    step(&mut attempts, &plan, 0, REFUSED);
    assert!((0..9).any(|_| step(&mut attempts, &plan, 0, UNKNOWN_POD) == Step::AwaitTable));
    plan.table = NEWER;
    assert!(matches!(step(&mut attempts, &plan, 0, REFUSED), Step::Sent(1..)));
    assert_eq!(step(&mut attempts, &plan, 0, REFUSED), Step::Fail(Failure::Refused));
}

#[test]
fn a_rule_with_retries_waits_for_a_successor_unless_a_pod_may_have_the_request() {
    let (old, new) = (Fixture::new(1, Method::GET), Fixture::new(2, Method::GET));
    for (retries, first, expected) in [
        (2, REFUSED, Step::Sent(1)),
        (0, REFUSED, Step::Fail(Failure::Refused)),
        (2, closed(false), Step::Fail(Failure::Broken(Fault::Connection))),
    ] {
        let retry = Retry { codes: Vec::new(), attempts: retries, backoff: None };
        let policy = RetryPolicy::new(Some(&retry));
        let plan = Plan { policy, ..old.plan(Purpose::Request) };
        let mut attempts = Attempts::default();
        step(&mut attempts, &plan, 0, first);
        let mut steps = std::iter::repeat_with(|| step(&mut attempts, &plan, 0, REFUSED)).take(9);
        let mut last = steps.find(|step| matches!(step, Step::AwaitTable | Step::Fail(_))).unwrap();
        assert_eq!(attempts.count(), retries + 1);
        if last == Step::AwaitTable {
            let newer = Plan { policy, table: NEWER, ..new.plan(Purpose::Request) };
            last = step(&mut attempts, &newer, 100 * MS, Outcome::Success);
        }
        assert_eq!(last, expected);
    }
}

#[test]
fn a_later_failure_does_not_hide_that_a_pod_may_have_the_request() {
    for later in [UNKNOWN_POD, REFUSED, Outcome::Error(AttemptError::Node(NodeFailure::Full))] {
        let fixture = Fixture::new(2, Method::GET);
        let plan = fixture.plan(Purpose::Request);
        let mut attempts = Attempts::default();
        let steps = [closed(false), later, later].map(|outcome| step(&mut attempts, &plan, 0, outcome));
        assert_eq!(steps, [Step::Sent(0), Step::Sent(1), Step::Fail(Failure::Broken(Fault::Connection))]);
    }
}

#[test]
fn a_backoff_past_the_deadline_is_a_timeout() {
    let fixture = Fixture::new(2, Method::GET);
    let retry = Retry { codes: vec![503], attempts: 1, backoff: Some(Duration::from_secs(10)) };
    let policy = RetryPolicy::new(Some(&retry));
    for (deadline, expected) in [(10_000, Step::Fail(Failure::Timeout)), (15_001, Step::Backoff)] {
        let plan = Plan { policy, deadline: Some(deadline * MS), ..fixture.plan(Purpose::Request) };
        let mut attempts = Attempts::default();
        step(&mut attempts, &plan, 0, Outcome::Response(StatusCode::SERVICE_UNAVAILABLE));
        assert_eq!(step(&mut attempts, &plan, 0, REFUSED), expected);
    }
}

#[test]
fn only_the_faults_of_a_pod_eject_it() {
    let cases = [
        (Purpose::Check, TIMED_OUT, true),
        (Purpose::Check, Outcome::Response(StatusCode::FORBIDDEN), false),
        (Purpose::Check, closed(true), false),
        (Purpose::Request, Outcome::ClientSideError(AttemptError::TimedOut), false),
        (Purpose::Mirror, REFUSED, false),
        (Purpose::Connection, REFUSED, true),
        (Purpose::Connection, Outcome::ClientSideError(AttemptError::Refused("connect")), false),
    ];
    for (index, (purpose, outcome, expected)) in cases.into_iter().enumerate() {
        let fixture = Fixture::new(2, Method::GET);
        for _ in 0..FAILURES {
            step(&mut Attempts::default(), &fixture.plan(purpose), 0, outcome);
        }
        assert_eq!(fixture.port.endpoints[0].state.is_ejected(), expected, "case {index}");
    }
}

#[test]
fn a_check_probes_an_ejected_pod_and_a_mirror_does_not() {
    let fixture = Fixture::new(2, Method::GET);
    let send = |purpose, now, outcome| step(&mut Attempts::default(), &fixture.plan(purpose), now, outcome);
    for _ in 0..FAILURES {
        send(Purpose::Check, 0, REFUSED);
    }
    assert_eq!(send(Purpose::Check, EJECTION - 1, Outcome::Success), Step::Sent(1));
    assert_eq!(send(Purpose::Mirror, EJECTION, Outcome::Success), Step::Sent(1));
    assert_eq!(send(Purpose::Check, EJECTION, Outcome::Success), Step::Sent(0));
    assert!(!fixture.port.endpoints[0].state.is_ejected());
}
