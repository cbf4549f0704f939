//! InferencePools, from their manifests to resources, findings and statuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_api::translation::translate;
use meshgate_core::compile::{Allocations, Compiler, Settings};
use meshgate_core::object::{Finding, ObjectChange, ObjectKind, ObjectRef, ObjectStatus};
use meshgate_core::resource::{Resource, Route};
use meshgate_core::snapshot::{BackendTarget, Key, Kind};
use proptest::prelude::*;
use serde_json::{Value, json};

/// The number of the feature on the wire.
const ENDPOINT_PICKERS: u32 = 79;
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

fn object(api: &str, kind: &str, name: &str, spec: Value) -> Value {
    let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
    json!({"apiVersion": api, "kind": kind, "metadata": {"namespace": namespace, "name": name}, "spec": spec})
}

fn pool_with(spec: Value) -> Value {
    object("inference.networking.k8s.io/v1", "InferencePool", "llm", spec)
}

fn pool(ports: &[u16], picker: Option<&str>) -> Value {
    let ports = Vec::from_iter(ports.iter().map(|port| json!({"number": port})));
    let mut spec = json!({"selector": {"matchLabels": {"app": "llm"}}, "targetPorts": ports});
    if let Some(name) = picker {
        spec["endpointPickerRef"] = json!({"name": name, "port": {"number": 9002}});
    }
    pool_with(spec)
}

fn picker(port: u16, app_protocol: &str) -> Value {
    object("v1", "Service", "picker", json!({"ports": [{"port": port, "appProtocol": app_protocol}]}))
}

fn pod(name: &str, app: &str, address: &str) -> Value {
    let mut pod = object("v1", "Pod", name, json!({"nodeName": "a"}));
    pod["metadata"]["labels"] = json!({"app": app});
    pod["status"] = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]});
    pod
}

fn route(kind: &str, name: &str) -> Value {
    let pool =
        json!({"group": "inference.networking.k8s.io", "kind": "InferencePool", "namespace": "shop", "name": "llm"});
    let parents = json!([{"namespace": "shop", "name": "web"}]);
    object(GATEWAY_API, kind, name, json!({"parentRefs": parents, "rules": [{"backendRefs": [pool]}]}))
}

fn grant() -> Value {
    let from = json!([{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "other"}]);
    let to = json!([{"group": "inference.networking.k8s.io", "kind": "InferencePool"}]);
    object(GATEWAY_API, "ReferenceGrant", "pools", json!({"from": from, "to": to}))
}

fn change(manifest: &Value) -> ObjectChange {
    let translated = translate(manifest.clone(), "");
    let object = translated.object.unwrap_or_else(|| panic!("{:?}", translated.findings));
    (object.meta.object.clone(), Some(object))
}

/// A compiler, with all that it has reported.
struct Mesh {
    compiler: Compiler,
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
    statuses: BTreeMap<ObjectRef, Option<Arc<ObjectStatus>>>,
}

