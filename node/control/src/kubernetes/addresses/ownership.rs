//! Decides which Service is a Gateway's. Users can choose its name, so a name alone proves nothing.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::intent::{ObjectKind, ObjectRef};
use serde_json::Value;

use super::desired::{ExistingObjects, ServiceRequest};
use super::{AddressOptions, names};
use crate::kubernetes::view::ObservedObject;

/// Whether a Service was created for this Gateway.
fn owns(request: &ServiceRequest, service: &ObservedObject) -> bool {
    match service.annotations.get(names::GATEWAY) {
        Some(gateway) => *gateway == names::full(&request.key),
        None => {
            let object = service.object();
            request.uid.is_some()
                && object.pointer("/metadata/ownerReferences/0/uid").and_then(Value::as_str) == request.uid.as_deref()
        }
    }
}

/// The Service that the Gateway has now. After a change of the name, that is the old one until the new one exists.
pub(super) fn current<'a>(
    options: &AddressOptions,
    request: &ServiceRequest,
    present: &'a ExistingObjects,
) -> Option<(&'a ObjectRef, &'a ObservedObject)> {
    let wanted = request.service(options);
    let of_name = present.get_key_value(&wanted).into_iter();
    let others =
        present.iter().filter(|(name, _)| name.kind == ObjectKind::Service && name.namespace == wanted.namespace);
    of_name.chain(others).map(|(name, seen)| (name, &**seen)).find(|(_, seen)| !seen.deleting && owns(request, seen))
}

/// The positions of the `requests` that cannot have the name that they want. A Service stays with its owner. Of those that
/// want a free name, the Gateway for which it is the generated name gets it, or else the first.
pub(super) fn refused(
    options: &AddressOptions,
    requests: &[ServiceRequest],
    present: &ExistingObjects,
) -> BTreeSet<usize> {
    let mut claims = BTreeMap::<ObjectRef, Vec<(usize, &ServiceRequest)>>::new();
    for (index, request) in requests.iter().enumerate() {
        claims.entry(request.service(options)).or_default().push((index, request));
    }
    let mut refused = BTreeSet::new();
    for (name, claims) in claims {
        let winner = match present.get(&name) {
            Some(service) => claims.iter().find(|(_, request)| owns(request, service)),
            None => claims.iter().min_by_key(|(_, request)| request.service.name.is_some()),
        };
        let winner = winner.map(|(index, _)| *index);
        refused.extend(claims.iter().map(|(index, _)| *index).filter(|index| Some(*index) != winner));
    }
    refused
}

/// The message for a Gateway whose Service's name is in use.
pub(super) fn name_taken(service: &ObjectRef) -> String {
    format!(
        "{service} belongs to something else; remove it, or choose another name with service.name in GatewayParameters"
    )
}
