//! A class that replaces ingress-nginx, on a running peer. The edge's tests compare such a class with nginx itself, so
//! these are about what plain nginx cannot show.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::{GetStatusRequest, ListFindingsRequest};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use crate::admin::{Administered, manifest, service};
use crate::peer::{Peer, declare};
use crate::support::{TIMEOUT, connect, get};

const LOG_FIELDS: &str = "status, path, http_referer, http_x_key, http_x_request_id";

/// Starts a pod that reads only a body with a length. It responds with its name, the request's head and the sum of the
/// body's bytes, and adds the header line that `x-respond` has for the path `/`, without a body.
fn pod(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let lines = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head: Vec<String> = lines.collect();
            let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
            let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
            reader.read_exact(&mut body).unwrap();
            let sum: u64 = body.iter().map(|byte| u64::from(*byte)).sum();
            let added = header("x-respond: ").filter(|_| head[0].contains(" / "));
            let added = added.map(|line| format!("{line}\r\nset-cookie: first=1\r\n")).unwrap_or_default();
            let text = if added.is_empty() { format!("pod={name} sum={sum} {head:?}") } else { String::new() };
            let length = text.len();
            let _ =
                write!(stream, "HTTP/1.1 200 OK\r\n{added}connection: close\r\ncontent-length: {length}\r\n\r\n{text}");
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    address
}

/// An Ingress for a.test. `backend` is a Service, and optionally a colon and a port.
pub fn ingress(name: &str, path: &str, backend: &str, annotations: &[&str]) -> String {
    let annotations = Vec::from_iter(annotations.iter().map(|it| format!("nginx.ingress.kubernetes.io/{it}")));
    let (service, port) = backend.split_once(':').unwrap_or((backend, "80"));
    let backend = format!("{{service: {{name: {service}, port: {{number: {port}}}}}}}");
    let paths = format!("[{{path: '{path}', pathType: ImplementationSpecific, backend: {backend}}}]");
    let spec = format!("spec: {{ingressClassName: ours, rules: [{{host: a.test, http: {{paths: {paths}}}}}]}}");
    manifest("Ingress", &format!("{name}, annotations: {{{}}}", annotations.join(", ")), &spec)
}

fn declare_with(folder: &std::path::Path, class: &[String], mut objects: Vec<String>, app_pod: &'static str) {
    objects.extend_from_slice(class);
    objects.extend([service("app", pod(app_pod)), service("next", pod("next"))].concat());
    declare(folder, "", &objects);
}

/// A peer with that class, and the Services `app` and `next`.
pub struct Site {
    admin: Administered,
    folder: tempfile::TempDir,
    class: [String; 3],
}

impl Site {
    /// `settings` is the data of the class's ConfigMap, and `parameters` has further fields of `spec.ingress`.
    pub fn start(number: u8, settings: &str, parameters: &str, objects: Vec<String>) -> Site {
        let folder = tempfile::tempdir().unwrap();
        let class = "spec: {controller: meshgate.dev/ingress-controller, parameters: {apiGroup: meshgate.dev, \
                     kind: GatewayParameters, name: ours, namespace: default, scope: Namespace}}";
        let parameters =
            format!("spec: {{accessLogFields: [{LOG_FIELDS}], ingress: {{configMap: {{name: nginx}}, {parameters}}}}}");
        let class = [
            manifest("IngressClass", "ours", class),
            manifest("GatewayParameters", "ours", &parameters),
            manifest("ConfigMap", "nginx", &format!("data: {{{settings}}}")),
        ];
        declare_with(folder.path(), &class, objects, "app");
        let root = folder.path().display();
        let config = format!(
            "node: n{number}\nnumber: {number}\nsource: {root}/source\nrun: {root}/run\nstate: {root}/state\n\
             threads: 1\naccessLog: {root}/access\nlowPortOffset: 17000\n"
        );
        let peer = Peer::with_config(folder.path(), number, &["env"], &config);
        peer.eventually("the peer is ready", || peer.is_ready());
        let runtime = Runtime::new().unwrap();
        let endpoint = Channel::from_shared(format!("http://127.{number}.0.1:15000")).unwrap();
        let client = AdminClient::new(runtime.block_on(endpoint.connect()).unwrap());
        let admin = Administered { peer, client, runtime };
        assert_eq!(admin.wait("HTTPRoute/redirect").result, "live");
        Site { admin, folder, class }
    }

