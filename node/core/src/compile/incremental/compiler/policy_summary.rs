//! Says what each policy does and what it applies to, for `meshctl policies` and `meshctl describe`.

use std::collections::BTreeSet;

use super::details::{parent, reference};
use super::{Compiler, route};
use crate::compile::gateway::parameters;
use crate::compile::objects::attached;
use crate::compile::policy::authorization::class_problem;
use crate::compile::route::routes;
use crate::intent::PolicyTarget;
use crate::object::{Object, ObjectKind, ObjectRef, Spec};
use crate::resource::Resource;
use crate::snapshot::{AuthorizationTarget, Key, Kind, LabelSelector, NetworkIdentity};

/// A policy of any kind. It has no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PolicySummary {
    /// The objects that it names or that name it, or its pod selector.
    pub targets: Vec<String>,
    /// What it does, in a few words each.
    pub effects: Vec<String>,
    /// The pods that its selector matches; `None` without a selector, or if meshgate does not enforce it.
    pub pods: Option<usize>,
    /// Why it has no effect.
    pub why_inactive: Option<String>,
}

impl Compiler {
    /// Summarizes a policy. The summary is empty if nothing of the policy could be read.
    pub fn summarize_policy(&self, name: &ObjectRef) -> PolicySummary {
        let Some(policy) = self.declared(name) else { return PolicySummary::default() };
        let mut summary = PolicySummary {
            targets: targets(policy).iter().map(|target| target_text(target, &name.namespace)).collect(),
            effects: effects(policy),
            pods: None,
            why_inactive: self.reason_not_served(name).or_else(|| self.refusal(name, "")),
        };
        summary.targets.extend(self.world.objects.policy_links.of(name).map(ObjectRef::reference));
        if let Some(selector) = pod_selector(policy) {
            summary.targets.push(selected("pods", selector));
            // Pods are not watched for a policy that is left to the pod network.
            if self.reason_not_served(name).is_none() {
                summary.pods = Some(self.pods_matching(&name.namespace, selector).len());
            }
            if summary.pods == Some(0) && summary.why_inactive.is_none() {
                summary.why_inactive = Some("its selector matches no pod".to_owned());
            }
        } else if let Spec::ClusterNetworkPolicy(cluster) = &policy.spec {
            summary.targets.push(format!(
                "{} in {}",
                selected("pods", &cluster.pods),
                selected("namespaces", &cluster.namespaces)
            ));
            let subjects = self.world.objects.of(ObjectKind::Pod).filter(|pod| self.is_subject(policy, pod));
            summary.pods = summary.why_inactive.is_none().then(|| subjects.count());
        } else if name.kind == ObjectKind::AuthorizationPolicy {
            let gateways = targets(policy).into_iter().filter_map(|target| target.object(&name.namespace));
            let why_inactive = |target: ObjectRef| {
                let class = (target.kind == ObjectKind::IngressClass).then_some(&target.name);
                self.missing_or_unserved(&target)
                    .or_else(|| class_problem(&self.world.objects, &name.namespace, class?))
            };
            let reasons: Option<Vec<String>> = gateways.map(why_inactive).collect();
            summary.why_inactive = reasons.map(|reasons| reasons.join("; "));
        }
        if name.kind == ObjectKind::RoutePolicy && self.is_closed(&attached::policy_key(name)) {
            summary.effects = vec!["closes its targets".to_owned()];
        }
        summary
    }

    fn is_closed(&self, policy: &Key) -> bool {
        matches!(self.resources.get(policy), Some(Resource::RoutePolicy(it)) if it.broken)
    }

    /// The ancestors for which a policy is accepted, as references.
    pub fn ancestors_that_accept(&self, name: &ObjectRef) -> Vec<String> {
        let ancestors = self.reports.status(name).into_iter().flat_map(|status| &status.parents);
        let accepting = ancestors.filter(|it| self.refusal(name, &it.scope).is_none());
        accepting.map(|it| parent(&it.reference, &name.namespace)).collect()
    }

