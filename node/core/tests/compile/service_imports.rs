//! ServiceImports as backends, and EndpointSlices that may list the pods of other clusters.

use std::collections::BTreeMap;

use meshgate_core::compile::{Allocations, Compiler, reference};
use meshgate_core::intent::{self, BackendRef, EndpointSlice, HttpRule};
use meshgate_core::object::{Finding, Meta, Object, ObjectChange, ObjectKind, ObjectRef, Pod, Spec};
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{BackendTarget, Key, Kind};
use proptest::prelude::*;

use crate::fixtures::{self, backend, gateway, gateway_class, listener, rule, settings};
use crate::policy_fixtures::{parameters, with_parameters};

/// A compiler, with the findings that it has reported.
struct Mesh {
    compiler: Compiler,
    findings: BTreeMap<ObjectRef, Vec<Finding>>,
}

impl Mesh {
    /// The Gateway `shop/g`, whose class does not allow outside backends, and `objects`.
    fn of(objects: impl IntoIterator<Item = Object>) -> Mesh {
        let class = with_parameters(gateway_class("meshgate"), "system/class");
        let base = [class, gateway("shop/g", vec![listener("l HTTP 80")])].map(|object| object.to_current());
        let mut mesh = Mesh { compiler: Compiler::new(settings(), Allocations::new()), findings: BTreeMap::new() };
        mesh.apply(base.into_iter().chain([outside(false)]).chain(objects).map(put).collect());
        mesh
    }

    fn apply(&mut self, changes: Vec<ObjectChange>) {
        self.findings.extend(self.compiler.compile(changes, Vec::new()).findings);
        self.findings.retain(|_, findings| !findings.is_empty());
    }

    fn codes(&self) -> Vec<&str> {
        self.findings.values().flatten().map(|finding| finding.code).collect()
    }

    fn target(&self) -> &BackendTarget {
        match &self.compiler.compiled_resources()[&Key::new(Kind::HttpRoute, "shop", "cart")] {
            Resource::Route(route) => &route.rules[0].backends[0].target,
            other => panic!("{other:?} is not a route"),
        }
    }

    /// Each endpoint of a Service in `shop`, as `ADDRESS POD NODE`.
    fn endpoints(&self, service: &str) -> Vec<String> {
        let mut all = Vec::new();
        for resource in self.compiler.compiled_resources().values() {
            let Resource::Endpoints(slice) = resource else { continue };
            for endpoint in slice.endpoints.iter().filter(|_| *slice.service.name == *service) {
                let [pod, node] = [&endpoint.pod, &endpoint.node].map(|name| name.as_deref().unwrap_or("-"));
                all.push(format!("{} {pod} {node}", endpoint.address));
            }
        }
        all.sort();
        all
    }
}

fn put(object: Object) -> ObjectChange {
    (object.meta.object.clone(), Some(object))
}

fn gone(object: &Object) -> ObjectChange {
    (object.meta.object.clone(), None)
}

fn outside(is_allowed: bool) -> Object {
    parameters("system/class", None, is_allowed.then_some(&[])).to_current()
}

/// The route `shop/cart` to an import.
fn route(to: &str) -> Object {
    let to = BackendRef { group: "multicluster.x-k8s.io".into(), kind: "ServiceImport".into(), ..backend(to) };
    fixtures::route("shop/cart", "shop/g", &[], vec![HttpRule { backends: vec![to], ..rule("/", &[]) }]).to_current()
}

fn service(name: &str, cluster_ip: Option<[u8; 4]>) -> Object {
    let mut object = fixtures::service(name, &["80"]).to_current();
    let Spec::Service(service) = &mut object.spec else { unreachable!() };
    service.cluster_ips.extend(cluster_ip.map(std::net::IpAddr::from));
    object
}

fn import(name: &str, address: Option<[u8; 4]>) -> Object {
    let mut object = service(name, address);
    let Spec::Service(service) = object.spec else { unreachable!() };
    object.meta.object.kind = ObjectKind::ServiceImport;
    Object::new(object.meta, Spec::ServiceImport(service))
}

