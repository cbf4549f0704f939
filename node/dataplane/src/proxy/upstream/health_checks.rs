//! Active health checks. Each peer probes the pods of its own node, once for each distinct check, and reports the
//! failing ones to the other peers. An endpoint that has no node is probed by every peer for itself.

mod grpc;
mod probe;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use meshgate_core::snapshot::HealthCheck;
use meshgate_core::table::{Endpoint, PortCheck, Table};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::health::{MAX_PROBES, ProbeId, encode_report, probe_id};
use crate::proxy::state::peer_calls::{self, Topic};
use probe::Outcome;

/// How often the table, the due probes and the reports are looked at.
const TICK: Duration = Duration::from_millis(100);

/// While no route has a check: the least time between two looks at new tables.
const NEW_TABLE_DELAY: Duration = Duration::from_millis(500);

/// While no route has a check: how often the table is looked at if no worker thread reports a new one.
const IDLE_TICK: Duration = Duration::from_secs(10);

/// First probes are spread over at most this time.
const FIRST_PROBE_SPREAD: Duration = Duration::from_secs(1);

/// How often an unchanged report is repeated while it lists any probe.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The shortest time between two reports.
const REPORT_PAUSE: Duration = Duration::from_millis(500);

/// How long a peer may take to accept a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The most peers to which a report is on its way at once.
const CONCURRENT_REPORTS: usize = 64;

/// Probes this node's pods and keeps the health of all endpoints up to date. It runs until it is dropped.
pub async fn run_health_checks(context: Arc<ProxyContext>) {
    let (failing, changes) = watch::channel(BTreeSet::new());
    tokio::join!(run_probes(&context, failing), send_reports(&context, changes));
}

/// One check of one endpoint.
struct Probe {
    check: Arc<PortCheck>,
    endpoint: Endpoint,
    /// When the next probe starts; `None` while one is running.
    due: Option<Instant>,
    status: Status,
}

/// Applies the thresholds of a check. Kubernetes says that the pod is ready, so it starts as healthy.
#[derive(Default)]
struct Status {
    is_failing: bool,
    /// The consecutive results that contradict `is_failing`.
    streak: u32,
}

impl Status {
    /// Records a result, and returns whether the status changed.
    fn record(&mut self, passed: bool, check: &HealthCheck) -> bool {
        self.streak = if passed == self.is_failing { self.streak + 1 } else { 0 };
        let needed = if self.is_failing { check.healthy_after } else { check.unhealthy_after };
        let changes = self.streak >= needed.max(1);
        if changes {
            *self = Status { is_failing: !self.is_failing, streak: 0 };
        }
        changes
    }
}

/// The probes of this peer.
struct Schedule<'a> {
    context: &'a ProxyContext,
    /// The table from which `checks` and `probes` were made.
    table: Option<Arc<Table>>,
    checks: Vec<PortCheck>,
    probes: HashMap<ProbeId, Probe>,
}

async fn run_probes(context: &ProxyContext, failing: watch::Sender<BTreeSet<ProbeId>>) {
    let mut schedule = Schedule { context, table: None, checks: Vec::new(), probes: HashMap::new() };
    let mut running = FuturesUnordered::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut idle_since: Option<tokio::time::Instant> = None;
    loop {
        tokio::select! {
            Some((id, started, outcome)) = running.next() => schedule.record(&id, started, outcome),
            () = context.policies.health.new_table().notified(), if idle_since.is_some() => {
                idle_since.take().into_iter().for_each(|since| tick.reset_at(since + NEW_TABLE_DELAY));
            }
            _ = tick.tick() => {
                let now = Instant::now();
                schedule.update(now, &failing);
                let due = schedule.probes.iter_mut().filter(|(_, probe)| probe.due.is_some_and(|due| due <= now));
                // The probes of a removed check may still be running.
                for (id, probe) in due.take(MAX_PROBES.saturating_sub(running.len())) {
                    let (id, check, address) = (*id, Arc::clone(&probe.check), probe.endpoint.address);
                    probe.due = None;
                    running.push(async move { (id, now, probe::run(context, &check, address).await) });
                }
                idle_since = schedule.checks.is_empty().then(tokio::time::Instant::now);
                if idle_since.is_some() {
                    tick.reset_after(IDLE_TICK);
                }
            }
        }
    }
}

