//! The retry budget (GEP-3388). It stops retries of requests that may have reached a pod from doubling the load on
//! failing pods. Requests that were provably never sent are exempt.
//!
//! The constants are the defaults, which a port's [`RetryConstraint`] replaces.

use std::collections::HashMap;
use std::net::SocketAddr;

use parking_lot::Mutex;

use super::nanos;
use crate::snapshot::RetryConstraint;
use crate::table::{Endpoint, ServicePort};

/// Time over which requests and retries are compared, in nanoseconds: 10 s.
const WINDOW: u64 = 10_000_000_000;

/// The share of retries among the requests, in percent.
const PERCENT: u64 = 20;

/// Retries always allowed per window: 10 per second.
const MINIMUM: u64 = 100;

/// The retry budget of one Service port on this peer. It outlives tables. Requests do not touch it: endpoints already
/// count them, and the counts are summed only when a retry is needed.
#[derive(Debug, Default)]
pub struct RetryBudget(Mutex<Windows>);

#[derive(Debug, Default)]
struct Windows {
    /// The start of the current window.
    start: u64,
    /// Each endpoint's request count at `start`, or when it was first seen.
    bases: HashMap<SocketAddr, u32>,
    retries: u64,
    /// The requests and retries of the previous window.
    before: (u64, u64),
    /// The end of the current interval of a constraint's minimum rate, and the retries in it.
    minimum: (u64, u32),
}

impl RetryBudget {
    /// Takes one retry from the budget of `port`, or returns false if it is exhausted. `now` is in nanoseconds on the
    /// caller's monotonic clock.
    pub fn withdraw(&self, port: &ServicePort, now: u64) -> bool {
        self.0.lock().withdraw(port, now)
    }
}

impl Windows {
    /// The requests in the current window. They are counted per endpoint, because endpoints come and go and their
    /// earlier requests do not belong to this window.
    fn requests(&mut self, port: &ServicePort) -> u64 {
        let first = self.bases.is_empty();
        let since = |endpoint: &Endpoint| {
            let begun = endpoint.state.begun();
            let base = self.bases.entry(endpoint.address).or_insert(if first { 0 } else { begun });
            let since = begun.wrapping_sub(*base);
            // The endpoint was removed and added again, so its counter restarted.
            if since > u32::MAX / 2 {
                *base = begun;
                return 0;
            }
            u64::from(since)
        };
        port.endpoints.iter().map(since).sum()
    }

    fn withdraw(&mut self, port: &ServicePort, now: u64) -> bool {
        let (window, percent, minimum) = match &port.retry {
            Some(constraint) => (nanos(constraint.interval).max(1_000), u64::from(constraint.percent), 0),
            None => (WINDOW, PERCENT, MINIMUM),
        };
        let mut requests = self.requests(port);
        let mut elapsed = now.saturating_sub(self.start);
        if elapsed >= window {
            let recent = elapsed < window.saturating_mul(2);
            let rate = requests / (elapsed / window).max(1);
            self.before = (rate, if recent { self.retries } else { 0 });
            self.bases = port.endpoints.iter().map(|it| (it.address, it.state.begun())).collect();
            (self.start, self.retries) = (now, 0);
            (requests, elapsed) = (0, 0);
        }
        // The weight of the previous window falls linearly.
        let left = |count: u64| count.saturating_mul((window - elapsed) / 1_000) / (window / 1_000);
        let requests = requests + left(self.before.0);
        let allowed = self.retries + left(self.before.1) < minimum.max(requests.saturating_mul(percent) / 100);
        let allowed = port.retry.as_ref().is_some_and(|constraint| self.take_minimum(constraint, now)) || allowed;
        self.retries += u64::from(allowed);
        allowed
    }

    /// Takes one of the retries that a constraint always allows, or returns false if none is left.
    fn take_minimum(&mut self, constraint: &RetryConstraint, now: u64) -> bool {
        let (end, used) = &mut self.minimum;
        let next_end = now.saturating_add(nanos(constraint.min_interval));
        // The end is further away than that only if the interval was shortened.
        if now >= *end || *end > next_end {
            (*end, *used) = (next_end, 0);
        }
        let is_left = *used < constraint.min_retries;
        *used += u32::from(is_left);
        is_left
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{S, port};
    use super::*;

    fn repeated(port: &ServicePort, now: u64) -> u64 {
        (0..100_000).take_while(|_| port.retries.withdraw(port, now)).count() as u64
    }

    fn requests(port: &ServicePort, count: u32) {
        for index in 0..count {
            let state = &port.endpoints[index as usize % port.endpoints.len()].state;
            state.begins();
            state.ends();
        }
    }

    #[test]
    fn a_fifth_of_the_requests_may_be_repeated_and_a_few_always() {
        let port = port(3);
        assert_eq!(repeated(&port, S), MINIMUM);
        requests(&port, 5_000);
        assert_eq!(repeated(&port, 2 * S), 1_000 - MINIMUM);
        assert_eq!(repeated(&port, 3 * S), 0);
    }

    #[test]
    fn what_was_spent_comes_back_with_time() {
        let port = port(3);
        assert_eq!(repeated(&port, 20 * S), MINIMUM);
        assert_eq!(repeated(&port, 31 * S), 0, "the window before counts in full at first");
        let half = repeated(&port, 36 * S);
        assert!((MINIMUM / 2 - 1..=MINIMUM / 2 + 1).contains(&half), "{half}");
        assert_eq!(repeated(&port, 90 * S), MINIMUM);
    }

    #[test]
    fn a_burst_long_ago_is_no_credit() {
        let port = port(3);
        assert_eq!(repeated(&port, S), MINIMUM);
        requests(&port, 100_000);
        assert!(repeated(&port, 1_000 * S) <= MINIMUM.max(100_000 / 99 * PERCENT / 100 + 1));
    }

    #[test]
    fn a_constraint_sets_the_share_and_the_minimum_rate() {
        let seconds = std::time::Duration::from_secs;
        let retry =
            Some(RetryConstraint { percent: 5, interval: seconds(60), min_retries: 3, min_interval: seconds(2) });
        let port = ServicePort { retry, ..port(3) };
        assert_eq!([S, 2 * S, 3 * S].map(|now| repeated(&port, now)), [3, 0, 3]);
        requests(&port, 1_000);
        assert_eq!(repeated(&port, 30 * S), 50 - 6);
        assert_eq!([31 * S, 32 * S].map(|now| repeated(&port, now)), [0, 3]);
    }

    #[test]
    fn endpoints_that_come_and_go_bring_and_take_nothing() {
        let mut port = port(4);
        requests(&port, 4_000);
        let newcomer = port.endpoints.pop().unwrap();
        assert!(port.retries.withdraw(&port, 20 * S));
        assert!(port.retries.withdraw(&port, 60 * S), "a window of its own");
        requests(&port, 6_000);
        port.endpoints.remove(0);
        port.endpoints.push(newcomer);
        let left = repeated(&port, 61 * S);
        assert_eq!(left, 4_000 * PERCENT / 100 - 1, "only what those that are still here had since");
        // One endpoint comes back with fresh state.
        port.endpoints[0].state = Default::default();
        assert!(repeated(&port, 61 * S) <= MINIMUM);
    }
}
