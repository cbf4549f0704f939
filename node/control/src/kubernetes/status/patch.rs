//! Computes the JSON merge patch that brings an object's `.status` up to date.

use std::borrow::Cow;

use meshgate_core::compile::{ParentStatus, Routability, served_listener_name};
use meshgate_core::intent::ParentRef;
use meshgate_core::object::{ListenerStatus, NewerFields, ObjectKind, ObjectStatus};
use serde_json::{Map, Value, json};

use super::conditions::{CAPTURED, DEGRADED, DesiredCondition, HELD_BACK, Stamp, is_true, merge, put};
use super::programmed::Programmed;
use crate::kubernetes::addresses::{Address, AddressError};

/// The condition of Gateways and listeners that depends on the peers' acknowledgements.
const PROGRAMMED: &str = "Programmed";

/// The condition of Gateways about their addresses.
const ASSIGNED: &str = "AddressesAssigned";

/// Maximum entries in `parents` and `ancestors` that the API server accepts.
const MAX_PARENTS: usize = 32;
const MAX_ANCESTORS: usize = 16;

/// Maximum addresses in a Gateway's status.
const MAX_ADDRESSES: usize = 16;

/// The inputs to a status, other than the compiler's conditions.
#[derive(Clone, Copy, Debug)]
pub struct StatusInputs<'a> {
    /// meshgate's `controllerName`.
    pub controller: &'a str,
    /// Now, in RFC 3339 and whole seconds.
    pub now: &'a str,
    /// The peers' acknowledgements.
    pub programmed: &'a Programmed,
    /// The addresses of the object's Gateway, or why there is none; `None` if not yet determined.
    pub addresses: Option<&'a Result<Vec<Address>, AddressError>>,
    /// The version of the installed Gateway API CRDs, if known.
    pub bundle: Option<&'a str>,
}

/// The newest supported minor version of the Gateway API (1.x).
const NEWEST_MINOR: u32 = 7;

/// Whether this CRD version is supported. Others are served on a best-effort basis, as the specification of
/// `GatewayClassConditionStatusSupportedVersion` allows.
fn is_known(bundle: &str) -> bool {
    let minor = bundle.strip_prefix("v1.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    minor.is_some_and(|minor| minor <= NEWEST_MINOR)
}

/// The layout of a kind's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StatusLayout {
    Class,
    Gateway,
    ListenerSet,
    Route,
    Policy,
    /// Conditions and nothing else.
    Plain,
    Ingress,
}

/// `None` for kinds whose status meshgate does not write.
#[deny(clippy::wildcard_enum_match_arm)]
fn shape(kind: ObjectKind) -> Option<StatusLayout> {
    match kind {
        ObjectKind::GatewayClass | ObjectKind::Mesh => Some(StatusLayout::Class),
        ObjectKind::Gateway => Some(StatusLayout::Gateway),
        ObjectKind::ListenerSet => Some(StatusLayout::ListenerSet),
        ObjectKind::BackendTlsPolicy
        | ObjectKind::RoutePolicy
        | ObjectKind::XBackend
        | ObjectKind::BackendTrafficPolicy
        | ObjectKind::TelemetryPolicy => Some(StatusLayout::Policy),
        ObjectKind::AuthorizationPolicy | ObjectKind::EgressPolicy => Some(StatusLayout::Plain),
        ObjectKind::Ingress => Some(StatusLayout::Ingress),
        ObjectKind::HttpRoute
        | ObjectKind::GrpcRoute
        | ObjectKind::TlsRoute
        | ObjectKind::TcpRoute
        | ObjectKind::UdpRoute
        | ObjectKind::InferencePool => Some(StatusLayout::Route),
        ObjectKind::ReferenceGrant
        | ObjectKind::IngressClass
        | ObjectKind::Service
        | ObjectKind::EndpointSlice
        | ObjectKind::Secret
        | ObjectKind::ConfigMap
        | ObjectKind::ClusterTrustBundle
        | ObjectKind::ServiceImport
        | ObjectKind::Namespace
        | ObjectKind::GatewayParameters
        | ObjectKind::Pod
        | ObjectKind::NetworkPolicy
        | ObjectKind::ClusterNetworkPolicy
        | ObjectKind::ExperimentalListenerSet => None,
        _ => None,
    }
}