    /// Adds fields to `spec.ingress` of the class's parameters, for the next [`Self::declare`].
    pub fn add_parameters(&mut self, fields: &str) {
        self.class[1] = self.class[1].replace("ingress: {", &format!("ingress: {{{fields}, "));
    }

    /// Replaces the objects. The Service `app` gets a new pod with the name `app_pod`.
    pub fn declare(&self, objects: Vec<String>, app_pod: &'static str) {
        declare_with(self.folder.path(), &self.class, objects, app_pod);
    }

    pub fn eventually(&self, what: &str, holds: impl FnMut() -> bool) {
        self.admin.peer.eventually(what, holds);
    }

    pub fn finding_codes(&self) -> Vec<String> {
        let mut client = self.admin.client.clone();
        let response = self.admin.runtime.block_on(client.list_findings(ListFindingsRequest::default())).unwrap();
        response.into_inner().findings.into_iter().map(|finding| finding.code).collect()
    }

    pub fn connect(&self, port: u16) -> TcpStream {
        let status = self.admin.runtime.block_on(self.admin.client.clone().get_status(GetStatusRequest {})).unwrap();
        let bound = status.into_inner().bound.into_iter().find(|bound| bound.port == u32::from(port)).unwrap();
        let stream = connect(&bound.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    pub fn send(&self, port: u16, bytes: &[u8]) -> String {
        let mut stream = self.connect(port);
        // The peer may respond and close before a refused body has been sent.
        let _ = stream.write_all(bytes);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        String::from_utf8_lossy(&response).into_owned()
    }

    pub fn get(&self, target: &str, lines: &str) -> String {
        self.send(80, request("GET", target, lines).as_bytes())
    }

    fn upload(&self, target: &str, lines: &str, length: usize) -> String {
        let head = request("POST", target, &format!("transfer-encoding: chunked\r\n{lines}"));
        let body = vec![2; length];
        let chunks =
            body.chunks(50_000).map(|chunk| [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
        self.send(80, &[head.into_bytes(), chunks.flatten().collect(), b"0\r\n\r\n".to_vec()].concat())
    }

    /// The pods that respond to 20 equal requests.
    fn pods(&self, target: &str, lines: &str) -> BTreeSet<String> {
        (0..20).map(|_| after(&self.get(target, lines), "pod=", ' ').to_owned()).collect()
    }
}

pub fn request(method: &str, target: &str, lines: &str) -> String {
    format!("{method} {target} HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n{lines}\r\n")
}

/// The text from the end of `start` up to `end`.
#[track_caller]
fn after<'r>(response: &'r str, start: &str, end: char) -> &'r str {
    let (_, rest) = response.split_once(start).unwrap_or_else(|| panic!("no {start:?} in {response}"));
    rest.split(end).next().unwrap()
}

#[track_caller]
pub fn assert_has(response: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| response.contains(part)), "not all of {parts:?} are in {response}");
}

#[test]
fn a_chunked_body_gets_a_length_within_its_limit_unless_it_is_a_stream() {
    let objects = vec![
        ingress("app", "/", "app", &[]),
        ingress("streamed", "/streamed", "app", &["proxy-request-buffering: 'off'"]),
        ingress("by-policy", "/by-policy", "app", &[]),
        manifest("RoutePolicy", "p", "spec: {targetRefs: [{kind: Ingress, name: by-policy}], requestBuffering: false}"),
    ];
    let site = Site::start(141, "", "", objects);
    assert_has(&site.upload("/", "", 0), &["sum=0 ", "content-length: 0"]);
    assert_has(&site.upload("/", "", 700_000), &["sum=1400000 ", "content-length: 700000"]);
    assert_has(&site.upload("/", "", 1024 * 1024 + 1), &["HTTP/1.1 413"]);
    assert_has(&site.upload("/streamed", "", 3), &["\"transfer-encoding: chunked"]);
    assert_has(&site.upload("/by-policy", "", 3), &["\"transfer-encoding: chunked"]);
    assert_has(&site.upload("/", "content-type: application/grpc-web\r\n", 3), &["\"transfer-encoding: chunked"]);

    let mut waiting = site.connect(80);
    waiting
        .write_all(request("POST", "/", "transfer-encoding: chunked\r\nexpect: 100-continue\r\n").as_bytes())
        .unwrap();
    let mut interim = [0; 12];
    waiting.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100");
    waiting.write_all(b"1\r\n\x07\r\n0\r\nx-sum: 7\r\n\r\n").unwrap();
    assert_has(&std::io::read_to_string(waiting).unwrap(), &["sum=7 "]);
    let (_, metrics) = get("127.141.0.1:15020", "/metrics").unwrap();
    assert_has(&metrics, &["meshgate_http_trailers_dropped_total{direction=\"sent\"} 1\n"]);
}

