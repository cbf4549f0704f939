//! `ListGateways`: the Gateways of this peer's table, with the sockets that each node has for their listeners.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use futures_util::StreamExt;
use meshgate_core::snapshot::{GatewayAddress, Key, Protocol};
use meshgate_core::table::Table;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use tonic::Status;

use super::{Budget, InspectService, Inspector, MAX_RESPONSE_BYTES, NODE_SOCKETS, by_node};
use crate::admin::fan_out::NodeError;
use crate::admin::{count, head_to_proto, names};

/// This node's sockets. Only `bound` is set.
pub(super) fn report(inspector: &Inspector, (): &()) -> pb::GetStatusResponse {
    pb::GetStatusResponse { bound: inspector.state.context.surroundings.bound(), ..Default::default() }
}

pub(super) async fn list(
    service: &InspectService,
    request: pb::ListGatewaysRequest,
) -> Result<pb::ListGatewaysResponse, Status> {
    let applied = service.state.context.configured()?;
    let is_wanted = |key: &&Key| request.namespace.is_empty() || *key.namespace == *request.namespace;
    let keys: BTreeSet<&Key> = applied.table.gateways().filter(is_wanted).collect();
    let mut gateways: Vec<_> = keys.into_iter().map(|key| (key, describe(&applied.table, key))).collect();

    let (mut budget, mut missing) = (Budget(MAX_RESPONSE_BYTES), Vec::new());
    let mut reports =
        service.fan_out.ask_each::<pb::GetStatusResponse>(service.state.gateways(), NODE_SOCKETS, Bytes::new());
    while let Some((node, report)) = reports.next().await {
        let served = gateways.iter_mut().filter(|(key, _)| applied.table.is_served_by(key, &node.0));
        if let Err(error) = report.and_then(|report| merge(served, &node, &report.bound, &mut budget)) {
            missing.push(error.of(&node));
        }
    }
    let mut gateways: Vec<_> = gateways.into_iter().map(|(_, gateway)| gateway).collect();
    for listener in gateways.iter_mut().flat_map(|gateway| &mut gateway.listeners) {
        listener.sockets.sort_by(|a, b| a.node.cmp(&b.node));
    }
    if let Err(leader) = crate::admin::unserved::add(&service.state.context, &request.namespace, &mut gateways).await
        && missing.iter().all(|it| it.node != leader.node)
    {
        missing.push(leader);
    }
    Ok(pb::ListGatewaysResponse { head: Some(head_to_proto(applied.id())), gateways, missing: by_node(missing) })
}

fn describe(table: &Table, key: &Key) -> pb::GatewayInfo {
    let listeners = table.listener_routes(key);
    let routes: BTreeSet<&Key> = listeners.iter().flat_map(|(_, routes)| routes).copied().collect();
    let listeners = listeners.iter().map(|(listener, routes)| pb::ListenerInfo {
        name: listener.name.clone(),
        protocol: listener.protocol.name().to_owned(),
        port: listener.port.into(),
        hostname: Some(listener.hostname.to_string()).filter(|host| host != "*").unwrap_or_default(),
        routes: count(routes.len()),
        sockets: Vec::new(),
    });
    pb::GatewayInfo {
        kind: names::gateway_kind(key).to_owned(),
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        addresses: match table.gateway_address(key) {
            Some(GatewayAddress::Fixed(addresses)) => addresses.iter().map(ToString::to_string).collect(),
            _ => Vec::new(),
        },
        listeners: listeners.collect(),
        routes: count(routes.len()),
    }
}

/// Adds a node's sockets to the listeners of the Gateways that it serves.
fn merge<'a, 'k: 'a>(
    gateways: impl Iterator<Item = &'a mut (&'k Key, pb::GatewayInfo)>,
    node: &NodeName,
    bound: &[pb::Bound],
    budget: &mut Budget,
) -> Result<(), NodeError> {
    let mut by_port: HashMap<(&str, u32), Vec<&pb::Bound>> = HashMap::new();
    for socket in bound {
        by_port.entry((&socket.gateway, socket.port)).or_default().push(socket);
    }
    let mut added = Vec::new();
    for (key, gateway) in gateways {
        let name = key.to_string();
        for listener in &mut gateway.listeners {
            let on_port = by_port.get(&(name.as_str(), listener.port)).map(Vec::as_slice).unwrap_or_default();
            added.push((sockets(node, &listener.protocol, on_port), listener));
        }
    }
    if !budget.take(added.iter().flat_map(|(sockets, _)| sockets)) {
        return Err(NodeError::TooLarge);
    }
    added.into_iter().for_each(|(sockets, listener)| listener.sockets.extend(sockets));
    Ok(())
}

/// A listener's sockets among those of its port, which TCP and UDP can share. An error names no protocol, so it applies
/// unless the listener's own socket is bound at that address.
fn sockets(node: &NodeName, protocol: &str, on_port: &[&pb::Bound]) -> Vec<pb::NodeSocket> {
    let udp = Protocol::Udp.name();
    let is_own = |socket: &pb::Bound| socket.error.is_empty() && (socket.protocol == udp) == (protocol == udp);
    let is_bound = |address: &str| on_port.iter().any(|socket| is_own(socket) && socket.address == address);
    let own = on_port.iter().filter(|socket| is_own(socket) || !socket.error.is_empty() && !is_bound(&socket.address));
    let socket = |address: &str, error: &str| pb::NodeSocket {
        node: node.to_string(),
        address: address.to_owned(),
        error: error.to_owned(),
    };
    let sockets: Vec<_> = own.map(|bound| socket(&bound.address, &bound.error)).collect();
    if sockets.is_empty() {
        vec![socket("", "not listening; the peer is starting, draining or behind")]
    } else {
        sockets
    }
}
