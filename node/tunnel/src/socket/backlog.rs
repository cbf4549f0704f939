//! Estimates how many streams of a connection are waiting for the network.
//!
//! quinn does not tell which stream an acknowledged packet belongs to. So the acknowledged bytes are taken to be
//! divided evenly among the busy streams, as they would be among TCP connections. The [send order](super::send_order)
//! follows from the same estimate.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::send_order::{SendOrder, URGENT, Write};
use super::window::MAX_STREAMS;

/// A smaller write does not make its stream busy.
const MIN_WRITE: usize = 1024;
/// A stream with fewer bytes on their way counts in part. It is about what a new TCP connection may send at once.
const FULL_STREAM: u64 = 16 * 1024;

/// The most TCP connections whose share a connection takes.
pub(super) const MAX_WINDOWS: usize = 64;

/// Beyond this many entries, the shortest is taken for done. Only streams that were reset can make it so long.
const MAX_ENTRIES: usize = MAX_STREAMS as usize;

/// The writes of a connection that are not yet acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    writes: Mutex<Writes>,
    /// A copy of [`SendOrder::beyond_window`], which is read for every packet.
    beyond_window: AtomicU64,
}

#[derive(Debug, Default)]
struct Writes {
    /// What a stream would have had acknowledged if it had always been busy.
    served: u64,
    /// One entry for each busy stream, ordered by `end`.
    streams: VecDeque<BusyStream>,
    /// The sum of their weights.
    weight: u64,
    /// The bytes that all streams together have left.
    queued: u64,
    /// The congestion window of one stream.
    window: u64,
    order: SendOrder,
}

#[derive(Clone, Copy, Debug)]
struct BusyStream {
    /// The value of [`Writes::served`] at which it is done.
    end: u64,
    /// Its bytes, up to [`FULL_STREAM`].
    weight: u64,
}

/// A stream's place in the backlog.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    end: u64,
    /// The priority that quinn has for the stream.
    priority: i32,
    /// A write has got its priority, but quinn has not taken it.
    is_blocked: bool,
}

impl Position {
    /// Whether the stream's last write had to queue behind others.
    pub(crate) fn has_rank(&self) -> bool {
        self.priority != URGENT
    }
}

impl Backlog {
    /// Returns the priority for a stream's next write, if it differs from the last one.
    #[inline]
    pub(crate) fn prioritize(&self, position: &mut Position, bytes: usize) -> Option<i32> {
        let writes = &mut *self.writes.lock();
        let behind = position.end.saturating_sub(writes.served);
        let streams = writes.streams.len() as u64 + u64::from(behind == 0);
        let mut priority = writes.order.assign(Write { bytes: bytes as u64, behind, streams });
        // A blocked write is tried at every wake-up of its task, which must not postpone its deadline.
        if std::mem::replace(&mut position.is_blocked, true) && position.has_rank() {
            priority = priority.max(position.priority);
        }
        (std::mem::replace(&mut position.priority, priority) != priority).then_some(priority)
    }

    /// Records a stream's write.
    pub(crate) fn add(&self, position: &mut Position, bytes: usize) {
        position.is_blocked = false;
        let writes = &mut *self.writes.lock();
        writes.order.record_write(position.priority, bytes as u64);
        self.beyond_window.store(writes.order.beyond_window(), Ordering::Relaxed);
        if bytes < MIN_WRITE {
            return;
        }
        let index = writes.streams.binary_search_by_key(&position.end, |stream| stream.end).ok();
        let before = index.and_then(|index| writes.streams.remove(index)).map_or(0, |stream| stream.weight);
        let end = position.end.max(writes.served) + bytes as u64;
        let weight = FULL_STREAM.min(before + bytes as u64);
        writes.weight = writes.weight - before + weight;
        writes.streams.insert(writes.streams.partition_point(|stream| stream.end <= end), BusyStream { end, weight });
        position.end = end;
        writes.queued += bytes as u64;
        writes.review_order();
        if writes.streams.len() > MAX_ENTRIES {
            writes.serve_up_to(writes.streams[0].end);
        }
    }

    /// Records acknowledged bytes, and returns the number of streams that are still busy. `is_drained` means that
    /// quinn has nothing to send.
    pub(super) fn acknowledge(&self, mut bytes: u64, is_drained: bool) -> usize {
        let writes = &mut *self.writes.lock();
        writes.order.acknowledge(bytes, is_drained);
        self.beyond_window.store(0, Ordering::Relaxed);
        while let Some(shortest) = writes.streams.front().filter(|_| bytes > 0) {
            let busy = writes.streams.len() as u64;
            let each = bytes.div_ceil(busy).min(shortest.end - writes.served);
            bytes = bytes.saturating_sub(each * busy);
            writes.serve_up_to(writes.served + each);
        }
        writes.weight.div_ceil(FULL_STREAM) as usize
    }

    /// Records the congestion window that one stream has on average.
    pub(super) fn set_window(&self, window: u64) {
        let writes = &mut *self.writes.lock();
        writes.window = window;
        writes.review_order();
    }

    /// The urgent bytes that may be sent although the congestion window is full.
    pub(super) fn beyond_window(&self) -> u64 {
        self.beyond_window.load(Ordering::Relaxed)
    }

    /// Forgets all writes, because nothing is left to send. Those of a stream that was reset are never acknowledged.
    pub(super) fn clear(&self) {
        let writes = &mut *self.writes.lock();
        writes.serve_up_to(writes.streams.back().map_or(writes.served, |longest| longest.end));
        writes.order.record_idle();
    }
}

impl Writes {
    fn review_order(&mut self) {
        let windows = self.weight.div_ceil(FULL_STREAM).clamp(1, MAX_WINDOWS as u64);
        self.order.record_queue(self.queued, self.window.saturating_mul(windows));
    }

