//! Compares the desired Services and EndpointSlices with the existing ones and plans the writes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{GatewayAddress, Key, Kind, Transport};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::cluster::{Leaving, PodRef};
use super::desired::{ExistingObjects, ServiceRequest};
use super::endpoints::{NodeEndpoint, close, confine, leaving_as_written, node_endpoints, withdraw};
use super::{AddressOptions, ServingPeer, names, ownership, service};
use crate::kubernetes::view::{MANAGED_BY, ObservedObject};

/// What is known about the nodes.
#[derive(Clone, Copy)]
pub(super) struct Serving<'a> {
    pub(super) peers: &'a [ServingPeer],
    /// The nodes whose peers close their listeners.
    pub(super) closing: &'a BTreeSet<String>,
    /// Whether all peers have had time to report.
    pub(super) settled: bool,
    /// The gateway pod of each node; `None` until the pods have been read.
    pub(super) pods: Option<&'a BTreeMap<String, PodRef>>,
    /// The nodes whose gateway pod is ready; `None` until the pods have been read.
    pub(super) running: Option<&'a BTreeSet<String>>,
    /// The nodes that are being removed; `None` until the nodes have been read.
    pub(super) leaving: Option<&'a BTreeMap<String, Leaving>>,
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

/// Plans the writes that lead to the desired state.
pub(super) fn plan(
    options: &AddressOptions,
    requests: &[ServiceRequest],
    serving: Serving<'_>,
    present: &ExistingObjects,
) -> Writes {
    let mut writes = Writes::new();
    let mut kept: BTreeSet<ObjectRef> = BTreeSet::new();
    let services = ownership::ServicesByOwner::new(present);
    let refused = ownership::refused(options, requests, present);
    for (index, request) in requests.iter().enumerate() {
        let (new, wanted) = (request.service(options), service::wanted(options, request));
        if request.known && wanted.has_ports() && !refused.contains(&index) && !present.contains_key(&new) {
            writes.insert(new.clone(), Write::Create(wanted.object(&new.namespace, &new.name)));
        }
        let Some((name, seen)) = services.current(options, request) else { continue };
        kept.insert(name.clone());
        if !wanted.has_ports() {
            // Keep the slices, so that a broken listener gets its endpoints back once it is fixed.
            kept.extend(slices_of(name, present));
        } else if wanted.replaces(&seen.object()) {
            // An immutable field differs, so the Service must be recreated.
            writes.insert(name.clone(), Write::Delete(seen.uid.clone()));
            kept.extend(slices_of(name, present));
        } else {
            writes.extend(wanted.patch(seen, &seen.object()).map(|patch| (name.clone(), Write::Patch(patch))));
            for slice in wanted_slices(request, name, serving, present) {
                kept.insert(slice.name.clone());
                writes.extend(slice.write(present.get(&slice.name), (name, seen)).map(|write| (slice.name, write)));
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
    requests: &[ServiceRequest],
    may_be_again: impl Fn(&ObjectRef) -> bool,
) {
    let requested: BTreeSet<&Key> = requests.iter().map(|request| &request.key).collect();
    let of_gateway = |(name, seen): (&ObjectRef, &Arc<ObservedObject>)| {
        let (namespace, gateway) = seen.annotations.get(names::GATEWAY)?.split_once('/')?;
        let key = Key::new(Kind::Gateway, namespace, gateway);
        let spared =
            name.kind == ObjectKind::Service && !requested.contains(&key) && may_be_again(&names::object(&key));
        spared.then(|| name.clone())
    };
    let spared: Vec<ObjectRef> = present.iter().filter_map(of_gateway).collect();
    for service in spared {
        slices_of(&service, present).iter().chain([&service]).for_each(|name| drop(present.remove(name)));
    }
}

/// The ready endpoints in all of a Service's slices.
pub(super) fn ready_endpoints(service: &ObjectRef, present: &ExistingObjects) -> Vec<NodeEndpoint> {
    let slices = slices_of(service, present);
    let seen = slices.iter().filter_map(|slice| present.get(slice));
    seen.flat_map(|seen| read(&seen.object()).1).filter(|endpoint| endpoint.ready).collect()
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
    request: &ServiceRequest,
    service: &ObjectRef,
    Serving { peers, closing, settled, pods, running, leaving }: Serving<'_>,
    present: &ExistingObjects,
) -> impl Iterator<Item = Slice> {
    let slice = |port: &(u16, Transport), v4: bool| {
        let target = request.gateway.address.target(port.0, port.1)?;
        let family = if v4 { "ipv4" } else { "ipv6" };
        let name = format!("{}-{}-{family}", service.name, names::port(*port));
        let name = ObjectRef::new(ObjectKind::EndpointSlice, &service.namespace, &name);
        let before = present.get(&name).map(|seen| read(&seen.object()));
        let before =
            before.filter(|(port, _)| *port == Some(target)).map(|(_, endpoints)| endpoints).unwrap_or_default();
        let mut now = node_endpoints(peers, (&request.key, &request.gateway), target, &before, settled, running);
        close(&mut now, closing);
        if let Some(placement) = &request.placement {
            confine(&mut now, placement, &before);
        }
        if let GatewayAddress::Fixed(ips) = &request.gateway.address {
            // Every node serves these addresses, but they are useless if no node listens.
            let somebody = !now.is_empty() || !before.is_empty() && !settled;
            let fixed = |ip: &IpAddr| NodeEndpoint { address: *ip, node: None, ready: true, serving: true, pod: None };
            now = ips.iter().filter(|_| somebody).map(fixed).collect();
            now.sort();
        }
        now.retain(|endpoint| endpoint.address.is_ipv4() == v4);
        // A new leader makes no endpoint ready again until it has read the nodes.
        match leaving {
            Some(leaving) => withdraw(&mut now, leaving, &before),
            None if !settled => withdraw(&mut now, &leaving_as_written(&before), &before),
            None => {}
        }
        for endpoint in &mut now {
            endpoint.pod = match pods {
                Some(pods) => endpoint.node.as_ref().and_then(|node| pods.get(node)).cloned(),
                // A new leader leaves the references alone until it has read the pods.
                None => before.iter().find(|known| known.node == endpoint.node).and_then(|known| known.pod.clone()),
            };
        }
        (present.contains_key(&name) || !now.is_empty()).then_some(Slice {
            name,
            v4,
            port: *port,
            target,
            endpoints: now,
        })
    };
    let slices: Vec<Slice> = request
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
        let endpoints: Vec<Value> = self.endpoints.iter().map(endpoint_json).collect();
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

fn endpoint_json(endpoint: &NodeEndpoint) -> Value {
    let conditions = json!({"ready": endpoint.ready, "serving": endpoint.serving, "terminating": !endpoint.ready});
    let mut object = json!({"addresses": [endpoint.address], "conditions": conditions});
    if let Some(node) = &endpoint.node {
        object["nodeName"] = json!(node);
    }
    if let Some(pod) = &endpoint.pod {
        object["targetRef"] = json!(pod);
    }
    object
}

/// The port and the sorted endpoints of an existing slice.
pub(super) fn read(slice: &Value) -> (Option<u16>, Vec<NodeEndpoint>) {
    let port = slice.pointer("/ports/0/port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
    let listed = slice.get("endpoints").and_then(Value::as_array).into_iter().flatten();
    let parse = |endpoint: &Value| {
        Some(NodeEndpoint {
            address: endpoint.pointer("/addresses/0")?.as_str()?.parse().ok()?,
            node: endpoint.get("nodeName").and_then(Value::as_str).map(str::to_owned),
            ready: endpoint.pointer("/conditions/ready").and_then(Value::as_bool).unwrap_or(true),
            serving: endpoint.pointer("/conditions/serving").and_then(Value::as_bool).unwrap_or(true),
            pod: endpoint.get("targetRef").and_then(|pod| PodRef::deserialize(pod).ok()),
        })
    };
    let mut endpoints: Vec<NodeEndpoint> = listed.filter_map(parse).collect();
    endpoints.sort();
    (port, endpoints)
}
