//! Holds requests and connections until their Service has an endpoint.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::Key;
use meshgate_core::table::Table;
use meshgate_runtime::limits;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;

use crate::proxy::state::context::ProxyContext;
use crate::proxy::telemetry::metrics::{Bounded, Labels, OTHER, SeriesLimits};
use crate::proxy::upstream::attempts::after;
use crate::proxy::upstream::failure::Failure;

/// The most requests and connections that wait for one port of a Service.
const MAX_WAITERS_EACH: usize = 1024;

/// All waiters together may take this part of the peer's limit of connections, and those for one namespace half of that.
const PART_OF_CONNECTIONS: usize = 4;

/// The pause before endpoints that have refused are tried again. It doubles up to the maximum.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// The most backends with their own series.
const MAX_SERIES: usize = 500;

/// A Service and the number of its port.
type Port = (Key, u16);

pub(super) struct Waiters {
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
struct Place<'a> {
    waiters: &'a Waiters,
    port: Port,
    may_go_on: Arc<Notify>,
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
    fn enter(&self, port: Port) -> Option<Place<'_>> {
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
fn must_wait(table: &Table, (service, port): &Port) -> bool {
    table.endpoint_wait(service).is_some() && table.service(service, *port).is_some_and(|it| it.endpoints.is_empty())
}

/// The wait of one request or connection, over all its rounds of attempts.
#[derive(Default)]
pub(crate) struct EndpointWait {
    /// In nanoseconds of the proxy's clock.
    began: Option<u64>,
    pause: Duration,
}

impl EndpointWait {
    /// Whether there has been a wait. It then takes the place of the short wait for a rollout.
    pub(crate) fn has_begun(&self) -> bool {
        self.began.is_some()
    }

    /// Waits until another round of attempts is worthwhile, after one has ended with `failure` and reached no pod.
    ///
    /// # Errors
    /// The failure to end with: `failure` if the Service does not wait, or why the wait cannot go on.
    pub(crate) async fn next_round(
        &mut self,
        context: &ProxyContext,
        port: Port,
        failure: Failure,
        deadline: Option<u64>,
    ) -> Result<(), Failure> {
        // A failed handshake is a mistake, which no wait mends.
        let is_curable = matches!(failure, Failure::NoEndpoints | Failure::Refused);
        let limit = {
            let table = context.table.load();
            table.endpoint_wait(&port.0).filter(|_| is_curable && table.service(&port.0, port.1).is_some())
        };
        let now = context.clock.now();
        let limit = limit.ok_or(failure)?;
        let until = after(*self.began.get_or_insert(now), limit);
        let availability = context.availability();
        availability.want(&port.0);
        let end = deadline.map_or(until, |deadline| deadline.min(until));
        if now >= end {
            return Err(if now >= until { Failure::WaitExpired } else { Failure::Timeout });
        }
        let place = availability.waiters.enter(port).ok_or(Failure::WaitLimit)?;
        let mut may_go_on = pin!(place.may_go_on.notified());
        may_go_on.as_mut().enable();
        let mut pause = Duration::from_nanos(end - now);
        // A pod without a readiness probe is listed before it listens.
        if !must_wait(&context.table.load(), &place.port) {
            self.pause = (self.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE);
            pause = pause.min(self.pause);
        }
        let _ = tokio::time::timeout(pause, may_go_on).await;
        Ok(())
    }
}
