//! Field 2000 of Gateways, Ingresses, Services and pods, and the kinds that have no other field.

use std::sync::Arc;

use meshgate_core::snapshot::*;
use meshgate_wire::decode;

use super::{assert_resource, golden, list};

fn node_selector() -> NodeSelector {
    NodeSelector::new([
        LabelRequirement::In("pool".into(), list("edge spare")),
        LabelRequirement::NotIn("arch".into(), list("arm64")),
        LabelRequirement::Exists("public".into()),
        LabelRequirement::DoesNotExist("spot".into()),
    ])
}

#[test]
fn a_gateway_keeps_its_bytes() {
    let extensions = with!(Extensions {
        trusted_hops: Some(2),
        log_fields: list("status http_x_request_id"),
        replaces_nginx: true,
        moved_hosts: Some(with!(MovedHosts {
            namespace: "edge".into(),
            gateway: "web".into(),
            hosts: list("a.example b.example")
        })),
        network_identity: Some(with!(NetworkIdentity {
            namespace_labels: [("team".into(), "edge".into())].into(),
            pod_labels: [("app".into(), "nginx".into())].into(),
        })),
        node_selector: Some(node_selector()),
    });
    let gateway = decode(Kind::Gateway, &golden("plain-gateway")).unwrap();
    assert_resource("gateway", Kind::Gateway, gateway.clone(), extensions);
    let extensions = with!(Extensions {
        network_identity: Some(NetworkIdentity::default()),
        node_selector: Some(NodeSelector::unknown())
    });
    assert_resource("gateway-without-parameters", Kind::Gateway, gateway, extensions);
}

#[test]
fn an_ingress_keeps_its_bytes() {
    let examples = [
        ("ingress", with!(IngressBehavior { request_buffering: Some(true), directories: list("/docs/ /shop/") })),
        ("ingress-unbuffered", with!(IngressBehavior { request_buffering: Some(false) })),
        ("ingress-same-site", with!(IngressBehavior { cookie.omits_same_site: true })),
        ("ingress-expires", with!(IngressBehavior { cookie.has_expires: true })),
    ];
    for (name, behavior) in examples {
        let route = decode(Kind::Ingress, &golden("plain-ingress")).unwrap();
        assert_resource(name, Kind::Ingress, route, with!(Extensions { ingress: behavior }));
    }
}

#[test]
fn a_service_keeps_its_bytes() {
    let port = |name: &str, port| ServicePort {
        name: name.into(),
        port,
        app: AppProtocol::Http1,
        tls: None,
        proxy_protocol: false,
    };
    let empty = Service {
        ports: Vec::new(),
        udp: Vec::new(),
        affinity: SessionAffinity::None,
        distribution: TrafficDistribution::default(),
        internal_local: false,
        cluster_ips: Vec::new(),
        retry: None,
    };
    let service = Service {
        ports: vec![port("http", 80), port("grpc", 81)],
        udp: vec![port("dns", 53)],
        cluster_ips: list("10.96.0.7"),
        ..empty.clone()
    };
    let labels = LabelSelector { requirements: vec![LabelRequirement::In("app".into(), list("cart"))] };
    let extensions = with!(Extensions {
        exposure: with!(ServiceExposure {
            load_balancer_ips: list("192.0.2.1 2001:db8::1"),
            source_ranges: vec![([198, 51, 100, 0].into(), 24)],
            external_ips: list("203.0.113.1"),
            node_ports: vec![NodePort::new(Transport::Tcp, 30_080, 80), NodePort::new(Transport::Udp, 30_053, 53)],
            created: Some(1_700_000_000),
        }),
        pods: Some(ServiceSelector::new(labels, vec![(80, PodPort::Number(8080)), (81, PodPort::Name("rpc".into()))])),
        http_ports: list("80 81"),
    });
    assert_resource("service", Kind::Service, Resource::Service(service), extensions);
    let reserved = with!(Extensions { exposure.reserved: list("10.96.0.8:443 [2001:db8::2]:443") });
    assert_resource("service-of-gateway", Kind::Service, Resource::Service(empty), reserved);
}

#[test]
fn a_pod_keeps_its_bytes() {
    let pod = |addresses, mode| {
        Resource::Workload(Workload {
            addresses,
            node: "node-a".into(),
            service_account: "cart".into(),
            created: Some(1_700_000_000),
            labels: [("app", "cart")].into_iter().collect(),
            ports: Vec::new(),
            mesh: PodMesh { mode, ..PodMesh::default() },
        })
    };
    let excluded = with!(Extensions { excluded: list("10.20.0.0/16 8000-8100/udp 10.30.0.5:5432 [fd00::/64]:53") });
    assert_resource("pod", Kind::Workload, pod(list("10.244.0.2"), MeshMode::Strict), excluded);
    let on_host = with!(Extensions { host_addresses: list("192.0.2.10 2001:db8::10") });
    assert_resource("pod-on-host-network", Kind::Workload, pod(Vec::new(), MeshMode::Off), on_host);
    for (name, policy) in
        [("pod-foreign-policy", ForeignPolicy::Present), ("pod-unknown-policy", ForeignPolicy::Unknown)]
    {
        assert_resource(
            name,
            Kind::Workload,
            pod(list("10.244.0.2"), MeshMode::Off),
            with!(Extensions { foreign_policy: policy }),
        );
    }
}

#[test]
fn the_leaders_own_resources_keep_their_codes_and_bytes() {
    let default =
        ClassDefault::new("GatewayClass/edge".into(), "shared".into(), Key::new(Kind::RoutePolicy, "system", "office"));
    let set = with!(NodeSet {
        selector: node_selector(),
        members: list("node-a node-b"),
        leaving: list("node-c"),
        leaving_gateways: [Key::new(Kind::Gateway, "edge", "web")].into(),
        keys: vec![[1; 32], [2; 32]],
        generations.current: "third".into(),
        generations.retired: [("second".into(), 1_700_000_000)].into(),
        generations.replaced: list("first second"),
    });
    let removed = RemovedNode::new("node-d", "1f0c-77", 1_700_000_001);
    let plan = with!(Extensions { ranges: list("10.244.1.0/24 fd00:1::/64"), contested: list("10.244.1.9") });
    let examples = [
        ("class-defaults", Kind::CLASS_DEFAULTS, 37, with!(Extensions { class_defaults: vec![default] })),
        ("no-class-defaults", Kind::CLASS_DEFAULTS, 37, Extensions::default()),
        ("address-plan", Kind::ADDRESS_PLAN, 38, plan),
        ("node", Kind::NODE, 39, with!(Extensions { zone: Some("west".into()) })),
        ("node-set", Kind::NODE_SET, 40, with!(Extensions { node_set: Some(Arc::new(set)) })),
        ("node-set-of-all", Kind::NODE_SET, 40, with!(Extensions { node_set: Some(Arc::default()) })),
        ("removed-nodes", Kind::REMOVED_NODES, 42, with!(Extensions { removed_nodes: vec![removed] })),
    ];
    for (name, kind, code, extensions) in examples {
        assert_eq!(kind.code(), code, "{name}");
        assert_resource(name, kind, Resource::Unknown, extensions);
    }
}

#[test]
fn the_text_from_which_a_node_sets_keys_are_derived_keeps_its_bytes() {
    super::assert_bytes("node-selector-id", node_selector().id().as_bytes());
}
