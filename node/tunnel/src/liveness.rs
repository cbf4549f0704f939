//! Liveness detection: checks that packets get through in both directions of a connection.
//!
//! A watched connection must show a sign of life all the time, and is probed when it is quiet. Any other counts as silent
//! only while something that it sent is unacknowledged, so it costs no packets beyond QUIC's keep-alive.

use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, ConnectionStats};
use tokio::sync::Notify;

/// Interval of liveness checks.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// A timer that fires this late shows that its thread is starved.
pub(super) const LATE: Duration = Duration::from_millis(100);
/// Silent ticks (1.5 s) after which a connection gets no new streams. Counting ticks instead of time keeps a process
/// that was itself paused from blaming its peers.
pub(super) const SILENT_TICKS: u32 = 6;
/// Ticks (5 s) that a stream waits for the receiver to accept or refuse it.
const ACCEPT_TICKS: u32 = 20;
/// Ticks (15 s) to which that wait can be extended.
pub(super) const MAX_ACCEPT_TICKS: u32 = 60;
/// Silent ticks after which a fallback connection is prepared. A probe is due every second tick.
pub(super) const SUSPECT_TICKS: u32 = 3;

/// Detects silence on one connection by comparing its statistics between ticks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LivenessMonitor {
    datagrams: u64,
    round_trip: Duration,
    /// The count of sent ack-eliciting frames when the last new ACK was seen.
    sent_at_last_ack: u64,
    silent_ticks: u32,
}

impl LivenessMonitor {
    /// Checks the connection and returns the number of consecutive silent ticks. While a frame is unacknowledged,
    /// received packets do not count as a sign of life, because they also arrive when all of ours are lost.
    pub(super) fn tick(&mut self, stats: &ConnectionStats, watched: bool) -> u32 {
        let (datagrams, round_trip, sent) = (stats.udp_rx.datagrams, stats.path.rtt, ack_eliciting_frames(stats));
        // The RTT estimate changes, at least by nanoseconds, with each ACK of new data. Counting ACK frames would not
        // work, because the peer repeats old ACKs with its retransmissions.
        let acknowledged = round_trip != self.round_trip;
        if acknowledged {
            self.sent_at_last_ack = sent;
        }
        let heard = acknowledged || (datagrams != self.datagrams || !watched) && sent == self.sent_at_last_ack;
        self.silent_ticks = if heard { 0 } else { self.silent_ticks.saturating_add(1) };
        (self.datagrams, self.round_trip) = (datagrams, round_trip);
        self.silent_ticks
    }
}

/// Makes the peer send an ACK, on every second silent tick. The probe is a datagram too short to belong to a UDP flow.
pub(super) fn probe(connection: &Connection, silent_ticks: u32) {
    if !silent_ticks.is_multiple_of(2) {
        probe_now(connection);
    }
}

pub(super) fn probe_now(connection: &Connection) {
    // An error means that the connection has ended, which the next tick sees.
    let _ = connection.send_datagram(Bytes::from_static(&[0]));
}

/// Resolves with a reason when the peer goes silent or the accept timeout passes. It counts shared ticks, so requests
/// need no timer of their own; nearly all are accepted before the first tick.
pub(super) async fn accept_timeout(
    ticked: &Notify,
    silent: impl Fn() -> bool,
    is_extended: impl Fn() -> bool,
) -> &'static str {
    for tick in 0..=MAX_ACCEPT_TICKS {
        if tick > ACCEPT_TICKS && !is_extended() {
            break;
        }
        if silent() {
            return "the peer is not responding";
        }
        ticked.notified().await;
    }
    "the peer did not accept the stream in time"
}

/// The number of ack-eliciting frames sent so far.
fn ack_eliciting_frames(stats: &ConnectionStats) -> u64 {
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
    fn a_connection_that_is_not_watched_is_silent_only_while_it_waits_for_an_ack() {
        let (mut monitor, mut stats) = (LivenessMonitor::default(), ConnectionStats::default());
        assert_eq!([false, false, true, true, false].map(|watched| monitor.tick(&stats, watched)), [0, 0, 1, 2, 0]);
        stats.frame_tx.stream += 1;
        stats.udp_rx.datagrams += 1;
        assert_eq!([(); 2].map(|()| monitor.tick(&stats, false)), [1, 2]);
        stats.path.rtt += Duration::from_nanos(1);
        assert_eq!([(); 2].map(|()| monitor.tick(&stats, false)), [0, 0]);
    }

    #[test]
    fn an_answer_is_waited_for_until_the_peer_is_silent_or_its_ticks_are_over() {
        let (ticked, silent) = (Notify::new(), Cell::new(false));
        for (silent_after, reason) in
            [(3, "the peer is not responding"), (u32::MAX, "the peer did not accept the stream in time")]
        {
            silent.set(false);
            let mut given_up = pin!(accept_timeout(&ticked, || silent.get(), || false));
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