impl Schedule<'_> {
    /// Follows the table, and publishes the results: to the balancer, and in `failing` to the other peers.
    fn update(&mut self, now: Instant, failing: &watch::Sender<BTreeSet<ProbeId>>) {
        let (table, health) = (self.context.table.load_full(), &self.context.policies.health);
        let is_new = !self.table.as_ref().is_some_and(|known| Arc::ptr_eq(known, &table));
        if is_new {
            self.checks = table.port_checks().cloned().collect();
            self.plan(&table, now);
        }
        let all = self.probes.iter().filter(|(_, probe)| probe.status.is_failing);
        health.store_report(&self.context.node, all.clone().map(|(id, _)| *id).collect(), now);
        if health.take_changes(now) || is_new {
            health.rebuild(&table, &self.checks, &self.context.node);
        }
        let shared: BTreeSet<_> = all.filter(|(_, probe)| probe.endpoint.node.is_some()).map(|(id, _)| *id).collect();
        if *failing.borrow() != shared {
            failing.send_replace(shared);
        }
        self.table = Some(table);
    }

    /// Replaces the probes by those that the table asks for. Those that stay keep their state.
    fn plan(&mut self, table: &Table, now: Instant) {
        let mut wanted = Vec::new();
        for check @ PortCheck { service, port, .. } in &self.checks {
            let is_own = |endpoint: &&Endpoint| {
                let pod = || table.workload(endpoint.address.ip());
                // A probe passes no policy, so an EndpointSlice must not aim it at a pod of another namespace.
                endpoint.node.as_ref().is_none_or(|node| *node == self.context.node.0)
                    && pod().is_none_or(|(pod, _)| pod.namespace == service.namespace)
            };
            let Some(port) = table.service(service, *port) else { continue };
            let mut shared = None;
            for endpoint in port.endpoints.iter().filter(is_own) {
                let shared = Arc::clone(shared.get_or_insert_with(|| Arc::new(check.clone())));
                wanted.push((&*service.namespace, probe_id(check, port.app, endpoint), (shared, endpoint)));
            }
        }
        // A GRPCRoute and an HTTPRoute share a probe if the port declares HTTP/2.
        wanted.sort_unstable_by_key(|(_, id, _)| *id);
        wanted.dedup_by_key(|(_, id, _)| *id);
        let count = wanted.len();
        let mut before = std::mem::take(&mut self.probes);
        for (id, (check, endpoint)) in fair_share(wanted, MAX_PROBES) {
            let probe = before.remove(&id).unwrap_or_else(|| {
                let due = Some(now + check.check.interval.min(FIRST_PROBE_SPREAD).mul_f64(rand::random()));
                Probe { check, endpoint: endpoint.clone(), due, status: Status::default() }
            });
            self.probes.insert(id, probe);
        }
        let skipped = count.saturating_sub(MAX_PROBES);
        self.context.policies.health.metrics().skipped.set(i64::try_from(skipped).unwrap_or(i64::MAX));
        if skipped > 0 {
            meshgate_runtime::warn_throttled!(skipped, "too many health checks on this node; some are not made");
        }
    }

    /// Records the outcome of a probe, and schedules the next one.
    fn record(&mut self, id: &ProbeId, started: Instant, outcome: Outcome) {
        self.context.policies.health.metrics().count_probe(outcome.label());
        let Some(probe) = self.probes.get_mut(id) else { return };
        let PortCheck { service, port, check, .. } = &*probe.check;
        let endpoint = probe.endpoint.address;
        // The probe starts at the first tick after that, so this is the nearest tick.
        probe.due = started.checked_add(check.interval.saturating_sub(TICK / 2));
        if matches!(outcome, Outcome::NotMade) || !probe.status.record(matches!(outcome, Outcome::Passed), check) {
            return;
        }
        let backend = format!("{}/{}:{port}", service.namespace, service.name);
        match outcome {
            Outcome::Failed(cause) => {
                meshgate_runtime::warn_throttled!(backend, %endpoint, cause, "endpoint fails its health check");
            }
            _ => tracing::debug!(backend, %endpoint, "endpoint passes its health check again"),
        }
    }
}

/// Keeps at most `limit` items. Namespaces take turns, so that only those with the most items lose any.
fn fair_share<T>(mut items: Vec<(&str, ProbeId, T)>, limit: usize) -> impl Iterator<Item = (ProbeId, T)> {
    if items.len() > limit {
        items.sort_unstable_by_key(|(_, id, _)| *id);
        let mut counts: HashMap<&str, usize> = HashMap::new();
        let mut turn = |namespace| *counts.entry(namespace).and_modify(|count| *count += 1).or_default();
        let mut ranked: Vec<_> = items.into_iter().map(|item| (turn(item.0), item)).collect();
        ranked.sort_by_key(|(turn, _)| *turn);
        items = ranked.into_iter().take(limit).map(|(_, item)| item).collect();
    }
    items.into_iter().map(|(_, id, item)| (id, item))
}

/// Sends the failing probes to every other peer when they change, and again while there are any. A peer that misses a
/// report gets the next one, or its copy expires.
async fn send_reports(context: &ProxyContext, mut failing: watch::Receiver<BTreeSet<ProbeId>>) {
    loop {
        match tokio::time::timeout(REPORT_INTERVAL, failing.changed()).await {
            Ok(Err(_)) => return,
            Err(_) if failing.borrow().is_empty() => continue,
            _ => {}
        }
        let report = encode_report(&failing.borrow_and_update());
        let mut peers = Vec::from_iter(context.expected.load().iter().cloned());
        peers.retain(|node| *node != context.node && context.policies.peer_calls.is_owner_candidate(node));
        let send = |node| {
            let report = report.clone();
            async move {
                if let Err(error) = peer_calls::call(
                    &context.policies.peer_calls,
                    &*context.remote,
                    &node,
                    Topic::Health,
                    report,
                    REPORT_TIMEOUT,
                )
                .await
                {
                    tracing::debug!(%node, %error, "cannot send a health report");
                }
            }
        };
        stream::iter(peers).for_each_concurrent(CONCURRENT_REPORTS, send).await;
        tokio::time::sleep(REPORT_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_results_change_the_status() {
        let (interval, timeout) = (Duration::ZERO, Duration::ZERO);
        let statuses = Vec::new();
        let check =
            HealthCheck { path: None, host: None, statuses, interval, timeout, unhealthy_after: 3, healthy_after: 2 };
        let mut status = Status::default();
        let after = |result| {
            status.record(result == '+', &check);
            if status.is_failing { '-' } else { '+' }
        };
        assert_eq!("--+---+-++-".chars().map(after).collect::<String>(), "+++++----++");
    }

    #[test]
    fn a_namespace_with_too_many_probes_does_not_displace_another() {
        let item = |number: u8| {
            let namespace = if number < 97 { "greedy" } else { "modest" };
            (namespace, [number; 16], namespace)
        };
        let kept: Vec<_> = fair_share((0..100).map(item).collect(), 10).collect();
        assert_eq!((kept.len(), kept.iter().filter(|(_, namespace)| *namespace == "modest").count()), (10, 3));
    }
}
