//! A lock-free histogram of durations, so that neither observing nor scraping blocks a request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::{MetricType, TypedMetric};

/// Upper bucket bounds in nanoseconds. They start at 100 µs, the scale of the time spent in the proxy itself.
const BOUNDS: [u64; 16] = [
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    10_000_000_000,
    60_000_000_000,
];

/// Nanoseconds in a second.
const SECOND: f64 = 1e9;

/// A histogram of durations. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Latency(Arc<Buckets>);

/// The counts of a histogram. The sum comes first, next to the buckets of the shortest durations.
#[derive(Debug, Default)]
#[repr(C)]
pub(crate) struct Buckets {
    nanos: AtomicU64,
    /// One bucket for each bound, and a last one for larger values.
    buckets: [AtomicU64; BOUNDS.len() + 1],
}

impl Latency {
    /// Records a duration in nanoseconds.
    pub fn observe(&self, nanos: u64) {
        self.0.observe(nanos);
    }
}

impl Buckets {
    /// Records a duration in nanoseconds.
    pub(crate) fn observe(&self, nanos: u64) {
        let index = BOUNDS.partition_point(|bound| *bound < nanos);
        if let Some(bucket) = self.buckets.get(index) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buckets.iter().all(|bucket| bucket.load(Ordering::Relaxed) == 0)
    }

    /// Moves all observations to `other`, and returns their number.
    pub(crate) fn move_to(&self, other: &Buckets) -> u64 {
        let transfer = |(from, to): (&AtomicU64, &AtomicU64)| {
            if from.load(Ordering::Relaxed) == 0 {
                return 0;
            }
            let count = from.swap(0, Ordering::Relaxed);
            to.fetch_add(count, Ordering::Relaxed);
            count
        };
        transfer((&self.nanos, &other.nanos));
        self.buckets.iter().zip(&other.buckets).map(transfer).sum()
    }

    pub(crate) fn encode(&self, mut encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        let counts: Vec<u64> = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
        let bounds = BOUNDS.iter().map(|bound| *bound as f64 / SECOND).chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(counts.iter().copied()).collect();
        let sum = self.nanos.load(Ordering::Relaxed) as f64 / SECOND;
        encoder.encode_histogram::<NoLabelSet>(sum, counts.iter().sum(), &buckets, None)
    }
}

impl TypedMetric for Latency {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Latency {
    fn encode(&self, encoder: MetricEncoder<'_>) -> Result<(), std::fmt::Error> {
        self.0.encode(encoder)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}
