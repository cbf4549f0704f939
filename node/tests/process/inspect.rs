//! The `Inspect` service, and the metrics about the mesh.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use base64::Engine as _;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::nodes_client::NodesClient;
use meshgate_proto::admin::probes_client::ProbesClient;
use meshgate_testkit::cpu::reserve_cores;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
use tonic::transport::Channel;

use crate::admin::manifest;
use crate::inspected_mesh::Mesh;
use crate::peer::{declare, redirect};
use crate::support::{eventually, get, pod};

const EXPIRY: &str = "meshgate_certificate_expiry_timestamp_seconds";

/// A self-signed certificate that expires at the start of `year`, as PEM.
fn certificate(name: &str, year: i32, key: &KeyPair, is_ca: IsCa) -> String {
    let mut params = CertificateParams::new([format!("{name}.test")]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_after, params.is_ca) = (date_time_ymd(year, 1, 1), is_ca);
    params.self_signed(key).unwrap().pem()
}

fn start_of(year: i32) -> i64 {
    date_time_ymd(year, 1, 1).unix_timestamp()
}

fn secret(name: &str, year: i32) -> String {
    let key = KeyPair::generate().unwrap();
    let [crt, key] = [certificate(name, year, &key, IsCa::NoCa), key.serialize_pem()]
        .map(|pem| base64::engine::general_purpose::STANDARD.encode(pem));
    manifest("Secret", name, &format!("type: kubernetes.io/tls, data: {{tls.crt: {crt}, tls.key: {key}}}"))
}

fn bundle(name: &str, year: i32) -> String {
    let pem = certificate(name, year, &KeyPair::generate().unwrap(), IsCa::Ca(BasicConstraints::Unconstrained));
    format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{ca.crt: {pem:?}}}}}\n")
}

/// A route for `/<name>` to a Service of that name, with these endpoints.
fn backend(name: &str, port: u16, endpoints: &str) -> [String; 3] {
    let rule = format!("matches: [{{path: {{value: /{name}}}}}], backendRefs: [{{name: {name}, port: 80}}]");
    let slice = format!("{name}, labels: {{kubernetes.io/service-name: {name}}}");
    [
        manifest("HTTPRoute", name, &format!("spec: {{parentRefs: [{{name: web}}], rules: [{{{rule}}}]}}")),
        manifest("Service", name, "spec: {ports: [{port: 80}]}"),
        manifest(
            "EndpointSlice",
            &slice,
            &format!("addressType: IPv4, ports: [{{port: {port}}}], endpoints: [{endpoints}]"),
        ),
    ]
}

/// Routes to a pod on n93, to a closed port, to nothing and to a missing Service, and a certificate of every kind.
fn objects(pod: SocketAddr, listener_year: i32) -> Vec<String> {
    let ca = |name: &str| format!("caCertificateRefs: [{{group: '', kind: ConfigMap, name: {name}}}]");
    let secure = format!(
        "spec: {{gatewayClassName: meshgate, tls: {{frontend: {{default: {{validation: {{{}}}}}}}, \
         backend: {{clientCertificateRef: {{name: client}}}}}}, listeners: [{{name: https, port: 18443, \
         protocol: HTTPS, hostname: site.test, tls: {{certificateRefs: [{{name: site}}]}}}}]}}",
        ca("clients")
    );
    let policy = format!(
        "spec: {{targetRefs: [{{group: '', kind: Service, name: empty}}], validation: {{hostname: a.test, {}}}}}",
        ca("backends")
    );
    let account = "spec: {nodeName: n93, serviceAccountName: shop, containers: [{name: app}]}, \
                   status: {phase: Running, podIP: 127.93.201.1, podIPs: [{ip: 127.93.201.1}]}";
    let mut objects = vec![
        manifest("Gateway", "secure", &secure),
        manifest("BackendTLSPolicy", "empty", &policy),
        manifest("Pod", "app-1, labels: {meshgate.dev/mesh: permissive}", account),
        secret("site", listener_year),
        secret("client", 2042),
        secret("unused", 2040),
        bundle("clients", 2043),
        bundle("backends", 2044),
        backend("missing", 1, "")[0].clone(),
    ];
    let app =
        format!("{{addresses: [{}], nodeName: n93, zone: east, targetRef: {{kind: Pod, name: app-0}}}}", pod.ip());
    objects.extend(backend("app", pod.port(), &app));
    objects.extend(backend("closed", 1, "{addresses: [127.92.200.1]}, {addresses: [127.92.200.2]}"));
    objects.extend(backend("empty", 1, ""));
    objects
}

