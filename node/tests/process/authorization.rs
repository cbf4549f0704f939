//! DENY, conditions on headers, and NetworkPolicies for Gateways, on two peers. The pod is on the second.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use meshgate_proto::admin::{ExplainRequest, ListFindingsRequest};
use meshgate_testkit::http::{connect, exchange};
use meshgate_testkit::peer::directory_config;
use serde_json::Value;

use crate::admin::{Administered, manifest, service};
use crate::peer::{HTTP, Peer, declare};

/// The port of a Gateway whose class has parameters.
const CONFINED: u16 = HTTP + 1;

/// It never ends its response to `/stream`, and responds to `/head` with the head of the request.
fn pod(number: u8) -> SocketAddr {
    let listener = TcpListener::bind(format!("127.{number}.1.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    let serve = |mut stream: TcpStream| {
        let head =
            Vec::from_iter(BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
        let _ = write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n");
        if head.concat().starts_with("GET /head ") {
            let _ = stream.write_all(head.join("\n").as_bytes());
        }
        while head.concat().contains("/stream") && stream.write_all(b"tick\n").is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    };
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|it| drop(std::thread::spawn(move || serve(it))))
    });
    address
}

struct Mesh {
    sender: Peer,
    host: Administered,
    pod: SocketAddr,
    base: Vec<String>,
    folder: tempfile::TempDir,
}

impl Mesh {
    fn start(first: u8) -> Mesh {
        let second = first + 1;
        let folder = tempfile::tempdir().unwrap();
        let pod = pod(second);
        let [service, slice] = service("app", pod);
        let status = format!("status: {{phase: Running, podIPs: [{{ip: {}}}]}}", pod.ip());
        let removal = "{type: RequestHeaderModifier, requestHeaderModifier: {remove: [x-ticket, x-http-method]}}";
        let base = vec![
            service.replace("spec: {", "spec: {selector: {app: a}, "),
            slice.replace("{addresses", &format!("{{nodeName: n{second}, addresses")),
            manifest("Pod", "app, labels: {app: a}", &format!("spec: {{nodeName: n{second}}}, {status}")),
            manifest(
                "HTTPRoute",
                "app",
                &format!(
                    "spec: {{parentRefs: [{{name: web}}], rules: [{{filters: [{removal}], backendRefs: [{{name: app, port: 80}}]}}]}}"
                ),
            ),
        ];
        declare(folder.path(), "", &base);
        let host = Administered::start(folder.path(), second, &format!("seeds: [{first}]\n"));
        let config = format!(
            "{}seeds: [{second}]\naccessLog: {}/access\n",
            directory_config(folder.path(), first, "sender"),
            folder.path().display()
        );
        let sender = Peer::with_config(folder.path(), first, &["env"], &config);
        let mesh = Mesh { sender, host, pod, base, folder };
        mesh.sender.wait_until_serving();
        mesh.sender.eventually("the tunnel is used", || {
            mesh.statuses(HTTP, "/first", "") == [200; 2] && mesh.logged("/first")["via"] == "tunnel"
        });
        mesh
    }

    fn apply(&self, objects: &[String]) {
        declare(self.folder.path(), "", &[&self.base, objects].concat());
    }

    /// Through the tunnel, and on the pod's node.
    fn statuses(&self, port: u16, path: &str, headers: &str) -> [u16; 2] {
        // Each Gateway has its own loopback address.
        let address =
            |peer: &Peer| if port == CONFINED { peer.at(port).replace(".1.1:", ".2.1:") } else { peer.at(port) };
        let status = |peer: &Peer| exchange(connect(&address(peer))?, path, headers)?.split(' ').nth(1)?.parse().ok();
        [&self.sender, &self.host.peer].map(|peer| status(peer).unwrap_or_default())
    }

    fn until(&self, port: u16, path: &str, statuses: [u16; 2]) {
        self.sender.eventually(&format!("{path} gets {statuses:?}"), || self.statuses(port, path, "") == statuses);
    }