    fn serve_up_to(&mut self, served: u64) {
        let before = std::mem::replace(&mut self.served, served);
        while let Some(done) = self.streams.pop_front_if(|stream| stream.end <= served) {
            self.weight -= done.weight;
            self.queued -= done.end - before;
        }
        self.queued -= self.streams.len() as u64 * (served - before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 64 * 1024;

    #[test]
    fn a_stream_counts_once_until_its_last_write_is_acknowledged() {
        let backlog = Backlog::default();
        let (mut first, mut second) = (Position::default(), Position::default());
        backlog.add(&mut first, LARGE);
        backlog.add(&mut second, LARGE);
        backlog.add(&mut first, LARGE);
        assert_eq!([0, LARGE, LARGE, LARGE].map(|bytes| backlog.acknowledge(bytes as u64, false)), [2, 2, 1, 0]);
    }

    #[test]
    fn streams_of_one_size_stay_busy_together() {
        let backlog = Backlog::default();
        (0..8).for_each(|_| backlog.add(&mut Position::default(), LARGE));
        assert_eq!([7 * LARGE, LARGE].map(|bytes| backlog.acknowledge(bytes as u64, false)), [8, 0]);
    }

    #[test]
    fn short_streams_count_by_their_size() {
        let backlog = Backlog::default();
        for bytes in [128; 100].into_iter().chain([2048; 16]) {
            backlog.add(&mut Position::default(), bytes);
        }
        assert_eq!(backlog.acknowledge(0, false), 2);
    }

    #[test]
    fn writes_that_are_never_acknowledged_take_bounded_memory() {
        let backlog = Backlog::default();
        (0..10 * MAX_ENTRIES).for_each(|extra| backlog.add(&mut Position::default(), LARGE + extra));
        assert!((1..=MAX_ENTRIES).contains(&backlog.acknowledge(0, false)));
    }

    #[test]
    fn a_reset_stream_is_forgotten_when_the_connection_falls_idle() {
        let backlog = Backlog::default();
        let mut reset = Position::default();
        backlog.add(&mut reset, LARGE);
        backlog.clear();
        backlog.add(&mut Position::default(), LARGE);
        backlog.add(&mut reset, LARGE);
        assert_eq!([0, 2 * LARGE as u64].map(|bytes| backlog.acknowledge(bytes, false)), [2, 0]);
    }

    /// A backlog whose streams each have a congestion window of [`LARGE`] bytes.
    fn with_window() -> Backlog {
        let backlog = Backlog::default();
        backlog.set_window(LARGE as u64);
        backlog
    }

    /// Makes the first write of a stream, and returns its priority.
    fn write(backlog: &Backlog, bytes: usize) -> i32 {
        let mut position = Position::default();
        backlog.prioritize(&mut position, bytes);
        backlog.add(&mut position, bytes);
        position.priority
    }

    #[test]
    fn streams_send_one_after_another_and_the_shortest_first() {
        let backlog = with_window();
        let [long, first, second, small] = [4 * LARGE, LARGE, LARGE, 128].map(|bytes| write(&backlog, bytes));
        assert!(small > first && first > second && second > long);
    }

    #[test]
    fn streams_take_turns_in_a_long_queue_and_a_small_message_still_goes_first() {
        let backlog = with_window();
        let [first, second, small] = [30 * LARGE, 20 * LARGE, 128].map(|bytes| write(&backlog, bytes));
        assert!(small > first && first == second);
        backlog.acknowledge(49 * LARGE as u64, false);
        backlog.set_window(LARGE as u64);
        assert!(write(&backlog, LARGE) <= first);
    }

    #[test]
    fn a_stream_whose_write_is_blocked_gets_its_turns() {
        let backlog = with_window();
        let mut blocked = Position::default();
        backlog.prioritize(&mut blocked, 4 * LARGE);
        backlog.add(&mut blocked, 4 * LARGE);
        backlog.prioritize(&mut blocked, LARGE);
        backlog.set_window(1200);
        assert_eq!(write(&backlog, LARGE), blocked.priority);
    }

    #[test]
    fn shorter_messages_that_fill_the_link_do_not_starve_a_download() {
        for (download, bytes) in [4 * LARGE, 30 * LARGE].into_iter().flat_map(|it| [(it, 500), (it, 4096), (it, LARGE)])
        {
            let backlog = with_window();
            let waiting = write(&backlog, download);
            let limit = 4 * download / bytes;
            let overtaking = (0..limit).take_while(|_| {
                let priority = write(&backlog, bytes);
                backlog.acknowledge(bytes as u64, false);
                backlog.set_window(LARGE as u64);
                priority > waiting
            });
            assert!(overtaking.count() < limit, "{bytes} beside {download}");
        }
    }

    #[test]
    fn a_blocked_write_keeps_its_deadline_when_it_is_tried_again() {
        let backlog = with_window();
        let mut blocked = Position::default();
        backlog.prioritize(&mut blocked, LARGE);
        let first = blocked.priority;
        backlog.acknowledge(10 * LARGE as u64, false);
        assert_eq!(backlog.prioritize(&mut blocked, LARGE), None);
        backlog.add(&mut blocked, LARGE);
        assert!(backlog.prioritize(&mut blocked, LARGE).is_some_and(|next| next < first));
    }

    #[test]
    fn ranks_restart_only_after_quinn_has_seen_every_write() {
        let backlog = with_window();
        backlog.acknowledge(1000 * LARGE as u64, true);
        let unseen = write(&backlog, LARGE);
        let drain = || {
            backlog.acknowledge(LARGE as u64, true);
            backlog.clear();
            backlog.prioritize(&mut Position::default(), LARGE).unwrap()
        };
        assert!(drain() < unseen);
        assert!(drain() > unseen);
    }
}
