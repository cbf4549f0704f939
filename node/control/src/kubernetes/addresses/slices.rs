//! Divides the endpoints of a Gateway's port among EndpointSlices, and plans the write of each slice.
//!
//! An endpoint stays in its slice, so a change of one node rewrites one slice.

use std::collections::{BTreeMap, HashMap, HashSet};

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::Transport;
use serde_json::{Value, json};

use super::desired::{ExistingObject, ExistingObjects};
use super::endpoints::NodeEndpoint;
use super::names;
use super::ownership::OwnedService;
use super::plan::Write;
use crate::kubernetes::view::MANAGED_BY;

/// The most endpoints in a slice, as in those of Kubernetes' own controller. The API server accepts 1,000.
pub(super) const MAX_ENDPOINTS: usize = 100;

/// The slices of a Service, whose names begin with its name.
pub(super) fn slices_of<'a>(
    service: &ObjectRef,
    present: &'a ExistingObjects,
) -> impl Iterator<Item = (&'a ObjectRef, &'a ExistingObject)> + use<'a> {
    let service = service.clone();
    named_from(ObjectRef::new(ObjectKind::EndpointSlice, &service.namespace, &service.name), present)
        .filter(move |(_, seen)| seen.labels.get(names::SERVICE_NAME).is_some_and(|name| **name == *service.name))
}

/// The objects of the kind and namespace of `first` whose names begin with its name.
fn named_from(first: ObjectRef, present: &ExistingObjects) -> impl Iterator<Item = (&ObjectRef, &ExistingObject)> {
    present.range(first.clone()..).map(|(name, seen)| (name, &**seen)).take_while(move |(name, _)| {
        name.kind == first.kind && name.namespace == first.namespace && name.name.starts_with(&*first.name)
    })
}

/// The slices of one port and IP family. Ports do not share a slice, because they are bound independently.
pub(super) struct PortSlices<'a> {
    /// The name of slice 0. The others have their number as a suffix.
    first: ObjectRef,
    port: (u16, Transport),
    target: u16,
    v4: bool,
    existing: BTreeMap<u32, &'a ExistingObject>,
}

impl<'a> PortSlices<'a> {
    pub(super) fn new(
        service: &ObjectRef,
        port: (u16, Transport),
        target: u16,
        v4: bool,
        present: &'a ExistingObjects,
    ) -> Self {
        let name = format!("{}-{}-{}", service.name, names::port(port), if v4 { "ipv4" } else { "ipv6" });
        let first = ObjectRef::new(ObjectKind::EndpointSlice, &service.namespace, &name);
        let number = |other: &ObjectRef| match other.name.strip_prefix(&name)? {
            "" => Some(0),
            suffix => suffix.strip_prefix('-').filter(|digits| !digits.starts_with('0'))?.parse().ok(),
        };
        let existing = named_from(first.clone(), present).filter_map(|(other, seen)| Some((number(other)?, seen)));
        let existing = existing.collect();
        PortSlices { first, port, target, v4, existing }
    }

    /// The sorted endpoints that are written for the target port.
    pub(super) fn written(&self) -> Vec<NodeEndpoint> {
        let current = self.existing.values().filter(|slice| slice.port == Some(self.target));
        let mut endpoints = Vec::from_iter(current.flat_map(|slice| slice.endpoints.iter().cloned()));
        endpoints.sort();
        // An endpoint that is moving is in two slices.
        endpoints.dedup_by(|later, earlier| later.id() == earlier.id());
        endpoints
    }

    /// The slices that should exist for the sorted `endpoints`, each with the write that it needs.
    pub(super) fn plan(
        &self,
        endpoints: &[NodeEndpoint],
        service: OwnedService<'_>,
    ) -> Vec<(ObjectRef, Option<Write>)> {
        let plan = |(number, endpoints): (u32, Vec<&NodeEndpoint>)| {
            let name = match number {
                0 => self.first.clone(),
                _ => ObjectRef::new(self.first.kind, &self.first.namespace, &format!("{}-{number}", self.first.name)),
            };
            let write = match self.existing.get(&number) {
                Some(slice) => self.update(slice, &endpoints, service),
                None => Some(self.create(&name, &endpoints, service)),
            };
            (name, write)
        };
        self.divide(endpoints).into_iter().map(plan).collect()
    }