    /// The last line of the access log for a path.
    fn logged(&self, path: &str) -> Value {
        let mut found = None;
        self.sender.eventually("the request is logged", || {
            let log = std::fs::read_to_string(self.folder.path().join("access")).unwrap_or_default();
            found =
                log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).rfind(|it| it["path"] == path);
            found.is_some()
        });
        found.unwrap()
    }

    fn open_stream(&self, headers: &str) -> TcpStream {
        let mut stream = connect(&self.sender.at(HTTP)).unwrap();
        write!(stream, "GET /stream HTTP/1.1\r\nhost: a.test\r\n{headers}\r\n\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        stream
    }

    fn assert_only_first_ends(&self, mut denied: TcpStream, allowed: &TcpStream) {
        let mut received = 0;
        self.sender.eventually("the denied stream ends", || match denied.read(&mut [0; 4096]) {
            Ok(bytes) => {
                received += bytes;
                bytes == 0
            }
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        });
        let more = received + 200;
        assert_eq!(allowed.take(more as u64).read_to_end(&mut Vec::new()).unwrap(), more);
    }

    /// Checks that a header with `_` reaches the pod from both nodes, and leads around neither a DENY nor a filter.
    fn assert_underscores_evade_nothing(&self) {
        let policy = "spec: {targetRefs: [{kind: HTTPRoute, name: app}], underscoresInHeaders: true}";
        self.apply(&[
            manifest("RoutePolicy", "app", policy),
            self.deny("role", "{headers: [{name: x-role, value: a}]}"),
        ]);
        self.until(HTTP, "/", [200; 2]);
        self.sender.eventually("a look-alike is denied", || self.statuses(HTTP, "/", "x_role: a\r\n") == [403; 2]);
        for peer in [&self.sender, &self.host.peer] {
            let sent = "file_name: a\r\nx_ticket: forged\r\nx_forwarded_for: forged\r\n";
            let head = exchange(connect(&peer.at(HTTP)).unwrap(), "/head", sent).unwrap();
            assert!(head.contains("file_name: a") && !head.contains("forged"), "{head}");
        }
    }

    fn has_finding(&self, code: &str) -> bool {
        let response =
            self.host.runtime.block_on(self.host.client.clone().list_findings(ListFindingsRequest::default()));
        response.unwrap().into_inner().findings.iter().any(|finding| finding.code == code)
    }

    fn deny(&self, name: &str, http: &str) -> String {
        let rule = format!("{{networkAttributes: {{ports: [{}]}}, httpAttributes: {http}}}", self.pod.port());
        for_pods(name, &format!("action: DENY, rules: [{rule}]"))
    }
}

fn for_pods(name: &str, fields: &str) -> String {
    manifest("AuthorizationPolicy", name, &format!("spec: {{targetRefs: [{{kind: Pod, selector: {{}}}}], {fields}}}"))
}

#[test]
fn a_deny_wins_and_is_named() {
    let mesh = Mesh::start(34);
    let deny = mesh.deny("admin", "{paths: [{value: /admin}], notPaths: [{value: /admin/health}]}");
    let allow = for_pods("all", "rules: [{sources: [{type: Gateway, gateway: {allNamespaces: true, name: '*'}}]}]");
    mesh.apply(&[deny.clone(), allow.clone()]);
    mesh.until(HTTP, "/admin", [403; 2]);
    for path in ["/admin/users", "//admin", "/ADMIN", "/%61dmin", "/%2Fadmin", "/admin;x/y", "/admin/health/../users"] {
        assert_eq!(mesh.statuses(HTTP, path, ""), [403; 2], "{path}");
    }
    for path in ["/admin/health", "/administer"] {
        assert_eq!(mesh.statuses(HTTP, path, ""), [200; 2], "{path}");
    }
    assert_eq!(mesh.logged("/ADMIN")["policy_name"], "default/admin");
    assert_eq!(mesh.logged("/administer")["policy_name"], "default/all");
    let request =
        ExplainRequest { method: "GET".into(), url: format!("http://a.test:{HTTP}/admin"), ..Default::default() };
    let explained = format!("{:?}", mesh.host.runtime.block_on(mesh.host.client.clone().explain(request)).unwrap());
    assert!(explained.contains("authorizationpolicy/default/admin") && explained.contains("denies"), "{explained}");

    assert!(!mesh.has_finding("MG0358"));
    let for_gateway = deny.replace("kind: Pod, selector: {}", "kind: Gateway, name: web");
    for wrong_port in [deny.replace(&mesh.pod.port().to_string(), "80"), for_gateway] {
        mesh.apply(&[wrong_port]);
        mesh.sender.eventually("the port is reported", || mesh.has_finding("MG0358"));
        mesh.apply(std::slice::from_ref(&deny));
        mesh.sender.eventually("the finding ends", || !mesh.has_finding("MG0358"));
    }

    for (right, wrong) in [
        ("notPaths", "noPaths"),
        ("DENY", "Deny"),
        ("action", "acton"),
        ("/admin}", "'/admin/*'}"),
        ("ports: [", "ports: [x, "),
    ] {
        mesh.apply(&[deny.replace(right, wrong), allow.clone()]);
        mesh.until(HTTP, "/", [403; 2]);
        mesh.apply(std::slice::from_ref(&deny));
        mesh.until(HTTP, "/", [200; 2]);
    }

    mesh.apply(&[deny.replace("{kind: Pod,", "{kind: Gateway, name: web}, {kind: Pod,")]);
    mesh.until(HTTP, "/", [403; 2]);
    assert_eq!(mesh.statuses(HTTP, "/both", ""), [403; 2]);
    assert!(mesh.logged("/both")["dst"].is_null(), "the Gateway refuses it, before a pod is chosen");

    mesh.assert_underscores_evade_nothing();
}

