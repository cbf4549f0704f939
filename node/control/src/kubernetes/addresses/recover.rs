//! Recovers earlier leaders' address allocations from the Services and EndpointSlices that they created, so that a
//! leader with an empty disk does not move any Gateway.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::compile::Allocations;
use meshgate_core::object::ObjectKind;
use meshgate_core::snapshot::{GatewayAddress, Key, Kind, TargetPort, Transport};
use serde_json::Value;

use super::desired::{ExistingObject, ExistingObjects};
use super::names;
use super::slices::slices_of;

/// Allocations by Gateway. In `pool` mode, the addresses are the endpoints without a node name. Otherwise the Service
/// gives the target ports.
pub(super) fn allocations(present: &ExistingObjects) -> Allocations {
    let services = present.iter().filter(|(name, seen)| name.kind == ObjectKind::Service && !seen.deleting);
    let allocation = |(name, seen): (_, &Arc<ExistingObject>)| {
        let (namespace, gateway) = seen.annotations.get(names::GATEWAY)?.split_once('/')?;
        let endpoints = slices_of(name, present).flat_map(|(_, slice)| &slice.endpoints);
        let fixed: BTreeSet<IpAddr> =
            endpoints.filter(|endpoint| endpoint.node.is_none()).map(|endpoint| endpoint.address).collect();
        let address = match fixed.is_empty() {
            true => GatewayAddress::Node(targets(&seen.object())),
            false => GatewayAddress::Fixed(fixed.into_iter().collect()),
        };
        Some((Key::new(Kind::Gateway, namespace, gateway), address))
    };
    services.filter_map(allocation).collect()
}

fn targets(service: &Value) -> Vec<TargetPort> {
    let ports = service.pointer("/spec/ports").and_then(Value::as_array).into_iter().flatten();
    let target = |port: &Value| {
        let number = |field| port.get(field).and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
        let protocol = port.get("protocol").and_then(Value::as_str)?;
        let transport = [Transport::Tcp, Transport::Udp].into_iter().find(|it| names::protocol(*it) == protocol)?;
        Some(TargetPort { port: number("port")?, transport, target: number("targetPort")? })
    };
    let mut targets: Vec<TargetPort> = ports.filter_map(target).collect();
    targets.sort_unstable();
    targets
}