#[test]
fn an_accel_redirect_and_a_decoded_path_meet_the_restrictions_of_their_rule() {
    let forges = "configuration-snippet: 'proxy_set_header X-Forwarded-For 10.0.0.1;'";
    let objects = vec![
        ingress("app", "/", "app", &[forges]),
        ingress("files", "/files", "next", &[]),
        ingress("office", "/@office", "next", &["allowlist-source-range: 10.0.0.0/8"]),
    ];
    let site = Site::start(
        142,
        "use-forwarded-headers: 'true', use-gzip: 'true', gzip-min-length: '0', gzip-types: '*'",
        "",
        objects,
    );
    let redirect = |target: &str| format!("x-respond: X-Accel-Redirect: {target}\r\n");
    let followed = site.upload("/", &redirect("/files/1?a=b"), 3);
    assert_has(&followed, &["pod=next sum=0 [\"GET /files/1?a=b ", "set-cookie: first=1"]);
    assert!(!followed.contains("\r\nx-accel-redirect"), "{followed}");
    let compressing = redirect("/files") + "accept-encoding: gzip\r\n";
    assert_has(&site.send(80, request("HEAD", "/", &compressing).as_bytes()), &["HTTP/1.1 200", "set-cookie: first=1"]);
    assert_has(&site.get("/", &(redirect("/@office") + "accept-encoding: gzip\r\n")), &["HTTP/1.1 403"]);
    for (target, status) in [("/@office", 403), ("/files/../%40office", 403), ("/", 500), ("@named", 500)] {
        assert_has(&site.get("/", &redirect(target)), &[&format!("HTTP/1.1 {status}")]);
    }
    for path in ["/%40office", "//@office", "/%2F@office"] {
        assert_has(&site.get(path, ""), &["HTTP/1.1 403"]);
        assert_has(&site.get(path, "x-forwarded-for: 10.0.0.1\r\n"), &[&format!("pod=next sum=0 [\"GET {path} ")]);
    }
}

#[test]
fn an_accel_redirect_keeps_its_namespace_its_permit_and_withheld_credentials() {
    let keys = "apiKeys: {secretRefs: [{name: keys}], from: [{header: x-key}]}";
    let targets = "[{kind: Ingress, name: app}, {kind: Ingress, name: guarded}]";
    let clears = "configuration-snippet: 'more_clear_headers X-Accel-Redirect;'";
    let objects = vec![
        ingress("app", "/", "app", &["limit-connections: '1'", clears]),
        ingress("files", "/files", "next", &[]),
        ingress("guarded", "/guarded", "next", &[]),
        ingress("theirs, namespace: other", "/theirs", "next", &["temporal-redirect: 'https://b.test'"]),
        manifest("Secret", "keys", "stringData: {till: 0123456789abcdef0123}"),
        manifest("RoutePolicy", "keys", &format!("spec: {{targetRefs: {targets}, {keys}}}")),
    ];
    let site = Site::start(148, "", "", objects);
    let follow = |to| site.get("/", &format!("x-key: 0123456789abcdef0123\r\nx-respond: X-Accel-Redirect: {to}\r\n"));
    site.admin.peer.eventually("the key is accepted", || follow("/guarded").contains("pod=next"));
    for (target, sent) in [("/files/a#1", "/files/a%231"), ("/guarded", "/guarded"), ("/same-rule", "/same-rule")] {
        let response = follow(target);
        assert_has(&response, &[&format!("[\"GET {sent} ")]);
        assert!(!response.contains("0123456789"), "{response}");
    }
    assert_has(&site.get("/theirs", ""), &["HTTP/1.1 302"]);
    assert_has(&follow("/theirs"), &["HTTP/1.1 500"]);
}