#[test]
fn policies_hold_for_an_endpoint_whose_pod_is_missing() {
    let mut mesh = Mesh::start(178);
    mesh.base[1] = mesh.base[1].replace("{nodeName", "{targetRef: {kind: Pod, name: app}, nodeName");
    mesh.base.remove(2);
    for spec in ["action: DENY, rules: [{}]", "action: ALLOW, rules: []"] {
        mesh.apply(&[for_pods("all", spec)]);
        mesh.until(HTTP, "/", [403; 2]);
        mesh.apply(&[]);
        mesh.until(HTTP, "/", [200; 2]);
    }
}

#[test]
fn a_deny_for_a_header_ends_only_the_streams_that_have_it() {
    let mesh = Mesh::start(36);
    let rules = "rules: [{httpAttributes: {headers: [{name: X-Ticket, present: true}]}}]";
    let ticket = manifest(
        "AuthorizationPolicy",
        "ticket",
        &format!("spec: {{targetRefs: [{{kind: Gateway, name: web}}], {rules}}}"),
    );
    mesh.apply(std::slice::from_ref(&ticket));
    mesh.until(HTTP, "/", [403; 2]);
    let [ann, bob] = ["ann", "bob"].map(|user| mesh.open_stream(&format!("x-ticket: 1\r\nx-user: {user}")));
    mesh.apply(&[ticket, mesh.deny("ann", "{headers: [{name: x-user, value: ann}]}")]);
    mesh.assert_only_first_ends(ann, &bob);
}

#[test]
fn a_deny_for_a_method_ends_the_streams_whose_header_asks_for_it() {
    let mesh = Mesh::start(44);
    let passed_on = mesh.open_stream("x-http-method-override: DELETE");
    let removed_by_the_route = mesh.open_stream("x-http-method: DELETE");
    mesh.apply(&[mesh.deny("pod", "{methods: [DELETE]}")]);
    mesh.assert_only_first_ends(passed_on, &removed_by_the_route);
    let harmless = mesh.open_stream("x-http-method: PUT");
    let rule = format!("{{networkAttributes: {{ports: [{HTTP}]}}, httpAttributes: {{methods: [DELETE]}}}}");
    let spec = format!("spec: {{targetRefs: [{{kind: Gateway, name: web}}], action: DENY, rules: [{rule}]}}");
    mesh.apply(&[manifest("AuthorizationPolicy", "gateway", &spec)]);
    mesh.assert_only_first_ends(removed_by_the_route, &harmless);
}

#[test]
fn an_audited_deny_for_a_method_sees_a_header_that_the_route_removes() {
    let mesh = Mesh::start(46);
    let rule = format!("{{networkAttributes: {{ports: [{HTTP}]}}, httpAttributes: {{methods: [DELETE]}}}}");
    let spec = format!("spec: {{targetRefs: [{{kind: Gateway, name: web}}], action: DENY, rules: [{rule}]}}");
    mesh.apply(&[manifest("AuthorizationPolicy", "trial, annotations: {meshgate.dev/audit: 'true'}", &spec)]);
    mesh.sender.eventually("the request is allowed and reported", || {
        assert_eq!(mesh.statuses(HTTP, "/", "x-http-method: DELETE\r\n"), [200; 2]);
        mesh.sender.logged("audit mode would deny").iter().any(|line| line.contains("default/trial"))
    });
}

