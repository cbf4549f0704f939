//! Measures the use of the limits that a growing cluster reaches, and reports it as metrics and findings.
//!
//! The leader measures the limits of the whole mesh, and each peer its inbound tunnel connections.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshgate_control::{LeaderHandle, QuotaLimits};
use meshgate_core::intent::Severity;
use meshgate_core::snapshot::feature;
use meshgate_identity::KeyStore;
use meshgate_replica::gossip::{MAX_MEMBERS, Members};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::memory::MemoryWatch;
use meshgate_runtime::timer;
use meshgate_tunnel::TunnelMetrics;
use meshgate_wire::{Snapshot, leaf_bytes};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::watch;

use super::Tasks;
use super::build::Base;
use crate::admin::AdminContext;

/// Codes of the findings. Both are warnings, because an error would make `meshctl wait` reject edits that are live.
const LIMIT_NEAR: &str = "MG0513";
const LIMIT_REACHED: &str = "MG0514";

/// The use from which a limit is near. The alerts have the same thresholds.
const NEAR_PERCENT: u64 = 80;
/// The use from which a limit is reached. It is below 100, because the resource that is refused can be large.
const REACHED_PERCENT: u64 = 98;

/// Interval of the leader's measurements.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The use of one limit.
#[derive(Clone, Debug)]
struct Usage {
    /// The `resource` label.
    resource: &'static str,
    /// What is counted, in a finding.
    subject: String,
    used: u64,
    limit: u64,
}

impl Usage {
    fn new(resource: &'static str, subject: impl Into<String>, used: usize, limit: usize) -> Self {
        Usage { resource, subject: subject.into(), used: used as u64, limit: limit as u64 }
    }

    fn code(&self) -> Option<&'static str> {
        match (self.used * 100).checked_div(self.limit)? {
            REACHED_PERCENT.. => Some(LIMIT_REACHED),
            NEAR_PERCENT.. => Some(LIMIT_NEAR),
            _ => None,
        }
    }
}

impl Base<'_> {
    /// Registers the metrics, and on a reconciler starts measuring.
    pub(super) fn watch_capacity(&self, context: Arc<AdminContext>, tunnel: TunnelMetrics, tasks: &mut Tasks) {
        let (measured, of_leader) = watch::channel(Vec::new());
        self.telemetry.register(|registry| registry.register_collector(Box::new(Capacity { of_leader, tunnel })));
        let Some(leader) = context.leader.clone() else { return };
        let meter = Meter { context, keys: Arc::clone(&self.keys), has_own_cgroup: self.config.kubernetes.is_some() };
        tasks.spawn_ok("capacity", Arc::new(meter).follow(leader, measured, self.drain.clone()));
    }
}

/// Takes the leader's measurements.
struct Meter {
    context: Arc<AdminContext>,
    keys: Arc<KeyStore>,
    /// Outside a pod, the cgroup's memory says little about this process.
    has_own_cgroup: bool,
}

impl Meter {
    async fn follow(self: Arc<Self>, leader: LeaderHandle, measured: watch::Sender<Vec<Usage>>, drain: Drain) {
        loop {
            let mut usages = Vec::new();
            if leader.term().is_some() {
                // It reads all resources, which would delay replication.
                let meter = Arc::clone(&self);
                usages = tokio::task::spawn_blocking(move || meter.measure()).await.unwrap_or_default();
            }
            set_findings(&leader, &usages);
            measured.send_replace(usages);
            tokio::select! {
                () = timer::next_tick(CHECK_INTERVAL) => {}
                () = drain.reached(Phase::Cut) => return,
            }
        }
    }

    fn measure(&self) -> Vec<Usage> {
        let AdminContext { members, followers, applied, .. } = &*self.context;
        let members = Arc::clone(&members.borrow());
        let mut usages = vec![
            of_members(&members),
            Usage::new("followers", "followers of the leader", followers.connected(), followers.max_len()),
            Usage::new("private_keys", "private keys", self.keys.len(), self.keys.max_len()),
        ];
        let applied = applied.borrow().clone();
        usages.extend(applied.iter().flat_map(|applied| of_snapshot(&applied.snapshot, &members)));
        usages.extend(self.has_own_cgroup.then(|| MemoryWatch::new(None)).flatten().map(|memory| Usage {
            resource: "leader_memory_bytes",
            subject: "bytes of the leader's memory".to_owned(),
            used: memory.used(),
            limit: memory.limit(),
        }));
        usages
    }
}

/// Dead members do not count, because they make room for live ones.
fn of_members(members: &Members) -> Usage {
    Usage::new("members", "gossip members", members.alive().count(), MAX_MEMBERS)
}