#[test]
fn a_buffered_body_goes_to_the_pods_that_exist_when_it_ends() {
    let site = Site::start(149, "", "", vec![ingress("app", "/", "app", &[])]);
    let mut upload = site.connect(80);
    upload
        .write_all(request("POST", "/", "transfer-encoding: chunked\r\nexpect: 100-continue\r\n").as_bytes())
        .unwrap();
    upload.read_exact(&mut [0; 12]).unwrap();
    site.declare(vec![ingress("app", "/", "app", &[])], "new");
    site.admin.peer.eventually("the new pod serves", || site.get("/", "").contains("pod=new"));
    upload.write_all(b"1\r\n\x07\r\n0\r\n\r\n").unwrap();
    assert_has(&std::io::read_to_string(upload).unwrap(), &["pod=new sum=7 "]);
}

#[test]
fn a_canary_without_pods_gets_nothing_and_sessions_follow_their_backend() {
    let by_header = ["canary: 'true'", "canary-by-header: X-Beta"];
    let objects = vec![
        manifest("Service", "empty", "spec: {ports: [{port: 80}]}"),
        ingress("plain", "/plain", "app", &[]),
        ingress("empty", "/plain", "empty", &[by_header[0], by_header[1], "canary-weight: '50'"]),
        ingress("sticky", "/", "app", &["affinity: cookie", "session-cookie-expires: '60'"]),
        ingress("next", "/", "next", &by_header),
        manifest("Service", "pair", "spec: {ports: [{port: 80}]}"),
        service("pair", pod("one"))[1].clone(),
        service("pair", pod("two"))[1].replacen("name: pair", "name: pair-2", 1),
        ingress("chat", "/chat", "pair", &["affinity: cookie"]),
        ingress("socket", "/socket", "pair", &["load-balance: round_robin"]),
    ];
    let site = Site::start(143, "", "", objects);
    let only = |name: &str| BTreeSet::from([name.to_owned()]);
    assert_eq!([site.pods("/plain", ""), site.pods("/plain", "x-beta: always\r\n")], [only("app"), only("app")]);

    site.admin.peer.eventually("the peer has the session key", || site.get("/", "").contains("set-cookie"));
    let cookie = |response: &str| format!("cookie: {}\r\n", after(response, "set-cookie: ", ';'));
    let began = site.get("/", "x-beta: always\r\n");
    assert_has(&began, &["; Path=/; HttpOnly; Max-Age=60; Expires="]);
    assert_eq!(site.pods("/", &cookie(&began)), only("next"));
    assert_eq!(site.pods("/", &(cookie(&site.get("/", "")) + "x-beta: always\r\n")), only("app"));

    let began = site.get("/chat", "");
    assert_eq!(site.pods("/socket", &cookie(&began)), only(after(&began, "pod=", ' ')));
    assert_eq!(site.pods("/socket", "").len(), 2);
    assert!(!site.get("/socket", "").contains("set-cookie"));
}

#[test]
fn a_policy_sets_the_attributes_of_a_session_cookie() {
    let cookie = "sessionCookie: {path: /cart, domain: a.test, sameSite: Strict, secure: true, expires: true}";
    let objects = vec![
        ingress("app", "/", "app", &["affinity: cookie", "session-cookie-max-age: '60'"]),
        manifest("RoutePolicy", "p", &format!("spec: {{targetRefs: [{{kind: Ingress, name: app}}], {cookie}}}")),
    ];
    let site = Site::start(151, "", "", objects);
    site.admin.peer.eventually("the peer has the session key", || site.get("/", "").contains("set-cookie"));
    let attributes = "; Path=/cart; HttpOnly; SameSite=Strict; Domain=a.test; Secure; Max-Age=60; Expires=";
    assert_has(&site.get("/", ""), &[attributes]);
}

