//! Compares the desired Services and EndpointSlices with the existing ones and plans the writes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{GatewayAddress, Key, Kind};
use serde_json::Value;

use super::cluster::{Leaving, PodRef};
use super::desired::{ExistingObject, ExistingObjects, ServiceRequest};
use super::endpoints::{NodeEndpoint, close, confine, leaving_as_written, node_endpoints, withdraw};
use super::ownership::OwnedService;
use super::slices::{PortSlices, slices_of};
use super::{AddressOptions, ServingPeer, names, ownership, service};

/// What is known about the nodes.
#[derive(Clone, Copy)]
pub(super) struct Serving<'a> {
    pub(super) peers: &'a [ServingPeer],
    /// The nodes whose peers close their listeners.
    pub(super) closing: &'a BTreeSet<String>,
    /// Whether all peers have had time to report.
    pub(super) settled: bool,
    /// The gateway pod of each node; `None` until the pods have been read.
    pub(super) pods: Option<&'a BTreeMap<String, Arc<PodRef>>>,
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
            kept.extend(slice_names(name, present));
        } else if wanted.replaces(&seen.object()) {
            // An immutable field differs, so the Service must be recreated.
            writes.insert(name.clone(), Write::Delete(seen.uid.clone()));
            kept.extend(slice_names(name, present));
        } else {
            writes.extend(wanted.patch(seen, &seen.object()).map(|patch| (name.clone(), Write::Patch(patch))));
            for (slice, write) in plan_slices(request, (name, seen), serving, present) {
                kept.insert(slice.clone());
                writes.extend(write.map(|write| (slice, write)));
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
    let of_gateway = |(name, seen): (&ObjectRef, &Arc<ExistingObject>)| {
        let (namespace, gateway) = seen.annotations.get(names::GATEWAY)?.split_once('/')?;
        let key = Key::new(Kind::Gateway, namespace, gateway);
        let spared =
            name.kind == ObjectKind::Service && !requested.contains(&key) && may_be_again(&names::object(&key));
        spared.then(|| name.clone())
    };
    let spared: Vec<ObjectRef> = present.iter().filter_map(of_gateway).collect();
    for service in spared {
        slice_names(&service, present).iter().chain([&service]).for_each(|name| drop(present.remove(name)));
    }
}

/// The ready endpoints in all of a Service's slices.
pub(super) fn ready_endpoints<'a>(service: &ObjectRef, present: &'a ExistingObjects) -> Vec<&'a NodeEndpoint> {
    slices_of(service, present).flat_map(|(_, slice)| &slice.endpoints).filter(|endpoint| endpoint.ready).collect()
}

fn slice_names(service: &ObjectRef, present: &ExistingObjects) -> Vec<ObjectRef> {
    slices_of(service, present).map(|(name, _)| name.clone()).collect()
}

/// The slices that a Gateway's Service should have, each with the write that it needs.
fn plan_slices(
    request: &ServiceRequest,
    service: OwnedService<'_>,
    serving: Serving<'_>,
    present: &ExistingObjects,
) -> Vec<(ObjectRef, Option<Write>)> {
    let mut planned = Vec::new();
    for &port in &request.gateway.ports {
        let Some(target) = request.gateway.address.target(port.0, port.1) else { continue };
        for v4 in [true, false] {
            let slices = PortSlices::new(service.0, port, target, v4, present);
            planned.extend(slices.plan(&wanted_endpoints(request, target, v4, serving, &slices.written()), service));
        }
    }
    planned
}

/// The sorted endpoints of one IP family for the port that is bound at `target`. Those in `before` are written now.
fn wanted_endpoints(
    request: &ServiceRequest,
    target: u16,
    v4: bool,
    serving: Serving<'_>,
    before: &[NodeEndpoint],
) -> Vec<NodeEndpoint> {
    let Serving { peers, closing, settled, pods, running, leaving } = serving;
    let mut now = node_endpoints(peers, (&request.key, &request.gateway), target, before, settled, running);
    close(&mut now, closing);
    if let Some(placement) = &request.placement {
        confine(&mut now, placement, before);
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
        Some(leaving) => withdraw(&mut now, leaving, before),
        None if !settled => withdraw(&mut now, &leaving_as_written(before), before),
        None => {}
    }
    // A new leader leaves the references alone until it has read the pods.
    let pods = pods.map_or_else(|| Cow::Owned(pods_as_written(before)), Cow::Borrowed);
    for endpoint in &mut now {
        endpoint.pod = endpoint.node.as_ref().and_then(|node| pods.get(node)).cloned();
    }
    now
}

fn pods_as_written(before: &[NodeEndpoint]) -> BTreeMap<String, Arc<PodRef>> {
    before.iter().filter_map(|endpoint| endpoint.node.clone().zip(endpoint.pod.clone())).collect()
}
