//! Translates a single backend reference, for rules, filters and policies.

use meshgate_core::intent::{BackendRef, PortRef};
use meshgate_core::object::ObjectKind;

use super::check::{Checker, check_group_kind};
use super::{code, pattern};
use crate::types::{BackendObjectReference, BackendReference};

/// Translates a reference that has neither a weight nor filters.
pub(super) fn object_reference(at: &str, item: BackendObjectReference, check: &mut Checker) -> BackendRef {
    let BackendObjectReference { group, kind, namespace, name, port } = item;
    reference(at, BackendReference { group, kind, namespace, name, port, ..BackendReference::default() }, check)
}

/// Translates a backend reference, ignoring its filters.
pub(super) fn reference(at: &str, item: BackendReference, check: &mut Checker) -> BackendRef {
    let kind = item.kind.unwrap_or_else(|| "Service".to_owned());
    check_group_kind(at, &item.group, &kind, check);
    check.text(&format!("{at}.name"), &item.name, &pattern::OBJECT_NAME);
    check.optional(&format!("{at}.namespace"), item.namespace.as_deref(), &pattern::LABEL);
    let port = item.port.map(|port| PortRef::Number(check.port(&format!("{at}.port"), port)));
    if port.is_none() && item.group.is_empty() && kind == "Service" {
        check.refuse(code::REQUIRED, &format!("{at}.port"), "is required for a Service: 1 to 65535");
    }
    // An API server with older CRDs accepts the port, which then has no effect.
    let is_xbackend = item.group == ObjectKind::XBackend.group() && kind == ObjectKind::XBackend.name();
    if port.is_some() && is_xbackend && check.from_file {
        check.refuse(code::CONFLICT, &format!("{at}.port"), "is not allowed for an XBackend, which has its own port");
    }
    let weight = item.weight.unwrap_or(1);
    if !(0..=1_000_000).contains(&weight) {
        let message = format!("{weight} is not allowed: must be 0 to 1000000");
        check.refuse(code::VALUE, &format!("{at}.weight"), message);
    }
    let weight = u32::try_from(weight).unwrap_or(0);
    BackendRef {
        group: item.group,
        kind,
        namespace: item.namespace,
        name: item.name,
        port,
        weight,
        filters: Vec::new(),
    }
}
