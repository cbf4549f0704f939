//! Compares the desired Services and EndpointSlices with the existing ones and plans the writes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_config::GatewayAddresses;
use meshgate_core::compile::Routability;
use meshgate_core::intent::{Infrastructure, ObjectKind, ObjectRef, ServiceParameters};
use meshgate_core::snapshot::{GatewayAddress, Key, Transport};
use serde_json::{Value, json};

use super::endpoints::{NodeEndpoint, node_endpoints};
use super::{AddressOptions, PublishedGateway, ServingPeer, names, service};
use crate::kubernetes::view::{MANAGED_BY, ObservedObject};

/// The existing Services and EndpointSlices that meshgate manages.
pub(super) type ExistingObjects = BTreeMap<ObjectRef, Arc<ObservedObject>>;

/// A Gateway that needs a Service.
#[derive(Clone, Debug)]
pub(super) struct ServiceRequest {
    /// Its key.
    pub(super) key: Key,
    /// Its published address and ports.
    pub(super) gateway: PublishedGateway,
    /// `metadata.uid` of the Gateway; `None` for that of an IngressClass.
    pub(super) uid: Option<String>,
    /// `spec.infrastructure`.
    pub(super) infrastructure: Infrastructure,
    /// The Service settings from its GatewayParameters.
    pub(super) service: ServiceParameters,
    /// The addresses that it requests.
    pub(super) addresses: Vec<IpAddr>,
    /// Its requested routability.
    pub(super) reach: Routability,
    /// Whether all of its Service settings are known. If not, no Service is created, and only the ports of an existing
    /// one are updated.
    pub(super) known: bool,
}

impl ServiceRequest {
    /// The configured address mode, with this Gateway's override of the Service type.
    pub(super) fn mode(&self, options: &AddressOptions) -> GatewayAddresses {
        let mut mode = options.addresses.clone();
        if let (GatewayAddresses::Service { service_type, .. }, Some(wanted)) = (&mut mode, self.service.service_type) {
            *service_type = wanted;
        }
        mode
    }

    /// The name of its Service.
    pub(super) fn service(&self, options: &AddressOptions) -> ObjectRef {
        let namespace = if self.key.namespace.is_empty() { options.namespace.as_str() } else { &self.key.namespace };
        ObjectRef::new(ObjectKind::Service, namespace, &names::service(&self.key))
    }
}

/// One write.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Write {
    /// Creates the object.
    Create(Value),
    /// A merge patch, conditional on the `resourceVersion` in it.
    Patch(Value),
    /// Deletes the object with this UID.
    Delete(String),
}

/// The pending write for each object.
pub(super) type Writes = BTreeMap<ObjectRef, Write>;

/// Plans the writes that lead to the desired state. `settled` means that all peers have had time to report.
pub(super) fn plan(
    options: &AddressOptions,
    wishes: &[ServiceRequest],
    peers: &[ServingPeer],
    settled: bool,
    present: &ExistingObjects,
) -> Writes {
    let mut writes = Writes::new();
    let mut kept: BTreeSet<ObjectRef> = BTreeSet::new();
    for wish in wishes {
        let name = wish.service(options);
        let wanted = service::wanted(options, wish);
        let there = present.get(&name).filter(|seen| !seen.deleting);
        kept.insert(name.clone());
        if !wanted.has_ports() {
            // Keep the slices, so that a broken listener gets its endpoints back once it is fixed.
            kept.extend(slices_of(&name, present));
            continue;
        }
        match there {
            None if present.contains_key(&name) || !wish.known => {}
            None => drop(writes.insert(name.clone(), Write::Create(wanted.object(&name.namespace, &name.name)))),
            // An immutable field differs, so the Service must be recreated.
            Some(seen) if wanted.replaces(&seen.object()) => {
                writes.insert(name.clone(), Write::Delete(seen.uid.clone()));
                kept.extend(slices_of(&name, present));
            }
            Some(seen) => {
                if let Some(patch) = wanted.patch(seen, &seen.object()) {
                    writes.insert(name.clone(), Write::Patch(patch));
                }
                for slice in wanted_slices(wish, &name, peers, settled, present) {
                    kept.insert(slice.name.clone());
                    writes
                        .extend(slice.write(present.get(&slice.name), (&name, seen)).map(|write| (slice.name, write)));
                }
            }
        }
    }
    for (name, seen) in present.iter().filter(|(name, seen)| !kept.contains(*name) && !seen.deleting) {
        let ours = match name.kind {
            ObjectKind::Service => seen.annotations.contains_key(names::GATEWAY),
            _ => seen.labels.get(names::SLICE_MANAGER.0).map(String::as_str) == Some(names::SLICE_MANAGER.1),
        };
        if ours {
            writes.insert(name.clone(), Write::Delete(seen.uid.clone()));
        }
    }
    writes
}

