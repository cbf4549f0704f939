//! Tests of the Services, EndpointSlices and addresses of Gateways.

mod many_nodes;
mod parameters;

use std::sync::Arc;

use meshgate_config::{GatewayAddresses, NodeAddresses, Publish, ServiceType};
use meshgate_core::compile::Routability;
use meshgate_core::intent::{Infrastructure, ServiceParameters};
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{GatewayAddress, Key, Kind, SnapshotId, TargetPort, Transport};
use serde_json::{Value, json};

use super::cluster::{NodeFacts, PodRef};
use super::desired::{ExistingObject, ExistingObjects, ServiceRequest};
use super::plan::{Serving, Write, Writes, protect_from_deletion, ready_endpoints};
use super::recover::allocations;
use super::resolve::{Address, AddressError, of_nodes, resolve_addresses};
use super::{AddressOptions, PublishedGateway, ServingPeer, names};
use crate::kubernetes::view::ObservedObject;

const SINCE: SnapshotId = SnapshotId { epoch: 1, rev: 1 };

fn options() -> AddressOptions {
    AddressOptions {
        addresses: GatewayAddresses::default(),
        namespace: "meshgate-system".to_owned(),
        publish: Publish::default(),
    }
}

/// The plan before the pods have been read.
fn plan(
    options: &AddressOptions,
    requests: &[ServiceRequest],
    peers: &[ServingPeer],
    settled: bool,
    present: &ExistingObjects,
) -> Writes {
    super::plan::plan(
        options,
        requests,
        Serving {
            peers,
            closing: &Default::default(),
            settled,
            pods: None,
            running: None,
            leaving: Some(&Default::default()),
        },
        present,
    )
}

fn no_nodes() -> Result<Vec<Address>, AddressError> {
    of_nodes(&Publish::default(), &[], &NodeFacts::default())
}

/// The addresses of the nodes in a Gateway's slices.
fn nodes(
    options: &AddressOptions,
    request: &ServiceRequest,
    present: &ExistingObjects,
) -> Result<Vec<Address>, AddressError> {
    of_nodes(&options.publish, &ready_endpoints(&request.service(options), present), &NodeFacts::default())
}

fn request(name: &str, ports: &[u16]) -> ServiceRequest {
    let target = |port: &u16| TargetPort { port: *port, transport: Transport::Tcp, target: 20_000 + port };
    ServiceRequest {
        placement: None,
        key: Key::new(Kind::Gateway, "shop", name),
        gateway: PublishedGateway {
            address: GatewayAddress::Node(ports.iter().map(target).collect()),
            ports: ports.iter().map(|port| (*port, Transport::Tcp)).collect(),
            since: SINCE,
        },
        uid: Some(format!("uid-{name}")),
        infrastructure: Infrastructure::default(),
        service: ServiceParameters::default(),
        addresses: Vec::new(),
        reach: Routability::Default,
        known: true,
    }
}

fn peer(number: u8) -> ServingPeer {
    ServingPeer {
        node: format!("node{number}"),
        addresses: vec![[10, 88, 0, number].into()],
        alive: true,
        ready: true,
        draining: false,
        live: Some(SINCE),
        unbound: Vec::new(),
    }
}

/// A fake API server that applies and counts writes.
#[derive(Default)]
struct Server {
    objects: std::collections::BTreeMap<ObjectRef, Value>,
    version: u64,
    writes: usize,
}

fn merge(into: &mut Value, patch: &Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (field, value) in patch {
                match value {
                    Value::Null => drop(into.remove(field)),
                    value => merge(into.entry(field.clone()).or_insert(Value::Null), value),
                }
            }
        }
        (into, Value::Object(patch)) => {
            *into = json!({});
            merge(into, &Value::Object(patch.clone()));
        }
        (into, patch) => *into = patch.clone(),
    }
}

impl Server {
    fn present(&self) -> ExistingObjects {
        let existing = |object| Arc::new(ExistingObject::new(Arc::new(ObservedObject::new(object, true))));
        self.objects.iter().map(|(name, object)| (name.clone(), existing(object))).collect()
    }

