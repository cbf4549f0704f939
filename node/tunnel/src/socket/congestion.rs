//! Congestion control that gives a connection the share of as many TCP connections as it has busy streams.
//!
//! With one window for all streams, a lost packet would slow every client, and a node's whole traffic would get the
//! share of one TCP connection at a bottleneck. So the window is the sum of one CUBIC window for each busy stream. They
//! take the acknowledgements in turn, and a lost packet shrinks only one of them.
//!
//! A small message would have a TCP connection of its own too, so it may exceed a window that downloads have filled.

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

use super::backlog::{Backlog, MAX_WINDOWS};

/// Creates the controller of each connection.
pub(super) struct WindowPerStreamFactory;

impl ControllerFactory for WindowPerStreamFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(WindowPerStream::new(now, mtu))
    }
}

/// The backlog to which the streams of a connection report their writes.
pub(crate) fn backlog_of(connection: &Connection) -> Arc<Backlog> {
    let controller = connection.congestion_state().into_any().downcast::<WindowPerStream>();
    debug_assert!(controller.is_ok(), "the connection's configuration lacks this controller");
    controller.map(|controller| controller.backlog).unwrap_or_default()
}

#[derive(Clone)]
struct WindowPerStream {
    backlog: Arc<Backlog>,
    /// The first `active` are in use. The others keep their size, like idle TCP connections.
    windows: Vec<Cubic>,
    active: usize,
    /// The sum of those in use.
    total: u64,
    /// Counters that say whose turn it is.
    acknowledged_packets: usize,
    lost_packets: usize,
    /// Bytes that the current ACK frame has acknowledged so far.
    acknowledged: u64,
    mtu: u16,
}

impl WindowPerStream {
    fn new(now: Instant, mtu: u16) -> Self {
        let mut controller = WindowPerStream {
            backlog: Arc::default(),
            windows: Vec::new(),
            active: 0,
            total: 0,
            acknowledged_packets: 0,
            lost_packets: 0,
            acknowledged: 0,
            mtu,
        };
        controller.activate(now, 1);
        controller
    }

    fn activate(&mut self, now: Instant, streams: usize) {
        self.active = streams.clamp(1, MAX_WINDOWS);
        while self.windows.len() < self.active {
            self.windows.push(Cubic::new(Arc::new(CubicConfig::default()), now, self.mtu));
        }
        self.add_up();
    }

    fn add_up(&mut self) {
        self.total = self.windows[..self.active].iter().map(Cubic::window).sum();
        self.backlog.set_window(self.total / self.active as u64);
    }
}

impl Controller for WindowPerStream {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.acknowledged += bytes;
        self.acknowledged_packets = self.acknowledged_packets.wrapping_add(1);
        self.windows[self.acknowledged_packets % self.active].on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, _: Option<u64>) {
        let busy = self.backlog.acknowledge(std::mem::take(&mut self.acknowledged), app_limited);
        if in_flight == 0 && app_limited {
            self.backlog.clear();
        }
        self.activate(now, busy);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        // A mark of ECN comes without lost bytes.
        let packets = lost_bytes.div_ceil(self.mtu.into()).clamp(1, self.active as u64);
        if is_persistent {
            self.windows.iter_mut().for_each(|window| window.on_congestion_event(now, sent, true, lost_bytes));
        } else {
            for _ in 0..packets {
                self.lost_packets = self.lost_packets.wrapping_add(1);
                self.windows[self.lost_packets % self.active].on_congestion_event(now, sent, false, lost_bytes);
            }
        }
        self.add_up();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.windows.iter_mut().for_each(|window| window.on_mtu_update(mtu));
        self.add_up();
    }

    fn window(&self) -> u64 {
        match self.backlog.beyond_window() {
            0 => self.total,
            // quinn begins a packet only if one of full size fits, and the last packet may already exceed the window.
            urgent => self.total + urgent + 2 * u64::from(self.mtu),
        }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.windows[0].initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::socket::backlog::Position;

    const MTU: u16 = 1200;

    fn with_busy_streams(streams: usize, now: Instant) -> WindowPerStream {
        let mut controller = WindowPerStream::new(now, MTU);
        (0..streams).for_each(|_| controller.backlog.add(&mut Position::default(), 1 << 20));
        controller.on_end_acks(now, 1, false, None);
        controller
    }

    #[test]
    fn small_messages_exceed_the_window_by_a_bounded_amount_until_the_next_acknowledgement() {
        let now = Instant::now();
        let mut controller = with_busy_streams(8, now);
        let full = controller.window();
        controller.backlog.add(&mut Position::default(), 128);
        assert!(controller.window() > full + u64::from(MTU));
        (0..1000).for_each(|_| controller.backlog.add(&mut Position::default(), 128));
        assert!(controller.window() < full + 2 * controller.initial_window());
        controller.on_end_acks(now, 1, false, None);
        assert_eq!(controller.window(), full);
    }

    #[test]
    fn each_busy_stream_adds_a_window_up_to_a_limit() {
        let windows = [0, 1, 10, 1000].map(|streams| {
            let controller = with_busy_streams(streams, Instant::now());
            controller.window() / controller.initial_window()
        });
        assert_eq!(windows, [1, 1, 10, MAX_WINDOWS as u64]);
    }

    #[test]
    fn each_lost_packet_shrinks_one_window_once() {
        let now = Instant::now();
        let percent_after = |lost_packets: u64, is_persistent| {
            let mut controller = with_busy_streams(10, now);
            let before = controller.window();
            let later = now + Duration::from_millis(1);
            controller.on_congestion_event(later, now, is_persistent, lost_packets * u64::from(MTU));
            100 * controller.window() / before
        };
        assert_eq!([1, 5, 10, 100].map(|packets| percent_after(packets, false)), [97, 85, 70, 70]);
        assert_eq!(percent_after(1, true), 20);
    }
}
