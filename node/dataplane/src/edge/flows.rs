//! Tracks the UDP flows of a socket or a pod, and expires or evicts them.
//!
//! As in the kernel's connection tracking, a flow that still gets replies some time after it began is established, and
//! only an idle timeout ends it. Other flows, such as a DNS query, have a shorter timeout. They are also evicted when
//! the flow limit is reached, longest idle first. A pod's DNS flow ends soon after its last answer, because
//! resolvers take a new port for each query.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use meshgate_http::relay::QueuedBytes;
use meshgate_runtime::shares::Share;
use tokio::sync::mpsc;

use super::EdgeStats;

/// Flows that a listener may have even when other listeners have used up the process's limit.
const RESERVED_FLOWS: usize = 64;

/// A flow that gets a reply this long after it began is established.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(2);

/// Idle timeout of an established flow.
const ESTABLISHED_IDLE: Duration = Duration::from_secs(120);

/// Idle timeout of a DNS flow whose queries have all been answered.
const ANSWERED_DNS_IDLE: Duration = Duration::from_secs(1);

/// Idle timeout of any other flow.
const IDLE: Duration = Duration::from_secs(30);

/// One eviction removes one in this many of a socket's evictable flows.
const EVICTION_DIVISOR: usize = 8;

/// Pause after an eviction that did not free enough.
const EVICTION_BACKOFF: Duration = Duration::from_millis(100);

/// When a flow began and when each side last sent, in nanoseconds of the proxy's clock.
#[derive(Debug)]
pub(super) struct FlowActivity {
    began: u64,
    last_request: AtomicU64,
    answered: AtomicU64,
    /// The queries without an answer, if this is a DNS flow.
    open_queries: Option<AtomicI64>,
    /// The flow's task has taken a datagram from its queue, and has not sent it yet.
    is_sending: AtomicBool,
}

/// The flows of a socket or a pod. Those of a socket are keyed by client address.
pub(super) struct Flows<K = SocketAddr, T = Bytes> {
    open: HashMap<K, Flow<T>>,
    stats: Arc<EdgeStats>,
    /// The flow limit, shared by all listeners.
    max: usize,
    /// The limit of this set alone.
    own_max: usize,
    /// When an eviction last failed to free enough.
    full: Option<u64>,
}

/// The sending end of a flow.
pub(super) struct Flow<T = Bytes> {
    pub queue: mpsc::Sender<T>,
    /// The bytes in its queue.
    pub waiting: Arc<QueuedBytes>,
    /// Its part of a workload's flows.
    pub share: Option<Share>,
    activity: Arc<FlowActivity>,
    _counted: FlowCountGuard,
}

impl<T> Flow<T> {
    pub(super) fn is_queue_empty(&self) -> bool {
        self.queue.capacity() == self.queue.max_capacity()
    }

    fn is_flushed(&self) -> bool {
        self.queue.is_closed() || self.is_queue_empty() && !self.activity.is_sending.load(Ordering::Relaxed)
    }
}

impl FlowActivity {
    /// Records the client's first datagram.
    pub(super) fn begin(now: u64) -> Arc<FlowActivity> {
        Self::new(now, None)
    }

    /// Like [`FlowActivity::begin`], for a flow in which each datagram of the client gets one reply.
    pub(super) fn begin_dns(now: u64) -> Arc<FlowActivity> {
        Self::new(now, Some(AtomicI64::new(1)))
    }

    /// For a flow that comes from another process.
    pub(super) fn adopted(now: u64, is_established: bool) -> Arc<FlowActivity> {
        if !is_established {
            return Self::begin(now);
        }
        let activity = Self::new(0, None);
        activity.answered(now.max(nanos(ESTABLISHED_AFTER)));
        activity
    }

    fn new(began: u64, open_queries: Option<AtomicI64>) -> Arc<FlowActivity> {
        Arc::new(FlowActivity {
            began,
            last_request: AtomicU64::new(began),
            answered: AtomicU64::new(0),
            open_queries,
            is_sending: AtomicBool::new(false),
        })
    }

    /// Records a further datagram from the client.
    pub(super) fn asked(&self, now: u64) {
        self.last_request.store(now, Ordering::Relaxed);
        self.count_queries(1);
    }

    /// Records a reply from the pod.
    pub(super) fn answered(&self, now: u64) {
        self.answered.store(now, Ordering::Relaxed);
        self.count_queries(-1);
    }

    pub(super) fn set_sending(&self, is_sending: bool) {
        self.is_sending.store(is_sending, Ordering::Relaxed);
    }

    fn count_queries(&self, change: i64) {
        if let Some(open) = &self.open_queries {
            open.fetch_add(change, Ordering::Relaxed);
        }
    }

