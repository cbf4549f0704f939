//! Merges the events of all peers under one rate limit.

use std::time::Duration;

use meshgate_dataplane::proxy::Clock;
use meshgate_dataplane::proxy::watch::{MAX_TAP_RATE, RateLimit};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::DetailedWatchResponse;
use prost::Message;
use tokio::sync::mpsc;

use super::local::{REPORT_INTERVAL, TAP_INTERVAL};
use super::view::{Coverage, View};

/// Events a second if the viewer names no rate.
const DEFAULT_RATE: u32 = 100;

/// The most events a second that all peers together may send for one tap.
const MAX_INCOMING_RATE: usize = 10_000;

/// The most events that wait for the next tick.
const MAX_PENDING: usize = 4_096;

/// The largest event that is accepted from a peer.
const MAX_EVENT_BYTES: usize = 8 * 1024;

/// The most ticks from one response to the next.
const IDLE_TICKS: u128 = REPORT_INTERVAL.as_millis() / TAP_INTERVAL.as_millis();

/// The limit for all peers together.
pub(super) fn total_rate(requested: u32) -> u32 {
    if requested == 0 { DEFAULT_RATE } else { requested.min(MAX_TAP_RATE) }
}

/// The limit for each peer. It is the whole rate unless the mesh is large, because one node may have all the traffic.
pub(super) fn peer_rate(total: u32, peers: usize) -> u32 {
    total.min(u32::try_from(MAX_INCOMING_RATE / peers.max(1)).unwrap_or(total))
}

struct Event {
    base: pb::TapEvent,
    details: pb::TapEventDetails,
}

/// The view of one tap.
pub(super) struct Tap {
    clock: Clock,
    limit: RateLimit,
    /// Events with their position in the peer's response, and a random number that breaks ties between peers.
    pending: Vec<((usize, u32), Event)>,
    dropped: u64,
    /// Ticks until a response is due even without events.
    due_in: u128,
}

impl Tap {
    pub(super) fn new(rate: u32) -> Self {
        Tap { clock: Clock::start(), limit: RateLimit::new(rate), pending: Vec::new(), dropped: 0, due_in: 0 }
    }

    fn drop_events(&mut self, count: usize) {
        self.dropped = self.dropped.saturating_add(count as u64);
    }

    /// The pending events that the rate limit allows, oldest first. Peers take turns, so that a busy one does not hide
    /// a quiet one.
    fn admit(&mut self) -> Vec<Event> {
        let (now, offered) = (self.clock.now(), self.pending.len());
        self.pending.sort_by_key(|(turn, _)| *turn);
        let admitted = self.pending.drain(..).take_while(|_| self.limit.take(now));
        let mut events: Vec<Event> = admitted.map(|(_, event)| event).collect();
        self.drop_events(offered - events.len());
        events.sort_by(|a, b| a.base.ts.total_cmp(&b.base.ts));
        events
    }
}

impl View for Tap {
    type Response = pb::DetailedTapResponse;

    const FIRST_TICK: Duration = Duration::ZERO;
    const TICK: Duration = TAP_INTERVAL;
    const QUEUE: usize = 16;

    fn accept(&mut self, node: &NodeName, response: impl Into<DetailedWatchResponse>) {
        let DetailedWatchResponse { base, details, .. } = response.into();
        let response = base.unwrap_or_default();
        let mut details = details.into_iter();
        self.dropped = self.dropped.saturating_add(response.dropped);
        let tie = rand::random();
        for (position, mut event) in response.events.into_iter().enumerate() {
            let details = details.next().unwrap_or_default();
            if self.pending.len() >= MAX_PENDING || event.encoded_len() + details.encoded_len() > MAX_EVENT_BYTES {
                self.drop_events(1);
                continue;
            }
            // A peer reports only its own traffic.
            event.node = node.to_string();
            self.pending.push(((position, tie), Event { base: event, details }));
        }
    }

    fn tick(&mut self, coverage: Coverage, viewer: &mpsc::Sender<pb::DetailedTapResponse>) {
        let events = self.admit();
        self.due_in = self.due_in.saturating_sub(1);
        if events.is_empty() && self.due_in > 0 {
            return;
        }
        let Ok(permit) = viewer.try_reserve() else { return self.drop_events(events.len()) };
        let (missing, nodes) = coverage;
        let (events, details) = events.into_iter().map(|event| (event.base, event.details)).unzip();
        let dropped = std::mem::take(&mut self.dropped);
        let mut response = pb::DetailedTapResponse::from(pb::TapResponse { events, dropped, missing, nodes });
        response.details = details;
        permit.send(response);
        self.due_in = IDLE_TICKS;
    }
}

#[cfg(test)]
mod tests {
    use meshgate_proto::observe::WatchResponse;

    use super::*;

    fn events(count: usize) -> WatchResponse {
        let event = pb::TapEvent { node: "forged".to_owned(), ..pb::TapEvent::default() };
        WatchResponse { events: vec![event; count], ..WatchResponse::default() }
    }

    #[test]
    fn a_busy_peer_does_not_hide_a_quiet_one() {
        let (mut tap, (viewer, mut responses)) = (Tap::new(10), mpsc::channel(1));
        tap.accept(&"busy".into(), WatchResponse { dropped: 7, ..events(50) });
        tap.accept(&"quiet".into(), events(2));
        tap.tick(Coverage::default(), &viewer);
        let response = responses.try_recv().unwrap().base.unwrap();
        let from = |node: &str| response.events.iter().filter(|event| event.node == node).count();
        assert_eq!((from("busy"), from("quiet"), response.dropped), (8, 2, 49));
    }

    #[test]
    fn what_a_slow_viewer_misses_is_counted_in_its_next_response() {
        let (mut tap, (viewer, mut responses)) = (Tap::new(100), mpsc::channel(1));
        for _ in 0..3 {
            tap.accept(&"n1".into(), events(5));
            tap.tick(Coverage::default(), &viewer);
        }
        assert_eq!(responses.try_recv().unwrap().base.unwrap().events.len(), 5);
        (0..IDLE_TICKS).for_each(|_| tap.tick(Coverage::default(), &viewer));
        assert_eq!(
            responses.try_recv().unwrap().base.unwrap(),
            pb::TapResponse { dropped: 10, ..pb::TapResponse::default() }
        );
    }

    #[test]
    fn what_peers_send_is_bounded() {
        let mut tap = Tap::new(1);
        let large = pb::TapEvent { path: "/".repeat(MAX_EVENT_BYTES), ..pb::TapEvent::default() };
        tap.accept(&"n1".into(), WatchResponse { events: vec![large], ..WatchResponse::default() });
        assert_eq!((tap.pending.len(), tap.dropped), (0, 1));
        tap.accept(&"n1".into(), events(MAX_PENDING + 2));
        assert_eq!((tap.pending.len(), tap.dropped), (MAX_PENDING, 3));
        assert_eq!([0, 5, u32::MAX].map(total_rate), [100, 5, 1_000]);
        assert_eq!([0, 3, 1_000].map(|peers| peer_rate(100, peers)), [100, 100, 10]);
    }
}
