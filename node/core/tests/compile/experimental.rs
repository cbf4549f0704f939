//! XBackends, XBackendTrafficPolicies and XTelemetryPolicies.

use meshgate_core::intent::*;
use meshgate_core::snapshot::{self, Authorities, BackendTarget, Key, Kind, Resource, feature};

use crate::fixtures::*;
use crate::policy_fixtures::*;

const BACKEND: ObjectKind = ObjectKind::XBackend;

/// The route `shop/cart` to one backend, on a class that does not allow outside hosts, and `more`.
fn shop(to: BackendRef, more: impl IntoIterator<Item = Object>) -> World {
    let base = [
        with_parameters(gateway_class("meshgate"), "system/class"),
        parameters("system/class", None, None),
        gateway("shop/g", vec![listener("l HTTP 80")]),
        service("shop/web", &["80"]),
        route("shop/cart", "shop/g", &[], vec![HttpRule { backends: vec![to], ..rule("/", &[]) }]),
    ];
    World::of(base.into_iter().chain(more))
}

fn target(world: &World) -> &BackendTarget {
    &world.http_route("shop/cart").rules[0].backends[0].target
}

fn invalid(reason: &str) -> BackendTarget {
    BackendTarget::Invalid { reason: reason.into() }
}

fn published_service<'a>(world: &'a World, name: &str) -> &'a snapshot::Service {
    match world.get(Kind::Service, name) {
        Some(Resource::Service(service)) => service,
        other => panic!("{name} is {other:?}"),
    }
}

#[test]
fn an_external_hostname_needs_the_permission_of_the_class() {
    let mut world = shop(to_xbackend("api"), [xbackend("shop/api", Some("api.example"), |_| {})]);
    assert_eq!(*target(&world), invalid("RefNotPermitted"));
    assert_eq!(world.findings(), ["MG0392 HTTPRoute shop/cart spec.rules[0].backendRefs[0].name"]);
    assert_eq!(world.ancestors(BACKEND, "shop/api"), ["Gateway shop/g: NotAllowed, ResolvedRefs"]);

    world.apply(vec![put(parameters("system/class", None, Some(&[])))]);
    assert!(matches!(target(&world), BackendTarget::External(host) if host.to_string() == "api.example:8443"));
    assert_eq!(world.ancestors(BACKEND, "shop/api"), ["Gateway shop/g: Accepted, ResolvedRefs"]);
}

#[test]
fn an_endpoint_selector_follows_the_pods_of_its_namespace() {
    let backend = xbackend("shop/api", None, |_| {});
    assert!(backend.concerns_pods(false));
    let pods = [
        labeled_pod("shop/one", "api", 1, true),
        labeled_pod("shop/two", "api", 2, false),
        labeled_pod("shop/web", "web", 3, true),
        labeled_pod("other/one", "api", 4, true),
    ];
    let mut world = shop(to_xbackend("api"), pods.into_iter().chain([backend.clone()]));
    let service = Key::new(Kind::Service, "shop", "api.xbackend");
    assert_eq!(*target(&world), BackendTarget::Service { service, port: 8443 });
    let endpoints = |world: &World| match world.get(Kind::Endpoints, "shop/api.xbackend/pods") {
        Some(Resource::Endpoints(slice)) => {
            slice.endpoints.iter().map(|it| format!("{} {}", it.address, it.ready)).collect()
        }
        _ => Vec::new(),
    };
    assert_eq!(endpoints(&world), ["10.0.0.1 true", "10.0.0.2 false"]);

    world.apply(vec![put(labeled_pod("shop/one", "web", 1, true)), put(labeled_pod("shop/two", "api", 2, true))]);
    assert_eq!((endpoints(&world), world.last.resources.len()), (vec!["10.0.0.2 true".to_owned()], 1));
    world.apply(vec![gone(&backend)]);
    assert_eq!(*target(&world), invalid("BackendNotFound"));
    assert!(world.keys().all(|key| !key.name.contains("xbackend")));
}

#[test]
fn an_xbackend_needs_a_grant_and_the_right_port() {
    let mut world = shop(to_xbackend("other/api"), [xbackend("other/api", None, |_| {})]);
    assert_eq!(*target(&world), invalid("RefNotPermitted"));
    assert_eq!(world.ancestors(BACKEND, "other/api"), [""; 0]);
    world.apply(vec![put(kind_grant("other/g", "HTTPRoute shop", "XBackend"))]);
    assert_eq!((world.findings().len(), world.ancestors(BACKEND, "other/api").len()), (0, 1));

    let to = BackendRef { port: Some(PortRef::Number(80)), ..to_xbackend("api") };
    let world = shop(to, [xbackend("shop/api", None, |_| {})]);
    assert_eq!(world.findings(), ["MG0107 HTTPRoute shop/cart spec.rules[0].backendRefs[0].port"]);
}