#[test]
fn any_peer_describes_the_whole_mesh() {
    let (mesh, pod) = (Mesh::new(91), pod("127.93.200.1:0", "app"));
    let taken = "{name: taken, port: 18081, protocol: TCP}, {name: datagrams, port: 18081, protocol: UDP}";
    declare(mesh.path(), taken, &objects(pod, 2041));
    // The number of a Gateway's address depends on the order of the names.
    let _taken = ["127.93.1.1:18081", "127.93.2.1:18081"].map(|address| std::net::TcpListener::bind(address).unwrap());
    let traces = "traces: {endpoint: 'http://user:hunter2@127.93.0.1:1/?key=hunter3', share: 0}\n";
    let _peers = [mesh.start(91, "reconciler", ""), mesh.start(92, "gateway", ""), mesh.start(93, "gateway", traces)];
    mesh.await_metric(92, "meshgate_peer_up{peer=\"n93\"}", Some(1));
    mesh.await_metric(91, "meshgate_peer_up{peer=\"n93\"}", Some(1));

    let web = check_gateways(&mesh);
    check_endpoints(&mesh, &web, pod);
    check_certificates(&mesh);
    check_tunnels(&mesh);
    check_probes(&mesh);
    check_capacity(&mesh);
    check_diagnostics(&mesh);

    mesh.await_metric(92, "meshgate_leader_known{leader=\"n91\"}", Some(1));
    assert_eq!([91, 92].map(|number| mesh.metric(number, "meshgate_leader")), [Some(1), Some(0)]);
    assert!(mesh.metrics(91).contains("\nmeshgate_findings{code=\"MG0"), "{}", mesh.metrics(91));
    assert!(!mesh.metrics(92).contains("meshgate_findings") && !mesh.metrics(92).contains("propagation"));

    let counted = mesh.metric(91, "meshgate_config_propagation_seconds_count").unwrap();
    fs::write(mesh.path().join("new"), redirect("added")).unwrap();
    fs::rename(mesh.path().join("new"), mesh.path().join("source/added.yaml")).unwrap();
    let is_live =
        |edit: &pb::Edit| edit.changed == ["httproute/default/added"] && edit.arrivals.iter().all(|it| it.live);
    let list = async |client: &mut InspectClient<Channel>| client.list_edits(pb::ListEditsRequest {}).await;
    let edits = mesh.until(92, list, |response| response.edits.first().is_some_and(is_live)).edits;
    let arrivals = Vec::from_iter(edits[0].arrivals.iter().map(|arrival| (&*arrival.node, arrival.after_ms > 0.0)));
    assert_eq!((arrivals, edits[0].changed_total), (vec![("n92", true), ("n93", true)], 1));
    assert!(edits[0].head.unwrap().rev > edits[1].head.unwrap().rev);
    assert!(mesh.metric(91, "meshgate_config_propagation_seconds_count").unwrap() > counted);

    declare(mesh.path(), taken, &objects(pod, 2051));
    mesh.await_metric(92, &format!("{EXPIRY}{{kind=\"listener\",name=\"default/site\"}}"), Some(start_of(2051)));
}

/// Returns the address of the Gateway `web` on n92.
fn check_gateways(mesh: &Mesh) -> String {
    let list =
        async |client: &mut InspectClient<Channel>| client.list_gateways(pb::ListGatewaysRequest::default()).await;
    let response = mesh.until(91, list, |response| response.missing.is_empty());
    let names = Vec::from_iter(response.gateways.iter().map(|it| (&*it.kind, &*it.name, it.routes)));
    assert_eq!(names, [("Gateway", "secure", 0), ("Gateway", "web", 5)]);
    let listeners = Vec::from_iter(response.gateways.iter().flat_map(|gateway| &gateway.listeners));
    let summary = |listener: &&pb::ListenerInfo| {
        let sockets = listener.sockets.iter().map(|socket| format!(" {}={}", socket.node, socket.error.is_empty()));
        format!("{} {} {:?}{}", listener.protocol, listener.port, listener.hostname, String::from_iter(sockets))
    };
    let expected = [
        "HTTPS 18443 \"site.test\" n92=true n93=true",
        "HTTP 18080 \"\" n92=true n93=true",
        "TCP 18081 \"\" n92=true n93=false",
        "UDP 18081 \"\" n92=true n93=true",
    ];
    assert_eq!(Vec::from_iter(listeners.iter().map(summary)), expected);
    let elsewhere = pb::ListGatewaysRequest { namespace: "other".to_owned() };
    assert_eq!(mesh.call(92, async |client| client.list_gateways(elsewhere.clone()).await).unwrap().gateways, []);
    listeners[1].sockets[0].address.clone()
}

