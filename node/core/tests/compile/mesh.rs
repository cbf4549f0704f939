//! Services as parents of routes.

use std::net::IpAddr;

use meshgate_core::compile::{Allocations, Compiler, MESH_CONTROLLER, Settings};
use meshgate_core::intent::*;
use meshgate_core::snapshot::{
    AuthorizationRules, Frontend, GatewayAddress, Key, Kind, Labels, Resource, SourceMatch, TrafficRule, Workload,
    feature,
};

use crate::fixtures::*;

const H: ObjectKind = ObjectKind::HttpRoute;
const G: ObjectKind = ObjectKind::GrpcRoute;

/// `namespace/name[/section][:port]` of a Service.
pub fn to_service(text: &str) -> ParentRef {
    ParentRef { group: String::new(), kind: "Service".into(), ..parent(text) }
}

fn http(name: &str, service: &str, backend: &str) -> Object {
    with_route(route(name, "-/-", &["ignored.test"], vec![rule("/", &[backend])]), |route| {
        route.parents = vec![to_service(service)];
    })
}

fn of_kind(kind: ObjectKind, object: Object) -> Object {
    let Spec::HttpRoute(route) = object.spec else { unreachable!("it is one") };
    let spec = if kind == G { Spec::GrpcRoute(route) } else { Spec::TcpRoute(route) };
    Object { meta: Meta { object: ObjectRef { kind, ..object.meta.object }, ..object.meta }, spec }
}

fn grpc(name: &str, service: &str, backend: &str) -> Object {
    of_kind(G, http(name, service, backend))
}

/// `[name=]port[/appProtocol]`.
fn served(name: &str, ports: &[&str]) -> Object {
    let numbers: Vec<&str> = ports.iter().map(|port| port.split('/').next().expect("a port")).collect();
    let mut object = service(name, &numbers);
    if let Spec::Service(service) = &mut object.spec {
        service.cluster_ips = vec![IpAddr::from([10, 96, 0, 1])];
        for (port, text) in service.ports.iter_mut().zip(ports) {
            port.app_protocol = text.split_once('/').map(|(_, app)| app.to_owned());
        }
    }
    object
}

/// The ports of the suite's Services.
const ECHO: [&str; 5] = ["http=80/http", "http-alt=8080/http", "https=443", "tcp=9090", "grpc=7070/kubernetes.io/h2c"];

fn pod(name: &str, last: u8) -> Object {
    let (node, service_account) = ("n1".to_owned(), "default".to_owned());
    let pod = Pod { addresses: vec![IpAddr::from([10, 0, 0, last])], node, service_account, ..Pod::default() };
    let mut pod = object(ObjectKind::Pod, name, Spec::Pod(pod));
    pod.meta.labels.insert("app".to_owned(), pod.meta.object.name.to_string());
    pod
}