    fn take(&mut self, writes: Writes) {
        for (name, write) in writes {
            self.version += 1;
            self.writes += 1;
            match write {
                Write::Create(mut object) => {
                    assert!(!self.objects.contains_key(&name), "{name} is there");
                    object["metadata"]["uid"] = format!("uid-of-{}", name.name).into();
                    object["metadata"]["resourceVersion"] = self.version.to_string().into();
                    if name.kind == ObjectKind::Service {
                        object["spec"]["clusterIPs"] = json!(["10.96.7.7"]);
                        for (index, port) in object["spec"]["ports"].as_array_mut().unwrap().iter_mut().enumerate() {
                            port["nodePort"] = (30_000 + index).into();
                        }
                    }
                    self.objects.insert(name, object);
                }
                Write::Patch(patch) => {
                    let object = self.objects.get_mut(&name).unwrap();
                    assert_eq!(patch["metadata"]["resourceVersion"], object["metadata"]["resourceVersion"]);
                    merge(object, &patch);
                    object["metadata"]["resourceVersion"] = self.version.to_string().into();
                }
                Write::Delete(_) => drop(self.objects.remove(&name)),
            }
        }
    }

    /// Plans and writes until nothing is left to write. Returns the number of writes.
    fn settle(&mut self, options: &AddressOptions, requests: &[ServiceRequest], peers: &[ServingPeer]) -> usize {
        let before = self.writes;
        for _ in 0..5 {
            let writes = plan(options, requests, peers, true, &self.present());
            if writes.is_empty() {
                return self.writes - before;
            }
            self.take(writes);
        }
        panic!("it never ends: {:?}", plan(options, requests, peers, true, &self.present()));
    }

    fn service(&self, request: &ServiceRequest) -> &Value {
        &self.objects[&request.service(&options())]
    }

    fn slice(&self, name: &str) -> &Value {
        &self.objects[&ObjectRef::new(ObjectKind::EndpointSlice, "shop", name)]
    }
}

