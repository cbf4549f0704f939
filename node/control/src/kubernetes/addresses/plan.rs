//! What is to be written, given what is there.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_config::GatewayAddresses;
use meshgate_core::compile::Reach;
use meshgate_core::intent::{Infrastructure, ObjectKind, ObjectRef, ServiceParameters};
use meshgate_core::snapshot::{GatewayAddress, Key, Transport};
use serde_json::{Value, json};

use super::endpoints::{Place, places};
use super::{Options, Peer, Published, names, service};
use crate::kubernetes::view::{MANAGED_BY, Seen};

/// Services and EndpointSlices that are ours, as the API server shows them.
pub(super) type Present = BTreeMap<ObjectRef, Arc<Seen>>;

/// A Gateway for which a Service is wanted.
#[derive(Clone, Debug)]
pub(super) struct Wish {
    /// Its key.
    pub(super) key: Key,
    /// What is published of it.
    pub(super) gateway: Published,
    /// `metadata.uid` of the Gateway; `None` for that of an IngressClass.
    pub(super) uid: Option<String>,
    /// `spec.infrastructure`.
    pub(super) infrastructure: Infrastructure,
    /// What its parameters say of the Service.
    pub(super) service: ServiceParameters,
    /// The addresses that it asks for.
    pub(super) addresses: Vec<IpAddr>,
    /// From where it is to be reached.
    pub(super) reach: Reach,
    /// What is asked of the Service is known in full. Else only ports follow of the one that is there, and none is made.
    pub(super) known: bool,
}

impl Wish {
    /// How it gets addresses: as the operator chose for all, but for the type of its Service.
    pub(super) fn mode(&self, options: &Options) -> GatewayAddresses {
        let mut mode = options.addresses.clone();
        if let (GatewayAddresses::Service { service_type, .. }, Some(wanted)) = (&mut mode, self.service.service_type) {
            *service_type = wanted;
        }
        mode
    }

    /// Its Service.
    pub(super) fn service(&self, options: &Options) -> ObjectRef {
        let namespace = if self.key.namespace.is_empty() { options.namespace.as_str() } else { &self.key.namespace };
        ObjectRef::new(ObjectKind::Service, namespace, &names::service(&self.key))
    }
}

/// One write.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Write {
    /// A new object.
    Create(Value),
    /// A merge patch over the version that it names.
    Patch(Value),
    /// The object of this uid goes.
    Delete(String),
}

/// What is to be written for one object.
pub(super) type Writes = BTreeMap<ObjectRef, Write>;

