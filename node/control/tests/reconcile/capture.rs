//! What is captured in enrolled pods, from the manifests through the wire format to a peer's lookups.

use std::net::{IpAddr, Ipv4Addr};

use meshgate_api::translate;
use meshgate_api::translate::reserve_addresses;
use meshgate_core::compile::{Allocations, Compiler, Settings};
use meshgate_core::intent::Object;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{ExtendedResource, Extensions, Key, Kind, Resource, SnapshotId, Transport};
use meshgate_core::table::Table;
use meshgate_wire::{decode, decode_extended, encode_extended};
use serde_json::{Value, json};

struct Mesh {
    compiler: Compiler,
    table: Table,
}

impl Mesh {
    fn new(manifests: impl IntoIterator<Item = Value>) -> Mesh {
        let mut mesh =
            Mesh { compiler: Compiler::new(Settings::default(), Allocations::new()), table: Table::default() };
        mesh.put(pod("strict", "10.244.0.1"));
        manifests.into_iter().for_each(|manifest| mesh.put(manifest));
        mesh
    }

    fn put(&mut self, manifest: Value) {
        self.put_object(translate(manifest, "").object.unwrap());
    }

    fn put_object(&mut self, object: Object) {
        let resources = self.compiler.apply(vec![(object.meta.object.clone(), Some(object))]).resources;
        let changes = self.compiler.with_extensions(resources);
        for (key, resource) in &changes {
            let resource = resource.as_ref().unwrap();
            let bytes = encode_extended(resource);
            assert_eq!(decode_extended(key.kind, &bytes).unwrap(), *resource);
            assert_eq!(decode(key.kind, &bytes).unwrap(), **resource.resource());
        }
        self.table = self.table.update_extended(SnapshotId::default(), &changes).0;
    }

    fn service_at(&self, to: &str) -> String {
        let found = self.table.service_port_at(to.parse().unwrap(), Transport::Tcp);
        found.map_or("none".to_owned(), |(service, port)| format!("{}:{port}", service.name))
    }

    fn ranges(&self) -> Vec<String> {
        self.table
            .capture_plan(&[])
            .scope
            .ranges
            .iter()
            .map(|(network, length)| format!("{network}/{length}"))
            .collect()
    }

    fn excluded(&self, name_servers: &[IpAddr]) -> Vec<String> {
        self.table.capture_plan(name_servers).excluded.iter().map(ToString::to_string).collect()
    }
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// A pod that is named after its mode.
fn pod(mode: &str, address: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "status": {"podIP": address},
           "metadata": {"namespace": "shop", "name": mode, "labels": {"meshgate.dev/mesh": mode}}})
}

/// A Service at 10.96.0.`number`. One with a lower number is older.
fn service(name: &str, number: u8, port: u16, external_ips: &[&str]) -> Value {
    json!({"apiVersion": "v1", "kind": "Service",
           "metadata": {"namespace": "infra", "name": name, "creationTimestamp": format!("2024-01-0{number}T00:00:00Z")},
           "spec": {"clusterIP": format!("10.96.0.{number}"), "ports": [{"port": port}], "externalIPs": external_ips}})
}

fn balanced(name: &str, number: u8, port: u16) -> Value {
    let mut service = service(name, number, port, &[]);
    let ingress = json!([{"ip": "203.0.113.1"}, {"ip": "203.0.113.2", "ipMode": "Proxy"}, {"hostname": "a.example"}]);
    service["status"] = json!({"loadBalancer": {"ingress": ingress}});
    service
}

