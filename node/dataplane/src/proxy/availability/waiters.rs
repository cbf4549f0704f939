//! The bounded queues of the requests and connections that wait for an endpoint of their Service.

use std::collections::HashMap;
use std::sync::Arc;

use meshgate_core::snapshot::Key;
use meshgate_core::table::Table;
use meshgate_runtime::limits;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

use crate::proxy::telemetry::metrics::{Bounded, Labels, OTHER, SeriesLimits};

/// The most requests and connections that wait for one port of a Service.
const MAX_WAITERS_EACH: usize = 1024;

/// All waiters together may take this part of the peer's limit of connections, and those for one namespace half of that.
const PART_OF_CONNECTIONS: usize = 4;

/// The most backends with their own series.
const MAX_SERIES: usize = 500;

/// A Service and the number of its port.
pub(crate) type Port = (Key, u16);

pub(crate) struct Waiters {
    queues: Mutex<Queues>,
    waiting: Bounded<WaitLabels, Gauge>,
}

#[derive(Default)]
struct Queues {
    by_port: HashMap<Port, Queue>,
    by_namespace: HashMap<Arc<str>, usize>,
    total: usize,
}

struct Queue {
    length: usize,
    may_go_on: Arc<Notify>,
    gauge: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct WaitLabels {
    backend: String,
}

impl Labels for WaitLabels {
    fn overflow(&self) -> Self {
        WaitLabels { backend: OTHER.into() }
    }

    fn names(&self) -> [&str; 3] {
        ["", "", &self.backend]
    }
}

/// One waiter's place. Dropping it frees the place.
pub(crate) struct Place<'a> {
    waiters: &'a Waiters,
    pub port: Port,
    pub may_go_on: Arc<Notify>,
}

impl Waiters {
    pub(super) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#http-requests: gauge by backend
        let help = "Requests and connections that wait for an endpoint of a Service with `wait-for-endpoints`";
        let waiting = limits.family(registry, "meshgate_endpoint_waiters", help, MAX_SERIES);
        Waiters { queues: Mutex::default(), waiting }
    }

    pub(super) fn release(&self, table: &Table) {
        for (port, queue) in &self.queues.lock().by_port {
            if !must_wait(table, port) {
                queue.may_go_on.notify_waiters();
            }
        }
    }

    /// The Services for which traffic waits.
    pub(super) fn services(&self) -> Vec<Key> {
        self.queues.lock().by_port.keys().map(|(service, _)| service.clone()).collect()
    }

    /// Returns `None` at a limit.
    pub(crate) fn enter(&self, port: Port) -> Option<Place<'_>> {
        let (service, number) = &port;
        let Queues { by_port, by_namespace, total } = &mut *self.queues.lock();
        let most = limits::get().connections / PART_OF_CONNECTIONS;
        if *total >= most
            || by_namespace.get(&service.namespace).is_some_and(|count| *count >= most / 2)
            || by_port.get(&port).is_some_and(|queue| queue.length >= MAX_WAITERS_EACH)
        {
            return None;
        }
        let queue = by_port.entry(port.clone()).or_insert_with(|| {
            let labels = WaitLabels { backend: format!("{}/{}:{number}", service.namespace, service.name) };
            Queue { length: 0, may_go_on: Arc::default(), gauge: self.waiting.get(&labels) }
        });
        queue.length += 1;
        queue.gauge.inc();
        *by_namespace.entry(Arc::clone(&service.namespace)).or_default() += 1;
        *total += 1;
        Some(Place { waiters: self, may_go_on: Arc::clone(&queue.may_go_on), port })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let Queues { by_port, by_namespace, total } = &mut *self.waiters.queues.lock();
        *total -= 1;
        let namespace = &self.port.0.namespace;
        if let Some(count) = by_namespace.get_mut(namespace) {
            *count -= 1;
            if *count == 0 {
                by_namespace.remove(namespace);
            }
        }
        if let Some(queue) = by_port.get_mut(&self.port) {
            queue.length -= 1;
            queue.gauge.dec();
            if queue.length == 0 {
                by_port.remove(&self.port);
            }
        }
    }
}

/// Whether only a newer table can bring an endpoint.
pub(crate) fn must_wait(table: &Table, (service, port): &Port) -> bool {
    table.endpoint_wait(service).is_some() && table.service(service, *port).is_some_and(|it| it.endpoints.is_empty())
}
