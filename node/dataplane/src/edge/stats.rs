//! Connection counters, shared by all threads of the edge.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use meshgate_http::relay::QueuedBytes;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Connection counters. All are monotonic except `active`, `flows` and `datagrams`.
#[derive(Debug, Default)]
pub struct EdgeStats {
    /// Connections currently open.
    pub active: AtomicUsize,
    /// UDP flows currently tracked.
    pub flows: AtomicUsize,
    /// Bytes of client datagrams that are queued for pods.
    pub datagrams: Arc<QueuedBytes>,
    /// Connections accepted.
    pub accepted: AtomicU64,
    /// Connections closed at once because the process was at its connection limit.
    pub over_limit: AtomicU64,
    /// Connections closed at once because the process was near its memory limit.
    pub low_memory: AtomicU64,
    /// Connections closed at once because the worker's queue was full.
    pub queue_full: AtomicU64,
    /// Connections closed at once, and calls to `accept` that failed, for lack of file descriptors or memory.
    pub no_descriptors: AtomicU64,
    /// Connections captured on their way to a Service.
    pub captured: Arc<AtomicU64>,
    /// Connections to a capture socket that were reset because they were not addressed to a Service.
    pub not_captured: AtomicU64,
    /// TLS handshakes that failed or timed out.
    pub handshakes_failed: AtomicU64,
    /// HTTP/2 and HTTP/3 connections closed for a flood of control frames or of aborted requests.
    pub floods: AtomicU64,
}

/// The limit for which a new connection is not served.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    OverLimit,
    LowMemory,
    QueueFull,
    NoDescriptors,
}

impl EdgeStats {
    /// Counts and logs a connection that is not served.
    pub(super) fn refused(&self, refusal: Refusal, client: SocketAddr) {
        let (reason, counter) = match refusal {
            Refusal::OverLimit => ("over_limit", &self.over_limit),
            Refusal::LowMemory => ("low_memory", &self.low_memory),
            Refusal::QueueFull => ("queue_full", &self.queue_full),
            Refusal::NoDescriptors => ("no_descriptors", &self.no_descriptors),
        };
        count(counter);
        meshgate_runtime::warn_throttled!(reason, %client, "turned a new connection away at a limit");
    }

    /// Registers the counters as metrics.
    pub fn register(self: &Arc<Self>, registry: &mut Registry) {
        registry.register_collector(Box::new(StatsCollector(Arc::clone(self))));
    }
}

/// Reads the counters when metrics are scraped.
#[derive(Debug)]
struct StatsCollector(Arc<EdgeStats>);

impl Collector for StatsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let read = |counter: &AtomicU64| ConstCounter::new(counter.load(Ordering::Relaxed));
        let accepted = read(&self.0.accepted);
        // metrics.md#client-connections: counter
        let help = "Accepted client connections";
        let descriptor = encoder.encode_descriptor("meshgate_connections_accepted", help, None, accepted.metric_type());
        accepted.encode(descriptor?)?;
        let captured = read(&self.0.captured);
        // metrics.md#traffic-between-pods: counter
        let help = "Connections that capture redirected to this peer";
        let descriptor = encoder.encode_descriptor("meshgate_connections_captured", help, None, captured.metric_type());
        captured.encode(descriptor?)?;
        let failed = read(&self.0.handshakes_failed);
        // metrics.md#client-connections: counter
        let help = "Client TLS handshakes that failed or timed out";
        let descriptor = encoder.encode_descriptor("meshgate_tls_handshakes_failed", help, None, failed.metric_type());
        failed.encode(descriptor?)?;
        let floods = read(&self.0.floods);
        // metrics.md#client-connections: counter
        let help = "HTTP/2 and HTTP/3 connections closed for a flood of control frames or of aborted requests";
        floods.encode(encoder.encode_descriptor(
            "meshgate_connections_flooded",
            help,
            None,
            floods.metric_type(),
        )?)?;
        let refused = [
            ("over_limit", &self.0.over_limit),
            ("low_memory", &self.0.low_memory),
            ("queue_full", &self.0.queue_full),
            ("no_descriptors", &self.0.no_descriptors),
            ("not_captured", &self.0.not_captured),
        ];
        // metrics.md#client-connections: counter by reason
        let help = "Client connections that were closed immediately or not accepted, by reason. Starts at 0";
        let kind = accepted.metric_type();
        let mut family = encoder.encode_descriptor("meshgate_connections_refused", help, None, kind)?;
        for (reason, counter) in refused {
            read(counter).encode(family.encode_family(&[("reason", reason)])?)?;
        }
        Ok(())
    }
}

/// Increments a counter.
pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Counts one connection as open until dropped.
#[derive(Debug)]
pub(super) struct OpenConnection {
    stats: Arc<EdgeStats>,
    load: Arc<AtomicUsize>,
    gauge: Gauge,
}

impl OpenConnection {
    /// Counts a new connection for the process and in one worker's `load`.
    pub(super) fn new(stats: &Arc<EdgeStats>, load: &Arc<AtomicUsize>, gauge: &Gauge) -> Self {
        stats.active.fetch_add(1, Ordering::Relaxed);
        load.fetch_add(1, Ordering::Relaxed);
        gauge.inc();
        OpenConnection { stats: Arc::clone(stats), load: Arc::clone(load), gauge: gauge.clone() }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.stats.active.fetch_sub(1, Ordering::Relaxed);
        self.load.fetch_sub(1, Ordering::Relaxed);
        self.gauge.dec();
    }
}