#[test]
fn load_balancers_get_their_probe_and_may_terminate_tls() {
    let forced = ["force-ssl-redirect: 'true'"];
    let objects = || vec![ingress("app", "/", "app", &forced), ingress("hook", "/hook/a", "app", &forced)];
    let secure = ["pod=app", "x-forwarded-proto: https", "x-forwarded-port: 443", "x-scheme: https"];
    let site = Site::start(144, "no-tls-redirect-locations: /hook", "tlsOffloaded: true", objects());
    assert_has(&site.get("/", ""), &["HTTP/1.1 308", "location: https://a.test/"]);
    assert_has(&site.get("/hook/a", ""), &["pod=app", "x-forwarded-proto: http\""]);
    assert_has(&site.send(443, request("GET", "/", "").as_bytes()), &secure);
    let undeclared = |path| site.send(80, request("GET", path, "").replace("a.test", "10.0.0.1").as_bytes());
    assert_has(&undeclared("/healthz"), &["HTTP/1.1 200"]);
    assert_has(&undeclared("/"), &["HTTP/1.1 404"]);
    assert_has(&site.get("/healthz", ""), &["HTTP/1.1 308"]);

    let site = Site::start(145, "use-proxy-protocol: 'true'", "", objects());
    let through = |port| format!("PROXY TCP4 192.0.2.7 192.0.2.1 40000 {port}\r\n{}", request("GET", "/", ""));
    assert_has(&site.send(80, through(80).as_bytes()), &["HTTP/1.1 308"]);
    assert_has(&site.send(80, through(443).as_bytes()), &secure);
}

#[test]
fn an_auth_url_with_https_reaches_another_host_when_tls_is_offloaded() {
    let login = ingress("login", "/", "next", &[]).replace("a.test", "login.test");
    let objects = vec![login, ingress("app", "/", "app", &["auth-url: 'https://login.test/check'"])];
    let site = Site::start(150, "", "tlsOffloaded: true", objects);
    assert_has(&site.send(443, request("GET", "/", "").as_bytes()), &["pod=app"]);
}

#[test]
fn a_target_port_and_the_variables_of_the_controller_work() {
    let [_, slice] = service("web", pod("web"));
    let snippet = "configuration-snippet: 'proxy_set_header X-Seen $subdomain/$proxy_host;'";
    let objects = |target: u16| {
        let spec = format!("spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: {target}}}]}}");
        let web = ingress("web", "/", "web:8080", &[snippet]).replace("a.test", "'*.test'");
        vec![manifest("Service", "web", &spec), slice.clone(), web]
    };
    let site = Site::start(146, "", "", objects(8080));
    assert_has(&site.get("/", ""), &["pod=web", "x-seen: a/default-web-80"]);
    site.declare(objects(9090), "app");
    site.admin.peer.eventually("no port has that target", || site.get("/", "").starts_with("HTTP/1.1 500"));
}