    fn idle_for(&self, now: u64) -> u64 {
        let last = self.last_request.load(Ordering::Relaxed).max(self.answered.load(Ordering::Relaxed));
        now.saturating_sub(last)
    }

    pub(super) fn is_established(&self) -> bool {
        self.answered.load(Ordering::Relaxed) >= self.began + nanos(ESTABLISHED_AFTER)
    }

    fn is_over(&self, now: u64) -> bool {
        let timeout = match &self.open_queries {
            Some(open) if open.load(Ordering::Relaxed) <= 0 => ANSWERED_DNS_IDLE,
            _ if self.is_established() => ESTABLISHED_IDLE,
            _ => IDLE,
        };
        self.idle_for(now) >= nanos(timeout)
    }
}

impl<K: Copy + Ord + Hash, T> Flows<K, T> {
    /// Creates an empty set. `max` limits the flows of all listeners together.
    pub(super) fn new(stats: Arc<EdgeStats>, max: usize) -> Self {
        Flows { open: HashMap::new(), stats, max, own_max: usize::MAX, full: None }
    }

    /// Limits this set to one in `divisor` of all flows, but to no fewer than its reserved ones.
    pub(super) fn with_share(self, divisor: usize) -> Self {
        Flows { own_max: (self.max / divisor).max(RESERVED_FLOWS), ..self }
    }

    /// The limit of this set alone.
    pub(super) fn own_max(&self) -> usize {
        self.own_max
    }

    /// Returns a client's flow, if it has one.
    pub(super) fn get(&self, client: K) -> Option<&Flow<T>> {
        self.open.get(&client).filter(|flow| !flow.queue.is_closed())
    }

    /// Like [`Flows::get`], and records the client's activity.
    pub(super) fn of(&self, client: K, now: u64) -> Option<&Flow<T>> {
        let flow = self.get(client)?;
        flow.activity.asked(now);
        Some(flow)
    }

    /// Adds a flow. The flow's task ends when its queue is dropped.
    pub(super) fn add(&mut self, client: K, queue: mpsc::Sender<T>, talk: Arc<FlowActivity>) -> &mut Flow<T> {
        let flow = Flow {
            queue,
            waiting: Arc::default(),
            share: None,
            activity: talk,
            _counted: FlowCountGuard::new(Arc::clone(&self.stats)),
        };
        self.open.entry(client).insert_entry(flow).into_mut()
    }

    /// Whether the flows have sent all their datagrams. Their tasks must run on this thread.
    pub(super) fn are_flushed(&self) -> bool {
        self.open.values().all(Flow::is_flushed)
    }

    /// Returns whether another flow fits, after evicting flows if necessary.
    pub(super) fn ensure_capacity(&mut self, now: u64) -> bool {
        self.make_room(now, || Some(())).is_some()
    }

    /// Like [`Flows::ensure_capacity`], for a flow that also needs what `take` returns and an evicted flow frees.
    pub(super) fn make_room<R>(&mut self, now: u64, take: impl Fn() -> Option<R>) -> Option<R> {
        let room = |flows: &Self| if flows.is_full() { None } else { take() };
        let mut taken = room(self);
        if taken.is_none() && self.full.is_none_or(|full| now.saturating_sub(full) >= nanos(EVICTION_BACKOFF)) {
            self.sweep(now);
            taken = room(self).or_else(|| {
                self.evict(now);
                room(self)
            });
            self.full = taken.is_none().then_some(now);
        }
        taken
    }

    /// Removes flows that have ended or reached their idle timeout.
    pub(super) fn sweep(&mut self, now: u64) {
        self.open.retain(|_, flow| !flow.queue.is_closed() && !flow.activity.is_over(now));
        if self.open.is_empty() {
            self.open.shrink_to_fit();
        }
    }

    /// Returns whether there is no flow.
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    fn is_full(&self) -> bool {
        let own = self.open.len();
        own >= self.own_max || (self.stats.flows.load(Ordering::Relaxed) >= self.max && own >= RESERVED_FLOWS)
    }

