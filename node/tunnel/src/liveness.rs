//! Whether the other side of a connection hears us, and we hear it.

use std::time::Duration;

use quinn::ConnectionStats;
use tokio::sync::Notify;

/// How often connections are looked at.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// Ticks without a sign after which new work goes elsewhere: 1.5 s. Ticks, not time: a process
/// that was stopped itself has heard nothing either.
pub(super) const SILENT_TICKS: u32 = 6;
/// Ticks for which a request waits for the host's answer: 5 s.
const ACCEPT_TICKS: u32 = 20;
/// Ticks without a sign, though one is due every other tick, after which another way is prepared.
pub(super) const DOUBTFUL_TICKS: u32 = 3;

/// What was heard at the last tick.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hearing {
    datagrams: u64,
    round_trip: Duration,
    /// What had been sent, that must be acknowledged, when something last was.
    answered: u64,
    silent_ticks: u32,
}

impl Hearing {
    /// Looks; ticks without a sign. Packets alone are none while something waits for an acknowledgement: they also
    /// come where all that we send is lost.
    pub(super) fn tick(&mut self, stats: &ConnectionStats) -> u32 {
        let (datagrams, round_trip, sent) = (stats.udp_rx.datagrams, stats.path.rtt, to_be_answered(stats));
        // It moves, by nanoseconds at least, with each acknowledgement of something new. The count of acknowledgements
        // does not say: old ones come again with what the other side repeats.
        let acknowledged = round_trip != self.round_trip;
        if acknowledged {
            self.answered = sent;
        }
        let heard = acknowledged || datagrams != self.datagrams && sent == self.answered;
        self.silent_ticks = if heard { 0 } else { self.silent_ticks.saturating_add(1) };
        (self.datagrams, self.round_trip) = (datagrams, round_trip);
        self.silent_ticks
    }
}

/// Resolves, with the reason, when an answer is not worth waiting for any longer. Counts ticks, so that requests need no
/// timer each: nearly all are answered before the first.
pub(super) async fn given_up(ticked: &Notify, silent: impl Fn() -> bool) -> &'static str {
    for _ in 0..=ACCEPT_TICKS {
        if silent() {
            return "the peer is silent";
        }
        ticked.notified().await;
    }
    "no answer in time"
}

/// Frames sent that the other side must acknowledge.
fn to_be_answered(stats: &ConnectionStats) -> u64 {
    let sent = &stats.frame_tx;
    [sent.ping, sent.stream, sent.datagram, sent.reset_stream, sent.stop_sending, sent.max_data, sent.max_stream_data]
        .into_iter()
        .sum()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn an_answer_is_waited_for_until_the_peer_is_silent_or_its_ticks_are_over() {
        let (ticked, silent) = (Notify::new(), Cell::new(false));
        for (silent_after, reason) in [(3, "the peer is silent"), (u32::MAX, "no answer in time")] {
            silent.set(false);
            let mut given_up = pin!(given_up(&ticked, || silent.get()));
            let mut ticks = 0;
            let said = loop {
                if let Some(said) = (&mut given_up).now_or_never() {
                    break said;
                }
                ticks += 1;
                silent.set(ticks >= silent_after);
                ticked.notify_waiters();
            };
            assert_eq!((said, ticks), (reason, silent_after.min(ACCEPT_TICKS + 1)));
        }
    }
}