/// Protects from deletion the objects of Gateways that are not published now but `may_be_again`, by removing them from
/// `present`. Deleting the Service would release the load balancer and its address.
pub(super) fn protect_from_deletion(
    present: &mut ExistingObjects,
    wished: &BTreeSet<ObjectRef>,
    may_be_again: impl Fn(&ObjectRef) -> bool,
) {
    let of_gateway = |(name, seen): (&ObjectRef, &Arc<ObservedObject>)| {
        let (namespace, gateway) = seen.annotations.get(names::GATEWAY)?.split_once('/')?;
        let gateway = ObjectRef::new(ObjectKind::Gateway, namespace, gateway);
        (name.kind == ObjectKind::Service && !wished.contains(name) && may_be_again(&gateway)).then(|| name.clone())
    };
    let spared: Vec<ObjectRef> = present.iter().filter_map(of_gateway).collect();
    for service in spared {
        slices_of(&service, present).iter().chain([&service]).for_each(|name| drop(present.remove(name)));
    }
}

/// The addresses of the ready endpoints in all of a Gateway's slices.
pub(super) fn nodes(options: &AddressOptions, wish: &ServiceRequest, present: &ExistingObjects) -> Vec<IpAddr> {
    let slices = slices_of(&wish.service(options), present);
    let seen = slices.iter().filter_map(|slice| present.get(slice));
    let places = seen.flat_map(|seen| read(&seen.object()).1).filter(|place| place.ready);
    let addresses: BTreeSet<IpAddr> = places.map(|place| place.address).collect();
    addresses.into_iter().collect()
}

pub(super) fn slices_of(service: &ObjectRef, present: &ExistingObjects) -> Vec<ObjectRef> {
    let of_it = |(name, seen): &(&ObjectRef, &Arc<ObservedObject>)| {
        name.kind == ObjectKind::EndpointSlice
            && name.namespace == service.namespace
            && seen.labels.get(names::SERVICE_NAME).map(String::as_str) == Some(&*service.name)
    };
    present.iter().filter(of_it).map(|(name, _)| name.clone()).collect()
}

/// A desired EndpointSlice. Each has a single port, because ports are bound independently.
struct Slice {
    name: ObjectRef,
    v4: bool,
    port: (u16, Transport),
    target: u16,
    endpoints: Vec<NodeEndpoint>,
}

