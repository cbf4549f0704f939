//! Implicit routes, from the label to the table.

use std::net::{IpAddr, SocketAddr};

use meshgate_core::compile::{Allocations, AmbientMode, ObjectChange, Settings};
use meshgate_core::intent::*;
use meshgate_core::snapshot::{Key, Kind, MeshMode, SnapshotId};
use meshgate_core::table::Table;

use crate::fixtures::*;

const CLUSTER_IP: [u8; 4] = [10, 96, 0, 1];
const IMPLICIT: &str = "Service shop/cart for clients in enrolled pods";

fn labeled(mut object: Object, value: &str) -> Object {
    object.meta.labels.insert("meshgate.dev/http".to_owned(), value.to_owned());
    object
}

fn shop(value: &str) -> Object {
    labeled(namespace("shop", &[]), value)
}

fn cart_with(ports: &[&str], change: impl FnOnce(&mut Service)) -> Object {
    let mut object = service("shop/cart", ports);
    let Spec::Service(service) = &mut object.spec else { panic!("not a Service") };
    service.cluster_ips = vec![CLUSTER_IP.into()];
    change(service);
    object
}

fn cart() -> Object {
    cart_with(&["http=80", "grpc=90"], |_| {})
}

fn client(name: &str, number: u8, mode: &str) -> Object {
    let pod = Pod { addresses: vec![[10, 0, 0, number].into()], ..Pod::default() };
    let mut object = object(ObjectKind::Pod, name, Spec::Pod(pod));
    object.meta.labels.insert(MeshMode::LABEL.to_owned(), mode.to_owned());
    object
}

fn declared_route(name: &str) -> Object {
    with_route(route(name, "shop/cart:80", &[], vec![rule("/", &["shop/cart:80"])]), |route| {
        route.parents[0].group = String::new();
        route.parents[0].kind = "Service".into();
    })
}

/// A compiler, and a table that follows it.
struct Mesh {
    world: World,
    table: Table,
}

impl Mesh {
    fn of(objects: impl IntoIterator<Item = Object>) -> Self {
        let mut mesh = Mesh { world: World::of([]), table: Table::default() };
        objects.into_iter().for_each(|object| mesh.apply(put(object)));
        mesh
    }

    /// Also compares the updated table with a new one.
    fn apply(&mut self, change: ObjectChange) {
        self.world.apply(vec![change]);
        let compiler = &self.world.compiler;
        let changes = compiler.with_extensions(self.world.last.resources.clone());
        self.table = self.table.update_extended(SnapshotId::default(), &changes).0;
        let all = compiler.resources().iter().map(|(key, resource)| (key.clone(), Some(resource.clone())));
        let (new, held) = Table::default().update_extended(SnapshotId::default(), &compiler.with_extensions(all));
        assert_eq!(held, []);
        assert_eq!(self.table.lines(), new.lines());
        assert_eq!(self.table.attached_routes().count(), new.attached_routes().count());
    }

    fn ports(&self) -> Vec<u16> {
        self.table.lines().iter().filter(|line| line.route.kind == Kind::IMPLICIT_ROUTE).map(|line| line.port).collect()
    }

    fn frontend(&self, client: u8) -> String {
        let bind = self.table.frontend(SocketAddr::from((CLUSTER_IP, 80)), IpAddr::from([10, 0, 0, client]));
        bind.map(|bind| bind.gateway.to_string()).unwrap_or_default()
    }
}

fn codes(world: &World) -> Vec<String> {
    world.findings().iter().map(|line| line.replace(" metadata.labels[\"meshgate.dev/http\"]", "")).collect()
}

#[test]
fn the_protocol_of_a_port_decides_and_else_its_name() {
    let ports = ["web=1", "http-db=2", "http-udp=3", "grpc-api=4", "https=5", "grpc-tls=6", "httpd=7", "grpc=443"];
    let service = cart_with(&ports, |service| {
        service.ports[0].app_protocol = Some("kubernetes.io/h2c".into());
        service.ports[1].app_protocol = Some("tcp".into());
        service.ports[2].protocol = "UDP".into();
    });
    assert_eq!(Mesh::of([shop("enabled"), service]).ports(), [1, 4]);
}

#[test]
fn the_port_of_a_proxy_gets_no_route() {
    let service = cart_with(&["http-proxy=1", "proxy=2", "http-haproxy=3"], |service| {
        service.ports[1].app_protocol = Some("http".into());
    });
    assert_eq!(Mesh::of([shop("enabled"), service]).ports(), [3]);
}

