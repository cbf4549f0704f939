//! When each Service that may sleep was last used or wanted on this peer.
//!
//! Use is sampled from the counters that endpoints have anyway, so it costs a request nothing.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::Key;
use meshgate_core::table::{ServiceUse, Table};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The pause between two reports of one Service. They are repeated, because the leader may change.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// How long a Service is reported after its traffic has left, if the leader cannot be reached.
const MAX_REPORT_TIME: Duration = Duration::from_secs(60);

/// Both maps have at most one entry for each Service.
#[derive(Default)]
pub(super) struct Demand {
    wanted: Mutex<HashMap<Key, Wanted>>,
    samples: Mutex<HashMap<Key, Sample>>,
    pub(super) is_new: Notify,
}

struct Wanted {
    at: Instant,
    is_reported: bool,
    /// When the next report may be made.
    due: Instant,
}

struct Sample {
    reading: ServiceUse,
    /// No traffic has begun or been open since then.
    used_at: Instant,
}

impl Demand {
    pub(super) fn want(&self, service: &Key, now: Instant) {
        self.samples.lock().get_mut(service).into_iter().for_each(|sample| sample.used_at = now);
        let mut wanted = self.wanted.lock();
        if let Some(known) = wanted.get_mut(service) {
            (known.at, known.is_reported) = (now, false);
        } else {
            wanted.insert(service.clone(), Wanted { at: now, is_reported: false, due: now });
            self.is_new.notify_one();
        }
    }

    pub(super) fn take_due(&self, table: &Table, now: Instant) -> Option<Vec<Key>> {
        let mut wanted = self.wanted.lock();
        wanted.retain(|_, it| now < it.due || !it.is_reported && now < it.at + MAX_REPORT_TIME);
        let mut due = Vec::new();
        for (service, it) in wanted.iter_mut().filter(|(_, it)| it.due <= now) {
            (it.is_reported, it.due) = (true, now + REPORT_INTERVAL);
            due.extend(table.sleep_state(service).map(|_| service.clone()));
        }
        (!wanted.is_empty()).then_some(due)
    }

    pub(super) fn repeat(&self, services: &[Key]) {
        let mut wanted = self.wanted.lock();
        for service in services {
            wanted.get_mut(service).into_iter().for_each(|it| it.is_reported = false);
        }
    }

    /// Returns the Services that have been used since the last sample. That includes each one that is seen for the first
    /// time, because another process may have served it.
    pub(super) fn sample(&self, table: &Table, now: Instant) -> Vec<Key> {
        let (mut samples, mut used) = (self.samples.lock(), Vec::new());
        samples.retain(|service, _| table.sleep_state(service).is_some());
        for service in table.services_that_may_sleep() {
            let reading = table.service_use(service);
            if samples.get(service).is_none_or(|earlier| reading.follows_traffic(earlier.reading)) {
                samples.insert(service.clone(), Sample { reading, used_at: now });
                used.push(service.clone());
            }
        }
        used
    }

    pub(super) fn idle_time(&self, service: &Key) -> Duration {
        self.samples.lock().get(service).map(|sample| sample.used_at.elapsed()).unwrap_or_default()
    }
}