fn endpoint_nodes(slice: &Value) -> String {
    let word = |endpoint: &Value| {
        let ready = if endpoint["conditions"]["ready"] == true { "" } else { "-" };
        format!("{}{ready}", endpoint["nodeName"].as_str().unwrap_or("*"))
    };
    slice["endpoints"].as_array().unwrap().iter().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_gateway_gets_a_service_and_a_slice_for_each_port_and_then_nothing_is_written() {
    let (mut server, options) = (Server::default(), options());
    let mut request = request("web", &[80, 443]);
    request.infrastructure.labels = [("team".to_owned(), "a".to_owned())].into();
    request.infrastructure.annotations = [("note".to_owned(), "b".to_owned())].into();
    let peers = [peer(1), peer(2)];
    assert_eq!(server.settle(&options, std::slice::from_ref(&request), &peers), 3);
    let service = server.service(&request);
    assert_eq!(service["metadata"]["labels"]["team"], "a");
    assert_eq!(service["metadata"]["labels"]["gateway.networking.k8s.io/gateway-name"], "web");
    assert_eq!(service["metadata"]["annotations"]["note"], "b");
    assert_eq!(service["metadata"]["ownerReferences"][0]["uid"], "uid-web");
    assert_eq!(
        (&service["spec"]["type"], &service["spec"]["externalTrafficPolicy"]),
        (&json!("LoadBalancer"), &json!("Local"))
    );
    assert_eq!(service["spec"]["ports"][0]["targetPort"], 20_080);
    let slice = server.slice("meshgate-web-tcp-443-ipv4");
    assert_eq!(slice["ports"], json!([{"name": "tcp-443", "port": 20_443, "protocol": "TCP"}]));
    assert_eq!(
        (endpoint_nodes(slice).as_str(), &slice["endpoints"][0]["addresses"][0]),
        ("node1 node2", &json!("10.88.0.1"))
    );
    assert_eq!(server.settle(&options, std::slice::from_ref(&request), &peers), 0, "nothing changed");

    // Fields set by others stay; those that the Gateway dropped are removed.
    let name = request.service(&options);
    server.objects.get_mut(&name).unwrap()["metadata"]["annotations"]["lb.example.com/id"] = "7".into();
    request.infrastructure = Infrastructure::default();
    request.gateway.ports.push((8080, Transport::Tcp));
    request.gateway.address = self::request("web", &[80, 443, 8080]).gateway.address;
    assert_eq!(server.settle(&options, std::slice::from_ref(&request), &peers), 2);
    let service = server.service(&request);
    assert_eq!(service["metadata"]["labels"].get("team"), None);
    assert_eq!(service["metadata"]["annotations"].get("note"), None);
    assert_eq!(service["metadata"]["annotations"]["lb.example.com/id"], "7");
    assert_eq!(service["spec"]["ports"][0]["nodePort"], 30_000, "the nodes' ports stay");
    assert_eq!(server.settle(&options, &[], &peers), 4, "Service and slices go with the Gateway");
    assert!(server.objects.is_empty());
}

#[test]
fn slices_follow_the_peers() {
    let (mut server, options, request) = (Server::default(), options(), request("web", &[80]));
    let requests = std::slice::from_ref(&request);
    server.settle(&options, requests, &[peer(1), peer(2), peer(3)]);
    let draining = ServingPeer { draining: true, ready: false, ..peer(1) };
    let dead = ServingPeer { alive: false, ..peer(2) };
    assert_eq!(server.settle(&options, requests, &[draining, dead, peer(3)]), 1);
    assert_eq!(endpoint_nodes(server.slice("meshgate-web-tcp-80-ipv4")), "node1- node3");
    // After a takeover, before any peer has reported, nothing is written.
    let present = server.present();
    assert_eq!(plan(&options, requests, &[], false, &present), Writes::new());
    assert_eq!(nodes(&options, &request, &present), Ok(vec![Address::Ip([10, 88, 0, 3].into())]));
}

#[test]
fn a_node_with_two_families_is_in_the_slices_of_both() {
    let (mut server, mut options, request) = (Server::default(), options(), request("web", &[80]));
    let requests = std::slice::from_ref(&request);
    let six: std::net::IpAddr = "fd00::1".parse().unwrap();
    let both = ServingPeer { addresses: vec![[10, 88, 0, 1].into(), six], ..peer(1) };
    let peers = [both, peer(2)];
    assert_eq!(server.settle(&options, requests, &peers), 3);
    assert_eq!(server.service(&request)["spec"]["ipFamilyPolicy"], "PreferDualStack");
    assert_eq!(endpoint_nodes(server.slice("meshgate-web-tcp-80-ipv4")), "node1 node2");
    let slice = server.slice("meshgate-web-tcp-80-ipv6");
    assert_eq!((endpoint_nodes(slice).as_str(), &slice["addressType"]), ("node1", &json!("IPv6")));
    options.addresses = GatewayAddresses::Host;
    let on = nodes(&options, &request, &server.present()).unwrap();
    assert!(on.contains(&Address::Ip(six)) && on.len() == 3, "{on:?}");
}

#[test]
fn a_gateway_whose_listeners_all_fail_keeps_its_service() {
    let (mut server, options, request) = (Server::default(), options(), request("web", &[80]));
    server.settle(&options, std::slice::from_ref(&request), &[peer(1)]);
    let broken = self::request("web", &[]);
    assert_eq!(server.settle(&options, std::slice::from_ref(&broken), &[peer(1)]), 0);
    assert_eq!(server.objects.len(), 2);
    assert_eq!(Server::default().settle(&options, &[broken], &[peer(1)]), 0, "and gets none without a port");
}

#[test]
fn a_gateway_that_is_not_published_for_a_while_keeps_its_service() {
    let (mut server, options, request) = (Server::default(), options(), request("web", &[80]));
    server.settle(&options, std::slice::from_ref(&request), &[peer(1)]);
    let without = |may_be_again: bool| {
        let mut present = server.present();
        protect_from_deletion(&mut present, &[], |gateway| gateway.to_string() == "Gateway shop/web" && may_be_again);
        plan(&options, &[], &[peer(1)], true, &present).len()
    };
    assert_eq!((without(true), without(false)), (0, 2));
}

#[test]
fn a_service_stays_as_it_is_while_it_is_not_known_what_is_asked_of_it() {
    let (mut server, options, request) = (Server::default(), options(), request("web", &[80]));
    let within = ServiceParameters { service_type: Some(ServiceType::ClusterIP), ..Default::default() };
    server.settle(&options, &[ServiceRequest { service: within, ..request }], &[peer(1)]);
    let unknown = ServiceRequest { known: false, ..self::request("web", &[80, 443]) };
    assert_eq!(server.settle(&options, std::slice::from_ref(&unknown), &[peer(1)]), 2, "its ports, and a slice");
    let spec = &server.service(&unknown)["spec"];
    assert_eq!((&spec["type"], spec["ports"].as_array().unwrap().len()), (&json!("ClusterIP"), 2));
    assert_eq!(Server::default().settle(&options, &[unknown], &[peer(1)]), 0, "and none is made");
}

#[test]
fn what_is_not_ours_is_left_alone() {
    let mut server = Server::default();
    let name = ObjectRef::new(ObjectKind::Service, "meshgate-system", "meshgate-reconciler");
    let labels = json!({"app.kubernetes.io/managed-by": "meshgate"});
    let metadata = json!({"name": "meshgate-reconciler", "labels": labels, "uid": "u", "resourceVersion": "1"});
    server.objects.insert(name.clone(), json!({"metadata": metadata}));
    assert_eq!(server.settle(&options(), &[], &[peer(1)]), 0);
}

#[test]
fn a_class_has_its_service_with_meshgate() {
    let (mut server, options) = (Server::default(), options());
    let class = ServiceRequest { key: Key::new(Kind::Gateway, "", "edge"), uid: None, ..request("edge", &[80]) };
    server.settle(&options, std::slice::from_ref(&class), &[peer(1)]);
    let service = server.service(&class);
    assert_eq!(service["metadata"]["namespace"], "meshgate-system");
    assert_eq!(service["metadata"]["annotations"][names::GATEWAY], "/edge");
}

#[test]
fn pools_and_hosts_have_services_within_the_cluster() {
    let (mut server, mut options) = (Server::default(), options());
    options.addresses = GatewayAddresses::Pool { ranges: vec!["10.97.1.0/24".to_owned()], announced: true };
    let mut request = request("web", &[80]);
    request.gateway.address = GatewayAddress::Fixed(vec!["10.97.1.9".parse().unwrap()]);
    server.settle(&options, std::slice::from_ref(&request), &[peer(1)]);
    assert_eq!(server.service(&request)["spec"]["type"], "ClusterIP");
    let slice = server.slice("meshgate-web-tcp-80-ipv4");
    assert_eq!((endpoint_nodes(slice).as_str(), &slice["endpoints"][0]["addresses"][0]), ("*", &json!("10.97.1.9")));
    assert_eq!(slice["ports"][0]["port"], 80);
    let reached = resolve_addresses(&options.addresses, &request, Ok(server.service(&request)), no_nodes(), true);
    assert_eq!(reached, Ok(vec![Address::Ip("10.97.1.9".parse().unwrap())]));

    options.addresses = GatewayAddresses::Host;
    let host = self::request("web", &[80]);
    server.settle(&options, std::slice::from_ref(&host), &[peer(1), peer(2)]);
    let on = nodes(&options, &host, &server.present());
    let reached = resolve_addresses(&options.addresses, &host, Ok(server.service(&host)), on, true);
    assert_eq!(reached, Ok(vec![Address::Ip([10, 88, 0, 1].into()), Address::Ip([10, 88, 0, 2].into())]));
}

#[test]
fn the_balancer_s_address_is_the_gateway_s_and_what_is_asked_for_must_be_given() {
    let balanced = |ips: &[&str]| {
        let ingress: Vec<Value> = ips.iter().map(|ip| json!({"ip": ip})).collect();
        json!({"spec": {"clusterIPs": ["10.96.7.7"]}, "status": {"loadBalancer": {"ingress": ingress}}})
    };
    let reached =
        |request: &ServiceRequest, addresses: &GatewayAddresses, service: &Value, waited| match resolve_addresses(
            addresses,
            request,
            Ok(service),
            no_nodes(),
            waited,
        ) {
            Ok(addresses) => format!("{addresses:?}"),
            Err(why) => why.reason.to_owned(),
        };
    let (default, plain) = (GatewayAddresses::default(), request("web", &[80]));
    assert_eq!(reached(&plain, &default, &balanced(&["10.97.0.1"]), false), "[Ip(10.97.0.1)]");
    assert_eq!(reached(&plain, &default, &balanced(&[]), false), "AddressNotAssigned");
    assert_eq!(reached(&plain, &default, &balanced(&[]), true), "AddressNotAssigned", "however long it takes");
    let named = json!({"status": {"loadBalancer": {"ingress": [{"hostname": "lb.example.com"}]}}});
    assert_eq!(reached(&plain, &default, &named, false), r#"[Hostname("lb.example.com")]"#);
    let asking = ServiceRequest { addresses: vec!["10.97.0.9".parse().unwrap()], ..plain.clone() };
    assert_eq!(reached(&asking, &default, &balanced(&[]), false), "AddressNotAssigned");
    assert_eq!(reached(&asking, &default, &balanced(&[]), true), "AddressNotUsable");
    assert_eq!(reached(&asking, &default, &balanced(&["10.97.0.1"]), true), "AddressNotUsable");
    assert_eq!(reached(&asking, &default, &balanced(&["10.97.0.1", "10.97.0.9"]), true), "[Ip(10.97.0.9)]");
    let target_ports = "20000-29999".to_owned();
    let external = GatewayAddresses::Service { service_type: ServiceType::ClusterIP, target_ports, external_ips: true };
    assert_eq!(reached(&asking, &external, &balanced(&[]), true), "[Ip(10.97.0.9)]");
    let mut server = Server::default();
    let options = AddressOptions { addresses: external, ..options() };
    server.settle(&options, std::slice::from_ref(&asking), &[]);
    assert_eq!(server.service(&asking)["spec"]["externalIPs"], json!(["10.97.0.9"]));
    let mut server = Server::default();
    server.settle(&self::options(), std::slice::from_ref(&asking), &[]);
    assert_eq!(server.service(&asking)["spec"]["loadBalancerIP"], "10.97.0.9");
}

#[test]
fn parameters_say_how_a_gateway_s_service_is() {
    let (mut server, options) = (Server::default(), options());
    let with = |class: Option<&str>, service_type, any_node| {
        let load_balancer_class = class.map(Into::into);
        ServiceRequest {
            service: ServiceParameters { service_type, load_balancer_class, any_node, ..Default::default() },
            ..request("web", &[80])
        }
    };
    let mut settle = |request: &ServiceRequest| {
        server.settle(&options, std::slice::from_ref(request), &[peer(1)]);
        let spec = &server.service(request)["spec"];
        ["type", "loadBalancerClass", "externalTrafficPolicy"]
            .map(|field| spec[field].as_str().unwrap_or("").to_owned())
    };
    assert_eq!(settle(&with(None, None, None)), ["LoadBalancer", "", "Local"]);
    assert_eq!(settle(&with(None, None, Some(true))), ["LoadBalancer", "", "Cluster"]);
    assert_eq!(settle(&with(Some("a"), None, None)), ["LoadBalancer", "a", "Local"]);
    assert_eq!(settle(&with(Some("b"), None, None)), ["LoadBalancer", "b", "Local"]);
    assert_eq!(settle(&with(None, None, None)), ["LoadBalancer", "b", "Local"], "whoever chose it");
    assert_eq!(settle(&with(None, Some(ServiceType::ClusterIP), None))[0], "ClusterIP");
}

#[test]
fn a_gateway_for_the_cluster_has_nothing_that_leads_there_from_outside() {
    let options = options();
    let [of_all, of_cluster, of_both] = [Routability::Default, Routability::Cluster, Routability::Both]
        .map(|reach| ServiceRequest { reach, ..request("web", &[80]) });
    let mut server = Server::default();
    server.settle(&options, std::slice::from_ref(&of_all), &[]);
    assert_eq!(server.service(&of_all)["spec"]["type"], "LoadBalancer");
    // The earlier settings are removed.
    server.settle(&options, std::slice::from_ref(&of_cluster), &[]);
    let mut service = server.service(&of_cluster).clone();
    assert_eq!((&service["spec"]["type"], service["spec"].get("externalTrafficPolicy")), (&json!("ClusterIP"), None));
    service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "10.97.0.1"}]}});
    let reached =
        |request: &ServiceRequest| resolve_addresses(&options.addresses, request, Ok(&service), no_nodes(), true);
    let (within, outside) = (Address::Cluster([10, 96, 7, 7].into()), Address::Ip([10, 97, 0, 1].into()));
    assert_eq!(reached(&of_cluster), Ok(vec![within.clone()]));
    assert_eq!(reached(&of_both), Ok(vec![outside, within]));
    server.settle(&options, std::slice::from_ref(&of_both), &[]);
    assert_eq!(server.service(&of_both)["spec"]["type"], "LoadBalancer");
}

#[test]
fn addresses_are_read_back_from_what_was_made_for_them() {
    let mut server = Server::default();
    let (web, mut pool) = (request("web", &[80, 443]), request("pool", &[80]));
    pool.gateway.address = GatewayAddress::Fixed(vec!["10.97.1.9".parse().unwrap(), "fd00::9".parse().unwrap()]);
    server.settle(&options(), &[web.clone(), pool.clone()], &[peer(1)]);
    let given = [web, pool].map(|request| (request.key, request.gateway.address));
    assert_eq!(allocations(&server.present()), given.into());
}