/// The ports of a Service that have routes of a namespace.
fn ports(world: &World, service: &str, routes: &str) -> Vec<u16> {
    let (namespace, service) = service.split_once('/').expect("namespace/name");
    match world.compiler.resources().get(&Frontend { namespace, service, routes }.key()) {
        Some(Resource::Gateway(gateway)) => {
            assert_eq!(gateway.address, GatewayAddress::Captured);
            gateway.listeners.iter().map(|listener| listener.port).collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn a_route_takes_the_ports_that_it_names_or_that_speak_http() {
    let cases = [
        ("shop/echo", &ECHO[..], H, "True Accepted", &[80, 7070, 8080][..]),
        ("shop/echo", &ECHO, G, "True Accepted", &[7070]),
        ("shop/echo:9090", &ECHO, H, "True Accepted", &[9090]),
        ("shop/echo/http-alt", &ECHO, H, "True Accepted", &[8080]),
        ("shop/echo/http:80", &ECHO, H, "True Accepted", &[80]),
        ("shop/echo/http:8080", &ECHO, H, "False NoMatchingParent", &[]),
        ("shop/echo:81", &ECHO, H, "False NoMatchingParent", &[]),
        ("shop/echo", &["80"], H, "True Accepted", &[80]),
        ("shop/echo", &["80"], G, "True Accepted", &[80]),
        ("shop/echo", &["a=80", "b=81"], H, "False NoMatchingParent", &[]),
        ("shop/echo", &["3306/mysql"], H, "False NoMatchingParent", &[]),
        ("shop/echo:443", &["443/https"], H, "False NoMatchingParent", &[]),
        ("shop/gone", &["80"], H, "False NoMatchingParent", &[]),
    ];
    for (to, declared, kind, accepted, expected) in cases {
        let route = http("shop/r", to, "echo:80");
        let route = if kind == G { of_kind(G, route) } else { route };
        let world = World::of([served("shop/echo", declared), route]);
        let scope = format!("Service {to}");
        let case = format!("{to} of {declared:?}: {:?}", world.findings());
        assert_eq!(world.condition(kind, "shop/r", &scope, "Accepted"), accepted, "{case}");
        assert!(!world.condition(kind, "shop/r", &scope, "ResolvedRefs").is_empty(), "{case}");
        assert_eq!(ports(&world, "shop/echo", "shop"), expected, "{case}");
        let found = world.findings().iter().any(|finding| finding.contains("spec.parentRefs[0]"));
        assert_eq!(found, accepted.starts_with("False"), "{case}");
    }
}

#[test]
fn what_no_connection_can_be_told_to_be_for_is_refused() {
    let change = |change: fn(&mut Service)| {
        let mut object = served("shop/echo", &ECHO);
        if let Spec::Service(service) = &mut object.spec {
            change(service);
        }
        World::of([object, http("shop/r", "shop/echo:80", "echo:80")])
    };
    let headless = change(|service| service.headless = true);
    let external = change(|service| service.external_name = Some("example.com".into()));
    for world in [headless, external] {
        assert_eq!(world.condition(H, "shop/r", "Service shop/echo:80", "Accepted"), "False UnsupportedValue");
        assert!(world.findings().contains(&"MG0320 HTTPRoute shop/r spec.parentRefs[0].name".to_owned()));
        assert_eq!(ports(&world, "shop/echo", "shop"), [0_u16; 0]);
    }
    let tcp = of_kind(ObjectKind::TcpRoute, http("shop/r", "shop/echo:9090", "echo:9090"));
    let world = World::of([served("shop/echo", &ECHO), tcp]);
    assert_eq!(world.findings(), ["MG0320 TCPRoute shop/r spec.parentRefs[0].kind"]);
}

#[test]
fn a_route_of_a_service_is_told_that_no_permission_allows_an_external_name() {
    let mut outside = served("shop/outside", &ECHO);
    if let Spec::Service(service) = &mut outside.spec {
        service.external_name = Some("example.com".into());
    }
    let world = World::of([served("shop/echo", &ECHO), outside, http("shop/r", "shop/echo:80", "outside:80")]);
    let found = world.findings.values().flatten().find(|finding| finding.code == "MG0110").expect("a finding");
    assert!(found.message.contains("a route with a Service as parent cannot use"), "{found:?}");
}

#[test]
fn routes_of_another_namespace_are_for_its_own_clients_and_need_no_grant() {
    let mixed = with_route(http("web/mixed", "shop/echo:8080", "shop/echo:80"), |route| {
        route.parents.push(parent("shop/gone"));
    });
    let world = World::of([
        served("shop/echo", &ECHO),
        http("shop/own", "shop/echo:80", "echo:80"),
        http("web/theirs", "shop/echo", "shop/echo:80"),
        mixed,
    ]);
    assert_eq!(ports(&world, "shop/echo", "shop"), [80]);
    assert_eq!(ports(&world, "shop/echo", "web"), [80, 7070, 8080]);
    assert_eq!(world.condition(H, "web/theirs", "Service shop/echo", "ResolvedRefs"), "True ResolvedRefs");
    // What is for a Gateway too exposes the Service to whoever reaches that.
    let resolved = world.condition(H, "web/mixed", "Service shop/echo:8080", "ResolvedRefs");
    assert_eq!(resolved, "False RefNotPermitted");
    assert_eq!(world.attachments(Kind::HttpRoute, "shop/own"), ["80: *"], "hostnames mean nothing");
}

#[test]
fn grpc_routes_have_a_port_before_http_routes() {
    let (web, calls) =
        (born(http("shop/web", "shop/echo", "echo:80"), 1), born(grpc("shop/calls", "shop/echo", "echo:7070"), 2));
    let only = http("shop/only", "shop/echo:7070", "echo:7070");
    let mut world = World::of([served("shop/echo", &ECHO), web, only]);
    assert_eq!(world.attachments(Kind::HttpRoute, "shop/web"), ["80: *", "8080: *", "7070: *"]);
    assert_eq!(world.condition(H, "shop/only", "Service shop/echo:7070", "Accepted"), "True Accepted");
    world.apply(vec![put(calls.clone())]);
    assert_eq!(world.attachments(Kind::HttpRoute, "shop/web"), ["80: *", "8080: *"]);
    assert_eq!(world.attachments(Kind::GrpcRoute, "shop/calls"), ["7070: *"]);
    assert_eq!(world.condition(H, "shop/only", "Service shop/echo:7070", "Accepted"), "False Conflicted");
    assert_eq!(ports(&world, "shop/echo", "shop"), [80, 7070, 8080]);
    // Consumers' routes are others.
    world.apply(vec![put(http("web/r", "shop/echo:7070", "shop/echo:7070"))]);
    assert_eq!(world.condition(H, "web/r", "Service shop/echo:7070", "Accepted"), "True Accepted");
    world.apply(vec![gone(&calls)]);
    assert_eq!(world.condition(H, "shop/only", "Service shop/echo:7070", "Accepted"), "True Accepted");
}

#[test]
fn without_capture_a_service_is_somebody_elses_parent() {
    let route = http("shop/r", "shop/echo", "echo:80");
    let changes = [served("shop/echo", &ECHO), pod("shop/a", 1), route].map(put).into();
    let settings = Settings { mesh: false, ..settings() };
    let world = World::set(settings, Allocations::new(), changes);
    assert!(world.statuses.is_empty() && world.findings.is_empty());
    assert_eq!(world.compiler.resources().len(), 1, "the Service");
}

#[test]
fn pods_matter_from_the_first_route_to_the_last() {
    let host = with_pod(pod("shop/host", 2), |pod| pod.host_network = true);
    let ended = with_pod(pod("shop/ended", 3), |pod| pod.ended = true);
    let pending = with_pod(pod("shop/pending", 4), |pod| pod.addresses.clear());
    let mut world = World::of([served("shop/echo", &ECHO), pod("shop/a", 1), host, ended, pending]);
    let pods = |world: &World| -> Vec<String> {
        let keys = world.keys().filter(|key| key.kind == Kind::Workload);
        keys.map(ToString::to_string).collect()
    };
    assert_eq!(pods(&world), [""; 0]);
    let route = http("shop/r", "shop/echo", "echo:80");
    world.apply(vec![put(route.clone()), put(pod("web/b", 5))]);
    assert_eq!(pods(&world), ["Pod shop/a", "Pod shop/host", "Pod web/b"]);
    let Some(Resource::Workload(host)) = world.get(Kind::Workload, "shop/host") else { panic!("it is a pod") };
    assert!(host.addresses.is_empty(), "its node's address is not its own");
    let workload = Workload {
        addresses: vec![IpAddr::from([10, 0, 0, 1])],
        node: "n1".into(),
        service_account: "default".into(),
        created: None,
        labels: Labels::from_iter([("app", "a")]),
        ..Workload::default()
    };
    assert_eq!(world.get(Kind::Workload, "shop/a"), Some(&Resource::Workload(workload)));
    let before = world.compiler.effort();
    world.apply(vec![gone(&pod("web/b", 5))]);
    assert_eq!((pods(&world).len(), world.compiler.effort() - before), (2, 1), "a pod concerns nobody else");
    world.apply(vec![gone(&route), put(pod("web/late", 6))]);
    assert_eq!((pods(&world), ports(&world, "shop/echo", "shop")), (vec![], vec![]));
    assert!(world.last.resources.iter().all(|(key, _)| &*key.name != "late"), "it never mattered");
}

fn with_pod(mut object: Object, change: impl FnOnce(&mut Pod)) -> Object {
    if let Spec::Pod(pod) = &mut object.spec {
        change(pod);
    }
    object
}

#[test]
fn a_mesh_of_ours_says_what_it_supports() {
    let mesh = |name: &str, controller: &str, parameters: Option<ObjectReference>| {
        let spec = GatewayClass { controller_name: controller.to_owned(), parameters };
        object(ObjectKind::Mesh, name, Spec::Mesh(spec))
    };
    let reference =
        ObjectReference { group: String::new(), kind: "ConfigMap".into(), namespace: None, name: "a".into() };
    let world = World::of([
        mesh("ours", MESH_CONTROLLER, None),
        mesh("set", MESH_CONTROLLER, Some(reference)),
        mesh("theirs", "example.com/mesh", None),
    ]);
    let accepted = ["/ours", "/set", "/theirs"].map(|name| world.condition(ObjectKind::Mesh, name, "", "Accepted"));
    assert_eq!(accepted, ["True Accepted", "False InvalidParameters", ""]);
    let status = &world.statuses[&ObjectRef::new(ObjectKind::Mesh, "", "ours")];
    assert!(status.features.contains(&"MeshConsumerRoute"), "{:?}", status.features);
}

#[test]
fn policies_ship_while_they_can_say_anything() {
    let route = http("shop/r", "shop/echo", "echo:80");
    let network = object(ObjectKind::NetworkPolicy, "shop/deny", Spec::NetworkPolicy(Default::default()));
    let mut world = World::of([served("shop/echo", &ECHO), pod("shop/a", 1), namespace("shop", &[]), network.clone()]);
    let shipped = |world: &World| -> Vec<String> {
        let keys = world.keys().filter(|key| key.kind != Kind::Service && key.kind != Kind::HttpRoute);
        keys.map(ToString::to_string).collect()
    };
    assert_eq!(shipped(&world), [""; 0], "nothing is captured that a NetworkPolicy could be asked about");
    let policy = authorization("shop/all", &[], None);
    world.apply(vec![put(policy.clone())]);
    assert_eq!(shipped(&world), ["AuthorizationPolicy shop/all", "Pod shop/a"]);
    assert_eq!(world.findings(), ["MG0354 AuthorizationPolicy shop/all spec.targetRefs"]);
    world.apply(vec![put(route.clone())]);
    let all = ["Namespace /shop", "NetworkPolicy shop/deny", "AuthorizationPolicy shop/all", "Pod shop/a"];
    assert_eq!(shipped(&world)[1..], all);
    assert_eq!(world.findings(), [""; 0]);
    assert_eq!(world.condition(ObjectKind::AuthorizationPolicy, "shop/all", "", "Accepted"), "True Accepted");
    let said = &world.statuses[&policy.meta.object].conditions[0].message;
    assert!(said.contains("through Gateways and to Services with routes"), "{said}");
    let before = world.compiler.effort();
    world.apply(vec![gone(&network), put(authorization("shop/all", &[], Some("spec.x: is wrong".into())))]);
    assert!(world.compiler.effort() - before < 5, "policies concern nobody else");
    assert_eq!(world.condition(ObjectKind::AuthorizationPolicy, "shop/all", "", "Accepted"), "False Invalid");
    world.apply(vec![gone(&policy), gone(&route)]);
    assert_eq!(shipped(&world), [""; 0]);
    assert!(!world.statuses.contains_key(&policy.meta.object));
}

#[test]
fn an_authorization_policy_reports_a_gateway_that_does_not_exist() {
    let target = gateway("shop/web", vec![listener("l HTTP 80")]);
    let mut world = World::of([gateway_class("meshgate"), authorization("shop/p", &["web"], None)]);
    let missing = ["MG0355 AuthorizationPolicy shop/p spec.targetRefs"];
    assert_eq!(world.findings(), missing);
    assert_eq!(world.condition(ObjectKind::AuthorizationPolicy, "shop/p", "", "Accepted"), "False TargetNotFound");
    world.apply(vec![put(target.clone())]);
    assert_eq!(world.findings(), [""; 0]);
    world.apply(vec![gone(&target)]);
    assert_eq!(world.findings(), missing);
}

#[test]
fn a_deny_reports_a_source_gateway_that_does_not_exist() {
    let source = |is_gateway: bool, namespace: &str| {
        SourceMatch::new(is_gateway, Some(namespace.to_owned()), Some("web".to_owned()))
    };
    let mut denied = TrafficRule::default();
    denied.sources = Some(vec![source(false, "edge"), source(true, ""), source(true, "edge")]);
    let mut deny = authorization("shop/p", &[], None);
    let mut extensions = deny.meta.extensions();
    extensions.needs.insert(feature::AUTHORIZATION_RULES);
    extensions.authorization = Some(AuthorizationRules::new(true, vec![denied]));
    deny.meta.set_extensions(&extensions);
    let mut world = World::of([gateway_class("meshgate"), pod("shop/a", 1), deny]);
    let unseen = "MG0354 AuthorizationPolicy shop/p spec.targetRefs";
    let missing = "MG0379 AuthorizationPolicy shop/p spec.rules[0].sources[2].gateway";
    assert_eq!(world.findings(), [unseen, missing]);
    let web = gateway("edge/web", vec![listener("l HTTP 80")]);
    world.apply(vec![put(web.clone())]);
    assert_eq!(world.findings(), [unseen]);
    world.apply(vec![gone(&web)]);
    assert_eq!(world.findings(), [unseen, missing]);
}

#[test]
fn a_reader_without_extensions_gets_no_allow_beside_a_deny() {
    let allow = |name| {
        let mut object = authorization(name, &[], None);
        let Spec::AuthorizationPolicy(declared) = &mut object.spec else { unreachable!() };
        declared.policy.rules.push(Default::default());
        put(object)
    };
    let mut deny = authorization("shop/deny", &[], None);
    let mut extensions = deny.meta.extensions();
    extensions.needs.insert(feature::AUTHORIZATION_RULES);
    extensions.authorization = Some(AuthorizationRules::new(true, vec![Default::default()]));
    deny.meta.set_extensions(&extensions);
    let mut compiler = Compiler::new(Default::default(), Default::default());
    let mut open_after = |changes| {
        compiler.apply(changes);
        ["shop", "other"].map(|namespace| {
            let resource = compiler.resources().get(&Key::new(Kind::AuthorizationPolicy, namespace, "allow"));
            matches!(resource, Some(Resource::AuthorizationPolicy(policy)) if !policy.rules.is_empty())
        })
    };
    assert_eq!(open_after(vec![allow("shop/allow"), allow("other/allow")]), [true, true]);
    assert_eq!(open_after(vec![put(deny.clone())]), [false, true]);
    assert_eq!(open_after(vec![gone(&deny)]), [true, true]);
}
