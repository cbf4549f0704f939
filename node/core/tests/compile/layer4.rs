//! TLSRoutes, TCPRoutes and UDPRoutes: attachment to listeners, shared ports, backends, and how connections are routed.

use std::sync::Arc;

use meshgate_core::intent::*;
use meshgate_core::snapshot::{BackendTarget, Key, Kind, Protocol, SnapshotId};
use meshgate_core::table::Table;

use crate::fixtures::*;

const GW: ObjectKind = ObjectKind::Gateway;

/// A route of a kind to a parent and one backend.
fn stream(kind: ObjectKind, name: &str, parent_text: &str, hosts: &[&str], to: &str) -> Object {
    let route = HttpRoute {
        parents: vec![parent(parent_text)],
        hostnames: hosts.iter().map(ToString::to_string).collect(),
        rules: vec![rule("/", &[to])],
    };
    let spec = match kind {
        ObjectKind::TlsRoute => Spec::TlsRoute(route),
        ObjectKind::TcpRoute => Spec::TcpRoute(route),
        _ => Spec::UdpRoute(route),
    };
    object(kind, name, spec)
}

fn passthrough(text: &str) -> Listener {
    Listener { tls_terminate: false, ..listener(text) }
}

fn only(mut listener: Listener, kinds: &[&str]) -> Listener {
    let group = || "gateway.networking.k8s.io".to_owned();
    listener.allowed_kinds = kinds.iter().map(|kind| (group(), kind.to_string())).collect();
    listener
}

/// A Service with a TCP and a UDP port of the same number.
fn both(name: &str) -> Object {
    let mut object = service(name, &["tcp=53"]);
    if let Spec::Service(service) = &mut object.spec {
        let udp = ServicePort { name: "udp".into(), port: 53, protocol: "UDP".into(), app_protocol: None };
        service.ports.push(udp);
        service.ports.push(ServicePort { name: "more".into(), port: 54, protocol: "UDP".into(), app_protocol: None });
    }
    object
}

fn world(listeners: Vec<Listener>, more: impl IntoIterator<Item = Object>) -> World {
    let base = [
        gateway_class("meshgate"),
        gateway("gw/g", listeners),
        both("ns/dns"),
        service("ns/web", &["80"]),
        secret("gw/c"),
    ];
    World::of(base.into_iter().chain(more))
}

fn table(world: &World) -> Table {
    let resources: Vec<_> =
        world.compiler.resources().iter().map(|(key, resource)| (key.clone(), Arc::new(resource.clone()))).collect();
    Table::build(SnapshotId::default(), resources.iter().map(|(key, resource)| (key, resource))).0
}

fn met(table: &Table, port: u16, sni: Option<&str>) -> String {
    let gateway = Key::new(Kind::Gateway, "gw", "g");
    let Some(met) = table.connection(&gateway, port, sni) else { return "nothing".into() };
    let route = met.route.map_or_else(|| "-".to_owned(), |route| route.route.to_string());
    format!("{}: {route}", met.listener.name)
}

#[test]
fn listeners_share_a_port_where_something_tells_them_apart() {
    let listeners = vec![
        tls("https HTTPS 443 *.x.com", &["c"]),
        tls("ends TLS 443 b.x.com", &["c"]),
        passthrough("through TLS 443 c.x.com"),
        listener("udp UDP 443"),
        listener("alone TCP 90"),
        tls("one TLS 444 b.x.com", &["c"]),
        passthrough("two TLS 444 b.x.com"),
        listener("http HTTP 445"),
        listener("tcp TCP 445"),
        listener("tcp-1 TCP 446"),
        listener("tcp-2 TCP 446"),
        listener("other SCTP 447"),
    ];
    let world = world(listeners, []);
    let gateway = world.gateway("gw/g");
    let served: Vec<_> = gateway.listeners.iter().map(|listener| (listener.name.as_str(), listener.protocol)).collect();
    let expected = [
        ("https", Protocol::Https),
        ("ends", Protocol::Tls),
        ("through", Protocol::TlsPassthrough),
        ("udp", Protocol::Udp),
        ("alone", Protocol::Tcp),
    ];
    assert_eq!(served, expected);
    let conflicts = |names: [&str; 2]| names.map(|name| world.condition(GW, "gw/g", name, "Conflicted"));
    assert_eq!(conflicts(["one", "two"]), ["True HostnameConflict"; 2]);
    assert_eq!(conflicts(["http", "tcp"]), ["True ProtocolConflict"; 2]);
    assert_eq!(conflicts(["tcp-1", "tcp-2"]), ["True HostnameConflict"; 2]);
    assert_eq!(world.condition(GW, "gw/g", "other", "Accepted"), "False UnsupportedProtocol");
    let binds: Vec<_> = table(&world).binds().into_iter().map(|bind| (bind.port, bind.protocol)).collect();
    assert_eq!(binds, [(90, Protocol::Tcp), (443, Protocol::Tls), (443, Protocol::Udp)], "one socket a transport");
}