impl Mesh {
    /// The Gateway `shop/web`, and some objects.
    fn of<'m>(manifests: impl IntoIterator<Item = &'m Value>) -> Mesh {
        let class = json!({"controllerName": "meshgate.dev/gateway-controller"});
        let class =
            json!({"apiVersion": GATEWAY_API, "kind": "GatewayClass", "metadata": {"name": "own"}, "spec": class});
        let listener =
            json!({"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}});
        let gateway =
            object(GATEWAY_API, "Gateway", "web", json!({"gatewayClassName": "own", "listeners": [listener]}));
        let compiler = Compiler::new(Settings::default(), Allocations::new());
        let mut mesh = Mesh { compiler, findings: BTreeMap::new(), statuses: BTreeMap::new() };
        mesh.apply([change(&class), change(&gateway)].into_iter().chain(manifests.into_iter().map(change)).collect());
        mesh
    }

    fn apply(&mut self, changes: Vec<ObjectChange>) {
        let compiled = self.compiler.compile(changes, Vec::new());
        self.findings.extend(compiled.findings);
        self.findings.retain(|_, findings| !findings.is_empty());
        self.statuses.extend(compiled.statuses);
        self.statuses.retain(|_, status| status.is_some());
    }

    fn problems(&self) -> Vec<String> {
        self.findings.values().flatten().map(|it| format!("{} {}", it.code, it.field)).collect()
    }

    fn resource(&self, kind: Kind, name: &str) -> &Resource {
        &self.compiler.compiled_resources()[&Key::new(kind, "shop", name)]
    }

    fn route(&self) -> &Route {
        let Resource::Route(route) = self.resource(Kind::HttpRoute, "chat") else { panic!("not a route") };
        route
    }

    /// The pool's conditions, as `PARENT TYPE REASON`.
    fn conditions(&self) -> Vec<String> {
        let status = self.statuses[&ObjectRef::new(ObjectKind::InferencePool, "shop", "llm")].as_ref().unwrap();
        status.conditions.iter().map(|it| format!("{} {} {}", it.scope, it.kind, it.reason)).collect()
    }
}

#[test]
fn a_pool_has_an_endpoint_for_each_pod_and_port_and_its_route_needs_the_picker() {
    let pods = [pod("a", "llm", "10.0.0.1"), pod("b", "other", "10.0.0.2"), pod("other/c", "llm", "10.0.0.3")];
    let others = [pool(&[8000, 8001], Some("picker")), picker(9002, "http2"), route("HTTPRoute", "chat")];
    let mesh = Mesh::of(pods.iter().chain(&others));
    assert_eq!(mesh.problems(), [""; 0]);
    for (index, port) in [8000, 8001].into_iter().enumerate() {
        let name = format!("llm.inferencepool/{index}");
        let Resource::Endpoints(slice) = mesh.resource(Kind::Endpoints, &name) else { panic!("not a slice") };
        assert_eq!(slice.ports, [(String::new(), port)]);
        assert_eq!(Vec::from_iter(slice.endpoints.iter().map(|it| it.address.to_string())), ["10.0.0.1"]);
    }
    let own_picker = BackendTarget::Service { service: Key::new(Kind::Service, "shop", "picker"), port: 9002 };
    assert_eq!((&mesh.route().needs[..], &mesh.route().pickers[..]), (&[ENDPOINT_PICKERS][..], &[own_picker][..]));
    assert_eq!(mesh.conditions(), ["Gateway shop/web Accepted Accepted", "Gateway shop/web ResolvedRefs ResolvedRefs"]);

    let without_picker = Mesh::of(&[pool(&[8000], None), route("HTTPRoute", "chat")]);
    assert!(without_picker.route().needs.is_empty(), "an older peer can balance over the pool");
}

#[test]
fn a_missing_picker_is_a_fault_of_the_pool_alone() {
    let objects = [pool(&[8000], Some("picker")), route("HTTPRoute", "chat")];
    for (service, field) in [(None, "name"), (Some(picker(9003, "http2")), "port")] {
        let mesh = Mesh::of(objects.iter().chain(&service));
        assert_eq!(mesh.problems(), [format!("MG0113 spec.endpointPickerRef.{field}")]);
        assert_eq!(mesh.conditions()[1], "Gateway shop/web ResolvedRefs InvalidExtensionRef");
        assert!(matches!(mesh.route().rules[0].backends[0].target, BackendTarget::Service { .. }));
        assert_eq!(mesh.route().needs, [ENDPOINT_PICKERS], "an older peer would skip the picker");
    }
}

#[test]
fn only_a_permitted_http_route_can_use_a_pool() {
    let at = "spec.rules[0].backendRefs[0]";
    let problems = |objects: &[Value]| Mesh::of(objects).problems();
    assert_eq!(problems(&[route("HTTPRoute", "chat")]), [format!("MG0106 {at}.name")]);
    assert_eq!(problems(&[pool(&[8000], None), route("GRPCRoute", "chat")]), [format!("MG0109 {at}.kind")]);
    assert_eq!(problems(&[pool(&[8000], None), route("HTTPRoute", "other/chat")]), [format!("MG0108 {at}.namespace")]);
    assert_eq!(problems(&[pool(&[8000], None), route("HTTPRoute", "other/chat"), grant()]), [""; 0]);
}

#[test]
fn a_network_policy_that_a_gateway_gets_past_at_the_pods_of_a_pool_is_reported() {
    let isolating = json!({"podSelector": {"matchLabels": {"app": "llm"}}, "policyTypes": ["Ingress"]});
    let policy = object("networking.k8s.io/v1", "NetworkPolicy", "closed", isolating);
    let mut mesh = Mesh::of(&[pool(&[8000], None), route("HTTPRoute", "chat"), policy]);
    assert_eq!(mesh.problems(), ["MG0357 spec.ingress"]);
    let mut other_pods = pool(&[8000], None);
    other_pods["spec"]["selector"]["matchLabels"]["app"] = "other".into();
    mesh.apply(vec![change(&other_pods)]);
    assert_eq!(mesh.problems(), [""; 0]);
}

#[test]
fn an_invalid_pool_is_rejected_with_its_field() {
    for (pointer, value, field) in [
        ("/selector/matchLabels", json!({}), "spec.selector.matchLabels"),
        ("/targetPorts", json!([]), "spec.targetPorts"),
        ("/targetPorts", json!([{"number": 1}, {"number": 1}]), "spec.targetPorts"),
        ("/targetPorts", json!([{"number": 70_000}]), "spec.targetPorts[0].number"),
        ("/endpointPickerRef", json!({"name": "a", "failureMode": "Open"}), "spec.endpointPickerRef.failureMode"),
        ("/endpointPickerRef", json!({"port": {"number": 1}}), "spec.endpointPickerRef.name"),
    ] {
        let mut manifest = pool(&[8000], Some("picker"));
        *manifest["spec"].pointer_mut(pointer).unwrap() = value;
        let translated = translate(manifest, "");
        assert_eq!((translated.object, translated.findings[0].field.as_str()), (None, field));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn changes_compile_to_what_a_new_compiler_makes(steps in prop::collection::vec((0..12_usize, prop::bool::weighted(0.8)), 1..14)) {
        let all = [
            pool(&[8000, 8001], Some("picker")), pool(&[8001], Some("picker")), pool(&[8000], None),
            picker(9002, "http2"), picker(9002, "kubernetes.io/h2c"), picker(9003, "http2"),
            pod("a", "llm", "10.0.0.1"), pod("a", "other", "10.0.0.1"), pod("b", "llm", "10.0.0.2"),
            route("HTTPRoute", "chat"), route("HTTPRoute", "other/chat"), grant(),
        ];
        let (mut mesh, mut present) = (Mesh::of([]), BTreeMap::new());
        for (index, stays) in steps {
            let (name, object) = change(&all[index]);
            present.remove(&name);
            present.extend(stays.then(|| (name.clone(), &all[index])));
            mesh.apply(vec![(name, object.filter(|_| stays))]);
            let new = Mesh::of(present.values().copied());
            prop_assert_eq!(mesh.compiler.compiled_resources(), new.compiler.compiled_resources());
            prop_assert_eq!((&mesh.findings, &mesh.statuses), (&new.findings, &new.statuses));
        }
    }
}