fn wanted_slices(
    wish: &ServiceRequest,
    service: &ObjectRef,
    peers: &[ServingPeer],
    settled: bool,
    present: &ExistingObjects,
) -> impl Iterator<Item = Slice> {
    let slice = |port: &(u16, Transport), v4: bool| {
        let target = wish.gateway.address.target(port.0, port.1)?;
        let family = if v4 { "ipv4" } else { "ipv6" };
        let name = format!("{}-{}-{family}", service.name, names::port(*port));
        let name = ObjectRef::new(ObjectKind::EndpointSlice, &service.namespace, &name);
        let before = present.get(&name).map(|seen| read(&seen.object()));
        let before = before.filter(|(port, _)| *port == Some(target)).map(|(_, places)| places).unwrap_or_default();
        let mut now = node_endpoints(peers, (&wish.key, &wish.gateway), target, &before, settled);
        if let GatewayAddress::Fixed(ips) = &wish.gateway.address {
            // Every node serves these addresses, but they are useless if no node listens.
            let somebody = !now.is_empty() || !before.is_empty() && !settled;
            let place = |ip: &IpAddr| NodeEndpoint { address: *ip, node: None, ready: true };
            now = ips.iter().filter(|_| somebody).map(place).collect();
            now.sort();
        }
        now.retain(|place| place.address.is_ipv4() == v4);
        (present.contains_key(&name) || !now.is_empty()).then_some(Slice {
            name,
            v4,
            port: *port,
            target,
            endpoints: now,
        })
    };
    let slices: Vec<Slice> = wish
        .gateway
        .ports
        .iter()
        .flat_map(|port| [true, false].into_iter().filter_map(move |v4| slice(port, v4)))
        .collect();
    slices.into_iter()
}

impl Slice {
    fn write(
        &self,
        there: Option<&Arc<ObservedObject>>,
        (service, owner): (&ObjectRef, &ObservedObject),
    ) -> Option<Write> {
        let ports = json!([
            {"name": names::port(self.port), "port": self.target, "protocol": names::protocol(self.port.1)}
        ]);
        let endpoints: Vec<Value> = self.endpoints.iter().map(endpoint).collect();
        let Some(seen) = there else {
            let labels = json!({
                MANAGED_BY.0: MANAGED_BY.1,
                names::SLICE_MANAGER.0: names::SLICE_MANAGER.1,
                names::SERVICE_NAME: service.name,
            });
            return Some(Write::Create(json!({
                "apiVersion": "discovery.k8s.io/v1",
                "kind": "EndpointSlice",
                "metadata": {
                    "namespace": self.name.namespace, "name": self.name.name, "labels": labels,
                    "ownerReferences": [
                        {"apiVersion": "v1", "kind": "Service", "name": service.name, "uid": owner.uid, "controller": true},
                    ],
                },
                "addressType": if self.v4 { "IPv4" } else { "IPv6" },
                "ports": ports,
                "endpoints": endpoints,
            })));
        };
        let object = seen.object();
        // A slice owned by an earlier Service of this name would be garbage-collected with it, so recreate it.
        if seen.deleting
            || object.pointer("/metadata/ownerReferences/0/uid").and_then(Value::as_str) != Some(&owner.uid)
        {
            return (!seen.deleting).then(|| Write::Delete(seen.uid.clone()));
        }
        if read(&object) == (Some(self.target), self.endpoints.clone()) {
            return None;
        }
        let metadata = json!({"uid": seen.uid, "resourceVersion": seen.resource_version});
        Some(Write::Patch(json!({"metadata": metadata, "ports": ports, "endpoints": endpoints})))
    }
}

fn endpoint(place: &NodeEndpoint) -> Value {
    let conditions = json!({"ready": place.ready, "serving": true, "terminating": !place.ready});
    match &place.node {
        Some(node) => json!({"addresses": [place.address], "conditions": conditions, "nodeName": node}),
        None => json!({"addresses": [place.address], "conditions": conditions}),
    }
}

/// The port and the sorted endpoints of an existing slice.
pub(super) fn read(slice: &Value) -> (Option<u16>, Vec<NodeEndpoint>) {
    let port = slice.pointer("/ports/0/port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
    let endpoints = slice.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    let place = |endpoint: &Value| {
        Some(NodeEndpoint {
            address: endpoint.pointer("/addresses/0")?.as_str()?.parse().ok()?,
            node: endpoint.get("nodeName").and_then(Value::as_str).map(str::to_owned),
            ready: endpoint.pointer("/conditions/ready").and_then(Value::as_bool).unwrap_or(true),
        })
    };
    let mut places: Vec<NodeEndpoint> = endpoints.filter_map(place).collect();
    places.sort();
    (port, places)
}