#[test]
fn services_share_a_load_balancer_address_whose_other_ports_are_not_captured() {
    let mut mesh = Mesh::new([balanced("web", 1, 80), balanced("mail", 2, 25)]);
    let found = ["203.0.113.1:80", "203.0.113.1:25", "203.0.113.1:22", "203.0.113.2:80"].map(|to| mesh.service_at(to));
    assert_eq!(found, ["web:80", "mail:25", "none", "none"]);
    assert_eq!(mesh.ranges(), ["10.0.0.0/8", "203.0.113.1/32"]);
    assert_eq!(mesh.excluded(&[]), ["203.0.113.1/32:1-24", "203.0.113.1/32:26-79", "203.0.113.1/32:81-65535"]);
    mesh.put(service("web", 1, 80, &[]));
    mesh.put(service("mail", 2, 25, &[]));
    assert_eq!(mesh.service_at("203.0.113.1:80"), "none");
    assert_eq!(mesh.ranges(), ["10.0.0.0/8"]);
}

#[test]
fn an_external_ip_takes_over_nothing() {
    let expected = [
        ("10.244.0.1", "none"),
        ("10.96.0.3", "web:80"),
        ("10.96.0.4", "none"),
        ("10.96.0.5", "none"),
        ("169.254.0.1", "none"),
        ("203.0.113.1", "web:80"),
        ("203.0.113.8", "veteran:80"),
        ("203.0.113.9", "tenant:80"),
    ];
    let mut mesh = Mesh::new([
        service("veteran", 1, 80, &["203.0.113.8"]),
        service("tenant", 2, 80, &expected.map(|(address, _)| address)),
        balanced("web", 3, 80),
        service("mail", 4, 25, &[]),
    ]);
    mesh.put_object(translate(service("gateway", 5, 80, &[]), "").object.and_then(reserve_addresses).unwrap());
    for (address, service) in expected {
        assert_eq!(mesh.service_at(&format!("{address}:80")), service, "{address}");
    }
}

#[test]
fn an_external_ip_in_a_nodes_pod_range_is_ignored() {
    let mut mesh = Mesh::new([service("tenant", 1, 80, &["10.244.0.9"])]);
    assert_eq!(mesh.service_at("10.244.0.9:80"), "tenant:80");
    let mut extensions = Extensions::default();
    extensions.ranges.push("10.244.0.0/24".parse().unwrap());
    let plan = (Key::new(Kind::ADDRESS_PLAN, "", "n1"), Some(ExtendedResource::new(Resource::Unknown, extensions)));
    mesh.table = mesh.table.update_extended(SnapshotId::default(), &[plan]).0;
    assert_eq!(mesh.service_at("10.244.0.9:80"), "none");
}

#[test]
fn a_gateways_cluster_ip_is_known_but_not_its_address_in_a_pod_range() {
    let mut mesh = Mesh::new([]);
    let gateway = translate(service("gateway", 5, 80, &["10.244.0.9"]), "").object;
    mesh.put_object(gateway.and_then(reserve_addresses).unwrap());
    let plans = [("", "10.96.0.0/16"), ("n1", "10.244.0.0/24")].map(|(node, range)| {
        let mut extensions = Extensions::default();
        extensions.ranges.push(range.parse().unwrap());
        (Key::new(Kind::ADDRESS_PLAN, "", node), Some(ExtendedResource::new(Resource::Unknown, extensions)))
    });
    let table = mesh.table.update_extended(SnapshotId::default(), &plans).0;
    let known = ["10.96.0.5", "10.96.0.6", "10.244.0.9"].map(|it| table.is_gateway_cluster_ip(it.parse().unwrap()));
    assert_eq!(known, [true, false, false]);
}

#[test]
fn source_ranges_bar_clients_only_from_the_load_balancer() {
    for (range, is_barred) in [(" 10.244.0.0/24", false), ("10.1.0.0/16", true), ("fd00::/8", false), ("office", true)]
    {
        let mut web = balanced("web", 1, 80);
        web["spec"]["loadBalancerSourceRanges"] = json!([range]);
        web["spec"]["externalIPs"] = json!(["203.0.113.9"]);
        let table = Mesh::new([web]).table;
        let bars = |to: &str| table.is_outside_source_ranges(ip("10.244.0.1"), to.parse().unwrap(), Transport::Tcp);
        assert_eq!(
            ["203.0.113.1:80", "203.0.113.9:80", "10.96.0.1:80"].map(bars),
            [is_barred, false, false],
            "{range}"
        );
    }
}

