//! Tests of what GatewayParameters and the cluster's pods and Nodes add to Services, slices and addresses.

use std::collections::BTreeMap;

use super::*;

fn with(name: &str, service: ServiceParameters) -> ServiceRequest {
    ServiceRequest { service, ..request(name, &[80]) }
}

fn named(gateway: &str, service: &str) -> ServiceRequest {
    with(gateway, ServiceParameters { name: Some(service.to_owned()), ..Default::default() })
}

fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Each Service as `name=Gateway`.
fn services(server: &Server) -> Vec<String> {
    let services = server.objects.iter().filter(|(name, _)| name.kind == ObjectKind::Service);
    let owner = |service: &Value| service["metadata"]["annotations"][names::GATEWAY].as_str().unwrap_or("").to_owned();
    services.map(|(name, service)| format!("{}={}", name.name, owner(service))).collect()
}

#[test]
fn endpoints_name_their_pods_and_stay_without_one() {
    let (mut server, options, requests, peers) =
        (Server::default(), options(), [request("web", &[80])], [peer(1), peer(2)]);
    server.settle(&options, &requests, &peers);
    let write = |server: &mut Server, name: &str| {
        let pod = PodRef { namespace: "meshgate-system".into(), name: name.into(), uid: format!("uid-{name}") };
        let pods = BTreeMap::from([("node1".to_owned(), Arc::new(pod))]);
        let closing = Default::default();
        let serving = Serving {
            peers: &peers,
            closing: &closing,
            settled: true,
            leaving: None,
            running: None,
            pods: Some(&pods),
        };
        let writes = super::super::plan::plan(&options, &requests, serving, &server.present());
        let count = writes.len();
        server.take(writes);
        count
    };
    assert_eq!([write(&mut server, "old"), write(&mut server, "old"), write(&mut server, "new")], [1, 0, 1]);
    assert_eq!(server.settle(&options, &requests, &peers), 0, "a new leader has not read the pods yet");
    let slice = server.slice("meshgate-web-tcp-80-ipv4");
    let expected = json!({"kind": "Pod", "namespace": "meshgate-system", "name": "new", "uid": "uid-new"});
    assert_eq!(slice["endpoints"][0]["targetRef"], expected);
    assert_eq!((endpoint_nodes(slice).as_str(), slice["endpoints"][1].get("targetRef")), ("node1 node2", None));
}

#[test]
fn what_parameters_set_goes_with_them_and_what_others_set_stays() {
    let (mut server, options) = (Server::default(), options());
    let mut tuned = with(
        "web",
        ServiceParameters {
            labels: texts(&[("a", "parameters"), ("b", "parameters")]),
            annotations: texts(&[("scheme", "internal"), (names::GATEWAY, "other/web")]),
            load_balancer_ip: Some([192, 0, 2, 10].into()),
            source_ranges: Some(vec!["192.0.2.0/24".parse().unwrap()]),
            ..Default::default()
        },
    );
    tuned.infrastructure.labels = texts(&[("b", "gateway")]);
    let mut shown = |request: &ServiceRequest, by_hand: Value| {
        server.objects.entry(request.service(&options)).and_modify(|service| merge(service, &by_hand));
        server.settle(&options, std::slice::from_ref(request), &[peer(1)]);
        assert_eq!(services(&server), ["meshgate-web=shop/web"]);
        let (metadata, spec) = (&server.service(request)["metadata"], &server.service(request)["spec"]);
        let labels = &metadata["labels"];
        json!([
            labels["a"],
            labels["b"],
            metadata["annotations"]["scheme"],
            spec["loadBalancerIP"],
            spec["loadBalancerSourceRanges"]
        ])
    };
    assert_eq!(shown(&tuned, json!({})), json!(["parameters", "gateway", "internal", "192.0.2.10", ["192.0.2.0/24"]]));
    let plain = request("web", &[80]);
    assert_eq!(shown(&plain, json!({})), json!([null, null, null, null, null]));
    let by_hand = json!({"spec": {"loadBalancerIP": "192.0.2.9", "loadBalancerSourceRanges": ["10.0.0.0/8"]}});
    assert_eq!(shown(&plain, by_hand), json!([null, null, null, "192.0.2.9", ["10.0.0.0/8"]]));
}

