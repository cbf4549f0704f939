//! Metrics of the connections and flows that are captured inside pods, by source and destination workload.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshgate_core::snapshot::{Key, Transport};
use meshgate_core::table::{Denial, EgressRuling, Ruling, Table};
use meshgate_http::relay::RelayedBytes;
use meshgate_runtime::throttle::LogThrottle;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::mesh_metrics::account_of;
use super::metrics::{Bounded, Labels, OK, OTHER, SeriesLimits};
use crate::proxy::reason::DENIED_BY_PEER;

/// The most label sets of each counter. Further ones are counted as `other`.
const MAX_SERIES: usize = 2_000;

/// The most pairs of workloads whose audit lines are throttled separately. Further ones share one throttle.
const MAX_AUDITED_PAIRS: usize = 256;

/// The workload of an address that belongs to no pod.
const OUTSIDE: &str = "outside";

/// How captured traffic reaches its destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficPath {
    /// Encrypted, to another node.
    Tunnel,
    /// To a pod of the same node.
    Local,
    /// Unencrypted, to a destination outside the mesh.
    Plain,
    /// Unencrypted, although both pods are enrolled.
    Fallback,
}

impl TrafficPath {
    fn name(self) -> &'static str {
        match self {
            TrafficPath::Tunnel => "tunnel",
            TrafficPath::Local => "local",
            TrafficPath::Plain => "plain",
            TrafficPath::Fallback => "fallback",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConnectionLabels {
    source: String,
    destination: String,
    protocol: &'static str,
    path: &'static str,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByteLabels {
    source: String,
    destination: String,
    protocol: &'static str,
    path: &'static str,
    direction: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DenialLabels {
    source: String,
    destination: String,
    reason: &'static str,
}

macro_rules! bounded {
    ($($labels:ident),*) => {$(
        impl Labels for $labels {
            fn overflow(&self) -> Self {
                $labels { source: OTHER.into(), destination: OTHER.into(), ..self.clone() }
            }

            fn names(&self) -> [&str; 3] {
                [""; 3]
            }

            fn workloads(&self) -> [&str; 2] {
                [&self.source, &self.destination]
            }
        }
    )*};
}

bounded!(ConnectionLabels, ByteLabels, DenialLabels);

/// The connections, flows and requests that one pod has sent.
#[derive(Debug, Default)]
pub struct PodTraffic {
    protected: AtomicU64,
    plain: AtomicU64,
}

impl PodTraffic {
    /// Counts one connection, flow or request.
    pub fn count(&self, path: TrafficPath) {
        let total = match path {
            TrafficPath::Tunnel | TrafficPath::Local => &self.protected,
            TrafficPath::Plain | TrafficPath::Fallback => &self.plain,
        };
        total.fetch_add(1, Ordering::Relaxed);
    }
}

/// Counters of captured traffic.
pub struct WorkloadMetrics {
    connections: Bounded<ConnectionLabels, Counter>,
    bytes: Arc<Bounded<ByteLabels, Counter>>,
    denials: Bounded<DenialLabels, Counter>,
    audited: Bounded<DenialLabels, Counter>,
    audit_logs: Mutex<HashMap<DenialLabels, LogThrottle>>,
    audit_overflow_log: LogThrottle,
    /// Only pods of this node send captured traffic, so there are at most as many entries as it has pods.
    pods: Mutex<HashMap<Key, (IpAddr, Arc<PodTraffic>)>>,
}

/// What a policy in audit mode would do.
struct Audited<'a> {
    denial: Denial,
    policy: Option<&'a Key>,
    /// The name of a destination outside the cluster.
    host: Option<&'a str>,
}

/// A counted connection or flow, whose bytes are added at its end.
pub struct WorkloadConnection {
    bytes: Arc<Bounded<ByteLabels, Counter>>,
    labels: ConnectionLabels,
}

impl WorkloadConnection {
    /// Adds the bytes that were relayed.
    pub fn moved(&self, moved: RelayedBytes) {
        let ConnectionLabels { source, destination, protocol, path, .. } = &self.labels;
        for (direction, bytes) in [("sent", moved.sent), ("received", moved.received)] {
            if bytes > 0 {
                let (source, destination) = (source.clone(), destination.clone());
                self.bytes.get(&ByteLabels { source, destination, protocol, path, direction }).inc_by(bytes);
            }
        }
    }
}

impl WorkloadMetrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#ambient-mesh: counter by source, destination, protocol, path, reason
        let help = "TCP connections and UDP flows of enrolled pods, counted when they are established (`ok`) or fail";
        let connections = limits.family(registry, "meshgate_workload_connections", help, MAX_SERIES);
        // metrics.md#ambient-mesh: counter by source, destination, protocol, path, direction
        let help = "Bytes that enrolled pods `sent` and `received` as clients, added when the connection or flow ends";
        let bytes = limits.family(registry, "meshgate_workload_bytes", help, MAX_SERIES);
        // metrics.md#ambient-mesh: counter by source, destination, reason
        let help = "Connections, flows and routed requests of enrolled pods that a policy denied";
        let denials = limits.family(registry, "meshgate_workload_denials", help, MAX_SERIES);
        // metrics.md#ambient-mesh: counter by source, destination, reason
        let help = "Traffic that was allowed, but that a policy in audit mode would deny";
        let audited = limits.family(registry, "meshgate_workload_audit_denials", help, MAX_SERIES);
        WorkloadMetrics {
            connections,
            bytes: Arc::new(bytes),
            denials,
            audited,
            audit_logs: Mutex::default(),
            audit_overflow_log: LogThrottle::new(),
            pods: Mutex::default(),
        }
    }

