//! The UDP flows of a socket: which go on, and which make room for others.
//!
//! As with the kernel's connection tracking: who still gets answers some time after the beginning
//! is in a conversation, which only silence ends. All others (a question to a DNS server) go earlier, and
//! at once where others need their place, those first that have been silent for longest.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::EdgeStats;

/// Flows that a listener may have where others have taken all.
const OWN_FLOWS: usize = 64;

/// A flow that is still answered so long after its beginning is a conversation.
const CONVERSATION: Duration = Duration::from_secs(2);

/// How long a conversation may be silent.
const CONVERSATION_IDLE: Duration = Duration::from_secs(120);

/// How long any other flow may be.
const IDLE: Duration = Duration::from_secs(30);

/// So many of a socket's flows make room at once: one in this number.
const PART: usize = 8;

/// How long nothing is looked for where there was no room to make.
const REST: Duration = Duration::from_millis(100);

/// When a flow's sides said something; in nanoseconds of the proxy's clock.
#[derive(Debug)]
pub struct Talk {
    began: u64,
    asked: AtomicU64,
    answered: AtomicU64,
}

/// The flows of a socket, by client.
pub struct Flows {
    open: HashMap<SocketAddr, Flow>,
    stats: Arc<EdgeStats>,
    /// How many all listeners may have.
    max: usize,
    /// When there was no room to make.
    full: Option<u64>,
}

struct Flow {
    queue: mpsc::Sender<Bytes>,
    talk: Arc<Talk>,
    _counted: Counted,
}

impl Talk {
    /// The client has begun.
    pub fn begin(now: u64) -> Arc<Talk> {
        Arc::new(Talk { began: now, asked: AtomicU64::new(now), answered: AtomicU64::new(0) })
    }

    /// The pod has said something.
    pub fn answered(&self, now: u64) {
        self.answered.store(now, Ordering::Relaxed);
    }

    fn silence(&self, now: u64) -> u64 {
        let last = self.asked.load(Ordering::Relaxed).max(self.answered.load(Ordering::Relaxed));
        now.saturating_sub(last)
    }

    fn is_conversation(&self) -> bool {
        self.answered.load(Ordering::Relaxed) >= self.began + nanos(CONVERSATION)
    }

    fn is_over(&self, now: u64) -> bool {
        self.silence(now) >= nanos(if self.is_conversation() { CONVERSATION_IDLE } else { IDLE })
    }
}

impl Flows {
    /// None yet; all listeners may have `max`.
    pub fn new(stats: Arc<EdgeStats>, max: usize) -> Self {
        Flows { open: HashMap::new(), stats, max, full: None }
    }

    /// The queue of a client's flow, if it has one.
    pub fn of(&self, client: SocketAddr, now: u64) -> Option<&mpsc::Sender<Bytes>> {
        let flow = self.open.get(&client).filter(|flow| !flow.queue.is_closed())?;
        flow.talk.asked.store(now, Ordering::Relaxed);
        Some(&flow.queue)
    }

    /// A new flow. Without its queue it ends.
    pub fn add(&mut self, client: SocketAddr, queue: mpsc::Sender<Bytes>, talk: Arc<Talk>) -> &mpsc::Sender<Bytes> {
        let flow = Flow { queue, talk, _counted: Counted::new(Arc::clone(&self.stats)) };
        &self.open.entry(client).insert_entry(flow).into_mut().queue
    }

    /// Is there room for one more? Makes some.
    pub fn have_room(&mut self, now: u64) -> bool {
        if !self.is_full() {
            return true;
        }
        if self.full.is_none_or(|full| now.saturating_sub(full) >= nanos(REST)) {
            self.make_room(now);
            self.full = self.is_full().then_some(now);
        }
        self.full.is_none()
    }

    /// Forgets those that have ended, and ends those that were silent for too long.
    pub fn sweep(&mut self, now: u64) {
        self.open.retain(|_, flow| !flow.queue.is_closed() && !flow.talk.is_over(now));
    }

    fn is_full(&self) -> bool {
        self.stats.flows.load(Ordering::Relaxed) >= self.max && self.open.len() >= OWN_FLOWS
    }

    fn make_room(&mut self, now: u64) {
        self.sweep(now);
        if !self.is_full() {
            return;
        }
        let others = self.open.iter().filter(|(_, flow)| !flow.talk.is_conversation());
        let mut others: Vec<_> = others.map(|(client, flow)| (Reverse(flow.talk.silence(now)), *client)).collect();
        let part = others.len().div_ceil(PART);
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

/// Counts a flow while it is known.
struct Counted(Arc<EdgeStats>);

impl Counted {
    fn new(stats: Arc<EdgeStats>) -> Self {
        stats.flows.fetch_add(1, Ordering::Relaxed);
        Counted(stats)
    }
}

impl Drop for Counted {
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

        /// A datagram of a client. False: it had no place.
        fn ask(&mut self, n: usize, now: u64) -> bool {
            if self.flows.of(client(n), now).is_some() {
                return true;
            }
            if !self.flows.have_room(now) {
                return false;
            }
            let (queue, end) = mpsc::channel(1);
            self.queues.push(end);
            self.flows.add(client(n), queue, Talk::begin(now));
            true
        }

        fn answer(&self, n: usize, now: u64) {
            self.flows.open[&client(n)].talk.answered(now);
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
        for n in 0..4 * OWN_FLOWS {
            assert!(other.ask(n, 5 * S), "{n}");
        }
        assert!(other.flows.open.len() <= OWN_FLOWS);
        assert!(socket.ask(MAX, 4 * S + nanos(CONVERSATION_IDLE)), "silence ends them");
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
