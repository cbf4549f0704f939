//! Lets an unsent request on an implicit route wait for the network or a busy server, as its client's SYN would.

use std::time::Duration;

use super::{Attempts, Next, Pending, Plan, Timing, after};
use crate::proxy::reason::STRICT_NO_TUNNEL;
use crate::proxy::upstream::attempt::AttemptError;
use crate::proxy::upstream::failure::Failure;

/// How long a request waits. Linux repeats a SYN for about as long.
const MAX_WAIT: Duration = Duration::from_secs(120);

/// The pause between two rounds of attempts is a quarter of the time waited, within these limits.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// A refusal that takes this long is a dial that has timed out. The tunnel reports both as `NotHere`, because
/// `Overloaded` would exclude the node's other pods and never eject this one.
const SLOW_REFUSAL: Duration = Duration::from_millis(1500);

impl Attempts {
    /// Notes whether a failed attempt leaves it open if the server would accept.
    #[cold]
    pub(crate) fn detect_outage(&mut self, error: AttemptError, timing: Timing) {
        self.is_in_outage |= match error {
            AttemptError::Node(_) | AttemptError::Refused(STRICT_NO_TUNNEL) => true,
            AttemptError::Refused(_) => timing.now >= after(timing.sent, SLOW_REFUSAL),
            _ => false,
        };
    }

    /// Schedules another round of attempts with all endpoints. Returns `None` if the request does not wait.
    pub(super) fn wait_out_outage(&mut self, plan: &Plan<'_>, now: u64) -> Option<Next<'static>> {
        let waited = Duration::from_nanos(now.saturating_sub(plan.started));
        if !plan.peers.is_implicit || !self.is_in_outage || self.maybe_received || self.denied || waited >= MAX_WAIT {
            return None;
        }
        let pause = (waited / 4).clamp(MIN_PAUSE, MAX_PAUSE);
        if let Some(deadline) = plan.deadline.filter(|_| !plan.has_time_for(pause, now)) {
            self.pending = Some(Pending::Fail(Failure::Timeout));
            return Some(Next::Backoff(Duration::from_nanos(deadline.saturating_sub(now))));
        }
        *self = Attempts { pending: Some(Pending::CurrentTable), failure: self.failure, ..Attempts::default() };
        Some(Next::Backoff(pause))
    }
}