/// A slice that names `pod-0` at 10.0.0.0 and `pod-1` at 10.0.0.1, both on the node `n1`.
fn slice(name: &str, service: Option<&str>, import: Option<&str>) -> Object {
    let mut object = fixtures::slice(name, service, 2).to_current();
    object.meta.labels = import.map(|import| (EndpointSlice::IMPORT_LABEL, import)).into_iter().collect();
    object
}

/// A pod on the node `n2`, at 10.0.0.`last`.
fn pod(name: &str, last: u8, host_network: bool) -> Object {
    let mut pod = Pod::default();
    pod.addresses = vec![[10, 0, 0, last].into()];
    pod.node = "n2".into();
    pod.host_network = host_network;
    Object::new(Meta::new(ObjectRef::new(ObjectKind::Pod, "shop", name)), Spec::Pod(pod))
}

fn published() -> BackendTarget {
    BackendTarget::Service { service: Key::new(Kind::Service, "shop", "cart.serviceimport"), port: 80 }
}

#[test]
fn an_import_is_distinct_from_a_service_of_its_name_and_claims_no_address() {
    let mesh = Mesh::of([
        route("cart:80"),
        import("shop/cart", Some([10, 9, 0, 1])),
        slice("shop/west", None, Some("cart")),
        service("shop/cart", None),
        slice("shop/local", Some("cart"), None),
    ]);
    assert_eq!((mesh.target(), mesh.codes()), (&published(), vec![]));
    assert_eq!(mesh.endpoints("cart.serviceimport"), ["10.0.0.0 - -", "10.0.0.1 - -"]);
    assert_eq!(mesh.endpoints("cart"), ["10.0.0.0 pod-0 n1", "10.0.0.1 pod-1 n1"]);
    let resource = &mesh.compiler.compiled_resources()[&Key::new(Kind::Service, "shop", "cart.serviceimport")];
    assert!(matches!(resource, Resource::Service(service) if service.cluster_ips.is_empty()));
    assert_eq!(reference("Service", "shop", "cart.serviceimport:80"), "serviceimport/shop/cart:80");
}

#[test]
fn only_its_address_makes_an_endpoint_of_a_labeled_slice_a_local_pod() {
    let both = slice("shop/west", Some("derived"), Some("cart"));
    let mut mesh = Mesh::of([import("shop/cart", None), both, pod("pod-0", 7, false)]);
    let mut expect = |change, expected: [&str; 2]| {
        mesh.apply(vec![change]);
        assert_eq!([mesh.endpoints("derived"), mesh.endpoints("cart.serviceimport")], [expected; 2]);
    };
    expect(put(pod("other", 1, false)), ["10.0.0.0 - -", "10.0.0.1 other n2"]);
    expect(put(pod("other", 0, true)), ["10.0.0.0 - n2", "10.0.0.1 - -"]);
    expect(put(pod("pod-0", 0, true)), ["10.0.0.0 pod-0 n2", "10.0.0.1 - -"]);
    expect(gone(&pod("pod-0", 0, true)), ["10.0.0.0 - n2", "10.0.0.1 - -"]);
}

#[test]
fn a_reference_needs_the_import_its_port_and_a_grant_for_its_kind() {
    let mut mesh = Mesh::of([route("cart:80"), service("shop/cart", None), import("bank/cart", None)]);
    assert_eq!(mesh.codes(), ["MG0106"]);
    mesh.apply(vec![put(import("shop/cart", None)), put(route("cart:81"))]);
    assert_eq!(mesh.codes(), ["MG0107"]);

    let grant = |kind: ObjectKind| {
        let mut grant = fixtures::grant("bank/shop", "HTTPRoute shop", "Service");
        let intent::Spec::ReferenceGrant(spec) = &mut grant.spec else { unreachable!() };
        spec.to[0].group = kind.group().into();
        spec.to[0].kind = kind.name().into();
        put(grant.to_current())
    };
    let slice = slice("bank/west", None, Some("cart"));
    mesh.apply(vec![put(route("bank/cart:80")), put(slice), grant(ObjectKind::Service)]);
    assert_eq!(mesh.codes(), ["MG0108"]);
    mesh.apply(vec![grant(ObjectKind::ServiceImport)]);
    assert_eq!(mesh.codes(), [""; 0]);
}