    fn evict(&mut self, now: u64) {
        let others = self.open.iter().filter(|(_, flow)| !flow.activity.is_established());
        let mut others: Vec<_> = others.map(|(client, flow)| (Reverse(flow.activity.idle_for(now)), *client)).collect();
        let part = others.len().div_ceil(EVICTION_DIVISOR);
        if part > 0 {
            others.select_nth_unstable(part - 1);
        }
        for (_, client) in others.iter().take(part) {
            self.open.remove(client);
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Counts a flow in [`EdgeStats::flows`] until dropped.
struct FlowCountGuard(Arc<EdgeStats>);

impl FlowCountGuard {
    fn new(stats: Arc<EdgeStats>) -> Self {
        stats.flows.fetch_add(1, Ordering::Relaxed);
        FlowCountGuard(stats)
    }
}

impl Drop for FlowCountGuard {
    fn drop(&mut self) {
        self.0.flows.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    const MAX: usize = 1_000;

    fn client(n: usize) -> SocketAddr {
        SocketAddr::from(([10, 0, (n >> 16) as u8, 1], n as u16))
    }

    /// Flows whose queues stay open.
    struct Socket {
        flows: Flows,
        queues: Vec<mpsc::Receiver<Bytes>>,
    }

    impl Socket {
        fn new(stats: &Arc<EdgeStats>) -> Self {
            Socket { flows: Flows::new(Arc::clone(stats), MAX), queues: Vec::new() }
        }

        /// Simulates a datagram from client `n`. Returns false if the flow limit was reached.
        fn ask(&mut self, n: usize, now: u64) -> bool {
            if self.flows.of(client(n), now).is_some() {
                return true;
            }
            if !self.flows.ensure_capacity(now) {
                return false;
            }
            let (queue, end) = mpsc::channel(1);
            self.queues.push(end);
            self.flows.add(client(n), queue, FlowActivity::begin(now));
            true
        }

        fn answer(&self, n: usize, now: u64) {
            self.flows.open[&client(n)].activity.answered(now);
        }

        fn has(&self, n: usize) -> bool {
            self.flows.open.contains_key(&client(n))
        }
    }

    #[test]
    fn questions_make_room_for_others_and_conversations_stay() {
        let stats = Arc::default();
        let mut socket = Socket::new(&stats);
        assert!(socket.ask(0, S));
        socket.answer(0, 4 * S);
        for n in 1..5 * MAX {
            assert!(socket.ask(n, 5 * S + n as u64), "{n}");
            assert!(stats.flows.load(Ordering::Relaxed) <= MAX);
        }
        assert!(socket.has(0), "who talks keeps its place");
        assert!(socket.has(5 * MAX - 1) && socket.has(4 * MAX + MAX / 4) && !socket.has(1));
    }

    #[test]
    fn where_all_talk_nobody_new_comes_in_but_to_other_sockets() {
        let stats = Arc::default();
        let mut socket = Socket::new(&stats);
        for n in 0..MAX {
            assert!(socket.ask(n, S));
            socket.answer(n, 4 * S);
        }
        assert!(!socket.ask(MAX, 5 * S));
        let mut other = Socket::new(&stats);
        for n in 0..4 * RESERVED_FLOWS {
            assert!(other.ask(n, 5 * S), "{n}");
        }
        assert!(other.flows.open.len() <= RESERVED_FLOWS);
        assert!(socket.ask(MAX, 4 * S + nanos(ESTABLISHED_IDLE)), "silence ends them");
    }

    #[test]
    fn a_set_with_a_share_evicts_its_own_flows_and_leaves_the_rest_to_others() {
        let stats = Arc::default();
        let mut pod = Socket { flows: Flows::new(Arc::clone(&stats), MAX).with_share(4), queues: Vec::new() };
        for n in 0..5 * MAX {
            assert!(pod.ask(n, S + n as u64), "{n}");
            assert!(stats.flows.load(Ordering::Relaxed) <= MAX / 4);
        }
        let mut other = Socket::new(&stats);
        assert!((0..MAX - MAX / 4).all(|n| other.ask(n, 2 * S)) && other.has(0));
    }

    #[test]
    fn a_dns_flow_ends_soon_after_its_last_answer() {
        let flow = FlowActivity::begin_dns(S);
        flow.asked(S);
        flow.answered(S + 1);
        assert!(!flow.is_over(6 * S), "one query is still open");
        flow.answered(6 * S);
        assert!(!flow.is_over(6 * S + 1) && flow.is_over(7 * S));
    }

    #[test]
    fn silence_ends_questions_before_conversations() {
        let stats = Arc::default();
        let mut socket = Socket::new(&stats);
        assert!(socket.ask(1, S) && socket.ask(2, S) && socket.ask(3, S));
        socket.answer(1, S + 1);
        socket.answer(2, 4 * S);
        for (now, left) in [(30, [true, true, true]), (32, [false, true, false]), (125, [false; 3])] {
            socket.flows.sweep(now * S);
            assert_eq!([1, 2, 3].map(|n| socket.has(n)), left, "at {now} s");
        }
        assert_eq!(stats.flows.load(Ordering::Relaxed), 0);
    }
}
