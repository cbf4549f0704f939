//! Keeps programs that were written for earlier releases compiling. `.ci/api` fails without this.

use std::net::{IpAddr, SocketAddr};
use std::panic::{RefUnwindSafe, UnwindSafe};

use meshgate_core::table::{Denial, Table};

use super::policy::authorization::VerdictCache;
use super::pool::Pool;
use super::state::limits::ConcurrencyPermit;
use super::telemetry::workload_metrics::WorkloadMetrics;
use super::{Caller, ClientLimiter, ConnectionInfo};

// These types were unwind safe in 0.1.0. Their locks no longer poison, so the compiler does not infer it.
impl RefUnwindSafe for Caller {}
impl RefUnwindSafe for ClientLimiter {}
impl UnwindSafe for ClientLimiter {}
impl RefUnwindSafe for ConcurrencyPermit {}
impl UnwindSafe for ConcurrencyPermit {}
impl RefUnwindSafe for ConnectionInfo {}
impl UnwindSafe for ConnectionInfo {}
impl RefUnwindSafe for Pool {}
impl UnwindSafe for Pool {}
impl<K> RefUnwindSafe for VerdictCache<K> {}

impl WorkloadMetrics {
    /// Counts and logs traffic between `ends` to `port` that a policy in audit mode would deny.
    pub fn audited(&self, table: &Table, ends: (IpAddr, IpAddr), port: u16, denial: Denial) {
        self.audit(table, ends.0, SocketAddr::new(ends.1, port), &denial.into());
    }
}