#[test]
fn a_listener_takes_the_routes_of_its_protocol() {
    let listeners = vec![
        listener("http HTTP 80"),
        passthrough("through TLS 443"),
        only(passthrough("narrow TLS 444"), &["TCPRoute", "TLSRoute"]),
        only(listener("closed TCP 90"), &["UDPRoute"]),
        listener("tcp TCP 91"),
        listener("udp UDP 91"),
    ];
    let (tls_kind, tcp, udp) = (ObjectKind::TlsRoute, ObjectKind::TcpRoute, ObjectKind::UdpRoute);
    let cases = [
        (tls_kind, "gw/g/through", "True Accepted"),
        (tls_kind, "gw/g/narrow", "True Accepted"),
        (tls_kind, "gw/g/http", "False NotAllowedByListeners"),
        (tls_kind, "gw/g/nowhere", "False NoMatchingParent"),
        (tcp, "gw/g/tcp", "True Accepted"),
        (tcp, "gw/g:91", "True Accepted"),
        (tcp, "gw/g/through", "False NotAllowedByListeners"),
        (tcp, "gw/g/http", "False NotAllowedByListeners"),
        (tcp, "gw/g/closed", "False NotAllowedByListeners"),
        (udp, "gw/g/udp", "True Accepted"),
        (udp, "gw/g/through", "False NotAllowedByListeners"),
        (udp, "gw/g/closed", "False NotAllowedByListeners"),
    ];
    for (kind, to, expected) in cases {
        let hosts: &[&str] = if kind == tls_kind { &["a.com"] } else { &[] };
        let world = world(listeners.clone(), [stream(kind, "ns/r", to, hosts, "dns:53")]);
        let found = world.condition(kind, "ns/r", to, "Accepted");
        assert_eq!(found, expected, "{} on {to}", kind.name());
        assert_eq!(world.condition(GW, "gw/g", "narrow", "ResolvedRefs"), "False InvalidRouteKinds");
        assert_eq!(world.condition(GW, "gw/g", "closed", "ResolvedRefs"), "False InvalidRouteKinds");
    }
    // Without a section, it is on every listener that takes it.
    let everywhere = world(listeners, [stream(tls_kind, "ns/r", "gw/g", &["a.com"], "web:80")]);
    assert_eq!(everywhere.attachments(Kind::TlsRoute, "ns/r"), ["through: a.com", "narrow: a.com"]);
}

#[test]
fn hostnames_of_a_tls_route_meet_those_of_the_listener() {
    let listeners = vec![passthrough("exact TLS 443 a.x.com"), passthrough("wild TLS 443 *.x.com")];
    let kind = ObjectKind::TlsRoute;
    let cases: &[(&[&str], &str)] =
        &[(&["a.x.com"], "True Accepted"), (&["b.org"], "False NoMatchingListenerHostname")];
    for (hosts, expected) in cases {
        let world = world(listeners.clone(), [stream(kind, "ns/r", "gw/g", hosts, "web:80")]);
        assert_eq!(world.condition(kind, "ns/r", "gw/g", "Accepted"), *expected);
    }
}

#[test]
fn references_resolve_in_the_transport_of_the_route() {
    let listeners = || vec![listener("tcp TCP 91"), listener("udp UDP 91")];
    let (tcp, udp) = (ObjectKind::TcpRoute, ObjectKind::UdpRoute);
    let cases = [
        (tcp, "dns:53", "True ResolvedRefs"),
        (udp, "dns:53", "True ResolvedRefs"),
        (udp, "dns:54", "True ResolvedRefs"),
        (tcp, "dns:54", "False BackendNotFound"),
        (udp, "web:80", "False BackendNotFound"),
        (tcp, "missing:80", "False BackendNotFound"),
        (tcp, "other/db:80", "False RefNotPermitted"),
        (udp, "granted/db:53", "True ResolvedRefs"),
        (tcp, "granted/db:53", "False RefNotPermitted"),
    ];
    for (kind, to, expected) in cases {
        let more = [
            stream(kind, "ns/r", "gw/g", &[], to),
            both("other/db"),
            both("granted/db"),
            grant("granted/udp", "UDPRoute ns", "Service db"),
        ];
        let world = world(listeners(), more);
        assert_eq!(world.condition(kind, "ns/r", "gw/g", "ResolvedRefs"), expected, "{} to {to}", kind.name());
        assert_eq!(world.condition(kind, "ns/r", "gw/g", "Accepted"), "True Accepted");
        let key = if kind == tcp { Kind::TcpRoute } else { Kind::UdpRoute };
        let target = &world.route(key, "ns/r").unwrap().rules[0].backends[0].target;
        assert_eq!(matches!(target, BackendTarget::Service { .. }), expected.starts_with("True"), "{to}: {target:?}");
    }
    let mut odd = stream(tcp, "ns/r", "gw/g", &[], "web:80");
    if let Spec::TcpRoute(route) = &mut odd.spec {
        route.rules[0].backends[0].kind = "Pod".into();
    }
    assert_eq!(world(listeners(), [odd]).condition(tcp, "ns/r", "gw/g", "ResolvedRefs"), "False InvalidKind");
}

