//! `generateRequestID` and `underscoresInHeaders` on a running peer.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};

use meshgate_testkit::http::{connect, exchange};
use meshgate_testkit::manifests;
use meshgate_testkit::peer::directory_config;

use crate::admin::{manifest, service};
use crate::peer::{HTTP, Peer, redirect};

const NODE: u8 = 135;
/// The port of a listener whose filter checks API keys.
const WITH_KEYS: u16 = HTTP + 1;
/// The port of a listener whose filter asks an authorization service.
const WITH_SERVICE: u16 = HTTP + 2;
const KEY: &str = "x-api-key: 0123456789abcdef0123\r\n";
const AUTH: &str = "{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: app, port: 80}, \
                    http: {path: /check, allowedHeaders: [x-tenant], allowedResponseHeaders: [x-user]}}}";

/// Starts a pod that reports each request's head, and responds to `/failing` with 500.
pub fn pod(heads: Sender<String>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head = Vec::from_iter(lines).join("\n");
            let status = if head.starts_with("GET /failing") { "500 Failed" } else { "200 OK" };
            let _ = heads.send(head);
            let _ = write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        }
    });
    address
}

fn route(name: &str, conditions: &str, filters: &str, policy: &str) -> [String; 2] {
    let route = format!(
        "spec: {{parentRefs: [{{name: web}}], rules: [{{matches: [{{path: {{value: /{name}}}, headers: [{conditions}]}}], \
         filters: [{filters}], backendRefs: [{{name: app, port: 80}}]}}]}}"
    );
    let policy = format!("spec: {{targetRefs: [{{kind: HTTPRoute, name: {name}}}], {policy}}}");
    [manifest("HTTPRoute", name, &route), manifest("RoutePolicy", name, &policy)]
}

fn declare(folder: &Path, pod: SocketAddr, parameters: &str) {
    let keys = "apiKeys: {secretRefs: [{name: keys}], clientHeader: x-caller}";
    let of_keys = "{type: ExtensionRef, extensionRef: {group: meshgate.dev, kind: RoutePolicy, name: keys}}";
    let listeners = format!(
        "{{name: keys, port: {WITH_KEYS}, protocol: HTTP, filters: {{requests: [{of_keys}]}}}}, \
         {{name: service, port: {WITH_SERVICE}, protocol: HTTP, filters: {{requests: [{AUTH}]}}}}"
    );
    let gateway = manifests::gateway("default", HTTP, &listeners)
        + "  infrastructure: {parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: web}}\n";
    let modifier =
        "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Site, value: a}], remove: [X-Debug]}}";
    let guarded = format!(
        "underscoresInHeaders: true, {keys}, requestHeaders: {{remove: [x-admin]}}, \
         rateLimits: [{{requests: 1000, per: 1s, key: {{type: Header, name: x-plan}}}}]"
    );
    let echo = "responseHeaders: {set: [{name: x-request-id, template: $request_id}]}";
    let parameters = format!("spec: {{accessLogFields: [path, http_x_request_id], {parameters}}}");
    let objects = [
        [gateway, manifest("GatewayParameters", "web", &parameters)],
        [
            manifest("Secret", "keys", "stringData: {ann: 0123456789abcdef0123}"),
            manifest("RoutePolicy", "keys", &format!("spec: {{{keys}}}")),
        ],
        service("app", pod),
        route("plain", "", "", echo),
        route("failing", "", AUTH, &format!("retry: {{attempts: 1, codes: [500]}}, {echo}")),
        route("matched", "{name: x-request-id, value: forged}", "", echo),
        route("bucket", "", "", "underscoresInHeaders: true"),
        route("staff", "{name: x-group, value: staff}", AUTH, echo).map(|it| it.replace("/staff", "/bucket")),
        route("modified", "", modifier, "requestHeaders: {remove: [x-admin]}"),
        route("guarded", "", &format!("{AUTH}, {modifier}"), &guarded),
    ];
    let mut objects = objects.concat();
    objects.push(redirect("redirect"));
    let closed = "{matches: [{path: {value: /modified}, headers: [{name: x-tenant, value: closed}]}]}";
    objects.push(manifest("HTTPRoute", "closed", &format!("spec: {{parentRefs: [{{name: web}}], rules: [{closed}]}}")));
    manifests::write(folder, "all", &manifests::join(&objects));
}

fn ids(message: &str) -> Vec<&str> {
    message.lines().filter_map(|line| line.strip_prefix("x-request-id: ")).collect()
}

struct Site {
    peer: Peer,
    heads: Receiver<String>,
    folder: tempfile::TempDir,
}

impl Site {
    /// Returns the response, and the heads that have reached the pod.
    fn get(&self, port: u16, path: &str, lines: &str) -> (String, Vec<String>) {
        let response = connect(&self.peer.at(port)).and_then(|stream| exchange(stream, path, lines));
        (response.unwrap_or_default(), self.heads.try_iter().collect())
    }

    /// The head that the backend gets for an admitted request.
    fn forwarded(&self, port: u16, path: &str, lines: &str) -> String {
        let (response, mut heads) = self.get(port, path, lines);
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
        heads.pop().unwrap()
    }

    fn logged_id(&self, path: &str) -> String {
        let find = || {
            let log = std::fs::read_to_string(self.folder.path().join("access")).ok()?;
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
            Some(lines.find(|line| line["path"] == path)?["http_x_request_id"].as_str()?.to_owned())
        };
        self.peer.eventually("the request is logged with an ID", || find().is_some());
        find().unwrap()
    }