fn check_endpoints(mesh: &Mesh, web: &str, pod: SocketAddr) {
    eventually(mesh.path(), "the pod responds", || get(web, "/app").is_some_and(|(status, _)| status == 200));
    let list = |route: &str, service: &str| {
        let (route, service) = (route.to_owned(), service.to_owned());
        let request = pb::ListEndpointsRequest { route, service, ..Default::default() };
        mesh.until(93, async |client| client.list_endpoints(request.clone()).await, |it| it.missing.is_empty())
    };
    eventually(mesh.path(), "a closed port is ejected", || {
        get(web, "/closed");
        let loads = list("", "closed").endpoints.into_iter().flat_map(|endpoint| endpoint.loads);
        loads.filter(|load| load.node == "n92" && load.ejected && load.failures >= 5).count() > 0
    });
    let all = list("", "");
    let backends = Vec::from_iter(all.endpoints.iter().map(|endpoint| &*endpoint.backend));
    assert_eq!(backends, ["default/app:80", "default/closed:80", "default/closed:80"]);
    assert_eq!(all.empty_backends, ["default/empty:80"]);
    let of_route = list("default/app", "").endpoints;
    let [app] = &of_route[..] else { panic!("{of_route:?}") };
    let described = [&app.address, &app.pod, &app.node, &app.zone, &app.state];
    assert_eq!(described, [&pod.to_string(), "app-0", "n93", "east", "ready"]);
    assert!(
        matches!(&app.loads[..], [load] if load.node == "n92" && load.latency_ms > 0.0 && !load.ejected),
        "{app:?}"
    );
}

fn check_certificates(mesh: &Mesh) {
    let list =
        async |client: &mut InspectClient<Channel>| client.list_certificates(pb::ListCertificatesRequest {}).await;
    let has_workload = |all: &[pb::CertificateInfo]| all.iter().any(|certificate| certificate.kind == "workload");
    let all = mesh.until(91, list, |it| it.missing.is_empty() && has_workload(&it.certificates)).certificates;
    assert!(all.is_sorted_by_key(|certificate| certificate.not_after));
    let summary = |it: &pb::CertificateInfo| {
        format!("{} {} on {}", it.kind, if it.kind == "mesh_ca" { "root" } else { &it.name }, it.nodes.join(" "))
    };
    let mut summaries = Vec::from_iter(all.iter().map(summary));
    summaries.sort();
    let expected = [
        "backend_ca configmap/default/backends on n92 n93",
        "backend_client default/client on n92 n93",
        "client_ca configmap/default/clients on n92 n93",
        "leader n91 on n91 n92 n93",
        "listener default/site on n92 n93",
        "mesh_ca root on n91 n92 n93",
        "node n91 on n91",
        "node n92 on n92",
        "node n93 on n93",
        "workload default/shop on n93",
    ];
    assert_eq!(summaries, expected);
    let site = all.iter().find(|certificate| certificate.kind == "listener").unwrap();
    assert_eq!((&*site.subject, &*site.names[0], site.not_after), ("CN=site", "site.test", start_of(2041)));
    for certificate in &all {
        let series = format!("{EXPIRY}{{kind=\"{}\",name=\"{}\"}}", certificate.kind, certificate.name);
        let held = certificate.nodes.iter().any(|node| node == "n93");
        assert_eq!(mesh.metric(93, &series), held.then_some(certificate.not_after), "{series}");
    }
}

fn check_tunnels(mesh: &Mesh) {
    let probe = |node: &str| {
        let request = pb::ProbeTunnelsRequest { node: node.to_owned() };
        mesh.call(91, async |client| client.probe_tunnels(request.clone()).await).unwrap()
    };
    // Calls at the same time take turns.
    for response in std::thread::scope(|scope| [(); 2].map(|()| scope.spawn(|| probe("n93"))).map(|it| it.join())) {
        let response = response.unwrap();
        let [sent] = &response.probes[..] else { panic!("{response:?}") };
        assert_eq!([&sent.from, &sent.to, &sent.problem, &sent.transport], ["n93", "n92", "", "quic"]);
        assert!(sent.packet_bytes >= 1200, "{sent:?}");
    }
    assert_eq!(probe("").missing[0].problem, "is not a gateway");
    assert_eq!(probe("nobody").missing[0].problem, "is not in the mesh");

    let list = async |client: &mut InspectClient<Channel>| client.list_tunnels(pb::ListTunnelsRequest {}).await;
    let tunnels = mesh.until(91, list, |response| response.missing.is_empty()).tunnels;
    let tunnels = Vec::from_iter(tunnels.iter().map(|it| [&it.from, &it.to, &it.tunnel.as_ref().unwrap().transport]));
    assert_eq!(tunnels, [["n92", "n93", "quic"], ["n93", "n92", "quic"]]);
}

