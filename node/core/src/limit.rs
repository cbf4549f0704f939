//! Per-client rate limiting with the generic cell rate algorithm (GCRA), a leaky bucket whose state is one number.

/// Charges one request to a client whose theoretical arrival time is `until`. The limit is one request per `interval`,
/// plus `burst` early requests. All times are nanoseconds on one clock. Returns the new `until`, or `None` if the
/// request exceeds the limit.
pub fn spend(until: u64, now: u64, interval: u64, burst: u32) -> Option<u64> {
    let ahead = until.saturating_sub(now);
    (ahead <= interval.saturating_mul(burst.into())).then(|| until.max(now).saturating_add(interval))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_and_then_as_many_as_leak_out() {
        let (mut until, mut passed) = (0, Vec::new());
        // Ten per second with a burst of two; one request every 25 ms, starting at 1 s.
        for now in (1_000..1_500).step_by(25) {
            if let Some(next) = spend(until, now, 100, 2) {
                until = next;
                passed.push(now);
            }
        }
        assert_eq!(passed, [1_000, 1_025, 1_050, 1_100, 1_200, 1_300, 1_400]);
        assert_eq!(spend(until, until + 1_000_000, 100, 0), Some(until + 1_000_100), "nothing is saved up");
        assert_eq!(spend(u64::MAX, 0, u64::MAX, u32::MAX), Some(u64::MAX));
    }
}