#[test]
fn a_new_name_replaces_the_service_once_it_exists() {
    let (mut server, options, peers) = (Server::default(), options(), [peer(1)]);
    server.settle(&options, &[request("web", &[80])], &peers);
    let renamed = [named("web", "edge")];
    let writes = plan(&options, &renamed, &peers, true, &server.present());
    assert!(matches!(Vec::from_iter(writes.values())[..], [Write::Create(_)]), "it may fail: {writes:?}");
    server.take(writes);
    let mut present = server.present();
    protect_from_deletion(&mut present, &renamed, |_| true);
    assert_eq!(present.len(), 3, "the old one is not kept for a Gateway that is published");
    server.settle(&options, &renamed, &peers);
    assert_eq!((services(&server), server.objects.len()), (vec!["edge=shop/web".to_owned()], 2));
    // The parameters, and with them the name, are lost.
    assert_eq!(server.settle(&options, &[ServiceRequest { known: false, ..request("web", &[80]) }], &peers), 0);
}

#[test]
fn a_chosen_name_takes_no_service_from_anybody() {
    let (mut server, options, peers) = (Server::default(), options(), [peer(1)]);
    let foreign = ObjectRef::new(ObjectKind::Service, "shop", "foreign");
    let labelled = json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": "meshgate"}, "uid": "u"}});
    server.objects.insert(foreign.clone(), labelled.clone());
    let requests = [
        named("a", "meshgate-web"),
        named("b", "edge"),
        named("c", "edge"),
        named("d", "foreign"),
        request("web", &[80]),
    ];
    server.settle(&options, &requests, &peers);
    let expected = ["edge=shop/b", "foreign=", "meshgate-web=shop/web"];
    assert_eq!(services(&server), expected);
    assert_eq!((&server.objects[&foreign], server.objects.len()), (&labelled, 5));
    // An owner keeps its Service, and a Gateway that is refused a new name keeps the old one.
    let requests = [named("a", "edge"), named("b", "edge"), named("web", "edge")];
    assert_eq!(server.settle(&options, &requests, &peers), 0);
    assert_eq!(server.settle(&options, &requests, &[peer(1), peer(2)]), 2, "both still follow the peers");
}

#[test]
fn each_type_of_service_publishes_its_own_addresses() {
    let (mut server, options) = (Server::default(), options());
    let mut of = |service_type, ranges: &[&str]| {
        let source_ranges = Some(ranges.iter().map(|range| range.parse().unwrap()).collect());
        let request =
            with("web", ServiceParameters { service_type: Some(service_type), source_ranges, ..Default::default() });
        server.settle(&options, std::slice::from_ref(&request), &[peer(1)]);
        let (service, nodes) = (server.service(&request), nodes(&options, &request, &server.present()));
        let addresses = resolve_addresses(&request.mode(&options), &request, Ok(service), nodes, true);
        (service["spec"]["type"].clone(), addresses.map_err(|why| why.message))
    };
    let (kind, why) = of(ServiceType::LoadBalancer, &[]);
    assert!(
        kind == "LoadBalancer" && why.is_err_and(|why| why.contains("NodePort or ClusterIP") && !why.contains("UDP"))
    );
    assert_eq!(of(ServiceType::NodePort, &[]), (json!("NodePort"), Ok(vec![Address::Ip([10, 88, 0, 1].into())])));
    assert_eq!(of(ServiceType::ClusterIP, &[]), (json!("ClusterIP"), Ok(vec![Address::Ip([10, 96, 7, 7].into())])));
    let (kind, why) = of(ServiceType::NodePort, &["10.0.0.0/8"]);
    assert!(kind == "ClusterIP" && why.is_err_and(|why| why.contains("loadBalancerSourceRanges")), "it fails closed");

    let mixed = json!({"spec": {"ports": [{"protocol": "TCP"}, {"protocol": "UDP"}]}});
    let why = resolve_addresses(&options.addresses, &request("web", &[80]), Ok(&mixed), no_nodes(), true).unwrap_err();
    assert!(why.message.contains("both TCP and UDP"), "{why:?}");
}