#[test]
fn an_xbackend_without_its_certificates_is_not_used() {
    let backend = xbackend("shop/api", None, |backend| {
        (backend.tls, backend.client_certificate) = (Some(validation()), Some(secret_reference("client")));
    });
    let needed = [bundle("shop/ca"), secret("shop/client")];
    let mut world = shop(to_xbackend("api"), needed.iter().cloned().chain([backend]));
    for missing in needed {
        let tls = published_service(&world, "shop/api.xbackend").ports[0].tls.clone().expect("TLS");
        let (Authorities::Bundles(bundles), Some(client)) = (tls.authorities, tls.client_certificate) else { panic!() };
        assert!(bundles.iter().chain([&client]).all(|key| world.compiler.resources().contains_key(key)));
        world.apply(vec![gone(&missing)]);
        assert_eq!(*target(&world), invalid("BackendNotUsable"));
        assert_eq!(world.condition(BACKEND, "shop/api", "Gateway shop/g", "Accepted"), "False Invalid");
        world.apply(vec![put(missing)]);
    }
}

#[test]
fn the_oldest_traffic_policy_sets_the_retry_budget_and_the_session() {
    let old = born(traffic_policy("shop/old", &["Service web"], 10, Some("")), 1);
    let new = born(traffic_policy("shop/new", &["Service web", "Service gone"], 30, None), 2);
    let of_ingress = [ingress_class("meshgate", true), ingress("shop/i", None, &["i.com / web:80"])];
    let mut world = shop(backend("web:80"), [old.clone(), new].into_iter().chain(of_ingress));
    let percent = |world: &World| published_service(world, "shop/web").retry.map(|retry| retry.percent);
    assert_eq!(percent(&world), Some(10));
    let session = world.http_route("shop/cart").rules[0].session.clone().expect("a session");
    for route in [world.http_route("shop/cart"), world.route(Kind::Ingress, "shop/i").expect("served")] {
        assert_eq!(
            (route.rules[0].session.as_ref(), &route.needs[..]),
            (Some(&session), &[feature::SESSION_PERSISTENCE][..])
        );
    }
    assert!(session.name.starts_with("session-"));
    let expected = ["Service shop/web: Conflicted, ResolvedRefs", "Service shop/gone: TargetNotFound, ResolvedRefs"];
    assert_eq!(world.ancestors(ObjectKind::BackendTrafficPolicy, "shop/new"), expected);

    world.apply(vec![gone(&old)]);
    assert_eq!((percent(&world), &world.http_route("shop/cart").rules[0].session), (Some(30), &None));
}

#[test]
fn the_session_of_a_rule_overrides_that_of_an_xbackend_which_overrides_a_policy() {
    let policy = traffic_policy("shop/p", &["XBackend api"], 10, Some("policy"));
    let mut world = shop(to_xbackend("api"), [policy, xbackend("shop/api", None, |_| {})]);
    let name = |world: &World| world.http_route("shop/cart").rules[0].session.clone().expect("a session").name;
    assert_eq!(name(&world), "policy");
    assert!(published_service(&world, "shop/api.xbackend").retry.is_some());
    world.apply(vec![put(xbackend("shop/api", None, |backend| backend.session = Some(session("backend"))))]);
    assert_eq!(name(&world), "backend");
    let own = HttpRule { backends: vec![to_xbackend("api")], session: Some(session("rule")), ..rule("/", &[]) };
    world.apply(vec![put(route("shop/cart", "shop/g", &[], vec![own]))]);
    assert_eq!(name(&world), "rule");
}

#[test]
fn the_oldest_telemetry_policy_applies_and_its_collector_needs_a_grant() {
    let mut world = shop(
        backend("web:80"),
        [
            service("otel/collector", &["4317"]),
            born(telemetry_policy("shop/old", &["Gateway g"], Some(backend("otel/collector:4317"))), 1),
            born(telemetry_policy("shop/new", &["Gateway g"], None), 2),
        ],
    );
    let tracing = |world: &World| world.gateway("shop/g").parameters.tracing.clone().expect("tracing");
    let ancestors = |world: &World, name: &str| world.ancestors(ObjectKind::TelemetryPolicy, name);
    assert_eq!(tracing(&world).service_name.as_deref(), Some("shop/old"));
    assert_eq!(tracing(&world).collector, Some(invalid("RefNotPermitted")));
    assert_eq!(ancestors(&world, "shop/old"), ["Gateway shop/g: Accepted, RefNotPermitted"]);
    assert_eq!(ancestors(&world, "shop/new"), ["Gateway shop/g: Conflicted, ResolvedRefs"]);

    world.apply(vec![put(kind_grant("otel/g", "XTelemetryPolicy shop", "Service"))]);
    assert!(matches!(tracing(&world).collector, Some(BackendTarget::Service { port: 4317, .. })));
}