    fn assert_one_generated_id(&self) {
        let (response, heads) = self.get(HTTP, "/failing", "x-request-id: forged\r\nx.request.id: forged\r\n");
        let id = self.logged_id("/failing");
        assert_eq!(id.len(), 32, "{id}");
        assert_eq!(heads.len(), 3, "a subrequest and two attempts: {heads:?}");
        for message in heads.iter().chain([&response]) {
            assert_eq!(ids(message), [&id], "{message}");
            assert!(!message.contains("forged"), "{message}");
        }
        assert!(self.get(HTTP, "/matched", "x-request-id: forged\r\n").0.starts_with("HTTP/1.1 404"));
        let unrouted = self.logged_id("/matched");
        assert!(unrouted.len() == 32 && unrouted != id, "{unrouted}");
        let (_, heads) = self.get(WITH_SERVICE, "/plain", "");
        assert_eq!(ids(&heads[0]), ids(&heads[1]));
    }

    /// Any client can have its underscores kept, by stating gRPC's content type.
    fn assert_no_other_spelling_passes(&self) {
        for name in ["X.Forwarded.For", "Client~Cert", "X_Site", "X.Debug", "X_Admin"] {
            let lines = format!("content-type: application/grpc\r\n{name}: forged\r\na.b_c: kept\r\n");
            for lines in [lines.replace("b_c", "b"), lines] {
                let head = self.forwarded(HTTP, "/modified", &lines);
                assert!(head.contains("kept") && !head.contains("forged"), "{head}");
            }
        }
        for name in ["X.Group", "X_Group"] {
            let forwarded = |group| {
                self.forwarded(HTTP, "/bucket", &format!("content-type: application/grpc\r\n{name}: {group}\r\n"))
            };
            assert!(!forwarded("staff").contains("staff"), "{name} avoids the rule with authentication");
            assert!(forwarded("guests").contains("guests"), "{name}");
        }
    }

    fn assert_no_spelling_avoids_a_rule_without_backends(&self) {
        assert!(self.get(HTTP, "/modified", "X-Tenant: closed\r\n").1.is_empty());
        assert!(!self.forwarded(HTTP, "/modified", "X.Tenant: closed\r\n").contains("closed"));
        assert!(self.forwarded(HTTP, "/modified", "X.Tenant: open\r\n").contains("x.tenant: open"));
    }

    fn assert_only_harmless_underscores_pass(&self) {
        let metadata = "x-amz-meta-a_b: 1\r\nx-amz-meta-a_b: 2\r\n";
        assert!(!self.forwarded(HTTP, "/plain", metadata).contains("a_b"));
        assert!(!self.forwarded(WITH_SERVICE, "/bucket", metadata).contains("a_b"));
        assert!(!self.forwarded(HTTP, "/bucket", "x_group: staff\r\n").contains("staff"));
        assert!(self.forwarded(HTTP, "/bucket", "x_group: guests\r\n").contains("guests"));
        for (port, path, names) in [
            (
                HTTP,
                "/bucket",
                "X_Forwarded_For X_Real.IP X_Meshgate_A Content_Length Keep_Alive Client_Cert X_Request_ID",
            ),
            (HTTP, "/guarded", "X_User X_Tenant X_Site X_Debug X.Debug X_Admin X_Plan X_Api_Key X_Caller"),
            (WITH_KEYS, "/bucket", "X_Api_Key X_Caller"),
        ] {
            let forged = Vec::from_iter(names.split(' ').map(|name| format!("{name}: forged\r\n"))).concat();
            let head = self.forwarded(port, path, &format!("{KEY}{metadata}{forged}"));
            assert!(head.contains("x-amz-meta-a_b: 1\nx-amz-meta-a_b: 2") && !head.contains("forged"), "{head}");
        }
    }
}

#[test]
fn request_ids_and_underscores_are_opt_in_and_let_no_forged_header_through() {
    let folder = tempfile::tempdir().unwrap();
    let (sender, heads) = channel();
    let pod = pod(sender);
    declare(folder.path(), pod, "generateRequestID: true");
    let config =
        format!("{}accessLog: {}/access\n", directory_config(folder.path(), NODE, "state"), folder.path().display());
    let site = Site { peer: Peer::with_config(folder.path(), NODE, &["env"], &config), heads, folder };
    site.peer.wait_until_serving();
    for port in [WITH_KEYS, WITH_SERVICE] {
        site.peer.eventually("the listener serves", || site.get(port, "/plain", KEY).0.starts_with("HTTP/1.1 200"));
    }
    site.assert_one_generated_id();
    site.assert_only_harmless_underscores_pass();
    site.assert_no_other_spelling_passes();
    site.assert_no_spelling_avoids_a_rule_without_backends();

    let forwarded = |lines| site.forwarded(HTTP, "/plain", lines);
    declare(site.folder.path(), pod, "generateRequestID: true, trustedProxies: [127.0.0.0/8]");
    site.peer.eventually("a trusted proxy's ID is kept", || ids(&forwarded("x-request-id: edge\r\n")) == ["edge"]);
    assert_eq!(ids(&forwarded("")).concat().len(), 32);
    declare(site.folder.path(), pod, "");
    site.peer.eventually("no ID is generated", || ids(&forwarded("")).is_empty());
    assert_eq!(ids(&forwarded("x-request-id: own\r\n")), ["own"]);
}