#[test]
fn the_oldest_route_of_a_listener_serves_and_the_others_are_told() {
    let tcp = ObjectKind::TcpRoute;
    let routes = [
        born(stream(tcp, "ns/young", "gw/g", &[], "web:80"), 9),
        born(stream(tcp, "ns/old", "gw/g", &[], "web:80"), 3),
        born(stream(ObjectKind::UdpRoute, "ns/young", "gw/g", &[], "dns:53"), 9),
        born(stream(ObjectKind::UdpRoute, "ns/old", "gw/g", &[], "dns:53"), 3),
    ];
    let world = world(vec![listener("tcp TCP 91"), listener("udp UDP 91")], routes);
    for name in ["ns/young", "ns/old"] {
        assert_eq!(world.condition(tcp, name, "gw/g", "Accepted"), "True Accepted", "{name}");
        assert_eq!(world.attachments(Kind::TcpRoute, name), ["tcp: *"]);
    }
    let expected = ["MG0306 TCPRoute ns/young spec.parentRefs", "MG0306 UDPRoute ns/young spec.parentRefs"];
    assert_eq!(world.findings(), expected);
    let table = table(&world);
    assert_eq!(met(&table, 91, None), "tcp: TCPRoute ns/old");
    let gateway = Key::new(Kind::Gateway, "gw", "g");
    let datagram = table.datagram(&gateway, 91).unwrap();
    assert_eq!(datagram.route.unwrap().route.to_string(), "UDPRoute ns/old");
    assert!(table.datagram(&gateway, 92).is_none());
    assert!(table.service(&Key::new(Kind::Service, "ns", "dns"), 54).is_none());
    assert!(table.udp_service(&Key::new(Kind::Service, "ns", "dns"), 54).is_some());
}

#[test]
fn a_server_name_meets_the_most_specific_listener_and_there_the_most_specific_route() {
    let listeners = vec![
        tls("https HTTPS 443 shop.x.com", &["c"]),
        passthrough("exact TLS 443 a.x.com"),
        tls("wild TLS 443 *.x.com", &["c"]),
        passthrough("rest TLS 443"),
    ];
    let kind = ObjectKind::TlsRoute;
    let routes = [
        stream(kind, "ns/exact", "gw/g/exact", &["*.x.com"], "web:80"),
        born(stream(kind, "ns/wide", "gw/g/wild", &["*.x.com"], "web:80"), 1),
        born(stream(kind, "ns/narrow", "gw/g/wild", &["*.y.x.com"], "web:80"), 2),
        stream(kind, "ns/rest", "gw/g/rest", &["db.org"], "web:80"),
    ];
    let table = table(&world(listeners, routes));
    for (name, expected) in [
        ("a.x.com", "exact: TLSRoute ns/exact"),
        ("A.x.com.", "exact: TLSRoute ns/exact"),
        ("b.x.com", "wild: TLSRoute ns/wide"),
        ("b.y.x.com", "wild: TLSRoute ns/narrow"),
        ("shop.x.com", "https: -"),
        ("db.org", "rest: TLSRoute ns/rest"),
        ("no.org", "rest: -"),
        ("", "rest: -"),
    ] {
        assert_eq!(met(&table, 443, Some(name)), expected, "{name}");
    }
    assert_eq!(met(&table, 444, Some("a.x.com")), "nothing");
}

#[test]
fn among_routes_of_one_host_the_more_specific_hostname_wins_over_age() {
    let kind = ObjectKind::TlsRoute;
    let routes = [
        born(stream(kind, "ns/wild", "gw/g", &["*.x.com"], "web:80"), 1),
        born(stream(kind, "ns/exact", "gw/g", &["a.x.com"], "web:80"), 9),
    ];
    let table = table(&world(vec![passthrough("tls TLS 443 a.x.com")], routes));
    assert_eq!(met(&table, 443, Some("a.x.com")), "tls: TLSRoute ns/exact");
}

#[test]
fn a_route_that_changes_is_compiled_alone() {
    let listeners = vec![listener("tcp TCP 91")];
    let mut world = world(listeners, [stream(ObjectKind::TcpRoute, "ns/r", "gw/g", &[], "web:80")]);
    let before = world.compiler.effort();
    world.apply(vec![put(stream(ObjectKind::TcpRoute, "ns/r", "gw/g", &[], "dns:53"))]);
    assert!(world.compiler.effort() - before < 8, "{}", world.compiler.effort() - before);
    let key = Key::new(Kind::TcpRoute, "ns", "r");
    assert_eq!(world.last.resources.iter().map(|(key, _)| key).collect::<Vec<_>>(), [&key]);
    world.apply(vec![gone(&stream(ObjectKind::TcpRoute, "ns/r", "gw/g", &[], "dns:53"))]);
    assert_eq!(world.last.resources, [(key, None)]);
}
