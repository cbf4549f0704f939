//! The capture status, as operators see it in logs, metrics and the admin API.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::{info, warn};

/// The capture status at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureStatus {
    /// Number of captured Service address and port pairs.
    pub services: usize,
    /// The reason why nothing is captured, if capture is failing.
    pub problem: Option<String>,
}

/// A shared handle to the current [`CaptureStatus`].
#[derive(Clone, Debug, Default)]
pub struct CaptureStatusHandle {
    now: Arc<watch::Sender<CaptureStatus>>,
    services: Gauge,
    broken: Gauge,
}

impl CaptureStatusHandle {
    /// Returns the current status.
    pub fn now(&self) -> CaptureStatus {
        self.now.borrow().clone()
    }

    /// Subscribes to status changes.
    pub fn follow(&self) -> watch::Receiver<CaptureStatus> {
        self.now.subscribe()
    }

    /// Registers the capture metrics.
    pub fn register(&self, registry: &mut Registry) {
        // metrics.md#traffic-between-pods: gauge
        let help = "Service ports that are captured on this node. Only with `capture`";
        registry.register("meshgate_captured_services", help, self.services.clone());
        // metrics.md#traffic-between-pods: gauge
        let help = "1 while capture does not work on this node, and the log says why. Only with `capture`";
        registry.register("meshgate_capture_broken", help, self.broken.clone());
    }

    /// Publishes the number of captured ports, or a failure. A repeated failure is logged only once.
    pub(super) fn publish(&self, done: Result<usize, String>) {
        let (services, problem) = match done {
            Ok(services) => (services, None),
            Err(problem) => (0, Some(problem)),
        };
        self.services.set(i64::try_from(services).unwrap_or(i64::MAX));
        self.broken.set(i64::from(problem.is_some()));
        match (&self.now().problem, &problem) {
            (before, Some(problem)) if before.as_ref() != Some(problem) => {
                warn!("capture is failing, so mesh routes have no effect on this node: {problem}");
            }
            (Some(_), None) => info!("capture has recovered"),
            _ => {}
        }
        let report = CaptureStatus { services, problem };
        self.now.send_if_modified(|now| {
            let news = *now != report;
            *now = report;
            news
        });
    }
}