fn check_probes(mesh: &Mesh) {
    mesh.runtime.block_on(async {
        let mut client = ProbesClient::new(Channel::from_static("http://127.91.0.1:15000").connect().await.unwrap());
        let mut request = pb::SampleTunnelsRequest::default();
        request.node = "n93".to_owned();
        assert_eq!(client.sample_tunnels(request.clone()).await.unwrap_err().message(), "targets: must be at least 1");
        request.targets = 8;
        let probes = client.sample_tunnels(request).await.unwrap().into_inner().probes;
        assert_eq!(Vec::from_iter(probes.iter().map(|it| [&it.from, &it.to, &it.problem])), [["n93", "n92", ""]]);

        let mut request = pb::ReadClockRequest::default();
        request.node = "n93".to_owned();
        let now_ms = || i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        let before = now_ms();
        let clock = client.read_clock(request).await.unwrap().into_inner();
        assert!((before..=now_ms()).contains(&clock.now_ms), "{clock:?}");
    });
}

fn check_capacity(mesh: &Mesh) {
    mesh.await_metric(91, "meshgate_capacity_used{resource=\"members\"}", Some(3));
    let limit = mesh.metric(91, "meshgate_capacity_limit{resource=\"members\"}");
    assert_eq!(limit, Some(meshgate_replica::gossip::MAX_MEMBERS as i64));
    assert_eq!(mesh.metric(92, "meshgate_capacity_used{resource=\"members\"}"), None);
    assert!(mesh.metric(92, "meshgate_capacity_used{resource=\"tunnel_connections\"}") > Some(0));
    let nodes = mesh.runtime.block_on(async {
        let mut client = NodesClient::new(Channel::from_static("http://127.91.0.1:15000").connect().await.unwrap());
        client.list_nodes(pb::ListNodesRequest::default()).await.unwrap().into_inner().nodes
    });
    assert!((1..nodes[0].inbound_connection_limit).contains(&nodes[0].inbound_connections), "{nodes:?}");
}

fn check_diagnostics(mesh: &Mesh) {
    let request = pb::GetDiagnosticsRequest { node: "n93".to_owned() };
    let report =
        mesh.until(92, async |client| client.get_diagnostics(request.clone()).await, |it| it.missing.is_empty());
    assert!(report.node == "n93" && report.now_ms > 0 && report.metrics.contains("node=\"n93\""), "{report:?}");
    let config: meshgate_config::Config = serde_saphyr::from_str(&report.configuration).unwrap();
    assert_eq!(config.traces.unwrap().endpoint, "http://REDACTED@127.93.0.1:1/REDACTED");
    assert!(!format!("{report:?}").contains("hunter"));

    let socket =
        mesh.until(92, async |client| client.get_socket(pb::GetSocketRequest {}).await, |it| !it.path.is_empty());
    assert_eq!((&*socket.node, Path::new(&socket.path)), ("n92", &*mesh.path().join("run/admin-n92.sock")));
}

#[test]
fn of_many_certificates_those_that_expire_first_have_a_series() {
    let _cores = reserve_cores(1);
    let mesh = Mesh::new(100);
    let mut objects = vec![manifest("IngressClass", "ours", "spec: {controller: meshgate.dev/ingress-controller}")];
    for number in 0..1010 {
        let spec = format!(
            "spec: {{ingressClassName: ours, tls: [{{hosts: [s{number}.test], secretName: s{number}}}], \
             rules: [{{host: s{number}.test}}]}}"
        );
        objects
            .extend([secret(&format!("s{number}"), 2040 + number), manifest("Ingress", &format!("s{number}"), &spec)]);
    }
    declare(mesh.path(), "", &objects);
    let _peer = mesh.start(100, "reconciler, gateway", "listen: {ports: {80: 18088, 443: 18443}}\n");
    let series = |number: i32| format!("{EXPIRY}{{kind=\"listener\",name=\"default/s{number}\"}}");
    mesh.await_metric(100, &series(999), Some(start_of(3039)));
    assert_eq!(mesh.metrics(100).matches("{kind=\"listener\"").count(), 1000);
    assert_eq!(mesh.metric(100, &series(1000)), None);
    let list =
        async |client: &mut InspectClient<Channel>| client.list_certificates(pb::ListCertificatesRequest {}).await;
    let all = mesh.until(100, list, |response| response.missing.is_empty()).certificates;
    assert_eq!(all.iter().filter(|certificate| certificate.kind == "listener").count(), 1010);
}
