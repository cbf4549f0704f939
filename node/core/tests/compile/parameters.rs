//! Resolution of `parametersRef`.

use std::time::Duration;

use meshgate_core::intent::*;
use meshgate_core::snapshot::Parameters;

use crate::fixtures::*;

const G: ObjectKind = ObjectKind::Gateway;
const CLASS: ObjectKind = ObjectKind::GatewayClass;

fn parameters(name: &str, service: ServiceParameters, parameters: Parameters) -> Object {
    let spec = Spec::GatewayParameters(GatewayParameters { service, parameters });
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
