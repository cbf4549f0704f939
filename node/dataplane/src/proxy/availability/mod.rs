//! What this peer knows about backends that cannot serve now, and what the leader must hear of that.

mod demand;
pub(crate) mod standbys;
pub(crate) mod waiters;

use std::time::{Duration, Instant};

use meshgate_core::sleep::SleepState;
use meshgate_core::snapshot::Key;
use meshgate_core::table::Table;
use prometheus_client::registry::Registry;

use self::demand::Demand;
pub use self::standbys::StandbyUse;
use self::standbys::Standbys;
use self::waiters::Waiters;
use crate::proxy::telemetry::metrics::SeriesLimits;

/// The traffic that waits for an endpoint or moves to a standby, and the use of the Services that may sleep.
pub struct Availability {
    pub(crate) waiters: Waiters,
    demand: Demand,
    pub(crate) standbys: Standbys,
}

impl Availability {
    pub(crate) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        let (waiters, standbys) = (Waiters::new(registry, limits), Standbys::new(registry, limits));
        Availability { waiters, demand: Demand::default(), standbys }
    }

    /// Lets the traffic go on whose Service has an endpoint now. The owner must call it for every new table.
    pub fn release_waiters(&self, table: &Table) {
        self.waiters.release(table);
    }

    /// Records that traffic needs a Service, so that the leader wakes its workloads or keeps them awake.
    pub fn want(&self, service: &Key) {
        self.demand.want(service, Instant::now());
    }

    /// Waits until a Service is wanted that has not been wanted lately.
    pub async fn new_demand(&self) {
        self.demand.is_new.notified().await;
    }

    /// The Services that may sleep and that the leader must hear of now. Returns `None` if no Service is wanted, and
    /// otherwise must be called again within a second.
    pub fn take_demand(&self, table: &Table) -> Option<Vec<Key>> {
        let now = Instant::now();
        self.want_for_waiters(now);
        self.demand.take_due(table, now)
    }

    /// Records that the leader has not heard of Services from [`Self::take_demand`].
    pub fn repeat_demand(&self, services: &[Key]) {
        self.demand.repeat(services);
    }

    /// Notes which of the Services that may sleep have been used since the last call, and returns those that are awake.
    pub fn sample_use(&self, table: &Table) -> Vec<Key> {
        let now = Instant::now();
        let mut used = self.demand.sample(table, now);
        self.want_for_waiters(now);
        // The removal of a pod looks like traffic.
        used.retain(|service| table.sleep_state(service) == Some(SleepState::Awake));
        used
    }

    /// Traffic that still waits keeps its Services wanted.
    fn want_for_waiters(&self, now: Instant) {
        self.waiters.services().iter().for_each(|service| self.demand.want(service, now));
    }

    /// For how long this peer has certainly not used each Service.
    pub fn idle_times(&self, table: &Table, services: &[Key]) -> Vec<Duration> {
        self.sample_use(table);
        services.iter().map(|service| self.demand.idle_time(service)).collect()
    }

    /// Waits until a request has moved to a standby.
    pub async fn standby_use(&self) {
        self.standbys.is_used.notified().await;
    }

    /// The standbys that have got a request since the last call.
    pub fn take_standby_uses(&self) -> Vec<StandbyUse> {
        self.standbys.take_uses()
    }
}
