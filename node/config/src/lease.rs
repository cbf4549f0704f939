//! The `kubernetes.lease` section: the timings of the leader election.

use std::time::Duration;

use anyhow::ensure;
use meshgate_core::replica::{KUBERNETES_TIMES, LeaseTimes};
use serde::{Deserialize, Serialize};

/// The timings of the leader election on a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Lease {
    /// Seconds without a renewal after which another reconciler takes the Lease. This is how long a failover takes
    /// after a crash. It must be more than `renewDeadlineSeconds`, and at most 300.
    pub duration_seconds: u64,
    /// Seconds for which the leader keeps leading without a renewal. Allow at least five times what the API server
    /// takes for a request, and at least two retry intervals.
    pub renew_deadline_seconds: u64,
    /// Milliseconds between two renewals, at least 100. The other reconcilers read the Lease twice as often.
    pub retry_milliseconds: u64,
}

impl Default for Lease {
    fn default() -> Self {
        let LeaseTimes { lease, renew_deadline, retry } = KUBERNETES_TIMES;
        Lease {
            duration_seconds: lease.as_secs(),
            renew_deadline_seconds: renew_deadline.as_secs(),
            retry_milliseconds: u64::try_from(retry.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

impl Lease {
    /// The longest lease that can be configured, and that a candidate waits for.
    pub const MAX_DURATION: Duration = Duration::from_secs(300);

    /// The timings for the election.
    pub fn times(&self) -> LeaseTimes {
        LeaseTimes {
            lease: Duration::from_secs(self.duration_seconds),
            renew_deadline: Duration::from_secs(self.renew_deadline_seconds),
            retry: Duration::from_millis(self.retry_milliseconds),
        }
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let LeaseTimes { lease, renew_deadline, retry } = self.times();
        ensure!(
            self.retry_milliseconds >= 100,
            "retryMilliseconds: must be at least 100, is {}",
            self.retry_milliseconds
        );
        ensure!(
            renew_deadline / 2 >= retry,
            "renewDeadlineSeconds: {renew_deadline:?} must be at least twice retryMilliseconds ({retry:?})"
        );
        ensure!(
            renew_deadline < lease && lease <= Self::MAX_DURATION,
            "durationSeconds: {lease:?} must be more than renewDeadlineSeconds ({renew_deadline:?}), and at most {:?}",
            Self::MAX_DURATION
        );
        Ok(())
    }
}