    /// The sorted endpoints of each slice. Only slice 0 is kept when it is empty.
    ///
    /// Before 0.4.0, slice 0 held all endpoints. Its excess is copied to other slices, and leaves it only once it has
    /// been seen there.
    fn divide<'e>(&self, endpoints: &'e [NodeEndpoint]) -> BTreeMap<u32, Vec<&'e NodeEndpoint>> {
        let wanted = HashMap::<_, _>::from_iter(endpoints.iter().map(|endpoint| (endpoint.id(), endpoint)));
        let mut placed = HashSet::with_capacity(endpoints.len());
        let mut slices = BTreeMap::new();
        let mut existing = Vec::from_iter(&self.existing);
        existing.sort_by_key(|(_, slice)| slice.endpoints.len() > MAX_ENDPOINTS);
        for (number, slice) in existing {
            let mut kept = Vec::new();
            for &endpoint in slice.endpoints.iter().filter_map(|endpoint| wanted.get(&endpoint.id())) {
                if placed.contains(&endpoint.id()) {
                    continue;
                }
                if kept.len() < MAX_ENDPOINTS {
                    placed.insert(endpoint.id());
                }
                kept.push(endpoint);
            }
            slices.insert(*number, kept);
        }
        let mut number = 0;
        for endpoint in endpoints.iter().filter(|endpoint| placed.insert(endpoint.id())) {
            while slices.get(&number).is_some_and(|slice| slice.len() >= MAX_ENDPOINTS) {
                number += 1;
            }
            slices.entry(number).or_default().push(endpoint);
        }
        slices.retain(|number, slice| *number == 0 || !slice.is_empty());
        slices.values_mut().for_each(|slice| slice.sort());
        slices
    }

    fn create(&self, name: &ObjectRef, endpoints: &[&NodeEndpoint], (service, owner): OwnedService<'_>) -> Write {
        let labels = json!({
            MANAGED_BY.0: MANAGED_BY.1,
            names::SLICE_MANAGER.0: names::SLICE_MANAGER.1,
            names::SERVICE_NAME: service.name,
        });
        Write::Create(json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "namespace": name.namespace, "name": name.name, "labels": labels,
                "ownerReferences": [
                    {"apiVersion": "v1", "kind": "Service", "name": service.name, "uid": owner.uid, "controller": true},
                ],
            },
            "addressType": if self.v4 { "IPv4" } else { "IPv6" },
            "ports": self.ports_json(),
            "endpoints": endpoints_json(endpoints),
        }))
    }

    fn update(
        &self,
        slice: &ExistingObject,
        endpoints: &[&NodeEndpoint],
        (_, owner): OwnedService<'_>,
    ) -> Option<Write> {
        // A slice owned by an earlier Service of this name would be garbage-collected with it, so recreate it.
        if slice.deleting || slice.owner_uid.as_ref() != Some(&owner.uid) {
            return (!slice.deleting).then(|| Write::Delete(slice.uid.clone()));
        }
        if slice.port == Some(self.target) && slice.endpoints.iter().eq(endpoints.iter().copied()) {
            return None;
        }
        let metadata = json!({"uid": slice.uid, "resourceVersion": slice.resource_version});
        let patch = json!({"metadata": metadata, "ports": self.ports_json(), "endpoints": endpoints_json(endpoints)});
        Some(Write::Patch(patch))
    }

    fn ports_json(&self) -> Value {
        json!([{"name": names::port(self.port), "port": self.target, "protocol": names::protocol(self.port.1)}])
    }
}

fn endpoints_json(endpoints: &[&NodeEndpoint]) -> Value {
    endpoints.iter().map(|endpoint| endpoint.to_json()).collect()
}
