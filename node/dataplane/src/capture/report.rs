//! What operators see of it.

use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::{info, warn};

/// How it stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Captured ports of Services, each address counted.
    pub services: usize,
    /// Why nothing is captured.
    pub problem: Option<String>,
}

/// A [`Report`] that is kept current; clones are the same one.
#[derive(Clone, Debug, Default)]
pub struct Reported {
    now: Arc<watch::Sender<Report>>,
    services: Gauge,
    broken: Gauge,
}

impl Reported {
    /// How it stands now.
    pub fn now(&self) -> Report {
        self.now.borrow().clone()
    }

    /// Follows it.
    pub fn follow(&self) -> watch::Receiver<Report> {
        self.now.subscribe()
    }

    /// Exports it.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Ports of Services whose connections are captured on this node";
        registry.register("meshgate_captured_services", help, self.services.clone());
        let help = "1 while connections can't be captured; the log says why";
        registry.register("meshgate_capture_broken", help, self.broken.clone());
    }

    /// It captures so many, or can't. What is wrong is logged once.
    pub(super) fn tell(&self, done: Result<usize, String>) {
        let (services, problem) = match done {
            Ok(services) => (services, None),
            Err(problem) => (0, Some(problem)),
        };
        self.services.set(i64::try_from(services).unwrap_or(i64::MAX));
        self.broken.set(i64::from(problem.is_some()));
        match (&self.now().problem, &problem) {
            (before, Some(problem)) if before.as_ref() != Some(problem) => {
                warn!("connections to Services are not captured, routes of the mesh do nothing here: {problem}");
            }
            (Some(_), None) => info!("connections to Services can be captured again"),
            _ => {}
        }
        let report = Report { services, problem };
        self.now.send_if_modified(|now| {
            let news = *now != report;
            *now = report;
            news
        });
    }
}