    /// The policies that apply to an object, also through its Gateways, its backends and their pods.
    pub fn policies_of(&self, name: &ObjectRef) -> BTreeSet<ObjectRef> {
        if name.kind.is_policy() {
            return BTreeSet::from([name.clone()]);
        }
        let all = ObjectKind::ALL.iter().filter(|kind| kind.is_policy()).flat_map(|kind| self.names_of(*kind));
        if name.kind == ObjectKind::Namespace {
            return all.filter(|policy| self.is_policy_of_namespace(policy, &name.name)).cloned().collect();
        }
        let Some(object) = self.declared(name) else { return BTreeSet::new() };
        let related = self.related_objects(object);
        let pods = Vec::from_iter(related.iter().flat_map(|name| self.pods_behind(name)));
        let applies = |policy: &&Object| {
            let namespace = &policy.meta.object.namespace;
            let covers = |target: &PolicyTarget| {
                // The bindings tell whether a policy for one listener applies to a route.
                let is_for_listener = policy.meta.object.kind == ObjectKind::RoutePolicy && target.section.is_some();
                target.object(namespace).is_some_and(|it| it == *name || !is_for_listener && related.contains(&it))
            };
            targets(policy).iter().any(covers) || pods.iter().any(|pod| self.is_subject(policy, pod))
        };
        let targeting = all.filter_map(|name| self.declared(name)).filter(applies);
        let mut found = BTreeSet::from_iter(targeting.map(|policy| policy.meta.object.clone()));
        found.extend(object.policy_links());
        found.extend(parameters::default_policy(&self.world.objects, object).map(|(policy, _)| policy));
        found.extend(self.bound_policies(name).iter().map(|key| attached::policy_name(&key.namespace, &key.name)));
        found.retain(|policy| self.declared(policy).is_some());
        found
    }

    /// Whether a policy is in a namespace or, as a ClusterNetworkPolicy, selects it. One that is unreadable may select any.
    pub fn is_policy_of_namespace(&self, policy: &ObjectRef, namespace: &str) -> bool {
        match self.declared(policy).map(|policy| &policy.spec) {
            Some(Spec::ClusterNetworkPolicy(cluster)) => self.selects_namespace(&cluster.namespaces, namespace),
            _ => !policy.kind.is_namespaced() || *policy.namespace == *namespace,
        }
    }

    /// Whether a selector matches a namespace. One that a source folder does not declare has only the label with its name.
    pub(super) fn selects_namespace(&self, selector: &LabelSelector, namespace: &str) -> bool {
        let declared = self.world.objects.get(ObjectKind::Namespace, "", namespace);
        selector.selects_by(|label| match label {
            NetworkIdentity::NAMESPACE_NAME => Some(namespace),
            _ => declared?.meta.labels.get(label),
        })
    }

    /// Whether a policy's selectors match a pod.
    fn is_subject(&self, policy: &Object, pod: &Object) -> bool {
        let namespace = &pod.meta.object.namespace;
        let Spec::ClusterNetworkPolicy(cluster) = &policy.spec else {
            return policy.meta.object.namespace == *namespace
                && pod_selector(policy).is_some_and(|it| selects(it, pod));
        };
        self.selects_namespace(&cluster.namespaces, namespace) && selects(&cluster.pods, pod)
    }

    /// The object itself, its Gateways and its backends.
    fn related_objects(&self, object: &Object) -> BTreeSet<ObjectRef> {
        let name = &object.meta.object;
        let gateways = self.sockets(name).into_iter().map(|it| it.gateway).filter(|key| key.kind == Kind::Gateway);
        let kind = |key: &Key| if key.namespace.is_empty() { ObjectKind::IngressClass } else { ObjectKind::Gateway };
        let gateways = gateways.map(|key| ObjectRef::new(kind(&key), &key.namespace, &key.name));
        let backends = if has_rules(name) { object.refers_to() } else { Vec::new() };
        gateways.chain(backends).chain([name.clone()]).collect()
    }

    /// The RoutePolicies that a served Gateway or route is bound to.
    fn bound_policies(&self, name: &ObjectRef) -> Vec<&Key> {
        if name.kind == ObjectKind::Gateway {
            let listeners = self.served_listeners(&Key::new(Kind::Gateway, &name.namespace, &name.name));
            return listeners.iter().flat_map(|listener| listener.policies.policies()).collect();
        }
        let compiled = self.resources.get(&routes::key(name)).and_then(route).filter(|_| has_rules(name));
        let Some(compiled) = compiled else { return Vec::new() };
        let mut keys = Vec::from_iter(compiled.policies.iter().map(|binding| &binding.policy));
        for attachment in &compiled.attachments {
            let own = self.served_listeners(&attachment.gateway).iter().filter(|it| it.name == attachment.listener);
            keys.extend(own.flat_map(|listener| listener.policies.policies()));
        }
        keys
    }

    /// A pod itself, or the pods that a Service selects.
    fn pods_behind(&self, name: &ObjectRef) -> Vec<&Object> {
        let Some(object) = self.declared(name) else { return Vec::new() };
        if name.kind == ObjectKind::Pod {
            return vec![object];
        }
        let Spec::Service(service) = &object.spec else { return Vec::new() };
        service.selector.as_ref().map(|pods| self.pods_matching(&name.namespace, &pods.labels)).unwrap_or_default()
    }