#[test]
fn further_addresses_of_the_nodes_are_published() {
    let (mut server, options, request) = (Server::default(), options(), request("web", &[80]));
    server.settle(&options, std::slice::from_ref(&request), &[peer(1)]);
    let present = server.present();
    let endpoints = ready_endpoints(&request.service(&options), &present);
    let external = [1, 2].map(|number| (format!("node{number}"), vec![[203, 0, 113, number].into()]));
    let facts = NodeFacts { external: Some(external.into()), ..NodeFacts::default() };
    let of = |node_addresses, addresses: &[&str], facts: &NodeFacts| {
        let publish = Publish { node_addresses, addresses: addresses.iter().map(ToString::to_string).collect() };
        of_nodes(&publish, &endpoints, facts).map_or_else(|why| why.reason.to_owned(), |all| format!("{all:?}"))
    };
    assert_eq!(of(NodeAddresses::InternalIP, &["192.0.2.1"], &facts), "[Ip(192.0.2.1), Ip(10.88.0.1)]");
    assert_eq!(of(NodeAddresses::ExternalIP, &[], &facts), "[Ip(203.0.113.1)]", "only of the nodes that serve");
    assert_eq!(of(NodeAddresses::ExternalIP, &[], &NodeFacts::default()), "AddressNotAssigned");
    assert_eq!(of(NodeAddresses::None, &["lb.example"], &facts), r#"[Hostname("lb.example")]"#);
}

#[test]
fn a_service_that_asks_for_addresses_has_only_their_family() {
    let spec = |requested: &[&str], annotation: Option<&str>| {
        let annotations = texts(&Vec::from_iter(annotation.map(|list| ("metallb.io/loadBalancerIPs", list))));
        let mut request = with("web", ServiceParameters { annotations, ..Default::default() });
        request.addresses = requested.iter().map(|address| address.parse().unwrap()).collect();
        let mut server = Server::default();
        server.settle(&options(), std::slice::from_ref(&request), &[peer(1)]);
        let spec = &server.service(&request)["spec"];
        json!([spec["ipFamilyPolicy"], spec["ipFamilies"], spec["loadBalancerIP"]])
    };
    assert_eq!(spec(&["192.0.2.1"], None), json!(["SingleStack", ["IPv4"], "192.0.2.1"]));
    assert_eq!(spec(&[], Some("fd00::1")), json!(["SingleStack", ["IPv6"], null]));
    assert_eq!(spec(&["192.0.2.1", "fd00::1"], Some("192.0.2.1, fd00::1")), json!(["PreferDualStack", null, null]));
}

#[test]
fn a_service_is_single_stack_in_a_cluster_with_one_family() {
    let mut server = Server::default();
    let mut request = request("web", &[80]);
    let mut policy = |request: &ServiceRequest, families: Value| {
        server.settle(&options(), std::slice::from_ref(request), &[peer(1)]);
        server.objects.get_mut(&request.service(&options())).unwrap()["spec"]["ipFamilies"] = families;
        server.settle(&options(), std::slice::from_ref(request), &[peer(1)]);
        server.service(request)["spec"]["ipFamilyPolicy"].clone()
    };
    request.addresses = vec!["192.0.2.1".parse().unwrap()];
    assert_eq!(policy(&request, json!(["IPv4"])), "SingleStack");
    request.addresses.clear();
    assert_eq!(policy(&request, json!(["IPv4", "IPv6"])), "PreferDualStack");
    assert_eq!(policy(&request, json!(["IPv4"])), "SingleStack");
}

#[test]
fn a_service_without_an_address_is_recreated_for_its_second_family() {
    let mut request = request("web", &[80]);
    request.addresses = vec!["fd00::1".parse().unwrap()];
    let wanted = super::super::service::wanted(&options(), &request);
    let mut service = json!({"spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4", "IPv6"]}});
    assert!(wanted.replaces(&service));
    service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    assert!(!wanted.replaces(&service));
}

#[test]
fn the_addresses_of_nodes_outlast_a_restart_but_not_an_hour_without_gateways() {
    let keeps = |minutes| no_nodes().unwrap_err().after(std::time::Duration::from_mins(minutes)).keeps_addresses();
    assert_eq!([5, 60].map(keeps), [true, false]);
}
