//! Watches the process's memory. As it fills, [`buffers`] become small, stalled connections are closed, and the data
//! plane sheds new work.
//!
//! One thread takes the samples, so a busy runtime cannot delay them. The data plane only reads flags.

pub mod buffers;
mod cgroup;
mod sizing;
mod slow_readers;
pub mod sockets;
mod state;
mod survey;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use cgroup::Cgroup;
use slow_readers::SlowReaders;
use state::{Event, Sample, State};

/// The time between two calls that return freed memory to the kernel.
const RELEASE_INTERVAL: Duration = Duration::from_millis(250);

/// The time between two readings of the cgroup's limit, which changes when a pod is resized.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);

static SHEDDING: AtomicBool = AtomicBool::new(false);
static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::default);

#[derive(Default)]
struct Metrics {
    limit: Gauge,
    used: Gauge,
    shedding: Gauge,
    small_buffers: Gauge,
    stalled_closed: Counter,
}

/// Returns whether new requests, connections, flows and tunnel streams are to be refused for lack of memory.
#[inline]
pub fn is_shedding() -> bool {
    SHEDDING.load(Ordering::Relaxed)
}

/// Registers the metrics, which stay 0 unless a [`MemoryWatch`] runs.
pub(crate) fn register(registry: &mut Registry) {
    let Metrics { limit, used, shedding, small_buffers, stalled_closed } = &*METRICS;
    // metrics.md#process: gauge
    let help = "A gateway's memory limit, or 0 if it has none";
    registry.register("meshgate_memory_limit_bytes", help, limit.clone());
    // metrics.md#process: gauge
    let help = "Memory that counts towards a gateway's memory limit, or 0 if it has none";
    registry.register("meshgate_memory_used_bytes", help, used.clone());
    // metrics.md#process: gauge
    let help = "1 while the gateway sheds new work for lack of memory";
    registry.register("meshgate_memory_shedding", help, shedding.clone());
    // metrics.md#process: gauge
    registry.register("meshgate_memory_small_buffers", "1 while connections get small buffers", small_buffers.clone());
    // metrics.md#process: counter
    let help = "Stalled connections that were reset for lack of memory";
    registry.register("meshgate_memory_stalled_connections_closed", help, stalled_closed.clone());
}

/// A memory limit, and the means to measure what counts towards it.
#[derive(Debug)]
pub struct MemoryWatch {
    limit: u64,
    /// The limit is from the configuration, not from the cgroup.
    configured: bool,
    /// Without it, only the process's own pages count.
    cgroup: Option<Cgroup>,
}

impl MemoryWatch {
    /// Uses the `configured` limit in bytes, or else the cgroup's. Returns `None` if there is none, or if it is 0.
    pub fn new(configured: Option<u64>) -> Option<Self> {
        let cgroup = Cgroup::own();
        let limit = configured.or_else(|| cgroup.as_ref()?.limit()).filter(|limit| *limit > 0)?;
        // A configured limit is for this process, so the memory of others must not count.
        let cgroup = cgroup.filter(|cgroup| configured.is_none() || cgroup.has_one_process());
        Some(MemoryWatch { limit, configured: configured.is_some(), cgroup })
    }

    /// The limit in bytes.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// The bytes that count towards the limit now.
    pub fn used(&self) -> u64 {
        self.sample().used
    }

    /// Takes samples until `stopped` returns true. It blocks, so give it a thread. `release` makes the allocator return
    /// its free memory to the kernel, which it otherwise does only while the process allocates.
    pub fn run(mut self, release: impl Fn(), stopped: impl Fn() -> bool) {
        let mut state = State::default();
        let mut slow_readers = SlowReaders::new(Instant::now());
        let (mut released, mut limit_read) = (Instant::now(), Instant::now());
        while !stopped() {
            let now = Instant::now();
            if now.duration_since(limit_read) >= LIMIT_INTERVAL {
                limit_read = now;
                self.read_limit();
            }
            let mut sample = self.sample();
            if sample.is_high() && now.duration_since(released) >= RELEASE_INTERVAL {
                released = now;
                release();
                sample = self.sample();
            }
            let event = state.observe(sample, now);
            publish(sample, state.is_shedding());
            if let Some(event) = event {
                log(event, sample);
            }
            slow_readers.observe(sample, now);
            std::thread::sleep(sample.pause(slow_readers.threshold(sample)).saturating_sub(now.elapsed()));
        }
        buffers::set_stream_limit(usize::MAX);
        buffers::set_small(false);
        SHEDDING.store(false, Ordering::Relaxed);
    }

    fn read_limit(&mut self) {
        if !self.configured {
            self.limit = self.cgroup.as_ref().and_then(Cgroup::limit).unwrap_or(self.limit);
        }
    }

    fn sample(&self) -> Sample {
        let used = self.cgroup.as_ref().and_then(Cgroup::used).or_else(own_pages);
        if used.is_none() {
            crate::warn_throttled!("cannot measure memory, so no work is shed near the limit; check /proc");
        }
        Sample { used: used.unwrap_or(0), limit: self.limit }
    }
}

/// The bytes of this process's resident pages that no file on a disk backs.
fn own_pages() -> Option<u64> {
    Some((status_field("RssAnon:")? + status_field("RssShmem:")?) * 1024)
}

fn status_field(name: &str) -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/status").ok()?;
    text.split_once(name)?.1.split_whitespace().next()?.parse().ok()
}

fn publish(sample: Sample, shedding: bool) {
    SHEDDING.store(shedding, Ordering::Relaxed);
    METRICS.limit.set(i64::try_from(sample.limit).unwrap_or(i64::MAX));
    METRICS.used.set(i64::try_from(sample.used).unwrap_or(i64::MAX));
    METRICS.shedding.set(i64::from(shedding));
}

fn log(event: Event, sample: Sample) {
    let (used_mib, limit_mib) = (sample.used >> 20, sample.limit >> 20);
    match event {
        Event::Began => tracing::warn!(used_mib, limit_mib, "memory is near its limit; shedding new work"),
        Event::Lasts(time) => tracing::error!(
            used_mib,
            limit_mib,
            seconds = time.as_secs(),
            "still shedding all new work; the configuration or the open connections need a higher memory limit"
        ),
        Event::Ended(time) => {
            tracing::info!(used_mib, limit_mib, seconds = time.as_secs(), "memory has recovered; accepting new work");
        }
    }
}