#[test]
fn network_policies_apply_to_a_gateway_with_labels() {
    let mut mesh = Mesh::start(38);
    let admitting = |source: &str| {
        manifest("NetworkPolicy", "app", &format!("spec: {{podSelector: {{}}, ingress: [{{from: [{source}]}}]}}"))
    };
    let nginx = "{namespaceSelector: {matchLabels: {role: edge}}, podSelector: {matchLabels: {app: nginx}}}";
    mesh.apply(&[admitting(nginx).replace("ingress: [", "ingress: [{ports: [{port: 9}]}, ")]);
    mesh.sender.eventually("the way past the policy is reported", || mesh.has_finding("MG0357"));
    assert_eq!(mesh.statuses(HTTP, "/", ""), [200; 2]);

    let reference = "group: meshgate.dev, kind: GatewayParameters";
    let controller = meshgate_testkit::manifests::gateway_class()["spec"]["controllerName"].clone();
    let listeners = format!("listeners: [{{name: http, port: {CONFINED}, protocol: HTTP}}]");
    mesh.base[3] = mesh.base[3].replace("name: web", "name: confined");
    mesh.base.extend([
        manifest("GatewayClass", "confined", &format!("spec: {{controllerName: {controller}, parametersRef: {{{reference}, namespace: default, name: class}}}}")),
        manifest("Gateway", "confined", &format!("spec: {{gatewayClassName: confined, infrastructure: {{parametersRef: {{{reference}, name: own}}}}, {listeners}}}")),
        manifest("GatewayParameters", "own", "spec: {networkPolicy: {podLabels: {app: other}}}"),
    ]);
    let of_class = manifest(
        "GatewayParameters",
        "class",
        "spec: {networkPolicy: {namespaceLabels: {role: edge}, podLabels: {app: nginx}}}",
    );
    for (source, statuses) in [
        (nginx, [200, 200]),
        ("{namespaceSelector: {}, podSelector: {matchLabels: {app: other}}}", [403, 403]),
        ("{ipBlock: {cidr: 127.38.0.0/16}}", [200, 403]),
        ("{podSelector: {}}", [403, 403]),
    ] {
        mesh.apply(&[admitting(source), of_class.clone()]);
        mesh.until(CONFINED, "/", statuses);
    }
    assert!(!mesh.has_finding("MG0357"));
    mesh.until(CONFINED, "/refused", [403; 2]);
    assert_eq!(mesh.logged("/refused")["policy_name"], "default/app");

    // The misspelt selector would match all namespaces if it were ignored.
    for (action, subject, source, statuses) in [
        ("Accept", "{}", "{podSelector: {}}", [200; 2]),
        ("Accept", "{matchLabel: {a: b}}", "{podSelector: {}}", [403; 2]),
        ("Pass", "{}", nginx, [200; 2]),
        ("Deny", "{}", nginx, [403; 2]),
    ] {
        let rule = format!("{{action: {action}, from: [{{pods: {nginx}}}]}}");
        let cluster_wide = format!(
            "{{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {{name: edge}}, \
             spec: {{tier: Admin, priority: 1, subject: {{namespaces: {subject}}}, ingress: [{rule}]}}}}"
        );
        mesh.apply(&[admitting(source), of_class.clone(), cluster_wide]);
        mesh.until(CONFINED, "/", statuses);
    }
    mesh.until(CONFINED, "/denied", [403; 2]);
    let line = mesh.logged("/denied");
    assert_eq!([&line["policy"], &line["policy_name"]], ["ClusterNetworkPolicy", "edge"]);
    let request =
        ExplainRequest { method: "GET".into(), url: format!("http://a.test:{CONFINED}/"), ..Default::default() };
    let explained = format!("{:?}", mesh.host.runtime.block_on(mesh.host.client.clone().explain(request)).unwrap());
    assert!(explained.contains("clusternetworkpolicy/edge"), "{explained}");

    mesh.apply(&[admitting(nginx)]);
    mesh.sender.eventually("without its parameters the class is closed", || mesh.statuses(CONFINED, "/", "") == [0; 2]);
}
