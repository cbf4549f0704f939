//! A small histogram of durations that can be merged across threads, peers and seconds.

use meshgate_proto::admin::TrafficOutcomes;
use meshgate_proto::observe as pb;

/// The number of requests by duration, and how many of them failed.
///
/// Each doubling of the duration has four buckets, so a percentile is off by less than 25 %. Only used buckets are
/// stored, because most routes see few requests in a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Pairs of bucket and count, sorted by bucket.
    buckets: Vec<(u8, u32)>,
    errors: u64,
    outcomes: TrafficOutcomes,
}

fn bucket_of(micros: u64) -> u8 {
    let bucket = match micros.checked_ilog2() {
        Some(exponent @ 2..) => u64::from(exponent - 1) * 4 + ((micros >> (exponent - 2)) & 3),
        _ => micros,
    };
    u8::try_from(bucket).unwrap_or(u8::MAX)
}

/// The lowest duration in a bucket, in microseconds.
fn start_of(bucket: i32) -> f64 {
    if bucket < 4 { f64::from(bucket) } else { f64::from(4 + bucket % 4) * 2f64.powi(bucket / 4 - 1) }
}

impl Counts {
    /// Counts one request.
    pub fn observe(&mut self, nanos: u64, failed: bool) {
        self.add(bucket_of(nanos / 1_000), 1);
        self.errors += u64::from(failed);
    }

    fn add(&mut self, bucket: u8, count: u32) {
        let at = self.buckets.partition_point(|(known, _)| *known < bucket);
        match self.buckets.get_mut(at) {
            Some((known, sum)) if *known == bucket => *sum = sum.saturating_add(count),
            _ => self.buckets.insert(at, (bucket, count)),
        }
    }

    /// Adds the requests of `other`.
    pub fn merge(&mut self, other: &Counts) {
        other.buckets.iter().for_each(|(bucket, count)| self.add(*bucket, *count));
        self.errors = self.errors.saturating_add(other.errors);
        self.add_outcomes(&other.outcomes);
    }

    /// Adds what became of requests that are counted already.
    pub fn add_outcomes(&mut self, more: &TrafficOutcomes) {
        let sum = &mut self.outcomes;
        sum.known = sum.known.saturating_add(more.known);
        sum.successes = sum.successes.saturating_add(more.successes);
        sum.redirects = sum.redirects.saturating_add(more.redirects);
        sum.client_errors = sum.client_errors.saturating_add(more.client_errors);
        sum.server_errors = sum.server_errors.saturating_add(more.server_errors);
        sum.refused = sum.refused.saturating_add(more.refused);
        sum.denied = sum.denied.saturating_add(more.denied);
        sum.tunneled = sum.tunneled.saturating_add(more.tunneled);
        sum.local = sum.local.saturating_add(more.local);
        sum.direct = sum.direct.saturating_add(more.direct);
    }

    /// What became of the requests.
    pub fn outcomes(&self) -> TrafficOutcomes {
        self.outcomes
    }

    /// The number of requests.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| u64::from(*count)).sum()
    }

    /// The number of requests that failed.
    pub fn errors(&self) -> u64 {
        self.errors
    }

    /// The memory that it uses, approximately.
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.buckets.capacity() * size_of::<(u8, u32)>()
    }

    /// Estimates the duration in milliseconds that `share` of the requests stayed below. It is 0 without requests.
    pub fn percentile_ms(&self, share: f64) -> f64 {
        let mut rank = share * self.count() as f64;
        for (bucket, count) in &self.buckets {
            let (bucket, count) = (i32::from(*bucket), f64::from(*count));
            if rank <= count {
                let (start, end) = (start_of(bucket), start_of(bucket + 1));
                return (start + (end - start) * rank / count) / 1_000.0;
            }
            rank -= count;
        }
        0.0
    }
}

impl From<&Counts> for pb::Counts {
    fn from(counts: &Counts) -> Self {
        let errors = counts.errors;
        let (buckets, counts) = counts.buckets.iter().map(|(bucket, count)| (u32::from(*bucket), *count)).unzip();
        pb::Counts { buckets, counts, errors }
    }
}

/// Accepts any message: a peer's buckets may be unsorted, repeated or out of range.
impl From<&pb::Counts> for Counts {
    fn from(message: &pb::Counts) -> Self {
        let mut counts = Counts::default();
        for (bucket, count) in message.buckets.iter().zip(&message.counts).filter(|(_, count)| **count > 0) {
            counts.add(u8::try_from(*bucket).unwrap_or(u8::MAX), *count);
        }
        counts.errors = message.errors.min(counts.count());
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_duration_lies_in_its_bucket() {
        for micros in (0..5_000).chain([1 << 20, (1 << 40) - 1, 1 << 50]) {
            let bucket = i32::from(bucket_of(micros));
            assert!((start_of(bucket)..start_of(bucket + 1)).contains(&(micros as f64)), "{micros}");
        }
    }

    #[test]
    fn merged_halves_give_the_percentiles_of_the_whole() {
        let (mut odd, mut even) = (Counts::default(), Counts::default());
        for millis in 1..=1_000 {
            let half = if millis % 2 == 1 { &mut odd } else { &mut even };
            half.observe(millis * 1_000_000, millis > 990);
        }
        odd.merge(&Counts::from(&pb::Counts::from(&even)));
        assert_eq!((odd.count(), odd.errors()), (1_000, 10));
        for (share, exact) in [(0.5, 500.0), (0.95, 950.0), (0.99, 990.0)] {
            let estimate = odd.percentile_ms(share);
            assert!((estimate / exact - 1.0).abs() < 0.06, "{share}: {estimate}");
        }
        assert_eq!(Counts::default().percentile_ms(0.5), 0.0);
    }

    #[test]
    fn a_malformed_message_gives_consistent_counts() {
        let message = pb::Counts { buckets: vec![9, 70_000, 9, 1, 5], counts: vec![1, 2, 3, 0], errors: u64::MAX };
        let counts = Counts::from(&message);
        assert_eq!(counts, Counts { buckets: vec![(9, 4), (255, 2)], errors: 6, ..Counts::default() });
        assert!(counts.percentile_ms(0.99).is_finite());
    }
}
