//! Statuses of objects whose current version is rejected. The last known good version of such an object stays in use.

use crate::compile::diagnostics::status::{
    ACCEPTED, PARTIALLY_INVALID, PROGRAMMED, condition_false, condition_true, status,
};
use crate::compile::gateway::gateways;
use crate::compile::policy::ancestors::ServiceAncestors;
use crate::compile::policy::backend_tls::BackendPolicies;
use crate::compile::route::policies::{self, Inputs};
use crate::object::{Object, ObjectKind, ObjectRejection, ObjectStatus, Spec};

/// Derives a rejected object's status from that of its last known good version (if `in_use`) or of its draft.
pub(crate) fn refused(refusal: &ObjectRejection, said: ObjectStatus, in_use: bool) -> ObjectStatus {
    let kind = said.object.kind;
    let reason = match kind {
        ObjectKind::GatewayClass => "Unsupported",
        ObjectKind::Gateway | ObjectKind::ListenerSet | ObjectKind::BackendTlsPolicy => "Invalid",
        _ if policies::KINDS.contains(&kind) => "Invalid",
        _ => "UnsupportedValue",
    };
    let message = match in_use {
        true => format!("{}; the last valid version stays in use", refusal.message),
        false => refusal.message.clone(),
    };
    let mut conditions = Vec::with_capacity(said.conditions.len());
    for condition in said.conditions {
        match condition.kind {
            ACCEPTED => {
                conditions.push(condition_false(&condition.scope, ACCEPTED, reason, message.clone()));
                if matches!(kind, ObjectKind::Gateway | ObjectKind::ListenerSet) {
                    conditions.push(condition_false(&condition.scope, PROGRAMMED, "Invalid", message.clone()));
                }
            }
            PROGRAMMED | PARTIALLY_INVALID => {}
            // A draft is not recompiled when other objects change, so its other conditions would go stale.
            _ if !in_use => {}
            _ => conditions.push(condition),
        }
    }
    conditions.sort_by(|a, b| (&a.scope, a.kind).cmp(&(&b.scope, b.kind)));
    ObjectStatus { generation: refusal.generation, key: None, conditions, ..said }
}

/// Returns the base status of an object that never had a valid version, if this controller manages it. `made` computes
/// the status of a route.
pub(crate) fn draft(
    inputs: Inputs<'_>,
    users: &ServiceAncestors,
    draft: &Object,
    made: impl FnOnce(&Object) -> Option<ObjectStatus>,
) -> Option<ObjectStatus> {
    let (world, controller) = (inputs.world, inputs.settings.controller_name.as_str());
    let objects = &world.objects;
    let meta = &draft.meta;
    let ours = match &draft.spec {
        Spec::GatewayClass(class) => class.controller_name == controller,
        Spec::Gateway(gateway) => gateways::is_ours(objects, controller, gateway),
        Spec::ListenerSet(set) => {
            let namespace = set.parent.namespace.as_deref().unwrap_or(&meta.object.namespace);
            world.gateways.get(namespace, &set.parent.name).is_some()
        }
        Spec::BackendTlsPolicy(policy) => return BackendPolicies::of_one(objects, meta, policy).statuses(users).next(),
        _ if policies::KINDS.contains(&meta.object.kind) => return policies::compile(inputs, draft).status,
        _ => return made(draft),
    };
    ours.then(|| status(meta, None, vec![condition_true("", ACCEPTED, "Accepted")]))
}
