//! One outgoing connection: its streams, its liveness and its rank for new streams.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meshgate_identity::NodeName;
use meshgate_runtime::memory::buffers::OpenStream;
use parking_lot::Mutex;
use quinn::Connection;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::distant::LargeBudget;
use crate::ConnectionName;
use crate::liveness::{LivenessMonitor, SILENT_TICKS, SUSPECT_TICKS, probe};
use crate::metrics::TunnelMetrics;
use crate::pool::class::{Class, IDLE_TICKS};
use crate::pool::retire;
use crate::principals::ProvenAccounts;
use crate::protocol::flow::Flows;
use crate::socket::backlog::Backlog;
use crate::socket::congestion::backlog_of;
use crate::socket::endpoint::{CLOSE_NORMAL, Underlay};
use crate::socket::window::Window;

/// How long the connection to a removed peer outlives its last stream, so that the last data still arrives.
const LINGER: Duration = Duration::from_secs(60);

/// Ticks for which a connection is avoided after it had no stream to give.
const EXHAUSTED_TICKS: u32 = 4;

/// The most ticks (6 s) for which a silent connection is expected to come back.
const MAX_RETURN_TICKS: u32 = 24;

/// One connection that this node dialled.
pub(crate) struct Link {
    pub connection: Connection,
    pub name: ConnectionName,
    pub backlog: Arc<Backlog>,
    /// UDP flows on it.
    pub flows: Flows,
    /// The service accounts that this node has proven on it.
    pub proven: ProvenAccounts,
    /// Set once the peer has declined to make a request resumable.
    pub declines_resumable_requests: AtomicBool,
    /// Whether the peer is of 0.4.0 or later. Its reply to the first `Deferred` frame tells.
    pub knows_deferred: OnceLock<bool>,
    /// Set once the peer has said that it takes requests as `Whole` frames.
    pub takes_whole: AtomicBool,
    pub class: Class,
    pub(super) window: Window,
    pub underlay: Underlay,
    pub(super) streams: AtomicUsize,
    /// `None` with small windows.
    pub(super) large: Option<LargeBudget>,
    liveness: Mutex<LivenessMonitor>,
    /// The sent and lost packets that the metrics already count.
    sent: AtomicU64,
    lost: AtomicU64,
    pub(super) silent_ticks: AtomicU32,
    /// The longest silence from which it has come back.
    survived_ticks: AtomicU32,
    idle_ticks: AtomicU32,
    had_stream: AtomicBool,
    exhausted_ticks: AtomicU32,
    closed: AtomicBool,
    should_be_left: AtomicBool,
    left: Notify,
    /// Whether the process at the other end has been replaced. The connection is then used only if there is no other.
    replaced: Arc<AtomicBool>,
    /// Whether it is avoided in the same way, because its other end may be gone.
    doubtful: AtomicBool,
    _dropped: DropGuard,
}

/// What a link shares with the task that reads its connection.
#[derive(Clone, Default)]
pub(crate) struct Reader {
    flows: Flows,
    replaced: Arc<AtomicBool>,
    dropped: CancellationToken,
}

impl Reader {
    /// Reads datagrams and signals until the connection ends. Closes it some time after its link was dropped.
    pub(crate) async fn run(self, connection: Connection) {
        let abandoned = async {
            self.dropped.cancelled().await;
            tokio::time::sleep(LINGER).await;
        };
        tokio::select! {
            _ = async { tokio::join!(self.flows.receive(&connection), retire::listen(&connection, &self.replaced)) } => {}
            () = abandoned => connection.close(CLOSE_NORMAL, b"unused"),
        }
    }
}

/// Counts one stream against a connection until it is dropped.
pub(crate) struct Slot {
    link: Arc<Link>,
    _open: Option<OpenStream>,
}

impl Slot {
    pub(super) fn on(link: &Arc<Link>) -> Slot {
        link.streams.fetch_add(1, Ordering::Relaxed);
        if let Some(all) = &link.large {
            all.take(link.class);
        }
        // A short stream may start and end between two ticks.
        link.idle_ticks.store(0, Ordering::Relaxed);
        link.had_stream.store(true, Ordering::Relaxed);
        Slot { link: Arc::clone(link), _open: (link.class != Class::Udp).then(OpenStream::count) }
    }

    pub(crate) fn link(&self) -> &Arc<Link> {
        &self.link
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.link.streams.fetch_sub(1, Ordering::Relaxed);
        if let Some(all) = &self.link.large {
            all.release(self.link.class);
        }
    }
}

impl Link {
    pub(super) const TCP_RANK: u8 = 1;

    pub(super) fn new(
        (connection, Reader { flows, replaced, dropped }): (Connection, Reader),
        (class, window): (Class, Window),
        below: Underlay,
        large: LargeBudget,
    ) -> Self {
        Link {
            name: ConnectionName::of(&connection),
            backlog: backlog_of(&connection),
            connection,
            flows,
            proven: ProvenAccounts::default(),
            declines_resumable_requests: AtomicBool::new(false),
            knows_deferred: OnceLock::new(),
            takes_whole: AtomicBool::new(false),
            class,
            window,
            underlay: below,
            streams: AtomicUsize::new(0),
            large: (window == Window::Large).then_some(large),
            liveness: Mutex::default(),
            sent: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            silent_ticks: AtomicU32::new(0),
            survived_ticks: AtomicU32::new(0),
            idle_ticks: AtomicU32::new(0),
            had_stream: AtomicBool::new(false),
            exhausted_ticks: AtomicU32::new(0),
            closed: AtomicBool::new(false),
            should_be_left: AtomicBool::new(false),
            left: Notify::new(),
            replaced,
            doubtful: AtomicBool::new(false),
            _dropped: dropped.drop_guard(),
        }
    }

