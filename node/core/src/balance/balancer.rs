//! Endpoint selection with the backend settings of a route: health checks, slow start and ejection.

use std::net::SocketAddr;
use std::time::Duration;

use super::Strategy;
use super::ejection::{Ejection, FailureRecord};
use super::pick::{PickRequest, Picked, Selection, pick_for, score};
use super::slow_start::SlowStart;
use crate::snapshot::{BackendSettings, SessionAffinity};
use crate::table::{Endpoint, ServicePort};

/// Picks endpoints and records their failures for one request.
#[derive(Clone, Copy, Debug)]
pub struct Balancer<'a> {
    /// `None` stands for the default settings.
    ejection: Option<Ejection>,
    slow_start: Option<SlowStart>,
    unhealthy: &'a [SocketAddr],
}

impl<'a> Balancer<'a> {
    /// The balancer of a route without backend settings.
    pub const DEFAULT: Balancer<'static> = Balancer { ejection: None, slow_start: None, unhealthy: &[] };

    /// `unhealthy` has the sorted addresses that fail the route's health check. `unix_time` is called for slow start.
    pub fn new(settings: &BackendSettings, unhealthy: &'a [SocketAddr], unix_time: impl FnOnce() -> Duration) -> Self {
        let window = settings.slow_start.filter(|window| !window.is_zero());
        let slow_start = window.map(|window| SlowStart { window, now: unix_time() });
        Balancer { ejection: Ejection::of(settings), slow_start, unhealthy }
    }

    /// Whether every endpoint fails the health check. The check is then ignored, because it is more likely wrong than
    /// all pods are, and a pod that may fail is better than none.
    pub fn are_all_unhealthy(&self, port: &ServicePort) -> bool {
        let is_unhealthy = |endpoint: &Endpoint| self.unhealthy.binary_search(&endpoint.address).is_ok();
        !self.unhealthy.is_empty() && port.endpoints.iter().all(is_unhealthy)
    }

    /// Picks an endpoint as [`pick`](super::pick()) does. A session comes before the `strategy`.
    pub fn pick<'p>(&self, port: &'p ServicePort, asked: &PickRequest<'_>, strategy: Option<Strategy>) -> Picked<'p> {
        let selection = self.selection(port, asked, strategy);
        pick_for(port, &selection, asked.wanted.or_else(|| strategy?.select_for(port, &selection)))
    }