#[test]
fn an_import_without_slices_has_its_address_checked_as_an_outside_backend() {
    let mut mesh = Mesh::of([route("cart:80"), import("shop/cart", Some([10, 9, 0, 1]))]);
    assert_eq!((mesh.target(), mesh.codes()), (&published(), vec!["MG0112"]));

    mesh.apply(vec![put(outside(true))]);
    let BackendTarget::External(target) = mesh.target() else { panic!("{:?}", mesh.target()) };
    assert_eq!(target.to_string(), "10.9.0.1:80");
    assert_eq!(target.service, Some(Key::new(Kind::Service, "shop", "cart.serviceimport")));

    mesh.apply(vec![put(import("shop/cart", Some([127, 0, 0, 1])))]);
    assert_eq!(mesh.codes(), ["MG0110"]);
    assert!(matches!(mesh.target(), BackendTarget::Invalid { .. }));

    mesh.apply(vec![put(slice("shop/west", None, Some("cart")))]);
    assert_eq!((mesh.target(), mesh.codes()), (&published(), vec![]));
}

#[test]
fn the_address_of_a_derived_service_leads_to_its_endpoints() {
    let address = Some([10, 9, 0, 1]);
    let local = slice("shop/derived", Some("derived"), None);
    let mut mesh = Mesh::of([route("cart:80"), import("shop/cart", address), outside(true), local]);
    mesh.apply(vec![put(service("shop/derived", address))]);
    assert_eq!((mesh.target(), mesh.codes()), (&published(), vec![]));
    assert_eq!(mesh.endpoints("cart.serviceimport"), ["10.0.0.0 pod-0 n1", "10.0.0.1 pod-1 n1"]);
}

#[test]
fn a_pod_or_a_further_slice_recompiles_neither_routes_nor_unrelated_slices() {
    let effort = |count: usize, change: Object| {
        let slices = (0..count).map(|number| slice(&format!("shop/s{number}"), None, Some("cart")));
        let mut mesh = Mesh::of(slices.chain([route("cart:80"), import("shop/cart", None)]));
        let before = mesh.compiler.effort();
        mesh.apply(vec![put(change)]);
        mesh.compiler.effort() - before
    };
    assert_eq!(effort(50, pod("other", 7, false)), effort(0, pod("other", 7, false)));
    assert_eq!(effort(50, slice("shop/east", None, Some("cart"))), 2);
}

fn any_object() -> impl Strategy<Value = Object> {
    let name = || prop::sample::select(vec!["cart", "web"]);
    let address = || prop::option::of((1..3_u8).prop_map(|last| [10, 9, 0, last]));
    let label = move || prop::option::of(name());
    prop_oneof![
        (name(), address()).prop_map(|(name, address)| import(&format!("shop/{name}"), address)),
        (name(), address()).prop_map(|(name, address)| service(&format!("shop/{name}"), address)),
        (name(), label(), label()).prop_map(|(name, service, import)| slice(&format!("shop/{name}"), service, import)),
        (0..2, 0..3_u8, any::<bool>()).prop_map(|(number, last, host)| pod(&format!("pod-{number}"), last, host)),
        name().prop_map(|name| route(&format!("{name}:80"))),
    ]
}

proptest! {
    #[test]
    fn changes_to_imports_compile_to_the_same_as_a_new_compiler(
        is_allowed: bool,
        batches in prop::collection::vec(prop::collection::vec((any_object(), prop::bool::weighted(0.8)), 1..4), 1..16),
    ) {
        let mut mesh = Mesh::of([outside(is_allowed)]);
        let mut objects = BTreeMap::new();
        for batch in batches {
            let change = |(object, exists): (Object, bool)| if exists { put(object) } else { gone(&object) };
            let changes = Vec::from_iter(batch.into_iter().map(change));
            objects.extend(changes.clone());
            mesh.apply(changes);
            let fresh = Mesh::of(objects.values().flatten().cloned().chain([outside(is_allowed)]));
            prop_assert_eq!(mesh.compiler.compiled_resources(), fresh.compiler.compiled_resources());
            prop_assert_eq!(&mesh.findings, &fresh.findings);
        }
    }
}