    fn pods_matching(&self, namespace: &str, selector: &LabelSelector) -> Vec<&Object> {
        self.world.objects.in_namespace(ObjectKind::Pod, namespace).filter(|pod| selects(selector, pod)).collect()
    }
}

pub(super) fn has_rules(name: &ObjectRef) -> bool {
    name.kind.is_route() || name.kind == ObjectKind::Ingress
}

fn selects(selector: &LabelSelector, pod: &Object) -> bool {
    matches!(&pod.spec, Spec::Pod(pod) if !pod.ended && !pod.host_network)
        && selector.selects_by(|name| pod.meta.labels.get(name))
}

fn selected(what: &str, selector: &LabelSelector) -> String {
    if selector.requirements.is_empty() { format!("all {what}") } else { format!("{what} {selector}") }
}

fn pod_selector(policy: &Object) -> Option<&LabelSelector> {
    match &policy.spec {
        Spec::NetworkPolicy(policy) => Some(&policy.pods),
        Spec::EgressPolicy(declared) => Some(&declared.policy.pods),
        Spec::AuthorizationPolicy(declared) => match &declared.policy.target {
            AuthorizationTarget::Pods(selector) => Some(selector),
            AuthorizationTarget::Gateways(_) => None,
        },
        _ => None,
    }
}

fn targets(policy: &Object) -> Vec<PolicyTarget> {
    let target = |kind: ObjectKind, name| PolicyTarget {
        group: kind.group().to_owned(),
        kind: kind.name().to_owned(),
        name,
        section: None,
    };
    match &policy.spec {
        Spec::BackendTlsPolicy(policy) => policy.targets.clone(),
        Spec::AuthorizationPolicy(declared) => {
            let names = match &declared.policy.target {
                AuthorizationTarget::Gateways(names) => names.clone(),
                AuthorizationTarget::Pods(_) => declared.policy.rules.further_gateways.clone(),
            };
            let classes =
                declared.policy.rules.classes.iter().map(|name| target(ObjectKind::IngressClass, name.clone()));
            names.into_iter().map(|name| target(ObjectKind::Gateway, name)).chain(classes).collect()
        }
        other => other.targets().cloned().collect(),
    }
}

fn target_text(target: &PolicyTarget, namespace: &str) -> String {
    let section = target.section.as_ref().map(|section| format!("#{section}")).unwrap_or_default();
    let namespace = if target.kind == ObjectKind::IngressClass.name() { "" } else { namespace };
    format!("{}{section}", reference(&target.kind, namespace, &target.name))
}

fn effects(object: &Object) -> Vec<String> {
    let note = |applies: bool, text: &str| applies.then(|| text.to_owned());
    let effects = match &object.spec {
        Spec::RoutePolicy(policy) => {
            return policy.effects(&attached::policy_key(&object.meta.object));
        }
        Spec::AuthorizationPolicy(declared) => {
            let rules = &declared.policy.rules;
            let effect = if rules.denies && declared.broken.is_some() {
                "deny: everything".to_owned()
            } else {
                rule_count(if rules.denies { "deny" } else { "allow" }, rules.rules.len())
            };
            vec![Some(effect), note(declared.policy.audit, "audit only")]
        }
        Spec::NetworkPolicy(policy) => vec![
            policy.ingress.as_ref().map(|rules| rule_count("allow ingress", rules.len())),
            policy.egress.as_ref().map(|rules| rule_count("allow egress", rules.len())),
            note(policy.audit, "audit only"),
        ],
        Spec::ClusterNetworkPolicy(policy) => vec![
            Some(format!("{:?} tier, priority {}", policy.tier, policy.priority)),
            (!policy.ingress.is_empty()).then(|| rule_count("ingress", policy.ingress.len())),
            (!policy.egress.is_empty()).then(|| rule_count("egress", policy.egress.len())),
            note(policy.audit, "audit only"),
        ],
        Spec::EgressPolicy(declared) => vec![
            Some(rule_count("allow outside", declared.policy.allow.len())),
            note(declared.policy.audit, "audit only"),
        ],
        Spec::BackendTlsPolicy(policy) => vec![Some(format!("TLS to {}", policy.hostname))],
        Spec::BackendTrafficPolicy(policy) => {
            vec![note(policy.retry.is_some(), "retryConstraint"), note(policy.session.is_some(), "sessionPersistence")]
        }
        Spec::TelemetryPolicy(policy) => {
            vec![Some(if policy.tracing.enabled == Some(false) { "tracing: off" } else { "tracing" }.to_owned())]
        }
        _ => Vec::new(),
    };
    effects.into_iter().flatten().collect()
}

fn rule_count(action: &str, rules: usize) -> String {
    match rules {
        0 => format!("{action}: nothing"),
        1 => format!("{action}: 1 rule"),
        _ => format!("{action}: {rules} rules"),
    }
}
