//! Decides when a gossip connection has been silent for so long that another one should be dialled.
//!
//! A handshake costs far more than a message, and a peer that lacks CPU time is as silent as a broken path. So the
//! timeout grows with the silences from which the peer has come back, and this thread's own delays count little.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::liveness::{LATE, SILENT_TICKS, TICK};

const MIN_TIMEOUT: Duration = TICK.saturating_mul(SILENT_TICKS);
const MAX_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a silence that has ended lengthens the timeout.
const MEMORY: Duration = Duration::from_secs(30);
/// The least time for an ACK to arrive before the connection is checked, and again before it is replaced.
const GRACE: Duration = TICK.saturating_mul(2);
/// How many times longer a starved thread waits.
const STARVED_SLOWDOWN: u32 = 4;

/// The silence of the connections to one address. It needs no timer while each message is acknowledged before the next.
#[derive(Default)]
pub(super) struct Silence {
    /// The connection's RTT estimate at the last check. It changes with each ACK of new data.
    round_trip: Duration,
    /// When the oldest message that may be unacknowledged was sent.
    since: Option<Instant>,
    /// `Some` while the connection is checked on each tick.
    counted: Option<Duration>,
    /// The longest recent silence that has ended, and when the last long one did.
    survived: Option<(Duration, Instant)>,
}

impl Silence {
    /// Starts again for a new connection.
    pub(super) fn reset(&mut self, round_trip: Duration) {
        *self = Silence { round_trip, survived: self.survived, ..Silence::default() };
    }

    /// Records a message that is about to be sent.
    pub(super) fn sending(&mut self, round_trip: Duration, now: Instant) {
        self.has_ended(round_trip, now);
        let waited = now - *self.since.get_or_insert(now);
        if waited >= GRACE {
            self.counted.get_or_insert(waited.min(MIN_TIMEOUT - GRACE));
        }
    }

    /// Stops counting until the next message.
    pub(super) fn pause(&mut self) {
        self.counted = None;
    }

    /// Whether the connection needs a check on each tick.
    pub(super) fn is_counting(&self) -> bool {
        self.counted.is_some()
    }

    /// Counts a tick that was due at `due`. Returns whether the timeout has passed.
    pub(super) fn tick(&mut self, round_trip: Duration, due: Instant, now: Instant) -> bool {
        self.has_ended(round_trip, now);
        self.counted = self.counted.map(|counted| counted + credit(TICK, now - due));
        self.counted >= Some((2 * self.longest_survived(now)).clamp(MIN_TIMEOUT, MAX_TIMEOUT))
    }

    /// Whether an ACK has come since the last check.
    pub(super) fn has_ended(&mut self, round_trip: Duration, now: Instant) -> bool {
        if std::mem::replace(&mut self.round_trip, round_trip) == round_trip {
            return false;
        }
        let since = self.since.take();
        // Without ticks, nobody has seen when the ACK came.
        let lasted = self.counted.take().and(since).map_or(Duration::ZERO, |since| now - since);
        if lasted >= MIN_TIMEOUT - GRACE {
            self.survived = Some((lasted.max(self.longest_survived(now)), now));
        }
        true
    }

    fn longest_survived(&self, now: Instant) -> Duration {
        self.survived.filter(|(_, ended)| now - *ended < MEMORY).map_or(Duration::ZERO, |(lasted, _)| lasted)
    }
}

/// Sleeps for `time`, or several times as long while this thread is starved. A stall counts as one step.
pub(super) async fn sleep_unstarved(mut time: Duration) {
    while !time.is_zero() {
        let due = Instant::now() + time.min(TICK);
        sleep_until(due).await;
        time = time.saturating_sub(credit(TICK, due.elapsed()));
    }
}

/// How much of a step counts against the peer, if its timer was `late`.
fn credit(step: Duration, late: Duration) -> Duration {
    if late < LATE { step } else { step / STARVED_SLOWDOWN }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a message in each tick, without an ACK. Returns the ticks until the timeout.
    fn ticks_to_timeout(silence: &mut Silence, now: &mut Instant, late: Duration) -> u32 {
        let round_trip = silence.round_trip;
        let mut has_timed_out = || {
            silence.sending(round_trip, *now);
            *now += TICK;
            silence.is_counting() && silence.tick(round_trip, *now - late, *now)
        };
        (1..100).find(|_| has_timed_out()).unwrap()
    }

    #[test]
    fn acknowledged_messages_need_no_ticks() {
        let (mut silence, start) = (Silence::default(), Instant::now());
        for second in 1..10 {
            silence.sending(Duration::from_micros(second), start + Duration::from_secs(second));
            assert!(!silence.is_counting());
        }
    }

    #[test]
    fn the_timeout_grows_for_a_while_after_a_silence_has_ended() {
        let (mut silence, mut now) = (Silence::default(), Instant::now());
        let timeouts = [0, 0, 0, 0, 30].map(|pause| {
            now += Duration::from_secs(pause);
            let ticks = ticks_to_timeout(&mut silence, &mut now, Duration::ZERO);
            assert!(silence.has_ended(silence.round_trip + Duration::from_nanos(1), now));
            ticks
        });
        assert_eq!(timeouts, [SILENT_TICKS, 12, 24, 24, SILENT_TICKS]);
    }

    #[test]
    fn a_starved_thread_waits_longer() {
        assert_eq!(ticks_to_timeout(&mut Silence::default(), &mut Instant::now(), LATE), 18);
    }
}
