//! A request's trailers beside restrictions. Some backends merge trailers into headers.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use super::{ANN, EDGE, Site, deny, keys, object};
use crate::admin::{manifest, service};
use crate::peer::HTTP;

/// The port of the backend that reports trailers.
const UPLOADS: u16 = HTTP + 3;
const PATIENCE: Duration = Duration::from_secs(60);
const FIRST_CHUNK: &str = "transfer-encoding: chunked\r\n\r\n1\r\na\r\n";

/// A server that reports the start and the trailers of each chunked request, and responds with 500.
struct Backend {
    address: SocketAddr,
    starts: Receiver<()>,
    trailers: Receiver<String>,
}

impl Backend {
    fn start(ip: &str, port: u16) -> Backend {
        let listener = TcpListener::bind((ip, port)).unwrap();
        let address = listener.local_addr().unwrap();
        let (report_start, starts) = channel();
        let (report_trailers, trailers) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                lines.next();
                let _ = report_start.send(());
                let fields = lines.skip_while(|line| line != "0").skip(1).take_while(|line| !line.is_empty());
                let _ = report_trailers.send(Vec::from_iter(fields).join(","));
                let _ = write!(stream, "HTTP/1.1 500 Error\r\nconnection: close\r\n\r\n");
            }
        });
        Backend { address, starts, trailers }
    }

    fn trailers(&self) -> String {
        self.trailers.recv_timeout(PATIENCE).unwrap()
    }
}

/// Starts a peer whose route for `up.test` has these settings, and leads to one pod in each namespace.
fn start<const N: usize>(number: u8, settings: &str, namespaces: [&str; N]) -> (Site, [Backend; N]) {
    let mut site = Site::start(number);
    let ips: [String; N] = std::array::from_fn(|index| format!("127.{number}.201.{}", index + 1));
    for (ip, namespace) in ips.iter().zip(namespaces) {
        let running = format!("spec: {{nodeName: n{number}}}, status: {{phase: Running, podIPs: [{{ip: {ip}}}]}}");
        let slice = format!("addressType: IPv4, ports: [{{port: {UPLOADS}}}], endpoints: [{{addresses: [{ip}]}}]");
        site.base.extend([
            manifest("Pod", &format!("uploads, namespace: {namespace}"), &running),
            manifest("EndpointSlice", &format!("{namespace}, labels: {{kubernetes.io/service-name: uploads}}"), &slice),
        ]);
    }
    let rules = format!("[{{backendRefs: [{{name: uploads, port: 80}}], {settings}}}]");
    site.base.extend([
        object("Service", "uploads", "ports: [{port: 80}]"),
        object("HTTPRoute", "uploads", &format!("parentRefs: [{{name: edge}}], hostnames: [up.test], rules: {rules}")),
    ]);
    (site, ips.map(|ip| Backend::start(&ip, UPLOADS)))
}

fn upload(site: &Site, trailers: &[&str]) {
    let rest = format!("{ANN}{FIRST_CHUNK}0\r\n{}: 1\r\n", trailers.join(": 1\r\n"));
    assert_eq!(site.status(EDGE, "up.test/", &rest), 500);
}

/// Sends a request with these trailers through a mirroring route. Returns the trailers at the backend and at the mirror.
/// Both are ports of one pod in the namespace `other`.
fn delivered_trailers(number: u8, names: &[&str], policies: &[String]) -> [String; 2] {
    let filters = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [X-Internal]}}, \
                   {type: RequestMirror, requestMirror: {backendRef: {name: copies, port: 80}}}]";
    let (mut site, [backend]) = start(number, filters, ["other"]);
    let mirror = Backend::start(&backend.address.ip().to_string(), 0);
    site.base.extend(service("copies", mirror.address));
    site.apply(policies);
    upload(&site, names);
    [backend.trailers(), mirror.trailers()]
}

fn header(name: &str) -> String {
    format!("httpAttributes: {{headers: [{{name: {name}, value: '1'}}]}}")
}

fn deny_at_pods(namespace: &str, condition: &str) -> String {
    let rule = format!("networkAttributes: {{ports: [{UPLOADS}]}}, {condition}");
    let spec = format!("targetRefs: [{{kind: Pod, selector: {{}}}}], action: DENY, rules: [{{{rule}}}]");
    object("AuthorizationPolicy", &format!("deny, namespace: {namespace}"), &spec)
}

#[test]
fn a_trailer_cannot_pass_for_a_header_that_is_set_or_checked() {
    let of_route = ["x-sum", "x-user", "x_user", "x-internal", "x-debug"];
    let reserved = ["x-http-method", "x-http-method-override", "x-forwarded-for", "x_forwarded_for"];
    let names = [&of_route[..], &reserved[..]].concat();
    assert_eq!(delivered_trailers(253, &names, &[keys(""), deny(&header("X-Debug"))]), ["x-sum: 1", ""]);
}

#[test]
fn a_trailer_cannot_override_a_method_if_no_policy_reads_headers() {
    let names = ["x-sum", "x-http-method-override", "x_http_method_override"];
    assert_eq!(delivered_trailers(214, &names, &[deny("httpAttributes: {methods: [DELETE]}")]), ["x-sum: 1", ""]);
}

#[test]
fn a_trailer_cannot_replace_a_generated_request_id() {
    let (mut site, [backend]) = start(213, "", ["other"]);
    for (parameters, expected) in [("", "x-sum: 1,x-request-id: 1"), ("generateRequestID: true", "x-sum: 1")] {
        site.base[0] = object("GatewayParameters", "ours", parameters);
        site.apply(&[]);
        upload(&site, &["x-sum", "x-request-id"]);
        assert_eq!(backend.trailers(), expected);
    }
}

#[test]
fn a_pods_policy_filters_trailers_behind_a_service_of_another_namespace() {
    let policy = deny_at_pods("other", &header("X-Debug"));
    assert_eq!(delivered_trailers(239, &["x-sum", "x-debug", "x_debug"], &[policy]), ["x-sum: 1", ""]);
}

#[test]
fn each_attempt_filters_trailers_for_its_own_pod() {
    let (mut site, backends) = start(215, "retry: {attempts: 1, codes: [500]}", ["red", "blue"]);
    site.apply(&[deny_at_pods("red", &header("X-Red")), deny_at_pods("blue", &header("X-Blue"))]);
    upload(&site, &["x-red", "x-blue"]);
    assert_eq!(backends.map(|backend| backend.trailers()), ["x-blue: 1", "x-red: 1"]);
}

#[test]
fn a_policy_that_changes_during_an_upload_applies_to_its_trailers() {
    let (mut site, [backend]) = start(216, "", ["other"]);
    for (condition, expected) in [(header("X-Debug"), "x-sum: 1"), (String::new(), "")] {
        site.apply(&[deny_at_pods("other", &header("X-Earlier"))]);
        let mut client = site.connect(EDGE);
        write!(client, "POST / HTTP/1.1\r\nhost: up.test\r\n{FIRST_CHUNK}").unwrap();
        backend.starts.recv_timeout(PATIENCE).unwrap();
        site.apply(&[deny_at_pods("other", &condition)]);
        // A denial of the whole port may have closed the connection.
        let _ = write!(client, "0\r\nx-sum: 1\r\nx-debug: 1\r\n\r\n");
        assert_eq!(backend.trailers(), expected, "{condition}");
    }
}