/// The quotas of the mesh, and of the namespaces that are closest to theirs.
fn of_snapshot(snapshot: &Snapshot, members: &Members) -> [Usage; 4] {
    let mut resources: HashMap<&str, usize> = HashMap::new();
    let mut bytes: HashMap<&str, usize> = HashMap::new();
    for (key, leaf) in snapshot.iter().filter(|(key, _)| !key.namespace.is_empty()) {
        *resources.entry(&key.namespace).or_default() += 1;
        *bytes.entry(&key.namespace).or_default() += leaf_bytes(key, &leaf.value);
    }
    let fullest = |resource, unit: &str, used: HashMap<&str, usize>, limit| {
        let (namespace, used) = used.into_iter().max_by_key(|&(namespace, used)| (used, namespace)).unwrap_or_default();
        Usage::new(resource, format!("{unit} in namespace {namespace}"), used, limit)
    };
    // A dead gateway may return, so it counts as it does for the quota itself.
    let mut peers = members.alive().chain(members.nodes().filter(|member| member.facts.roles.gateway));
    let has_released_peers = peers.any(|member| !members.supports(member, feature::EDGE_CONDITIONS));
    let limits = QuotaLimits::for_new_resources(snapshot, has_released_peers);
    [
        Usage::new("resources", "resources", snapshot.len(), limits.resources),
        Usage::new("resource_bytes", "bytes of resources", snapshot.bytes(), limits.bytes),
        fullest("namespace_resources", "resources", resources, limits.namespace_resources),
        fullest("namespace_resource_bytes", "bytes of resources", bytes, limits.namespace_bytes),
    ]
}

fn set_findings(leader: &LeaderHandle, usages: &[Usage]) {
    for (code, state) in [(LIMIT_NEAR, "is close to"), (LIMIT_REACHED, "has reached")] {
        let with_code = usages.iter().filter(|usage| usage.code() == Some(code));
        let parts = Vec::from_iter(with_code.map(|it| format!("{} of {} {}", it.used, it.limit, it.subject)));
        let message = (!parts.is_empty()).then(|| format!("the mesh {state} a limit: {}", parts.join("; ")));
        leader.book().set_trust_finding(code, Severity::Warning, message);
    }
}

/// Encodes the measurements for a scrape.
#[derive(Debug)]
struct Capacity {
    of_leader: watch::Receiver<Vec<Usage>>,
    tunnel: TunnelMetrics,
}

impl Collector for Capacity {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut usages = self.of_leader.borrow().clone();
        let inbound = self.tunnel.inbound_connections();
        usages.push(Usage::new("tunnel_connections", "inbound tunnel connections", inbound.open, inbound.limit));
        let mut encode = |name: &str, help: &str, value: fn(&Usage) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            usages.iter().filter(|usage| usage.limit > 0).try_for_each(|usage| {
                ConstGauge::new(value(usage)).encode(family.encode_family(&[("resource", usage.resource)])?)
            })
        };
        // metrics.md#process: gauge by resource
        let help = "The use of a limit that a growing cluster reaches. Only the leader exports those of the whole mesh";
        encode("meshgate_capacity_used", help, |usage| usage.used)?;
        // metrics.md#process: gauge by resource
        let help = "The limit for each series of `meshgate_capacity_used`";
        encode("meshgate_capacity_limit", help, |usage| usage.limit)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use meshgate_core::snapshot::{Key, Kind};
    use meshgate_replica::gossip::Member;
    use meshgate_wire::LeafChange;

    use super::*;
    use crate::app::rotation::tests::Mesh;

    #[tokio::test(start_paused = true)]
    async fn a_growing_mesh_is_warned_before_and_when_it_reaches_a_limit() {
        let mesh = Mesh::new();
        let member = mesh.member("a");
        let findings = |alive: usize| {
            let members = (0..MAX_MEMBERS).map(|number| Member { alive: number < alive, ..member.clone() });
            set_findings(&mesh.leader, &[of_members(&Members::of(members.collect()))]);
            [LIMIT_NEAR, LIMIT_REACHED].map(|code| mesh.finding(code))
        };
        let most = MAX_MEMBERS / 8 * 7;
        let near = format!("the mesh is close to a limit: {most} of {MAX_MEMBERS} gossip members");
        assert_eq!(findings(most), [Some(near), None]);
        let reached = format!("the mesh has reached a limit: {MAX_MEMBERS} of {MAX_MEMBERS} gossip members");
        assert_eq!(findings(MAX_MEMBERS), [None, Some(reached)]);
        assert_eq!(findings(MAX_MEMBERS / 4 * 3), [None, None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_released_peer_lowers_the_limit_on_resources() {
        let limit = |members| of_snapshot(&Snapshot::default(), &Members::of(members))[0].limit;
        assert_eq!(limit(vec![Mesh::new().member("released")]), 187_500);
        assert!(limit(Vec::new()) > 187_500);
    }

    #[test]
    fn the_namespace_that_is_closest_to_each_quota_is_named() {
        let route = |namespace: &str, name: &str, bytes: usize| LeafChange {
            key: Key::new(Kind::HttpRoute, namespace, name),
            value: Some(Bytes::from(vec![0; bytes])),
        };
        let mut routes = vec![route("many", "a", 1), route("many", "b", 1), route("large", "a", 1000)];
        routes.extend(["a", "b", "c"].map(|name| route("", name, 2000)));
        let [all, _, resources, bytes] = of_snapshot(&Snapshot::from_changes(&routes), &Members::default());
        assert_eq!(all.used, 6);
        assert_eq!((&*resources.subject, resources.used), ("resources in namespace many", 2));
        assert_eq!((&*bytes.subject, bytes.used), ("bytes of resources in namespace large", routes[2].bytes() as u64));
    }
}
