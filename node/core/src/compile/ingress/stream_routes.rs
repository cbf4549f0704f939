//! Compiles the mapped TCP and UDP ports of each class into layer 4 routes.

use crate::compile::ingress_class::paths::prefix;
use crate::compile::ingress_class::streams::Stream;
use crate::compile::route::backends::{self, ReferenceStyle};
use crate::compile::world::World;
use crate::intent::BackendRef;
use crate::object::{Finding, ObjectKind};
use crate::resource::{Resource, Route};
use crate::snapshot::{
    Attachment, Backend, BackendTarget, HostPattern, HttpMatch, Key, Kind, Protocol, RouteHost, Rule, Timeouts, feature,
};

/// Returns a route for each port, and the findings about their Services.
pub(crate) fn compile(world: &World) -> (Vec<(Key, Resource)>, Vec<Finding>) {
    let (mut routes, mut findings) = (Vec::new(), Vec::new());
    for (gateway, class) in &world.classes {
        let streams = class.controller.streams.ports.iter();
        routes.extend(streams.map(|stream| route(world, gateway, stream, &mut findings)));
    }
    (routes, findings)
}

fn route(world: &World, gateway: &Key, stream: &Stream, findings: &mut Vec<Finding>) -> (Key, Resource) {
    let Stream { map, listener, target } = stream;
    let is_tcp = listener.protocol == Protocol::Tcp;
    let (from, kind) =
        if is_tcp { (ObjectKind::TcpRoute, Kind::TcpRoute) } else { (ObjectKind::UdpRoute, Kind::UdpRoute) };
    let reference = BackendRef {
        group: String::new(),
        kind: ObjectKind::Service.name().to_owned(),
        namespace: None,
        name: target.service.name.to_string(),
        port: Some(target.port.clone()),
        weight: 1,
        filters: Vec::new(),
    };
    // An operator chose the map, so the Service is resolved as from its own namespace.
    let resolved = backends::resolve(world, (from, &target.service.namespace), &reference, ReferenceStyle::Route);
    let resolved = resolved.unwrap_or_else(|problem| {
        findings.push(problem.code.at(map, format!("data[\"{}\"]", listener.port), problem.message));
        BackendTarget::Invalid { reason: problem.reason.to_owned() }
    });
    let rule = Rule {
        name: None,
        matches: vec![HttpMatch { path: prefix("/"), method: None, headers: Vec::new(), query: Vec::new() }],
        host: None,
        filters: Vec::new(),
        backends: vec![Backend { target: resolved, weight: 1, filters: Vec::new() }],
        timeouts: Timeouts::default(),
        retry: None,
        session: None,
        broken: false,
    };
    let hosts = vec![RouteHost::named(HostPattern::Any)];
    let attachments = vec![Attachment { gateway: gateway.clone(), listener: listener.name.clone(), hosts }];
    let has_header = is_tcp && (target.reads_proxy_header || target.sends_proxy_header);
    let needs = has_header.then_some(feature::TRAFFIC_SETTINGS).into_iter().collect();
    // No object has a `/` in its name.
    let key = Key::new(kind, &map.namespace, &format!("{}/{}", gateway.name, listener.port));
    (key, Resource::Route(Route { attachments, rules: vec![rule], needs, ..Route::default() }))
}