    /// Counts a captured connection or flow between `ends`, the source first. `reason` is [`OK`] if it was
    /// established.
    pub fn connection(
        &self,
        table: &Table,
        ends: (IpAddr, IpAddr),
        transport: Transport,
        path: TrafficPath,
        reason: &'static str,
    ) -> WorkloadConnection {
        let connection = self.uncounted_connection(table, ends, transport, path, reason);
        self.connections.get(&connection.labels).inc();
        connection
    }

    /// The same for one that an earlier process has counted.
    pub(crate) fn uncounted_connection(
        &self,
        table: &Table,
        ends: (IpAddr, IpAddr),
        transport: Transport,
        path: TrafficPath,
        reason: &'static str,
    ) -> WorkloadConnection {
        let (source, destination) = (workload_name(table, ends.0), workload_name(table, ends.1));
        self.count_denial(table, ends, reason);
        if reason == OK
            && let Some(traffic) = self.traffic_of(table, ends.0)
        {
            traffic.count(path);
        }
        let protocol = match transport {
            Transport::Tcp => "tcp",
            Transport::Udp => "udp",
        };
        let labels = ConnectionLabels { source, destination, protocol, path: path.name(), reason };
        WorkloadConnection { bytes: Arc::clone(&self.bytes), labels }
    }

    /// Counts a connection, flow or request between `ends` that ended with `reason`, if that is a policy's denial.
    pub(crate) fn count_denial(&self, table: &Table, ends: (IpAddr, IpAddr), reason: &'static str) {
        if reason == DENIED_BY_PEER || Denial::named(reason).is_some() {
            let (source, destination) = (workload_name(table, ends.0), workload_name(table, ends.1));
            self.denials.get(&DenialLabels { source, destination, reason }).inc();
        }
    }

    /// Counts and logs allowed traffic if the `ruling` of the policies in audit mode denies it. Each pair of workloads
    /// has its own throttle, so that a busy pair does not hide the others.
    pub(crate) fn audit(&self, table: &Table, client: IpAddr, to: SocketAddr, ruling: &Ruling) {
        let Some(denial) = ruling.denial.filter(|denial| *denial != Denial::UnknownPod) else { return };
        self.report_audited(table, client, to, Audited { denial, policy: ruling.policy.as_deref(), host: None });
    }

    /// Like [`WorkloadMetrics::audit`], for traffic that an EgressPolicy in audit mode would deny.
    pub(crate) fn audit_egress(&self, table: &Table, client: IpAddr, to: SocketAddr, ruling: &EgressRuling) {
        let audited = Audited { denial: Denial::Egress, policy: Some(&ruling.policy), host: ruling.host.as_deref() };
        self.report_audited(table, client, to, audited);
    }

    fn report_audited(&self, table: &Table, client: IpAddr, to: SocketAddr, audited: Audited<'_>) {
        let reason = audited.denial.name();
        let source = workload_name(table, client);
        let labels = DenialLabels { source, destination: workload_name(table, to.ip()), reason };
        self.audited.get(&labels).inc();
        let allowed = {
            let mut logs = self.audit_logs.lock();
            if logs.len() < MAX_AUDITED_PAIRS || logs.contains_key(&labels) {
                logs.entry(labels).or_default().allow()
            } else {
                self.audit_overflow_log.allow()
            }
        };
        if let Some(suppressed) = allowed {
            tracing::warn!(
                source = %pod_name(table, client),
                destination = %pod_name(table, to.ip()),
                host = audited.host.map(tracing::field::display),
                port = to.port(),
                reason,
                policy = audited.policy.map(tracing::field::display),
                suppressed,
                "a policy in audit mode would deny this traffic"
            );
        }
    }

    /// The totals of the pod with this address, if there is one.
    pub fn traffic_of(&self, table: &Table, address: IpAddr) -> Option<Arc<PodTraffic>> {
        let (pod, _) = table.workload(address)?;
        let mut pods = self.pods.lock();
        if let Some((_, traffic)) = pods.get(pod) {
            return Some(Arc::clone(traffic));
        }
        pods.retain(|pod, (address, _)| table.workload(*address).is_some_and(|(owner, _)| owner == pod));
        let traffic = Arc::<PodTraffic>::default();
        pods.insert(pod.clone(), (address, Arc::clone(&traffic)));
        Some(traffic)
    }

    /// How many of a pod's connections, flows and requests were encrypted or stayed on the node, and how many not.
    pub fn sent_by(&self, pod: &Key) -> (u64, u64) {
        let read = |total: &AtomicU64| total.load(Ordering::Relaxed);
        self.pods.lock().get(pod).map_or((0, 0), |(_, traffic)| (read(&traffic.protected), read(&traffic.plain)))
    }
}

fn workload_name(table: &Table, address: IpAddr) -> String {
    account_of(table, address).unwrap_or_else(|| OUTSIDE.to_owned())
}

/// `namespace/name` of the pod with this address, or else the address.
fn pod_name(table: &Table, address: IpAddr) -> String {
    table.workload(address).map_or_else(|| address.to_string(), |(pod, _)| format!("{}/{}", pod.namespace, pod.name))
}
