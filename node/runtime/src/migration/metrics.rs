//! Counts the connections that move between processes.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::telemetry::at_zero;

type ByReason = Family<[(&'static str, &'static str); 1], Counter>;

pub(super) const UPGRADE: &str = "upgrade";
pub(super) const CRASH: &str = "crash";

/// It has outlived too many crashes in a row.
pub(super) const CRASH_LOOP: &str = "crash_loop";
/// The journal lacks some of its bytes.
pub(super) const INCOMPLETE: &str = "incomplete";
/// Its pod is unknown, or a limit is reached.
pub(super) const REFUSED: &str = "refused";

pub(super) struct Metrics {
    pub protected: Gauge,
    adopted: ByReason,
    lost: ByReason,
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics {
            protected: Gauge::default(),
            adopted: at_zero([UPGRADE, CRASH].map(label)),
            lost: at_zero([CRASH_LOOP, INCOMPLETE, REFUSED].map(label)),
        }
    }
}

fn label(reason: &'static str) -> [(&'static str, &'static str); 1] {
    [("reason", reason)]
}

impl Metrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        // metrics.md#tunnel: gauge
        let help = "Relayed TCP connections of which the helper has a copy, so that they outlive a crash";
        registry.register("meshgate_relays_protected", help, self.protected.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Connections and flows that this process has taken over from an earlier one, after an `upgrade` or \
            a `crash`. Starts at 0";
        registry.register("meshgate_relays_adopted", help, self.adopted.clone());
        // metrics.md#tunnel: counter by reason
        let help = "Connections that the helper has kept through a crash, but that had to be reset, by cause. Starts \
            at 0";
        registry.register("meshgate_relays_lost", help, self.lost.clone());
    }

    pub(super) fn adopted(&self, reason: &'static str) -> Counter {
        self.adopted.get_or_create(&label(reason)).clone()
    }

    pub(super) fn lost(&self, reason: &'static str) {
        self.lost.get_or_create(&label(reason)).inc();
    }
}
