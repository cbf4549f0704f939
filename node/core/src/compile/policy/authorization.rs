//! Statuses of AuthorizationPolicies. A policy that cannot be enforced as declared denies everything.

use crate::compile::codes;
use crate::compile::diagnostics::status::{
    ACCEPTED, condition_false, condition_true, condition_true_with, needs_current_crd, status, with_advice,
};
use crate::compile::gateway::parameters;
use crate::compile::objects::store::Objects;
use crate::object::{AuthorizationPolicy, Finding, Meta, Object, ObjectKind, ObjectRef, ObjectStatus, Spec};
use crate::snapshot::{AuthorizationTarget, Key, Kind};

/// The status message that states the limits of a policy for pods.
const FOR_PODS: &str = "applies to traffic through Gateways and to Services with routes; traffic to pod addresses, \
    node addresses or other Services does not pass through meshgate";

/// The same for a cluster with the ambient mesh.
const FOR_ENROLLED: &str = "applies to traffic through Gateways, to Services with routes and between enrolled pods; \
    only a strict pod refuses traffic that does not pass through meshgate";

/// The status message of a policy in audit mode.
pub(crate) const AUDITED: &str = "is in audit mode: it is not enforced, and peers report what it would deny";

/// The traffic to pods that passes through peers. Each variant includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// Traffic through Gateways.
    #[default]
    Gateways,
    /// Connections to Services with routes.
    Services,
    /// Traffic between pods in the ambient mesh.
    EnrolledPods,
}

/// Returns a policy's status and findings.
pub(crate) fn evaluate(objects: &Objects, object: &Object, coverage: Coverage) -> Option<(ObjectStatus, Vec<Finding>)> {
    let Object { meta, spec: Spec::AuthorizationPolicy(declared) } = object else { return None };
    let for_pods = matches!(declared.policy.target, AuthorizationTarget::Pods(_));
    let gateways = match &declared.policy.target {
        AuthorizationTarget::Gateways(names) => names.as_slice(),
        AuthorizationTarget::Pods(_) => &[],
    };
    let gateways = gateways.iter().map(|name| ObjectRef::new(ObjectKind::Gateway, &meta.object.namespace, name));
    let problem = target_problem(objects, meta, gateways, &declared.policy.rules.classes);
    let (accepted, finding) = match &declared.broken {
        Some(why) if declared.policy.audit => (
            condition_false("", ACCEPTED, "Invalid", format!("{why}; without audit mode it would deny all requests")),
            None,
        ),
        Some(why) => (
            condition_false("", ACCEPTED, "Invalid", format!("{why}; all requests are denied until this is fixed")),
            None,
        ),
        None if !problem.is_empty() => {
            let message = problem;
            let finding = codes::AUTHORIZATION_TARGET.at(&meta.object, "spec.targetRefs", message.clone());
            (condition_false("", ACCEPTED, "TargetNotFound", message), Some(finding))
        }
        None if declared.policy.audit => (condition_true_with("", ACCEPTED, "Accepted", AUDITED), None),
        None if for_pods && coverage == Coverage::EnrolledPods => {
            (condition_true_with("", ACCEPTED, "Accepted", FOR_ENROLLED), None)
        }
        None if for_pods && coverage == Coverage::Gateways => {
            let message = "applies only to traffic through Gateways: no Service has routes, so traffic between pods \
                is not checked";
            let finding = codes::POLICY_UNSEEN.at(&meta.object, "spec.targetRefs", message);
            (condition_true_with("", ACCEPTED, "Accepted", message), Some(finding))
        }
        None if for_pods => (condition_true_with("", ACCEPTED, "Accepted", FOR_PODS), None),
        None => (condition_true("", ACCEPTED, "Accepted"), None),
    };
    let accepted = with_advice(accepted, declared.misleading.as_deref());
    let key = Key::new(Kind::AuthorizationPolicy, &meta.object.namespace, &meta.object.name);
    let mut findings = Vec::from_iter(finding);
    for DeniedGateway { field, gateway } in denied_gateways(object) {
        if is_missing(objects, &gateway) {
            let message =
                format!("{gateway} does not exist, so this source denies nothing; check its name and namespace");
            findings.push(codes::DENY_SOURCE_NOT_FOUND.at(&meta.object, field.as_str(), message));
        }
    }
    let needs_crd = needs_current_crd("", declared.newer_fields, "the conditions on hosts and client addresses");
    Some((status(meta, Some(key), [accepted].into_iter().chain(needs_crd).collect()), findings))
}

