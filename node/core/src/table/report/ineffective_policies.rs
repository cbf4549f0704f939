//! Finds valid AuthorizationPolicies that protect less than they seem to, for `meshctl analyze`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::backend_paths::Placement;
use super::conflicting_rules::conflicts;
use super::denied_requests::HttpRule;
use super::unprotected::{Bypass, BypassKind};
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{
    AuthorizationTarget, Key, Kind, LabelSelector, MeshMode, Principal, Protocol, TlsHost, Workload,
};
use crate::table::Table;
use crate::table::policy_set::{Authorization, CLASS_TLS_PORT, Target};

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
        for neighbors in policies.chunk_by(|one, other| one.key.namespace == other.key.namespace) {
            found.extend(conflicts(neighbors));
        }
        for policy in policies {
            match policy.target {
                AuthorizationTarget::Pods(selector) => {
                    let namespace = namespaces.entry(&policy.key.namespace).or_default();
                    let is_explained = |it: &Bypass| {
                        it.kind == BypassKind::NoPod && self.expects_pods(&policy.key.namespace, selector)
                    };
                    found.extend(unprotected_pods(&policy, selector, namespace).filter(|it| !is_explained(it)));
                    found.extend(self.denied_service_port(&policy, selector, namespace));
                }
                AuthorizationTarget::Gateways(_) => {
                    found.extend(self.denied_without_listener(&policy));
                    found.extend(self.closed_listener(&policy).or_else(|| self.closed_passthrough(&policy)));
                    found.extend(self.unprotected_successor(&policy));
                }
            }
        }
        found
    }

    /// Whether a policy's selector may match the future pods of a Service that is scaled to zero on purpose.
    fn expects_pods(&self, namespace: &Arc<str>, selector: &LabelSelector) -> bool {
        self.services.waiting.all_of(namespace).iter().any(|service| {
            self.services.endpoint_ips(service).next().is_none()
                && self.selector_of(service).is_none_or(|own| !own.rules_out(selector))
        })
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

    /// An ALLOW that is meant to leave out some requests, but also closes a listener that does not speak HTTP.
    fn closed_listener(&self, policy: &Authorization<'_>) -> Option<Bypass> {
        let only_excludes = |it: &HttpRule<'_>| {
            it.rule.ports.is_empty()
                && it.http.paths.is_empty()
                && it.http.methods.is_empty()
                && it.http.hosts.is_empty()
                && it.http.headers.is_empty()
        };
        let rule = HttpRule::all_of(*policy).find(only_excludes).filter(|_| !policy.rules.denies)?;
        let listener = target_gateways(policy).find_map(|gateway| {
            let is_closed = |port| {
                let permission =
                    self.mesh.policies.authorize(Target::Gateway(&gateway), Principal::FavorableAddress, port);
                rule.rule.has_port(port) && permission.of_bytes().denial.is_some()
            };
            let mut listeners = self.gateways.get(&gateway)?.listeners().map(|it| &it.listener);
            // Every class has a listener for passthrough.
            let exists = |name: &str| name != TlsHost::PASSTHROUGH || self.attachments.has(&gateway, name);
            listeners.find(|it| {
                !matches!(it.protocol, Protocol::Http | Protocol::Https) && exists(&it.name) && is_closed(it.port)
            })
        })?;
        let message = format!(
            "an ALLOW admits only what it lists, and this rule lists only HTTP requests, so the listener {} refuses every \
             connection; use a DENY, or add a rule with networkAttributes.ports: [{}]",
            listener.name, listener.port
        );
        Some(bypass(policy, BypassKind::LockedOut, &format!("spec.rules[{}]", rule.index), message))
    }

    /// A DENY for some requests to an IngressClass that refuses the connections which the class passes through.
    fn closed_passthrough(&self, policy: &Authorization<'_>) -> Option<Bypass> {
        let rule = HttpRule::all_of(*policy).find(|it| policy.rules.denies && it.rule.has_port(CLASS_TLS_PORT))?;
        let class = target_gateways(policy).find(|class| self.attachments.has(class, TlsHost::PASSTHROUGH))?;
        let message = format!(
            "the IngressClass {} has Ingresses with ssl-passthrough, whose requests cannot be read, so this rule refuses their \
             connections; move those Ingresses to another class",
            class.name
        );
        Some(bypass(policy, BypassKind::LockedOut, &format!("spec.rules[{}]", rule.index), message))
    }

    /// A policy of an IngressClass that does not follow the class's hosts to their Gateway.
    fn unprotected_successor(&self, policy: &Authorization<'_>) -> Option<Bypass> {
        let moved = target_gateways(policy).filter_map(|class| self.moved_hosts(&class));
        let mut successors = moved.filter(|it| !it.hosts.is_empty()).map(|it| it.gateway_key());
        let gateway = successors.find(|it| target_gateways(policy).all(|target| target != *it))?;
        let message = format!(
            "the class has moved hosts to {gateway}, where this policy does not apply; add that Gateway to the targets"
        );
        Some(bypass(policy, BypassKind::Path, "spec.targetRefs", message))
    }

    fn denied_without_listener(&self, policy: &Authorization<'_>) -> Option<Bypass> {
        let gateways = target_gateways(policy).filter_map(|key| self.gateways.get(&key));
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

/// The Gateways that a policy targets, including those of IngressClasses.
pub(super) fn target_gateways(policy: &Authorization<'_>) -> impl Iterator<Item = Key> {
    let names = if let AuthorizationTarget::Gateways(names) = policy.target { names.as_slice() } else { &[] };
    let gateways = names.iter().map(|name| Key::new(Kind::Gateway, &policy.key.namespace, name));
    gateways.chain(policy.rules.classes.iter().map(|class| Key::new(Kind::Gateway, "", class)))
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

pub(super) fn bypass(policy: &Authorization<'_>, kind: BypassKind, field: &str, message: String) -> Bypass {
    let object = ObjectRef::new(ObjectKind::AuthorizationPolicy, &policy.key.namespace, &policy.key.name);
    Bypass { kind, object, field: field.to_owned(), message }
}
