//! Resolution of `parametersRef`.

use std::time::Duration;

use meshgate_core::compile::{AddressMode, Settings, TARGET_PORTS};
use meshgate_core::intent::*;
use meshgate_core::route_regex::{RegexCache, RegexContext};
use meshgate_core::snapshot::{Kind, Parameters, StringMatch, ValueMatch};

use crate::fixtures::*;

const G: ObjectKind = ObjectKind::Gateway;
const CLASS: ObjectKind = ObjectKind::GatewayClass;

fn parameters(name: &str, service: ServiceParameters, parameters: Parameters) -> Object {
    let spec = Spec::GatewayParameters(GatewayParameters { service, parameters, ..Default::default() });
    object(ObjectKind::GatewayParameters, name, spec)
}

fn reference(namespace: Option<&str>, name: &str) -> Option<ObjectReference> {
    let (group, kind) = ("meshgate.dev".into(), "GatewayParameters".into());
    Some(ObjectReference { group, kind, namespace: namespace.map(Into::into), name: name.into() })
}

fn with(mut object: Object, reference: Option<ObjectReference>) -> Object {
    match &mut object.spec {
        Spec::Gateway(gateway) => gateway.parameters = reference,
        Spec::GatewayClass(class) => class.parameters = reference,
        Spec::IngressClass(class) => class.parameters = reference,
        _ => {}
    }
    object
}

#[test]
fn a_gateway_s_parameters_stand_over_those_of_its_class() {
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    let of_class = parameters(
        "infra/all",
        ServiceParameters { service_type: Some(ServiceType::ClusterIP), any_node: Some(true), ..Default::default() },
        Parameters { idle_timeout: seconds(60), header_timeout: seconds(5), ..Default::default() },
    );
    let own = parameters(
        "ns/own",
        ServiceParameters { service_type: Some(ServiceType::LoadBalancer), ..Default::default() },
        Parameters { idle_timeout: seconds(600), access_log: Some(false), ..Default::default() },
    );
    let mut world = World::of([
        with(gateway_class("meshgate"), reference(Some("infra"), "all")),
        with(gateway("ns/own", vec![listener("l HTTP 80")]), reference(None, "own")),
        gateway("ns/plain", vec![listener("l HTTP 80")]),
        of_class,
        own.clone(),
    ]);
    assert_eq!(world.findings(), [""; 0]);
    let merged = Parameters {
        header_timeout: seconds(5),
        idle_timeout: seconds(600),
        access_log: Some(false),
        ..Default::default()
    };
    assert_eq!(world.gateway("ns/own").parameters, merged);
    assert_eq!(world.gateway("ns/plain").parameters.idle_timeout, seconds(60));
    let service = |world: &World, name: &str| {
        let status = world.statuses.get(&ObjectRef::new(G, "ns", name)).and_then(|status| status.asks.clone());
        status.expect("it is ours").service
    };
    let wanted =
        ServiceParameters { service_type: Some(ServiceType::LoadBalancer), any_node: Some(true), ..Default::default() };
    assert_eq!(service(&world, "own"), wanted);
    assert_eq!(service(&world, "plain").service_type, Some(ServiceType::ClusterIP));
    assert!(world.statuses.values().all(|status| status.asks.as_ref().is_none_or(|asks| !asks.unsettled)));
    // An edit is followed; what is gone is missing.
    world.apply(vec![put(parameters("ns/own", Default::default(), Default::default()))]);
    assert_eq!(world.gateway("ns/own").parameters.idle_timeout, seconds(60));
    world.apply(vec![gone(&own)]);
    assert_eq!(world.condition(G, "ns/own", "", "Accepted"), "False InvalidParameters");
    assert_eq!(world.findings(), ["MG0211 Gateway ns/own spec.infrastructure.parametersRef"]);
}

#[test]
fn a_class_whose_parameters_are_missing_serves_its_gateways_without() {
    for missing in [reference(Some("infra"), "none"), reference(None, "all")] {
        let world = World::of([
            with(gateway_class("meshgate"), missing),
            parameters("infra/all", Default::default(), Default::default()),
            gateway("ns/plain", vec![listener("l HTTP 80")]),
        ]);
        assert_eq!(world.condition(CLASS, "/meshgate", "", "Accepted"), "False InvalidParameters");
        assert_eq!(world.findings(), ["MG0211 GatewayClass meshgate spec.parametersRef"]);
        assert_eq!(world.gateway("ns/plain").parameters, Parameters::default());
        let asks = world.statuses[&ObjectRef::new(G, "ns", "plain")].asks.clone();
        assert!(asks.is_some_and(|asks| asks.unsettled), "its Service stays as it is");
    }
}

