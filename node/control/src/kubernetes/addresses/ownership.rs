//! Decides which Service is a Gateway's. Users can choose its name, so a name alone proves nothing.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef};

use super::desired::{ExistingObject, ExistingObjects, ServiceRequest};
use super::{AddressOptions, names};

/// The Gateway that a Service was created for.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// The `namespace/name` in the Service's annotation.
    Name(String),
    /// The UID in the owner reference of a Service without that annotation.
    Uid(String),
}

impl Owner {
    fn of(service: &ExistingObject) -> Option<Owner> {
        match service.annotations.get(names::GATEWAY) {
            Some(gateway) => Some(Owner::Name(gateway.clone())),
            None => service.owner_uid.clone().map(Owner::Uid),
        }
    }

    /// The ways in which a Service can refer to this Gateway.
    fn all_for(request: &ServiceRequest) -> impl Iterator<Item = Owner> {
        [Owner::Name(names::full(&request.key))].into_iter().chain(request.uid.clone().map(Owner::Uid))
    }
}

/// Whether a Service was created for this Gateway.
fn owns(request: &ServiceRequest, service: &ExistingObject) -> bool {
    Owner::of(service).is_some_and(|owner| Owner::all_for(request).any(|gateway| gateway == owner))
}

/// A Service and its name.
pub(super) type OwnedService<'a> = (&'a ObjectRef, &'a ExistingObject);

/// The Services that are not being deleted, by owner.
pub(super) struct ServicesByOwner<'a>(BTreeMap<Owner, Vec<OwnedService<'a>>>);

impl<'a> ServicesByOwner<'a> {
    pub(super) fn new(present: &'a ExistingObjects) -> Self {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for (name, seen) in present.iter().filter(|(name, seen)| name.kind == ObjectKind::Service && !seen.deleting) {
            if let Some(owner) = Owner::of(seen) {
                index.entry(owner).or_default().push((name, &**seen));
            }
        }
        ServicesByOwner(index)
    }

    /// The Service that the Gateway has now. After a change of the name, that is the old one until the new one exists.
    pub(super) fn current(&self, options: &AddressOptions, request: &ServiceRequest) -> Option<OwnedService<'a>> {
        let wanted = request.service(options);
        let owned = Owner::all_for(request).filter_map(|owner| self.0.get(&owner)).flatten().copied();
        owned.filter(|(name, _)| name.namespace == wanted.namespace).min_by_key(|(name, _)| (**name != wanted, *name))
    }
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