#[test]
fn a_node_port_is_found_at_the_address_of_a_host_network_pod() {
    let mut agent = pod("off", "192.168.7.2");
    agent["spec"] = json!({"hostNetwork": true});
    let mut web = service("web", 2, 80, &[]);
    web["spec"]["ports"][0]["nodePort"] = json!(30_080);
    let mesh = Mesh::new([agent, web, service("tenant", 1, 30_080, &["192.168.7.2"])]);
    let found = ["192.168.7.2:30080", "192.168.7.2:80", "192.168.7.3:30080"].map(|to| mesh.service_at(to));
    assert_eq!(found, ["web:80", "none", "none"]);
    assert_eq!(mesh.excluded(&[]), ["192.168.7.0/24:1-29999", "192.168.7.0/24:32768-65535"]);
}

#[test]
fn too_many_addresses_widen_the_ranges_and_exclude_no_pod() {
    let addresses = Vec::from_iter((0..1000).map(|n| Ipv4Addr::from_bits(0x2000_0001 + (n << 16))));
    let mut many = service("many", 1, 80, &[]);
    many["spec"]["externalIPs"] = json!(addresses);
    let mesh = Mesh::new([many, pod("permissive", "32.1.2.3")]);
    let ranges = Vec::from_iter(mesh.ranges().iter().map(|range| range.parse::<Cidr>().unwrap()));
    assert_eq!(ranges.len(), 6);
    assert!(addresses.iter().all(|address| ranges.iter().any(|range| range.contains((*address).into()))));
    assert!(!mesh.excluded(&[]).iter().any(|exclusion| exclusion.starts_with("32.")));
}

#[test]
fn dns_is_excluded_unless_it_leads_to_an_enrolled_pod() {
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"namespace": "infra", "name": "dns", "labels": {"kubernetes.io/service-name": "dns"}},
        "ports": [{"port": 5353}], "endpoints": [{"addresses": ["10.244.0.2"]}]});
    let mut mesh = Mesh::new([service("dns", 1, 53, &[]), slice]);
    let servers = ["10.96.0.1", "10.0.0.2", "10.244.0.1", "203.0.113.53"].map(ip);
    assert_eq!(mesh.excluded(&servers), ["10.96.0.1/32:53-53", "10.0.0.2/32:53-53", "10.244.0.2/32:5353-5353"]);
    mesh.put(pod("permissive", "10.244.0.2"));
    assert_eq!(mesh.excluded(&servers), ["10.0.0.2/32:53-53"]);
}

#[test]
fn a_bad_exclusion_gets_a_finding_and_excludes_nothing() {
    let assert_reads = |value: &str, excluded: &[&str], codes: &[&str]| {
        let mut pod = pod("strict", "10.244.0.1");
        pod["metadata"]["annotations"] = json!({"meshgate.dev/exclude-outbound": value});
        assert_eq!(Vec::from_iter(translate(pod.clone(), "").findings.iter().map(|it| it.code)), codes, "{value}");
        let table = Mesh::new([pod]).table;
        let found = table.exclusions_of(&Key::new(Kind::Workload, "shop", "strict"));
        assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), excluded, "{value}");
    };
    let all_forms = ["10.2.0.0/16", "fd00::1/128", "1-9/udp", "10.0.0.5/32:80-80/tcp", "[fd00::/64]:53-53/udp"];
    assert_reads("10.2.0.0/16, fd00::1,1-9/UDP,10.0.0.5:80,[fd00::/64]:53/udp", &all_forms, &[]);
    for bad in ["0", "65536", "9-1", "*", "/udp", ":80", "53/sctp", "10.0.0.5:", "10.2.0.5/8", "10.0.0.0/33", "db:80"] {
        assert_reads(&format!("{bad},81"), &["81-81/tcp"], &["MG0012"]);
    }
    assert_reads(&"80,".repeat(65), &[], &["MG0014"]);
}