#[test]
fn an_ingress_class_has_parameters_too() {
    let cluster = ServiceParameters { service_type: Some(ServiceType::ClusterIP), ..Default::default() };
    let behind = Parameters { trusted_proxies: Some(["10.0.0.0/8".parse().unwrap()].into()), ..Default::default() };
    let behind_a_proxy = parameters("infra/proxied", cluster.clone(), behind.clone());
    let mut world = World::of([
        with(ingress_class("nginx", true), reference(Some("infra"), "proxied")),
        service("ns/web", &["80"]),
        ingress("ns/web", None, &["shop.example / web:80"]),
        behind_a_proxy.clone(),
    ]);
    assert_eq!(world.findings(), [""; 0]);
    assert_eq!(world.gateway("/nginx").parameters, behind);
    let class = ObjectRef::new(ObjectKind::IngressClass, "", "nginx");
    assert_eq!(world.statuses[&class].asks.clone().expect("a Service is made for it").service, cluster);
    world.apply(vec![gone(&behind_a_proxy)]);
    assert_eq!(world.findings(), ["MG0211 IngressClass nginx spec.parameters"]);
    assert_eq!(world.gateway("/nginx").parameters, Parameters::default());
}

#[test]
fn labels_are_merged_with_the_class_s_but_a_name_and_an_address_are_not_inherited() {
    let labels = |pairs: &[(&str, &str)]| pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    let of_class = ServiceParameters {
        name: Some("shared".into()),
        load_balancer_ip: Some([192, 0, 2, 1].into()),
        labels: labels(&[("a", "class"), ("b", "class")]),
        ..Default::default()
    };
    let world = World::of([
        with(gateway_class("meshgate"), reference(Some("infra"), "all")),
        with(gateway("ns/own", vec![listener("l HTTP 80")]), reference(None, "own")),
        parameters("infra/all", of_class, Default::default()),
        parameters(
            "ns/own",
            ServiceParameters { labels: labels(&[("b", "own")]), ..Default::default() },
            Default::default(),
        ),
    ]);
    let asks = world.statuses[&ObjectRef::new(G, "ns", "own")].asks.clone().expect("it is ours");
    assert_eq!(
        asks.service,
        ServiceParameters { labels: labels(&[("a", "class"), ("b", "own")]), ..Default::default() }
    );
}

#[test]
fn a_class_keeps_both_ports_without_ingresses_if_asked() {
    let keep = |keep_without_ingresses| {
        put(parameters(
            "infra/p",
            ServiceParameters { keep_without_ingresses, ..Default::default() },
            Default::default(),
        ))
    };
    let settings = Settings { addresses: AddressMode::Service { ports: TARGET_PORTS }, ..settings() };
    let class = with(ingress_class("nginx", true), reference(Some("infra"), "p"));
    let mut world = World::set(settings, Default::default(), vec![put(class), keep(true)]);
    let before = world.gateway("/nginx").clone();
    assert_eq!(before.listeners.iter().map(|listener| listener.port).collect::<Vec<_>>(), [80, 443]);
    let web = ingress("ns/web", None, &["shop.example / web:80"]);
    world.apply(vec![put(service("ns/web", &["80"])), put(web.clone())]);
    assert!(world.route(Kind::Ingress, "ns/web").is_some());
    world.apply(vec![gone(&web)]);
    assert_eq!(*world.gateway("/nginx"), before);
    world.apply(vec![keep(false)]);
    assert!(world.get(Kind::Gateway, "/nginx").is_none());
}

#[test]
fn header_expressions_match_whole_values_where_a_gateway_asks_for_it() {
    let full = GatewayParameters { full_header_match: Some(true), ..Default::default() };
    let canary = |name: &str, parents: &[&str], pattern: &str| {
        with_route(route(name, parents[0], &[], vec![rule(&format!("/{name}"), &["web:80"])]), |route| {
            route.parents = parents.iter().map(|name| parent(name)).collect();
            let header = ValueMatch { name: "x-user".into(), value: StringMatch::Regex(pattern.into()) };
            route.rules[0].matches[0].headers.push(header);
        })
    };
    let mut world = World::of([
        gateway_class("meshgate"),
        object(ObjectKind::GatewayParameters, "ns/full", Spec::GatewayParameters(full)),
        with(gateway("ns/full", vec![listener("l HTTP 80")]), reference(None, "full")),
        gateway("ns/plain", vec![listener("l HTTP 80")]),
        service("ns/web", &["80"]),
        canary("ns/a", &["ns/full"], "test.*|qa"),
        canary("ns/b", &["ns/plain"], "test.*|qa"),
    ]);
    let matched = |world: &World, name: &str| {
        let header = &world.route(Kind::HttpRoute, name).expect("it is served").rules[0].matches[0].headers[0];
        let StringMatch::Regex(pattern) = &header.value else { panic!("{header:?}") };
        let regex = RegexCache::default().compile(pattern, RegexContext::Value).expect("it is valid");
        ["tester", "latest", "qa", "qatar"].map(|value| regex.is_match(value))
    };
    assert_eq!(world.findings(), [""; 0]);
    assert_eq!(matched(&world, "ns/a"), [true, false, true, false]);
    assert_eq!(matched(&world, "ns/b"), [true; 4]);

    world.apply(vec![
        put(canary("ns/a", &["ns/full"], "a)|(.*")),
        put(canary("ns/b", &["ns/plain", "ns/full"], "test.*")),
    ]);
    assert_eq!(matched(&world, "ns/a"), [false; 4], "the added group does not make it valid");
    assert_eq!(matched(&world, "ns/b"), [true, false, false, false]);
    let invalid = "MG0304 HTTPRoute ns/a spec.rules[0].matches[0].headers[0].value";
    assert_eq!(world.findings(), [invalid, "MG0310 HTTPRoute ns/b spec.parentRefs"]);
}
