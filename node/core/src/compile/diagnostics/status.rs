//! Constructors for statuses and their conditions.

use crate::compile::Condition;
use crate::object::{Meta, NewerFields, ObjectStatus};
use crate::snapshot::Key;

/// `Accepted`.
pub(crate) const ACCEPTED: &str = "Accepted";
/// `ResolvedRefs`.
pub(crate) const RESOLVED_REFS: &str = "ResolvedRefs";
/// `Conflicted`.
pub(crate) const CONFLICTED: &str = "Conflicted";
/// `OverlappingTLSConfig`; never False.
pub(crate) const OVERLAPPING_TLS: &str = "OverlappingTLSConfig";
/// `Programmed`. The compiler only sets it to False; True depends on the peers' acknowledgements.
pub(crate) const PROGRAMMED: &str = "Programmed";
/// `AddressesAssigned`, for a Gateway that requests a routability. The compiler only sets it to False.
pub(crate) const ADDRESSES_ASSIGNED: &str = "AddressesAssigned";
/// `DefaultGateway`: the Gateway accepts routes with `useDefaultGateways`.
pub(crate) const DEFAULT_GATEWAY: &str = "DefaultGateway";
/// `InsecureFrontendValidationMode`: a listener allows clients without a validated certificate.
pub(crate) const INSECURE_FRONTEND: &str = "InsecureFrontendValidationMode";
/// `SupportedVersion`, of a GatewayClass.
pub(crate) const SUPPORTED_VERSION: &str = "SupportedVersion";
/// `PartiallyInvalid`.
pub(crate) const PARTIALLY_INVALID: &str = "PartiallyInvalid";

/// Returns a True condition.
pub(crate) fn condition_true(scope: &str, kind: &'static str, reason: &'static str) -> Condition {
    Condition { scope: scope.to_owned(), kind, status: true, reason, message: String::new() }
}

/// Returns a True condition with a message.
pub(crate) fn condition_true_with(
    scope: &str,
    kind: &'static str,
    reason: &'static str,
    message: impl Into<String>,
) -> Condition {
    Condition { scope: scope.to_owned(), kind, status: true, reason, message: message.into() }
}

/// Returns a False condition.
pub(crate) fn condition_false(
    scope: &str,
    kind: &'static str,
    reason: &'static str,
    message: impl Into<String>,
) -> Condition {
    Condition { scope: scope.to_owned(), kind, status: false, reason, message: message.into() }
}

/// Returns a status with the given conditions and all other fields empty.
pub(crate) fn status(meta: &Meta, key: Option<Key>, mut conditions: Vec<Condition>) -> ObjectStatus {
    conditions.sort_by(|a, b| (&a.scope, a.kind).cmp(&(&b.scope, b.kind)));
    ObjectStatus { key, conditions, ..ObjectStatus::new(meta.object.clone(), meta.generation) }
}

/// Returns the condition of a policy with restrictions that an older CRD drops. `names` lists them for its message.
pub(crate) fn needs_current_crd(scope: &str, fields: NewerFields, names: &str) -> Option<Condition> {
    let reason = match fields {
        NewerFields::Unused => return None,
        NewerFields::Present => NewerFields::PRESENT,
        NewerFields::Lost => "FieldsLost",
    };
    let message = format!("remove {names} before a rollback to 0.3.0, whose CRD drops them");
    Some(condition_true_with(scope, NewerFields::CONDITION, reason, message))
}

/// Adds the advice on a policy's misleading values to its `Accepted` condition, if that is true.
pub(crate) fn with_advice(accepted: Condition, advice: Option<&str>) -> Condition {
    let Some(advice) = advice.filter(|_| accepted.kind == ACCEPTED && accepted.status) else { return accepted };
    let message = if accepted.message.is_empty() {
        advice.to_owned()
    } else {
        format!("{advice}. The policy {}", accepted.message)
    };
    Condition { reason: "MisleadingPattern", message, ..accepted }
}