/// Whether the status already has `Programmed=True` for this generation; `None` for kinds without that condition.
pub(super) fn reported_live(kind: ObjectKind, present: &Value, generation: u64) -> Option<bool> {
    let says = matches!(shape(kind), Some(StatusLayout::Gateway | StatusLayout::ListenerSet));
    says.then(|| is_true(present.get("conditions"), PROGRAMMED, generation))
}

/// The patch for an object's `present` status, or `None` if it is up to date. If `status` is `None`, the object is not
/// meshgate's, and its earlier entries are removed.
pub(crate) fn status_patch(
    kind: ObjectKind,
    status: Option<&ObjectStatus>,
    present: &Value,
    facts: StatusInputs<'_>,
) -> Option<Value> {
    let mut patch = Map::new();
    let addresses = facts.addresses.filter(|addresses| !addresses.as_ref().is_err_and(AddressError::keeps_addresses));
    match (shape(kind)?, status) {
        (StatusLayout::Class, Some(status)) => {
            put(&mut patch, present, "conditions", class_conditions(status, present, facts));
            let features: Vec<Value> = status.features.iter().map(|name| json!({"name": name})).collect();
            put(&mut patch, present, "supportedFeatures", Value::Array(features));
        }
        (StatusLayout::Gateway, Some(status)) => {
            put(&mut patch, present, "conditions", object_conditions(status, present, facts));
            put(&mut patch, present, "listeners", listeners(status, present, facts));
            if let Some(addresses) = addresses {
                put(&mut patch, present, "addresses", gateway_addresses(addresses));
            }
            if status.attached_sets > 0 || present.get("attachedListenerSets").is_some() {
                put(&mut patch, present, "attachedListenerSets", status.attached_sets.into());
            }
        }
        (StatusLayout::Plain, Some(status)) => {
            let stamp = Stamp { now: facts.now, generation: status.generation };
            let conditions = merge(present.get("conditions"), &compiled(status, ""), stamp);
            put(&mut patch, present, "conditions", conditions);
        }
        (StatusLayout::ListenerSet, Some(status)) => {
            put(&mut patch, present, "conditions", object_conditions(status, present, facts));
            put(&mut patch, present, "listeners", listeners(status, present, facts));
        }
        (StatusLayout::Ingress, Some(_)) => {
            if let Some(addresses) = addresses {
                let before = present.get("loadBalancer").cloned().unwrap_or_default();
                let mut load_balancer = Map::new();
                put(&mut load_balancer, &before, "ingress", ingress_addresses(addresses));
                if !load_balancer.is_empty() {
                    patch.insert("loadBalancer".to_owned(), load_balancer.into());
                }
            }
        }
        (StatusLayout::Route, status) => {
            put(&mut patch, present, "parents", entries(("parents", "parentRef"), MAX_PARENTS, status, present, facts));
        }
        (StatusLayout::Policy, status) => {
            let names = ("ancestors", "ancestorRef");
            put(&mut patch, present, "ancestors", entries(names, MAX_ANCESTORS, status, present, facts));
        }
        // The controller that now owns the object overwrites what is left.
        (
            StatusLayout::Class
            | StatusLayout::Gateway
            | StatusLayout::ListenerSet
            | StatusLayout::Plain
            | StatusLayout::Ingress,
            None,
        ) => {}
    }
    // An older CRD drops this field, so its absence alone must not cause a write.
    if !patch.is_empty() && status.is_some_and(|it| it.conditions.iter().any(|it| it.reason == NewerFields::PRESENT)) {
        patch.insert(NewerFields::INTACT.to_owned(), true.into());
    }
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// The compiler's conditions for a scope.
fn compiled<'a>(status: &'a ObjectStatus, scope: &str) -> Vec<DesiredCondition<'a>> {
    let of_scope = status.conditions.iter().filter(|condition| condition.scope == scope);
    let wanted = of_scope.map(|condition| DesiredCondition {
        kind: condition.kind,
        status: condition.status,
        reason: condition.reason,
        message: Cow::Borrowed(condition.message.as_str()),
    });
    wanted.collect()
}