#[test]
fn the_access_log_has_the_chosen_fields_and_no_credential() {
    let keys = "apiKeys: {secretRefs: [{name: keys}], from: [{header: x-key}]}";
    let objects = vec![
        ingress("app", "/", "app", &[]),
        manifest("Secret", "keys", "stringData: {till: 0123456789abcdef0123}"),
        manifest("RoutePolicy", "keys", &format!("spec: {{targetRefs: [{{kind: Ingress, name: app}}], {keys}}}")),
    ];
    let site = Site::start(147, "", "", objects);
    let send = || site.get("/a", "x-key: 0123456789abcdef0123\r\nreferer: \"b?key=1\r\n");
    site.admin.peer.eventually("the key is accepted", || send().contains("pod=app"));
    let response = send();
    let id = after(&response, "x-request-id: ", '"');
    let line =
        format!(r#"{{"status":200,"path":"/a","http_referer":"\"b","http_x_key":null,"http_x_request_id":"{id}"}}"#);
    let log = || std::fs::read_to_string(site.folder.path().join("access")).unwrap();
    site.admin.peer.eventually(&line, || log().lines().any(|logged| logged == line));
}

#[test]
fn pods_see_what_nginx_shows_them_and_clients_none_of_its_headers() {
    let objects =
        vec![ingress("app", "/", "app", &[]), ingress("files", "/files/(.*)", "next", &["rewrite-target: /$1"])];
    let site = Site::start(152, "use-proxy-protocol: 'true'", "", objects);
    let get = |target, lines| {
        let request = format!("PROXY TCP4 192.0.2.7 192.0.2.1 40000 8080\r\n{}", request("GET", target, lines));
        site.send(80, request.as_bytes())
    };
    assert_has(&get("/files/a%2Fb//c", ""), &["GET /a/b/c ", "x-forwarded-port: 8080"]);
    let response = get("/", "x-respond: x-accel-expires: 60\r\n");
    assert!(response.contains("first=1") && !response.contains("x-accel"), "{response}");
}

#[test]
fn a_canary_header_with_an_underscore_matches_a_hyphen() {
    let canary = ingress("canary", "/", "next", &["canary: 'true'", "canary-by-header: x_canary"]);
    let site = Site::start(159, "", "", vec![ingress("app", "/", "app", &[]), canary]);
    assert_has(&site.get("/", "x-canary: always\r\n"), &["pod=next"]);
}

#[test]
fn what_works_differently_in_some_combination_has_a_finding() {
    let cases: [(&str, &[&str]); 3] = [
        ("/old", &["permanent-redirect: https://new.test"]),
        ("/old", &["default-backend: next"]),
        ("/", &["satisfy: any", "auth-url: http://next.default.svc/", "denylist-source-range: 192.0.2.0/24"]),
    ];
    let site = Site::start(160, "", "", vec![ingress("app", "/", "app", &["permanent-redirect: https://new.test"])]);
    let has_finding = || site.finding_codes().contains(&"MG0453".to_owned());
    for (path, annotations) in cases {
        site.eventually("there is no finding", || !has_finding());
        site.declare(vec![ingress("app", path, "app", annotations)], "app");
        site.eventually(annotations[0], has_finding);
        if path != "/" {
            site.declare(vec![ingress("app", path, "app", annotations), ingress("root", "/", "app", &[])], "app");
            site.eventually("another Ingress has the path /", || !has_finding());
        }
        site.declare(vec![ingress("app", path, "app", &[])], "app");
    }
}

#[test]
fn redirects_variables_and_ingresses_without_a_class_work_as_in_ingress_nginx() {
    let snippet = r#"configuration-snippet: 'if ($http_x_forwarded_for != "192.0.2.4") { return 403; }'"#;
    let objects = vec![
        ingress("root", "/", "app", &["app-root: /home"]),
        ingress("api", "/api/", "app", &[]).replace("ImplementationSpecific", "Prefix"),
        ingress("office", "/office", "app", &[snippet]),
        ingress(
            "chain",
            "/chain",
            "app",
            &["configuration-snippet: 'proxy_set_header X-From $http_x_original_forwarded_for;'"],
        ),
        ingress("classless", "/classless", "next", &[]).replace("ingressClassName: ours, ", ""),
    ];
    let mut site = Site::start(174, "use-forwarded-headers: 'true'", "", objects.clone());
    assert_has(&site.get("/?token=1", ""), &[" 302 ", "location: http://a.test/home\r\n"]);
    assert_has(&site.get("/api?a=b", ""), &[" 301 ", "location: http://a.test/api/?a=b\r\n"]);
    assert_has(&site.get("/office", "x-forwarded-for: 192.0.2.4\r\n"), &["pod=app"]);
    assert_has(&site.get("/office", "x-forwarded-for: 192.0.2.5\r\n"), &[" 403 "]);
    let chain = site.get("/chain", "x-forwarded-for: 192.0.2.4, 192.0.2.5\r\n");
    assert_has(&chain, &["x-from: 192.0.2.4, 192.0.2.5\""]);
    assert_has(&site.get("/classless", ""), &["pod=app"]);

    site.class[0] = site.class[0].replacen("ours", "ours, annotations: {meshgate.dev/also-serves: '<none>'}", 1);
    site.declare(objects, "app");
    site.eventually("the class serves it", || site.get("/classless", "").contains("pod=next"));
}
