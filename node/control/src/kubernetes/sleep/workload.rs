//! Reads a Deployment or StatefulSet that has the label `meshgate.dev/sleep-after`.

use std::fmt;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use meshgate_api::parse_duration;
use meshgate_core::intent::Severity;
use meshgate_core::object::Finding;
use meshgate_core::sleep::WorkloadFacts;
use meshgate_core::snapshot::Labels;
use serde_json::Value;

use crate::sleep_board::SelectingService;

pub(super) const SLEEP_AFTER: &str = "meshgate.dev/sleep-after";
const WAKE_REPLICAS: &str = "meshgate.dev/wake-replicas";

/// Code of the finding about a workload that cannot sleep.
pub(super) const CANNOT_SLEEP: &str = "MG0516";

/// A shorter period would mostly measure how often gateways sample their counters.
const MIN_SLEEP_AFTER: Duration = Duration::from_secs(10);

pub(super) const KINDS: [&str; 2] = ["Deployment", "StatefulSet"];

pub(super) fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", kind))
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WorkloadName {
    pub namespace: String,
    pub kind: &'static str,
    pub name: String,
}

impl WorkloadName {
    pub(super) fn of(kind: &'static str, object: &DynamicObject) -> Self {
        let ObjectMeta { namespace, name, .. } = &object.metadata;
        WorkloadName { namespace: namespace.clone().unwrap_or_default(), kind, name: name.clone().unwrap_or_default() }
    }
}

/// As meshctl spells objects: `deployment/shop/cart`.
impl fmt::Display for WorkloadName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.kind.to_ascii_lowercase(), self.namespace, self.name)
    }
}

/// A field that keeps a workload from sleeping, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mistake {
    field: String,
    why: String,
}

impl Mistake {
    pub(super) fn to_finding(&self, workload: &WorkloadName) -> Finding {
        Finding::new(CANNOT_SLEEP, Severity::Warning, format!("{workload} {self}"))
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; the workload stays awake", self.field, self.why)
    }
}

/// The parts of a workload that the sleeper needs.
pub(super) struct Workload {
    /// Only its name, namespace, UID and resource version.
    pub meta: ObjectMeta,
    pub pod_labels: Labels,
    pub wake_replicas: u32,
    /// The text of its label.
    pub period_text: String,
    /// Without its Services.
    facts: WorkloadFacts,
    own_mistake: Option<Mistake>,
}

impl Workload {
    /// Returns `None` for a workload that is being deleted.
    pub(super) fn read(object: DynamicObject) -> Option<Self> {
        let DynamicObject { metadata, data, .. } = object;
        let ObjectMeta {
            name,
            namespace,
            uid,
            resource_version,
            generation,
            labels,
            annotations,
            deletion_timestamp,
            ..
        } = metadata;
        let number = |path: &str| data.pointer(path).and_then(Value::as_u64).unwrap_or_default();
        let period_text = labels?.remove(SLEEP_AFTER).filter(|_| deletion_timestamp.is_none())?;
        let replicas = annotations.and_then(|mut all| all.remove(WAKE_REPLICAS));
        let (period, replicas) = (period(&period_text), replicas.as_deref().map_or(Ok(1), wake_replicas));
        let mut facts = WorkloadFacts::default();
        facts.sleep_after = period.as_ref().ok().copied();
        facts.generation = generation.unwrap_or_default().unsigned_abs();
        facts.is_stopped = data.pointer("/spec/replicas").and_then(Value::as_u64) == Some(0);
        facts.is_observed = number("/status/observedGeneration") >= facts.generation;
        facts.is_ready = facts.is_observed && number("/status/readyReplicas") > 0;
        let of_pods = data.pointer("/spec/template/metadata/labels").and_then(Value::as_object).into_iter().flatten();
        Some(Workload {
            meta: ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() },
            pod_labels: of_pods.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))).collect(),
            wake_replicas: replicas.as_ref().map_or(1, |count| *count),
            period_text,
            facts,
            own_mistake: period.err().or(replicas.err()),
        })
    }

    /// Its facts, and its first mistake. `services` select its pods.
    pub(super) fn judge(&self, services: Vec<SelectingService>) -> (WorkloadFacts, Option<Mistake>) {
        let of_labels = |why: String| Mistake { field: "spec.template.metadata.labels".to_owned(), why };
        let without_wait = services.iter().find(|service| !service.waits).map(|service| {
            of_labels(format!(
                "the Service {} selects its pods, but has no valid annotation meshgate.dev/wait-for-endpoints",
                service.key.name
            ))
        });
        let unselected =
            services.is_empty().then(|| of_labels("no Service selects its pods, so nothing could wake it".to_owned()));
        let only_headless = services.iter().all(|service| service.is_headless).then(|| {
            of_labels("only headless Services select its pods, and DNS has no address for those while it sleeps; add a Service with a cluster IP".to_owned())
        });
        let mistake = self.own_mistake.clone().or(unselected).or(only_headless).or(without_wait);
        let mut facts = self.facts.clone();
        facts.services = services.into_iter().map(|service| service.key).collect();
        facts.sleep_after = facts.sleep_after.filter(|_| mistake.is_none());
        (facts, mistake)
    }
}

fn period(text: &str) -> Result<Duration, Mistake> {
    parse_duration(text).filter(|period| *period >= MIN_SLEEP_AFTER).ok_or_else(|| Mistake {
        field: format!("metadata.labels[\"{SLEEP_AFTER}\"]"),
        why: format!("{text:?} is not a duration of at least 10s in the units h, m and s, such as 15m or 24h"),
    })
}

fn wake_replicas(text: &str) -> Result<u32, Mistake> {
    text.trim().parse().ok().filter(|count| (1..=10_000).contains(count)).ok_or_else(|| Mistake {
        field: format!("metadata.annotations[\"{WAKE_REPLICAS}\"]"),
        why: format!("{:?} is not a number from 1 to 10000", String::from_iter(text.chars().take(32))),
    })
}
