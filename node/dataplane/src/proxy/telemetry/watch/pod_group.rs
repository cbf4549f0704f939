//! Chooses the labels by which a suggested policy selects a pod and its replacements.

use std::cmp::Reverse;

use meshgate_core::snapshot::{Key, LabelRequirement, ServiceSelector, Workload};

/// Labels that differ between the replicas or revisions of a workload.
const VOLATILE: [&str; 5] = [
    "apps.kubernetes.io/pod-index",
    "controller-revision-hash",
    "pod-template-hash",
    "rollouts-pod-template-hash",
    "statefulset.kubernetes.io/pod-name",
];

/// The labels that name the workload of a pod without a Service.
const CONVENTIONAL: [&str; 5] =
    ["app", "app.kubernetes.io/component", "app.kubernetes.io/instance", "app.kubernetes.io/name", "k8s-app"];

pub(super) struct PodGroup {
    pub name: String,
    /// `name=value`, sorted. Empty if no label suits.
    pub selector: Vec<String>,
}

impl PodGroup {
    /// Prefers a Service that leads to `port`, and then the one with the most labels.
    pub(super) fn of(pod: &Workload, port: Option<u16>, services: &[(&Key, &ServiceSelector)]) -> PodGroup {
        let selecting = services.iter().filter(|(_, service)| service.labels.selects(&pod.labels));
        let groups = selecting.map(|(key, service)| {
            let selector = labels(pod, |name| !VOLATILE.contains(&name) && requires(service, name));
            (port.is_some_and(|port| service.leads_to(pod, port)), PodGroup { name: key.name.to_string(), selector })
        });
        let best = groups
            .filter(|(_, group)| !group.selector.is_empty())
            .max_by_key(|(has_port, group)| (*has_port, group.selector.len(), Reverse(group.name.clone())));
        match best {
            Some((_, group)) => group,
            None => PodGroup {
                name: pod.service_account.clone(),
                selector: labels(pod, |name| CONVENTIONAL.contains(&name)),
            },
        }
    }
}

fn requires(service: &ServiceSelector, label: &str) -> bool {
    service.labels.requirements.iter().any(|it| matches!(it, LabelRequirement::In(name, _) if name == label))
}

fn labels(pod: &Workload, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    pod.labels.iter().filter(|(name, _)| is_wanted(name)).map(|(name, value)| format!("{name}={value}")).collect()
}