/// Names the targets to which a policy does not apply. The result is empty if it applies to all.
fn target_problem(
    objects: &Objects,
    policy: &Meta,
    gateways: impl Iterator<Item = ObjectRef>,
    classes: &[String],
) -> String {
    let missing = Vec::from_iter(gateways.filter(|name| is_missing(objects, name)).map(|name| name.to_string()));
    let of_gateways = (!missing.is_empty()).then(|| {
        format!(
            "these targets do not exist, so they are not protected: {}; a policy must be in its Gateway's namespace",
            missing.join(", ")
        )
    });
    let of_classes = classes.iter().filter_map(|class| class_problem(objects, &policy.object.namespace, class));
    Vec::from_iter(of_gateways.into_iter().chain(of_classes)).join("; ")
}

/// Why the policies of a namespace do not apply to an IngressClass. A class serves all teams, so only the namespace that
/// its operator has chosen, for its parameters or else in a label, may restrict it.
pub(crate) fn class_problem(objects: &Objects, namespace: &str, class: &str) -> Option<String> {
    let name = ObjectRef::new(ObjectKind::IngressClass, "", class);
    let Some(object) = objects.named(&name).or_else(|| objects.rejections.get(&name)?.draft.as_deref()) else {
        return Some(format!("{name} does not exist, so it is not protected"));
    };
    let label = AuthorizationPolicy::NAMESPACE_LABEL;
    let of_parameters = parameters::reference(object).and_then(|it| it.namespace.as_deref());
    let advice = match of_parameters.or(object.meta.labels.get(label)) {
        Some(own) if own == namespace => return None,
        Some(own) => format!("move the policy to {own}"),
        None => format!("give the class spec.parameters, or the label {label}={namespace}"),
    };
    Some(format!("{name} is not protected, because only its operator's namespace may restrict it; {advice}"))
}

/// Whether an object is an AuthorizationPolicy that names an IngressClass as a target.
pub(crate) fn targets_class(policy: &Object, class: &str) -> bool {
    matches!(&policy.spec, Spec::AuthorizationPolicy(it) if it.policy.rules.classes.iter().any(|name| name == class))
}

fn is_missing(objects: &Objects, name: &ObjectRef) -> bool {
    objects.named(name).is_none() && !objects.rejections.contains_key(name)
}

/// Whether the findings of `policy` can change when `gateway` is created or deleted.
pub(crate) fn depends_on(policy: &Object, gateway: &ObjectRef) -> bool {
    policy.meta.object.namespace == gateway.namespace || denied_gateways(policy).iter().any(|it| it.gateway == *gateway)
}

/// A source of a DENY that names exactly one Gateway.
struct DeniedGateway {
    field: String,
    gateway: ObjectRef,
}

fn denied_gateways(policy: &Object) -> Vec<DeniedGateway> {
    let mut found = Vec::new();
    let deny = match &policy.spec {
        Spec::AuthorizationPolicy(declared) if declared.policy.rules.denies => &declared.policy.rules,
        _ => return found,
    };
    for (i, rule) in deny.rules.iter().enumerate() {
        for (j, source) in rule.sources.iter().flatten().enumerate() {
            let Some(namespace) = source.namespace.as_deref() else { continue };
            let Some(name) = source.name.as_deref() else { continue };
            // An IngressClass has the empty namespace.
            if source.is_gateway && !namespace.is_empty() {
                let field = format!("spec.rules[{i}].sources[{j}].gateway");
                found.push(DeniedGateway { field, gateway: ObjectRef::new(ObjectKind::Gateway, namespace, name) });
            }
        }
    }
    found
}