fn wanted<'a>(
    kind: &'static str,
    status: bool,
    reason: &'static str,
    message: impl Into<Cow<'a, str>>,
) -> DesiredCondition<'a> {
    DesiredCondition { kind, status, reason, message: message.into() }
}

fn class_conditions(status: &ObjectStatus, present: &Value, facts: StatusInputs<'_>) -> Value {
    let mut conditions = compiled(status, "");
    if let Some(bundle) = facts.bundle.filter(|bundle| !is_known(bundle)) {
        let message =
            format!("the installed Gateway API CRDs are {bundle}; meshgate supports versions up to v1.{NEWEST_MINOR}");
        conditions.retain(|condition| condition.kind != "SupportedVersion");
        conditions.push(wanted("SupportedVersion", false, "UnsupportedVersion", message));
    }
    merge(present.get("conditions"), &conditions, Stamp { now: facts.now, generation: status.generation })
}

/// The conditions of a Gateway or ListenerSet as a whole.
fn object_conditions(status: &ObjectStatus, present: &Value, facts: StatusInputs<'_>) -> Value {
    let mut conditions = compiled(status, "");
    if !conditions.iter().any(|condition| condition.kind == PROGRAMMED) {
        conditions.push(whole(status, facts));
    }
    conditions.extend(assigned(status, &conditions, facts));
    conditions.extend(facts.programmed.degraded.as_deref().map(|why| wanted(DEGRADED, true, "NodeProblem", why)));
    let stamp = Stamp { now: facts.now, generation: status.generation };
    merge(present.get("conditions"), &conditions, stamp)
}

/// `AddressesAssigned` of a Gateway that specifies its routability (GEP-5093).
fn assigned<'a>(
    status: &ObjectStatus,
    said: &[DesiredCondition<'_>],
    facts: StatusInputs<'a>,
) -> Option<DesiredCondition<'a>> {
    status.service_requirements.as_ref().filter(|asks| asks.reach != Routability::Default)?;
    if said.iter().any(|condition| condition.kind == ASSIGNED) {
        return None;
    }
    Some(match facts.addresses? {
        Ok(_) => wanted(ASSIGNED, true, ASSIGNED, ""),
        Err(why) => wanted(ASSIGNED, false, "NotAssigned", why.message.as_str()),
    })
}

/// `Programmed` of a Gateway or ListenerSet for which the compiler did not set it.
fn whole<'a>(status: &ObjectStatus, facts: StatusInputs<'a>) -> DesiredCondition<'a> {
    let Programmed { pending, unbound, .. } = facts.programmed;
    if let Some(message) = pending {
        return wanted(PROGRAMMED, false, "Pending", message.as_str());
    }
    if let Some((listener, why)) = unbound.iter().find(|(listener, _)| concerns(status, listener)) {
        let message = if listener.is_empty() { why.clone() } else { format!("listener {listener}: {why}") };
        return wanted(PROGRAMMED, false, "Pending", message);
    }
    let of_gateway = shape(status.object.kind) == Some(StatusLayout::Gateway);
    match facts.addresses.filter(|_| of_gateway) {
        Some(Err(why)) => wanted(PROGRAMMED, false, why.reason, why.message.as_str()),
        _ => wanted(PROGRAMMED, true, "Programmed", ""),
    }
}

fn listeners(status: &ObjectStatus, present: &Value, facts: StatusInputs<'_>) -> Value {
    let before = present.get("listeners").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let named = |name: &str| before.iter().find(|entry| entry.get("name").and_then(Value::as_str) == Some(name));
    let one = |listener: &ListenerStatus| {
        let mut conditions = compiled(status, &listener.name);
        if !conditions.iter().any(|condition| condition.kind == PROGRAMMED) {
            conditions.push(of_listener(&served_listener_name(&status.object, &listener.name), facts.programmed));
        }
        let kinds: Vec<Value> =
            listener.kinds.iter().map(|kind| json!({"group": kind.group(), "kind": kind.name()})).collect();
        let stamp = Stamp { now: facts.now, generation: status.generation };
        json!({
            "name": listener.name,
            "supportedKinds": kinds,
            "attachedRoutes": listener.attached,
            "conditions": merge(named(&listener.name).and_then(|entry| entry.get("conditions")), &conditions, stamp),
        })
    };
    status.listeners.iter().map(one).collect()
}