    /// Preference for new streams. Lower is better.
    pub(super) fn rank(&self) -> u8 {
        match self.underlay {
            _ if self.is_retired() => 3,
            Underlay::Udp if !self.is_suspect() => 0,
            Underlay::Tcp => Link::TCP_RANK,
            Underlay::Udp => 2,
        }
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.replaced.load(Ordering::Relaxed)
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_replaced() || self.doubtful.load(Ordering::Relaxed)
    }

    pub(super) fn retire(&self) {
        self.doubtful.store(true, Ordering::Relaxed);
    }

    /// Records that QUIC's stream limit is reached. That can happen with few slots, because the receiver keeps a stream
    /// until its pod has read it. Returns whether this is new.
    pub(crate) fn mark_exhausted(&self) -> bool {
        self.exhausted_ticks.swap(EXHAUSTED_TICKS, Ordering::Relaxed) == 0
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.exhausted_ticks.load(Ordering::Relaxed) > 0
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.usable() && !self.is_suspect()
    }

    pub(super) fn is_suspect(&self) -> bool {
        self.silent_ticks.load(Ordering::Relaxed) >= SUSPECT_TICKS
    }

    pub(super) fn takes(&self, class: Class) -> bool {
        self.class == class && self.usable() && self.has_room()
    }

    pub(super) fn usable(&self) -> bool {
        !self.closed.load(Ordering::Relaxed) && !self.silent()
    }

    /// Whether the connection has been silent for too long to be used.
    pub(crate) fn silent(&self) -> bool {
        self.silent_ticks.load(Ordering::Relaxed) >= SILENT_TICKS
    }

    /// Whether it has come back from a silence that was over half as long as the current one. Its peer may only lack CPU
    /// time, which another handshake would cost.
    pub(super) fn is_expected_back(&self) -> bool {
        let limit = MAX_RETURN_TICKS.min(self.survived_ticks.load(Ordering::Relaxed).saturating_mul(2));
        self.silent_ticks.load(Ordering::Relaxed) < limit && self.connection.close_reason().is_none()
    }

    pub(super) fn set_silent_ticks(&self, ticks: u32) {
        let before = self.silent_ticks.swap(ticks, Ordering::Relaxed);
        if ticks == 0 {
            self.survived_ticks.fetch_max(before, Ordering::Relaxed);
        }
    }

    /// The bytes that a stream may have on their way.
    pub(crate) fn window_bytes(&self) -> u32 {
        self.window.bytes()
    }

    /// Whether resumable streams should move to another connection.
    pub(crate) fn should_be_left(&self) -> bool {
        self.should_be_left.load(Ordering::Relaxed)
    }

    /// Resolves when they should.
    pub(crate) async fn left_by_streams(&self) {
        loop {
            let left = self.left.notified();
            if self.should_be_left() {
                return;
            }
            left.await;
        }
    }

    /// Sends them away if the connection is silent, or is a fallback while UDP works.
    pub(super) fn advise_streams(&self, working: Option<Underlay>) {
        let should_be_left = self.silent() || self.underlay == Underlay::Tcp && working == Some(Underlay::Udp);
        if !self.should_be_left.swap(should_be_left, Ordering::Relaxed) && should_be_left {
            self.left.notify_waiters();
        }
    }

    /// Takes the connection out of use, after a stream failed to open on it.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.idle_ticks.load(Ordering::Relaxed) >= IDLE_TICKS
    }

    pub(super) fn had_stream(&self) -> bool {
        self.had_stream.load(Ordering::Relaxed)
    }

    /// Updates liveness and metrics. Returns whether the connection is still open. It is probed while it has streams, or
    /// if `watched` is set.
    pub(super) fn tick(&self, node: &NodeName, metrics: &TunnelMetrics, watched: bool) -> bool {
        let stats = self.connection.stats();
        let more = |counted: &AtomicU64, now: u64| now.saturating_sub(counted.swap(now, Ordering::Relaxed));
        metrics.packets(node, more(&self.sent, stats.path.sent_packets), more(&self.lost, stats.path.lost_packets));
        if self.closed.load(Ordering::Relaxed) || self.connection.close_reason().is_some() {
            self.closed.store(true, Ordering::Relaxed);
            return false;
        }
        // An error means that the counter is already zero.
        let _ = self.exhausted_ticks.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        let has_streams = self.streams.load(Ordering::Relaxed) > 0;
        let ticks = self.liveness.lock().tick(&stats, watched || has_streams);
        self.set_silent_ticks(ticks);
        probe(&self.connection, ticks);
        if !has_streams {
            self.idle_ticks.fetch_add(1, Ordering::Relaxed);
        } else {
            self.idle_ticks.store(0, Ordering::Relaxed);
        }
        true
    }
}
