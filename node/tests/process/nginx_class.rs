//! A class that replaces ingress-nginx, on a running peer. The edge's tests compare such a class with nginx itself, so
//! these are about what plain nginx cannot show.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use meshgate_proto::admin::GetStatusRequest;
use meshgate_proto::admin::admin_client::AdminClient;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use crate::admin::{Administered, manifest, service};
use crate::peer::{Peer, declare};
use crate::support::{TIMEOUT, connect};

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
fn ingress(name: &str, path: &str, backend: &str, annotations: &[&str]) -> String {
    let annotations = Vec::from_iter(annotations.iter().map(|it| format!("nginx.ingress.kubernetes.io/{it}")));
    let (service, port) = backend.split_once(':').unwrap_or((backend, "80"));
    let backend = format!("{{service: {{name: {service}, port: {{number: {port}}}}}}}");
    let paths = format!("[{{path: '{path}', pathType: ImplementationSpecific, backend: {backend}}}]");
    let spec = format!("spec: {{ingressClassName: ours, rules: [{{host: a.test, http: {{paths: {paths}}}}}]}}");
    manifest("Ingress", &format!("{name}, annotations: {{{}}}", annotations.join(", ")), &spec)
}

/// A peer with that class, and the Services `app` and `next`.
struct Site {
    admin: Administered,
    folder: tempfile::TempDir,
}

impl Site {
    /// `settings` is the data of the class's ConfigMap, and `parameters` has further fields of `spec.ingress`.
    fn start(number: u8, settings: &str, parameters: &str, mut objects: Vec<String>) -> Site {
        let folder = tempfile::tempdir().unwrap();
        let class = "spec: {controller: meshgate.dev/ingress-controller, parameters: {apiGroup: meshgate.dev, \
                     kind: GatewayParameters, name: ours, namespace: default, scope: Namespace}}";
        let parameters =
            format!("spec: {{accessLogFields: [{LOG_FIELDS}], ingress: {{configMap: {{name: nginx}}, {parameters}}}}}");
        objects.push(manifest("IngressClass", "ours", class));
        objects.push(manifest("GatewayParameters", "ours", &parameters));
        objects.push(manifest("ConfigMap", "nginx", &format!("data: {{{settings}}}")));
        objects.extend(["app", "next"].into_iter().flat_map(|name| service(name, pod(name))));
        declare(folder.path(), "", &objects);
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
        Site { admin, folder }
    }

    fn connect(&self, port: u16) -> TcpStream {
        let status = self.admin.runtime.block_on(self.admin.client.clone().get_status(GetStatusRequest {})).unwrap();
        let bound = status.into_inner().bound.into_iter().find(|bound| bound.port == u32::from(port)).unwrap();
        let stream = connect(&bound.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    fn send(&self, port: u16, bytes: &[u8]) -> String {
        let mut stream = self.connect(port);
        // The peer may respond and close before a refused body has been sent.
        let _ = stream.write_all(bytes);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        String::from_utf8_lossy(&response).into_owned()
    }

    fn get(&self, target: &str, lines: &str) -> String {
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

fn request(method: &str, target: &str, lines: &str) -> String {
    format!("{method} {target} HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n{lines}\r\n")
}

/// The text from the end of `start` up to `end`.
#[track_caller]
fn after<'r>(response: &'r str, start: &str, end: char) -> &'r str {
    let (_, rest) = response.split_once(start).unwrap_or_else(|| panic!("no {start:?} in {response}"));
    rest.split(end).next().unwrap()
}

#[track_caller]
fn assert_has(response: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| response.contains(part)), "not all of {parts:?} are in {response}");
}

#[test]
fn a_chunked_body_gets_a_length_within_its_limit_unless_it_is_a_stream() {
    let objects = vec![
        ingress("app", "/", "app", &[]),
        ingress("streamed", "/streamed", "app", &["proxy-request-buffering: 'off'"]),
    ];
    let site = Site::start(141, "", "", objects);
    assert_has(&site.upload("/", "", 0), &["sum=0 ", "content-length: 0"]);
    assert_has(&site.upload("/", "", 700_000), &["sum=1400000 ", "content-length: 700000"]);
    assert_has(&site.upload("/", "", 1024 * 1024 + 1), &["HTTP/1.1 413"]);
    assert_has(&site.upload("/streamed", "", 3), &["\"transfer-encoding: chunked"]);
    assert_has(&site.upload("/", "content-type: application/grpc-web\r\n", 3), &["\"transfer-encoding: chunked"]);

    let mut waiting = site.connect(80);
    waiting
        .write_all(request("POST", "/", "transfer-encoding: chunked\r\nexpect: 100-continue\r\n").as_bytes())
        .unwrap();
    let mut interim = [0; 12];
    waiting.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100");
    waiting.write_all(b"1\r\n\x07\r\n0\r\n\r\n").unwrap();
    assert_has(&std::io::read_to_string(waiting).unwrap(), &["sum=7 "]);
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
fn a_target_port_and_the_variables_of_the_controller_work() {
    let [_, slice] = service("web", pod("web"));
    let snippet = "configuration-snippet: 'proxy_set_header X-Seen $subdomain/$proxy_host;'";
    let objects = vec![
        manifest("Service", "web", "spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}"),
        slice,
        ingress("web", "/", "web:8080", &[snippet]).replace("a.test", "'*.test'"),
    ];
    let site = Site::start(146, "", "", objects);
    assert_has(&site.get("/", ""), &["pod=web", "x-seen: a/default-web-80"]);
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
    let send = || site.get("/a", "x-key: 0123456789abcdef0123\r\nreferer: \"b\r\n");
    site.admin.peer.eventually("the key is accepted", || send().contains("pod=app"));
    let response = send();
    let id = after(&response, "x-request-id: ", '"');
    let line =
        format!(r#"{{"status":200,"path":"/a","http_referer":"\"b","http_x_key":null,"http_x_request_id":"{id}"}}"#);
    let log = || std::fs::read_to_string(site.folder.path().join("access")).unwrap();
    site.admin.peer.eventually(&line, || log().lines().any(|logged| logged == line));
}