#[test]
fn the_label_of_a_service_wins_and_an_unknown_value_disables() {
    let mut mesh = Mesh::of([cart()]);
    for (object, is_routed, finding) in [
        (shop("true"), false, Some("MG0321 Namespace shop")),
        (shop("enabled"), true, None),
        (labeled(cart(), "disabled"), false, None),
        (labeled(cart(), "off"), false, Some("MG0321 Service shop/cart")),
        (cart(), true, None),
        (shop("disabled"), false, None),
        (labeled(cart(), "enabled"), true, None),
    ] {
        mesh.apply(put(object.clone()));
        assert_eq!(!mesh.ports().is_empty(), is_routed, "{:?}", object.meta);
        assert_eq!(codes(&mesh.world), Vec::from_iter(finding));
    }
    mesh.apply(gone(&cart()));
    assert_eq!(mesh.table.lines(), []);
}

#[test]
fn a_service_that_a_route_would_change_gets_none() {
    let changes: [fn(&mut Service); 4] = [
        |service| service.headless = true,
        |service| service.external_name = Some("example.com".into()),
        |service| service.internal_local = true,
        |service| service.proxy_protocol = true,
    ];
    for change in changes {
        let service = cart_with(&["http=80"], change);
        let mut mesh = Mesh::of([shop("enabled"), service.clone()]);
        assert!(mesh.ports().is_empty() && mesh.world.findings().is_empty());
        mesh.apply(put(labeled(service, "enabled")));
        assert_eq!(codes(&mesh.world), ["MG0322 Service shop/cart"]);
    }
    let with_tls = policy("shop/tls", &["cart/http"], &["ConfigMap/ca"]);
    assert_eq!(Mesh::of([shop("enabled"), cart(), bundle("shop/ca"), with_tls]).ports(), [90]);
}

#[test]
fn the_label_is_reported_without_the_ambient_mesh() {
    let settings = Settings { ambient: AmbientMode::Disabled, ..settings() };
    let world = World::set(settings, Allocations::new(), vec![put(shop("enabled")), put(cart())]);
    assert_eq!(codes(&world), ["MG0322 Namespace shop"]);
}

#[test]
fn only_enrolled_clients_get_an_implicit_route() {
    let mesh = Mesh::of([shop("enabled"), cart(), client("web/in", 1, "strict"), client("web/out", 2, "off")]);
    assert_eq!([1, 2, 3].map(|client| mesh.frontend(client)), [IMPLICIT, "", ""]);
    assert!(mesh.table.captured().is_empty(), "nodes capture nothing for it");
    assert!(mesh.world.keys().all(|key| key.kind != Kind::Frontend), "older peers see no route");
}

#[test]
fn the_pod_that_explain_assumes_is_enrolled_with_its_namespace() {
    let mesh = Mesh::of([shop("enabled"), cart(), namespace("web", &[(MeshMode::LABEL, "permissive")])]);
    let is_routed = |namespace| {
        let (table, client) = mesh.table.with_assumed_pod(namespace, "default");
        table.frontend(SocketAddr::from((CLUSTER_IP, 80)), client).is_some()
    };
    assert_eq!(["web", "jobs"].map(is_routed), [true, false]);
}

#[test]
fn declared_routes_win_on_their_port_and_for_their_clients() {
    let mut mesh = Mesh::of([shop("enabled"), cart(), client("web/a", 1, "strict"), client("jobs/b", 2, "strict")]);
    mesh.apply(put(declared_route("web/own")));
    assert_eq!([1, 2].map(|client| mesh.frontend(client)), ["Service shop/cart for clients in web", IMPLICIT]);
    mesh.apply(put(declared_route("shop/cart")));
    assert_eq!(mesh.frontend(2), "Service shop/cart");
    assert_eq!(mesh.ports(), [90]);
    mesh.apply(gone(&declared_route("shop/cart")));
    assert_eq!(mesh.frontend(2), IMPLICIT);
}

#[test]
fn an_endpoint_whose_pod_is_not_published_yet_has_the_mode_of_its_namespace() {
    for (mode, is_enrolled) in [("permissive", true), ("off", false)] {
        let objects = [namespace("shop", &[(MeshMode::LABEL, mode)]), service("shop/cart", &["80"])];
        let mesh = Mesh::of(objects.into_iter().chain([slice("shop/cart-1", Some("cart"), 1)]));
        let port = mesh.table.service(&Key::new(Kind::Service, "shop", "cart"), 80).unwrap();
        assert_eq!(mesh.table.is_enrolled_endpoint(&port.endpoints[0]), is_enrolled, "{mode}");
    }
}