/// Everything that differs from what is wanted. `settled`: everybody who is there has been heard.
pub(super) fn plan(options: &Options, wishes: &[Wish], peers: &[Peer], settled: bool, present: &Present) -> Writes {
    let mut writes = Writes::new();
    let mut kept: BTreeSet<ObjectRef> = BTreeSet::new();
    for wish in wishes {
        let name = wish.service(options);
        let wanted = service::wanted(options, wish);
        let there = present.get(&name).filter(|seen| !seen.deleting);
        kept.insert(name.clone());
        if !wanted.has_ports() {
            // What a listener in need of repair had before, it is to have again.
            kept.extend(slices_of(&name, present));
            continue;
        }
        match there {
            None if present.contains_key(&name) || !wish.known => {}
            None => drop(writes.insert(name.clone(), Write::Create(wanted.object(&name.namespace, &name.name)))),
            // Of some fields the API server takes no other value: it is made anew.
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

/// Takes out of `present` what belongs to Gateways that are not published now and `may_be_again`: with its Service a
/// Gateway would lose its load balancer, and that its address.
pub(super) fn spare(present: &mut Present, wished: &BTreeSet<ObjectRef>, may_be_again: impl Fn(&ObjectRef) -> bool) {
    let of_gateway = |(name, seen): (&ObjectRef, &Arc<Seen>)| {
        let (namespace, gateway) = seen.annotations.get(names::GATEWAY)?.split_once('/')?;
        let gateway = ObjectRef::new(ObjectKind::Gateway, namespace, gateway);
        (name.kind == ObjectKind::Service && !wished.contains(name) && may_be_again(&gateway)).then(|| name.clone())
    };
    let spared: Vec<ObjectRef> = present.iter().filter_map(of_gateway).collect();
    for service in spared {
        slices_of(&service, present).iter().chain([&service]).for_each(|name| drop(present.remove(name)));
    }
}

/// The nodes that serve any port of a Gateway, as its slices have them.
pub(super) fn nodes(options: &Options, wish: &Wish, present: &Present) -> Vec<IpAddr> {
    let slices = slices_of(&wish.service(options), present);
    let seen = slices.iter().filter_map(|slice| present.get(slice));
    let places = seen.flat_map(|seen| read(&seen.object()).1).filter(|place| place.ready);
    let addresses: BTreeSet<IpAddr> = places.map(|place| place.address).collect();
    addresses.into_iter().collect()
}

pub(super) fn slices_of(service: &ObjectRef, present: &Present) -> Vec<ObjectRef> {
    let of_it = |(name, seen): &(&ObjectRef, &Arc<Seen>)| {
        name.kind == ObjectKind::EndpointSlice
            && name.namespace == service.namespace
            && seen.labels.get(names::SERVICE_NAME).map(String::as_str) == Some(&*service.name)
    };
    present.iter().filter(of_it).map(|(name, _)| name.clone()).collect()
}

/// An EndpointSlice as it is to be: of one port, because ports are not bound together.
struct Slice {
    name: ObjectRef,
    v4: bool,
    port: (u16, Transport),
    target: u16,
    places: Vec<Place>,
}

fn wanted_slices(
    wish: &Wish,
    service: &ObjectRef,
    peers: &[Peer],
    settled: bool,
    present: &Present,
) -> impl Iterator<Item = Slice> {
    let slice = |port: &(u16, Transport), v4: bool| {
        let target = wish.gateway.address.target(port.0, port.1)?;
        let family = if v4 { "ipv4" } else { "ipv6" };
        let name = format!("{}-{}-{family}", service.name, names::port(*port));
        let name = ObjectRef::new(ObjectKind::EndpointSlice, &service.namespace, &name);
        let before = present.get(&name).map(|seen| read(&seen.object()));
        let before = before.filter(|(port, _)| *port == Some(target)).map(|(_, places)| places).unwrap_or_default();
        let mut now = places(peers, (&wish.key, &wish.gateway), target, &before, settled);
        if let GatewayAddress::Fixed(ips) = &wish.gateway.address {
            // Every node has these addresses; where nobody listens, none is of use.
            let somebody = !now.is_empty() || !before.is_empty() && !settled;
            let place = |ip: &IpAddr| Place { address: *ip, node: None, ready: true };
            now = ips.iter().filter(|_| somebody).map(place).collect();
            now.sort();
        }
        now.retain(|place| place.address.is_ipv4() == v4);
        (present.contains_key(&name) || !now.is_empty()).then_some(Slice { name, v4, port: *port, target, places: now })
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
    fn write(&self, there: Option<&Arc<Seen>>, (service, owner): (&ObjectRef, &Seen)) -> Option<Write> {
        let ports = json!([
            {"name": names::port(self.port), "port": self.target, "protocol": names::protocol(self.port.1)}
        ]);
        let endpoints: Vec<Value> = self.places.iter().map(endpoint).collect();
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
        // Of an earlier Service of this name: it goes with that one, and is made anew.
        if seen.deleting
            || object.pointer("/metadata/ownerReferences/0/uid").and_then(Value::as_str) != Some(&owner.uid)
        {
            return (!seen.deleting).then(|| Write::Delete(seen.uid.clone()));
        }
        if read(&object) == (Some(self.target), self.places.clone()) {
            return None;
        }
        let metadata = json!({"uid": seen.uid, "resourceVersion": seen.resource_version});
        Some(Write::Patch(json!({"metadata": metadata, "ports": ports, "endpoints": endpoints})))
    }
}

fn endpoint(place: &Place) -> Value {
    let conditions = json!({"ready": place.ready, "serving": true, "terminating": !place.ready});
    match &place.node {
        Some(node) => json!({"addresses": [place.address], "conditions": conditions, "nodeName": node}),
        None => json!({"addresses": [place.address], "conditions": conditions}),
    }
}

/// Port and endpoints of a slice that is there, sorted.
pub(super) fn read(slice: &Value) -> (Option<u16>, Vec<Place>) {
    let port = slice.pointer("/ports/0/port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
    let endpoints = slice.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    let place = |endpoint: &Value| {
        Some(Place {
            address: endpoint.pointer("/addresses/0")?.as_str()?.parse().ok()?,
            node: endpoint.get("nodeName").and_then(Value::as_str).map(str::to_owned),
            ready: endpoint.pointer("/conditions/ready").and_then(Value::as_bool).unwrap_or(true),
        })
    };
    let mut places: Vec<Place> = endpoints.filter_map(place).collect();
    places.sort();
    (port, places)
}