    pub(super) fn selection<'s>(
        &'s self,
        port: &ServicePort,
        request: &'s PickRequest<'s>,
        strategy: Option<Strategy>,
    ) -> Selection<'s> {
        // With a key, each client moves to a new endpoint once, and does not alternate while that warms up.
        let seed = || match strategy {
            Some(Strategy::Hash { key, .. }) => key,
            None if port.affinity != SessionAffinity::None => score(request.client, SocketAddr::new(request.client, 0)),
            Some(Strategy::RoundRobin) | None => request.entropy,
        };
        Selection {
            request,
            ejection: self.ejection.as_ref(),
            unhealthy: if self.are_all_unhealthy(port) { &[] } else { self.unhealthy },
            warmup: self.slow_start.map(|slow_start| slow_start.for_request(port, seed())),
        }
    }

    /// Records a successful response to a request sent at `sent`.
    pub fn succeeded(&self, endpoint: &Endpoint, now: u64, sent: u64) {
        endpoint.state.with_record(self.ejection.as_ref(), |record| record.succeeded(now, sent));
    }

    /// Records a failure as [`failed`](super::failed) does, and returns whether the endpoint was ejected as a result.
    pub fn failed(&self, port: &ServicePort, endpoint: &Endpoint, now: u64) -> bool {
        let settings = self.ejection.as_ref();
        let may_eject = || {
            let is_ejected = |endpoint: &&Endpoint| endpoint.state.with_record(settings, FailureRecord::is_ejected);
            let percent = settings.unwrap_or(&Ejection::DEFAULT).max_percent as usize;
            port.endpoints.iter().filter(is_ejected).count() < port.endpoints.len().saturating_mul(percent) / 100
        };
        match settings {
            None => endpoint.state.record.record_failure(&Ejection::DEFAULT, now, may_eject),
            // `may_eject` locks the records of each endpoint, so it runs before this one's are locked.
            Some(settings) => endpoint.state.custom.record_failure(settings, now, may_eject()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::super::FAILURES;
    use super::super::testing::{S, port, spread};
    use super::*;

    const READY: u64 = 1_800_000_000;

    fn asked(now: u64, entropy: u64) -> PickRequest<'static> {
        let client = [192, 0, 2, 1].into();
        PickRequest { now, entropy, exclude: &[], wanted: None, client, limit: 9, may_try: true }
    }

    /// The IDs of the endpoints that 4,000 requests get. `strategy` has the request's number.
    fn picks(balancer: Balancer<'_>, port: &ServicePort, now: u64, strategy: fn(u64) -> Option<Strategy>) -> Vec<u64> {
        let pick = |(number, entropy)| match balancer.pick(port, &asked(now, entropy), strategy(number)) {
            Picked::Endpoint(endpoint) => endpoint.id,
            other => panic!("{other:?}"),
        };
        (0..).zip(spread(4_000)).map(pick).collect()
    }

    fn count(picks: &[u64], id: u64) -> usize {
        picks.iter().filter(|picked| **picked == id).count()
    }

    const HASH: fn(u64) -> Option<Strategy> = |number| Some(Strategy::hash(&number.to_be_bytes(), 1));
    const STRATEGIES: [fn(u64) -> Option<Strategy>; 3] = [|_| None, |_| Some(Strategy::RoundRobin), HASH];

    /// A balancer with a slow start of 100 s, at `age` seconds after [`READY`].
    fn slow_start(age: u64) -> Balancer<'static> {
        let settings = BackendSettings { slow_start: Some(Duration::from_secs(100)), ..BackendSettings::default() };
        Balancer::new(&settings, &[], || Duration::from_secs(READY + age))
    }

    fn ejection(after: u32, seconds: u64, percent: u32) -> Balancer<'static> {
        let settings = BackendSettings {
            eject_after: Some(after),
            eject_for: Some(Duration::from_secs(seconds)),
            max_ejected_percent: Some(percent),
            ..BackendSettings::default()
        };
        Balancer::new(&settings, &[], Duration::default)
    }

    #[test]
    fn the_share_of_a_new_endpoint_grows_with_every_strategy() {
        for strategy in STRATEGIES {
            let mut port = port(4);
            port.endpoints[3].ready_since = Some(READY);
            for (age, expected) in [(0, 60..190), (50, 420..660), (100, 900..1_100)] {
                let share = count(&picks(slow_start(age), &port, S, strategy), 3);
                assert!(expected.contains(&share), "{share} after {age} s with {:?}", strategy(0));
            }
        }
    }

    #[test]
    fn slow_start_changes_nothing_when_all_endpoints_are_new() {
        for strategy in STRATEGIES {
            let mut new = port(4);
            new.endpoints.iter_mut().for_each(|endpoint| endpoint.ready_since = Some(READY));
            assert_eq!(picks(slow_start(20), &new, S, strategy), picks(Balancer::DEFAULT, &port(4), S, strategy));
        }
    }

    #[test]
    fn a_key_moves_to_a_new_endpoint_once() {
        let mut port = port(4);
        port.endpoints[3].ready_since = Some(READY);
        let steps = [0, 30, 60, 100].map(|age| picks(slow_start(age), &port, S, HASH));
        for pair in steps.windows(2) {
            assert!(pair[0].iter().zip(&pair[1]).all(|(before, after)| before == after || *after == 3));
        }
    }

    #[test]
    fn a_new_endpoint_serves_its_sessions_and_what_the_others_have_no_room_for() {
        let mut port = port(2);
        port.endpoints[1].ready_since = Some(READY);
        for entropy in spread(100) {
            let picked = slow_start(0).pick(&port, &PickRequest { wanted: Some(1), ..asked(S, entropy) }, None);
            assert!(matches!(picked, Picked::Endpoint(endpoint) if endpoint.id == 1));
        }
        port.endpoints[0].state.in_flight.store(9, Relaxed);
        for strategy in STRATEGIES {
            assert_eq!(count(&picks(slow_start(0), &port, S, strategy), 1), 4_000);
        }
    }

    #[test]
    fn unhealthy_endpoints_get_nothing_unless_all_are_unhealthy() {
        let port = port(3);
        let addresses: Vec<SocketAddr> = port.endpoints.iter().map(|endpoint| endpoint.address).collect();
        let without = |count| Balancer::new(&BackendSettings::default(), &addresses[..count], Duration::default);
        for strategy in STRATEGIES {
            assert_eq!(count(&picks(without(2), &port, S, strategy), 2), 4_000);
            let all = picks(without(3), &port, S, strategy);
            assert!((0..3).all(|id| count(&all, id) > 1_000));
        }
        let of_session = without(2).pick(&port, &PickRequest { wanted: Some(0), ..asked(S, 1) }, None);
        assert!(matches!(of_session, Picked::Endpoint(endpoint) if endpoint.id == 2));
        port.endpoints[2].state.in_flight.store(9, Relaxed);
        assert!(matches!(without(2).pick(&port, &asked(S, 1), None), Picked::Full));
    }

    #[test]
    fn ejection_follows_the_settings_and_spares_routes_with_other_settings() {
        let (port, strict) = (port(4), ejection(1, 600, 75));
        let ejected = port.endpoints.iter().filter(|endpoint| strict.failed(&port, endpoint, S)).count();
        assert_eq!(ejected, 3);
        assert_eq!(count(&picks(strict, &port, 600 * S, |_| None), 3), 4_000);
        assert!(count(&picks(Balancer::DEFAULT, &port, 2 * S, |_| None), 0) > 800);
        assert_eq!(count(&picks(strict, &port, 602 * S, |_| None), 0), 1, "one probe");
        strict.succeeded(&port.endpoints[0], 602 * S, 602 * S);
        assert!(count(&picks(strict, &port, 602 * S, |_| None), 0) > 1_000);
    }

    #[test]
    fn a_route_without_ejection_keeps_using_an_endpoint_that_others_ejected() {
        let (port, never) = (port(2), ejection(0, 10, 50));
        assert!((0..100).all(|_| !never.failed(&port, &port.endpoints[0], S)));
        assert!((0..FAILURES).any(|_| Balancer::DEFAULT.failed(&port, &port.endpoints[0], S)));
        assert!(count(&picks(never, &port, 2 * S, |_| None), 0) > 1_000);
    }
}
