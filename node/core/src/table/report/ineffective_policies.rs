//! Finds valid AuthorizationPolicies that protect less than they seem to, for `meshctl analyze`.

use std::collections::{BTreeMap, BTreeSet};

use super::backend_paths::Placement;
use super::unprotected::{Bypass, BypassKind};
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{AuthorizationTarget, Key, Kind, LabelSelector, MeshMode, Workload};
use crate::table::Table;
use crate::table::policy_set::Authorization;

/// What the policies of one namespace can select.
#[derive(Default)]
struct Namespace<'t> {
    pods: Vec<&'t Workload>,
    /// The Services and ports that routes lead to.
    backends: BTreeSet<(&'t Key, u16)>,
}

impl Table {
    pub(super) fn ineffective_policies(&self, placements: &[Placement<'_>]) -> Vec<Bypass> {
        let population = self.population();
        let mut namespaces: BTreeMap<&str, Namespace<'_>> = BTreeMap::new();
        for (pod, workload) in population.iter() {
            namespaces.entry(&pod.namespace).or_default().pods.push(workload);
        }
        for (service, port) in placements.iter().flat_map(Placement::destinations) {
            namespaces.entry(&service.namespace).or_default().backends.insert((service, port));
        }
        let mut policies = Vec::from_iter(self.mesh.policies.authorizations());
        policies.sort_by_key(|policy| policy.key);
        let mut found = Vec::new();
        for policy in policies {
            match policy.target {
                AuthorizationTarget::Pods(selector) => {
                    let namespace = namespaces.entry(&policy.key.namespace).or_default();
                    found.extend(unprotected_pods(&policy, selector, namespace));
                    found.extend(self.denied_service_port(&policy, selector, namespace));
                }
                AuthorizationTarget::Gateways(names) => found.extend(self.denied_without_listener(&policy, names)),
            }
        }
        found
    }

    /// A DENY that names a Service's port in place of the pod's.
    fn denied_service_port(
        &self,
        policy: &Authorization<'_>,
        selector: &LabelSelector,
        namespace: &Namespace<'_>,
    ) -> Option<Bypass> {
        wrong_port(policy, |ports| {
            namespace.backends.iter().filter(|(_, port)| ports.contains(port)).find_map(|(service, port)| {
                let (address, _) = self.services.addresses(service, *port).into_iter().find(|(address, _)| {
                    !ports.contains(&address.port())
                        && self.workload(address.ip()).is_some_and(|(_, pod)| selector.selects(&pod.labels))
                })?;
                Some(format!(
                    "port {port} of {service} leads to the pods' port {}, which this rule does not deny",
                    address.port()
                ))
            })
        })
    }

    fn denied_without_listener(&self, policy: &Authorization<'_>, names: &[String]) -> Option<Bypass> {
        let gateways =
            names.iter().filter_map(|name| self.gateways.get(&Key::new(Kind::Gateway, &policy.key.namespace, name)));
        let listening = BTreeSet::from_iter(gateways.flat_map(|it| it.listeners()).map(|it| it.listener.port));
        let known = Vec::from_iter(listening.iter().map(u16::to_string)).join(", ");
        wrong_port(policy, |ports| {
            let is_unused = !listening.is_empty() && !ports.iter().any(|port| listening.contains(port));
            is_unused.then(|| {
                format!("no listener has one of these ports, so the rule denies nothing; the listeners have {known}")
            })
        })
    }
}

fn unprotected_pods(policy: &Authorization<'_>, selector: &LabelSelector, namespace: &Namespace<'_>) -> Option<Bypass> {
    let selected = Vec::from_iter(namespace.pods.iter().filter(|pod| selector.selects(&pod.labels)));
    if selected.is_empty() {
        let message = format!(
            "no pod in the namespace {} has these labels, so the policy protects nothing",
            policy.key.namespace
        );
        return Some(bypass(policy, BypassKind::NoPod, "spec.targetRefs", message));
    }
    let open = selected.iter().filter(|pod| pod.mesh.mode == MeshMode::Permissive).count();
    let message = format!(
        "{open} of its {} pods are permissive, so a client outside the mesh reaches them without this policy",
        selected.len()
    );
    (open > 0).then(|| bypass(policy, BypassKind::PodAddress, "spec.targetRefs", message))
}

/// The first rule of a DENY with whose ports there is a `problem`.
fn wrong_port(policy: &Authorization<'_>, problem: impl Fn(&[u16]) -> Option<String>) -> Option<Bypass> {
    let mut rules =
        policy.rules.rules.iter().enumerate().filter(|(_, rule)| policy.rules.denies && !rule.ports.is_empty());
    rules.find_map(|(index, rule)| {
        Some(bypass(
            policy,
            BypassKind::WrongPort,
            &format!("spec.rules[{index}].networkAttributes.ports"),
            problem(&rule.ports)?,
        ))
    })
}

fn bypass(policy: &Authorization<'_>, kind: BypassKind, field: &str, message: String) -> Bypass {
    let object = ObjectRef::new(ObjectKind::AuthorizationPolicy, &policy.key.namespace, &policy.key.name);
    Bypass { kind, object, field: field.to_owned(), message }
}