/// Whether a snapshot listener belongs to this object. An empty name means all of the Gateway's listeners.
fn concerns(status: &ObjectStatus, listener: &str) -> bool {
    let own = served_listener_name(&status.object, "");
    listener.is_empty() || if own.is_empty() { !listener.contains('/') } else { listener.starts_with(&own) }
}

/// `Programmed` of a listener that is in the snapshot.
fn of_listener<'a>(name: &str, programmed: &'a Programmed) -> DesiredCondition<'a> {
    if let Some(message) = &programmed.pending {
        return wanted(PROGRAMMED, false, "Pending", message.as_str());
    }
    match programmed.unbound.get(name).or_else(|| programmed.unbound.get("")) {
        Some(why) => wanted(PROGRAMMED, false, "PortUnavailable", why.as_str()),
        None => wanted(PROGRAMMED, true, "Programmed", ""),
    }
}

fn gateway_addresses(addresses: &Result<Vec<Address>, AddressError>) -> Value {
    let one = |address: &Address| match address {
        Address::Ip(ip) => json!({"type": "IPAddress", "value": ip.to_string()}),
        Address::Hostname(name) => json!({"type": "Hostname", "value": name}),
        Address::Cluster(ip) => json!({"type": "IPAddress", "value": ip.to_string(), "routability": "Cluster"}),
    };
    addresses.iter().flatten().take(MAX_ADDRESSES).map(one).collect()
}

fn ingress_addresses(addresses: &Result<Vec<Address>, AddressError>) -> Value {
    let one = |address: &Address| match address {
        Address::Ip(ip) | Address::Cluster(ip) => json!({"ip": ip.to_string()}),
        Address::Hostname(name) => json!({"hostname": name}),
    };
    addresses.iter().flatten().map(one).collect()
}

/// A route's `parents` or a policy's `ancestors`: other controllers' entries unchanged, then meshgate's.
fn entries(
    (list, reference): (&str, &str),
    most: usize,
    status: Option<&ObjectStatus>,
    present: &Value,
    facts: StatusInputs<'_>,
) -> Value {
    let before = present.get(list).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    let is_ours = |entry: &&Value| entry.get("controllerName").and_then(Value::as_str) == Some(facts.controller);
    let mut entries: Vec<Value> = before.iter().filter(|entry| !is_ours(entry)).cloned().collect();
    let one = |status: &ObjectStatus, parent: &ParentStatus| {
        let mut conditions = compiled(status, &parent.scope);
        if let Some(why) = facts.programmed.pending.as_deref().filter(|_| facts.programmed.refused) {
            conditions.push(wanted(HELD_BACK, true, "Refused", why));
        }
        if let Some(why) = facts.programmed.uncaptured.as_deref().filter(|_| parent.reference.is_service()) {
            conditions.push(wanted(CAPTURED, false, "NotCaptured", why));
        }
        let parent = parent_ref(&parent.reference);
        let known = before.iter().filter(is_ours).find(|entry| entry.get(reference) == Some(&parent));
        let stamp = Stamp { now: facts.now, generation: status.generation };
        let conditions = merge(known.and_then(|entry| entry.get("conditions")), &conditions, stamp);
        json!({ reference: parent, "controllerName": facts.controller, "conditions": conditions })
    };
    let ours = status.into_iter().flat_map(|status| status.parents.iter().map(move |parent| one(status, parent)));
    entries.extend(ours);
    entries.truncate(most);
    Value::Array(entries)
}

/// A reference to a parent as it was declared, with group and kind.
fn parent_ref(reference: &ParentRef) -> Value {
    let mut fields = Map::new();
    fields.insert("group".to_owned(), reference.group.as_str().into());
    fields.insert("kind".to_owned(), reference.kind.as_str().into());
    fields.extend(reference.namespace.as_deref().map(|namespace| ("namespace".to_owned(), namespace.into())));
    fields.insert("name".to_owned(), reference.name.as_str().into());
    fields.extend(reference.section_name.as_deref().map(|name| ("sectionName".to_owned(), name.into())));
    fields.extend(reference.port.map(|port| ("port".to_owned(), port.into())));
    Value::Object(fields)
}

#[cfg(test)]
mod tests;
