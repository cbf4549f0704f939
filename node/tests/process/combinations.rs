//! Restrictions beside other features: rate limits, logs, rewrites, open streams, proxies and IngressClasses. The pairs of
//! restrictions themselves are in `.ci/pairs`.

mod trailers;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use meshgate_proto::admin::{ExplainRequest, GetStatusRequest, ListFindingsRequest};
use serde_json::Value;

use crate::access::{is_open, pod};
use crate::admin::{Administered, manifest, service};
use crate::nginx_class::ingress;
use crate::peer::{HTTP, declare, redirect};
use crate::support::connect;

/// The ports of the Gateway `edge`, and of the IngressClass `ours`.
const EDGE: u16 = HTTP + 1;
const TCP: u16 = HTTP + 2;
const CLASS: u16 = 80;

const GATEWAY: &str = "targetRefs: [{kind: Gateway, name: edge}]";
const KEYS: &str = "apiKeys: {secretRefs: [{name: keys}], clientHeader: X-User}";
const ANN: &str = "x-api-key: 0123456789abcdef-ann\r\n";
const BOB: &str = "x-api-key: 0123456789abcdef-bob\r\n";

/// A peer whose Gateway and IngressClass trust their clients as proxies, and lead to a pod that repeats each request head.
struct Site {
    admin: Administered,
    folder: tempfile::TempDir,
    base: Vec<String>,
    version: usize,
}

impl Site {
    fn start(number: u8) -> Site {
        let reference = "kind: GatewayParameters, name: ours";
        let listeners =
            format!("[{{name: http, port: {EDGE}, protocol: HTTP}}, {{name: tcp, port: {TCP}, protocol: TCP}}]");
        let gateway = format!(
            "gatewayClassName: meshgate, infrastructure: {{parametersRef: {{group: meshgate.dev, {reference}}}}}"
        );
        let class =
            format!("parameters: {{apiGroup: meshgate.dev, {reference}, namespace: default, scope: Namespace}}");
        let to_app = "parentRefs: [{name: edge}], rules: [{backendRefs: [{name: app, port: 80}]}]";
        let mut base = vec![
            object("GatewayParameters", "ours", "trustedProxies: [127.0.0.0/8], accessLogFields: [path, http_x_user]"),
            object("Gateway", "edge", &format!("{gateway}, listeners: {listeners}")),
            object("IngressClass", "ours", &format!("controller: meshgate.dev/ingress-controller, {class}")),
            object("HTTPRoute", "app", to_app),
            object("TCPRoute", "app", to_app),
            ingress("app", "/", "app", &[]),
            manifest("Secret", "keys", "stringData: {ann: 0123456789abcdef-ann, bob: 0123456789abcdef-bob}"),
        ];
        base.extend(service("app", pod(|_| "200 OK".to_owned())));
        let folder = tempfile::tempdir().unwrap();
        // The Gateway `web` must come first, to get the address at which the peer is expected.
        declare(folder.path(), "", &[]);
        let config = format!("accessLog: {}/access\nlowPortOffset: 17000\n", folder.path().display());
        let config = meshgate_testkit::peer::directory_config(folder.path(), number, "state") + &config;
        let admin = Administered::of(crate::peer::Peer::with_config(folder.path(), number, &["env"], &config), number);
        Site { admin, folder, base, version: 0 }
    }

    fn apply(&mut self, objects: &[String]) {
        self.version += 1;
        let marker = format!("version-{}", self.version);
        declare(self.folder.path(), "", &[&self.base, objects, &[redirect(&marker)]].concat());
        assert_eq!(self.admin.wait(&format!("HTTPRoute/{marker}")).result, "live");
    }

    fn connect(&self, port: u16) -> TcpStream {
        let mut stream = None;
        self.admin.peer.eventually("the port is open", || {
            let status =
                self.admin.runtime.block_on(self.admin.client.clone().get_status(GetStatusRequest {})).unwrap();
            let bound = status.into_inner().bound.into_iter().find(|bound| bound.port == u32::from(port));
            stream = bound.and_then(|bound| connect(&bound.address));
            stream.is_some()
        });
        stream.unwrap()
    }

    /// Returns the status, or 0 without a response, and the rest of the response. `url` is `host/path`.
    fn begin(&self, port: u16, url: &str, headers: &str) -> (u16, TcpStream) {
        let mut stream = self.connect(port);
        let (host, path) = url.split_at(url.find('/').unwrap());
        let _ = write!(stream, "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n");
        let mut start = [0; 12];
        let status =
            stream.read_exact(&mut start).map_or(0, |()| String::from_utf8_lossy(&start[9..]).parse().unwrap());
        (status, stream)
    }

    fn status(&self, port: u16, url: &str, headers: &str) -> u16 {
        self.begin(port, url, headers).0
    }

    fn logged_user(&self, path: &str) -> Value {
        let mut found = None;
        self.admin.peer.eventually("the request is logged", || {
            let log = std::fs::read_to_string(self.folder.path().join("access")).unwrap_or_default();
            found =
                log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).find(|it| it["path"] == path);
            found.is_some()
        });
        found.unwrap()["http_x_user"].clone()
    }

    fn has_finding(&self, code: &str, text: &str) -> bool {
        let all = self.admin.runtime.block_on(self.admin.client.clone().list_findings(ListFindingsRequest::default()));
        all.unwrap().into_inner().findings.iter().any(|it| it.code == code && it.message.contains(text))
    }

    fn expect_finding(&self, code: &str, text: &str) {
        self.admin.peer.eventually(&format!("{code} says {text}"), || self.has_finding(code, text));
    }

    fn explain(&self, path: &str) -> String {
        let request =
            ExplainRequest { method: "GET".into(), url: format!("http://a.test:{EDGE}{path}"), ..Default::default() };
        format!("{:?}", self.admin.runtime.block_on(self.admin.client.clone().explain(request)).unwrap())
    }
}

fn object(kind: &str, name: &str, spec: &str) -> String {
    manifest(kind, name, &format!("spec: {{{spec}}}"))
}

fn keys(more: &str) -> String {
    object("RoutePolicy", "keys", &format!("{GATEWAY}, {KEYS}, {more}"))
}

fn deny(rule: &str) -> String {
    object("AuthorizationPolicy", "deny", &format!("{GATEWAY}, action: DENY, rules: [{{{rule}}}]"))
}

fn from(address: &str) -> String {
    format!("x-forwarded-for: {address}\r\n")
}

#[test]
fn a_rate_limit_and_the_log_read_the_verified_header() {
    let mut site = Site::start(102);
    site.apply(&[keys("rateLimits: [{name: user, requests: 1, per: 1h, key: {type: Header, name: X-User}}]")]);
    assert_eq!(site.status(EDGE, "a.test/anonymous", "x-user: ann\r\n"), 401);
    assert_eq!(site.status(EDGE, "a.test/first", &format!("{BOB}x-user: ann\r\n")), 200);
    assert_eq!(site.status(EDGE, "a.test/second", &format!("{BOB}x-user: eve\r\n")), 429);
    assert_eq!(site.status(EDGE, "a.test/", ANN), 200);
    assert_eq!(site.logged_user("/anonymous"), Value::Null);
    assert_eq!(["/first", "/second"].map(|path| site.logged_user(path)), ["bob", "bob"]);
}

#[test]
fn a_public_route_does_not_share_the_budgets_of_verified_users() {
    let mut site = Site::start(114);
    let limit = "rateLimits: [{name: user, requests: 1, per: 1h, key: {type: Header, name: X-User}}]";
    let public =
        "parentRefs: [{name: edge}], hostnames: [public.test], rules: [{backendRefs: [{name: app, port: 80}]}]";
    site.apply(&[
        object("RoutePolicy", "limit", &format!("{GATEWAY}, {limit}")),
        keys("").replace("kind: Gateway, name: edge", "kind: HTTPRoute, name: app"),
        object("HTTPRoute", "public", public),
    ]);
    assert_eq!(site.status(EDGE, "public.test/", "x-user: ann\r\n"), 200);
    assert_eq!([ANN, BOB, ANN].map(|key| site.status(EDGE, "a.test/", key)), [200, 200, 429]);
}

#[test]
fn a_rule_by_identity_ends_only_the_streams_of_other_users() {
    let only = |users: &[&str]| {
        let headers = Vec::from_iter(users.iter().map(|user| format!("{{name: X-User, value: {user}}}"))).join(", ");
        [keys(""), deny(&format!("httpAttributes: {{notHeaders: [{headers}]}}"))]
    };
    let mut site = Site::start(103);
    site.apply(&only(&["ann", "bob"]));
    let [ann, bob] =
        [ANN.to_owned(), format!("{BOB}x-user: ann\r\n")].map(|it| site.begin(EDGE, "a.test/endless", &it));
    assert_eq!([ann.0, bob.0], [200, 200]);
    site.apply(&only(&["ann"]));
    site.admin.peer.eventually("the forger's stream ends", || !is_open(&bob.1));
    assert!(is_open(&ann.1));
    assert!(site.explain("/").contains("refuses the verified identity"));
}

#[test]
fn a_deny_reads_the_host_and_the_reported_address_and_leaves_tcp_alone() {
    let rule = |office: &str| {
        let hosts = "hosts: ['*.staff.test'], notHosts: [open.staff.test]";
        deny(&format!("httpAttributes: {{{hosts}}}, networkAttributes: {{notClientAddresses: [{office}]}}"))
    };
    let mut site = Site::start(104);
    site.apply(&[rule("192.0.2.0/24")]);
    for (host, outside) in
        [("a.staff.test", 403), ("A.b.Staff.test.:99", 403), ("open.staff.test", 200), ("staff.test", 200)]
    {
        let status = |client| site.status(EDGE, &format!("{host}/"), &from(client));
        assert_eq!([status("192.0.2.1"), status("192.0.2.1, 198.51.100.1")], [200, outside], "{host}");
    }
    assert_eq!(site.status(TCP, "a.staff.test/", ""), 200);

    let [kept, ended] = ["192.0.2.1", "192.0.2.200"].map(|it| site.begin(EDGE, "a.staff.test/endless", &from(it)).1);
    // A response is first checked when it is a second old.
    std::thread::sleep(Duration::from_millis(1500));
    assert!(is_open(&ended));
    site.apply(&[rule("192.0.2.0/25")]);
    site.admin.peer.eventually("the stream from outside ends", || !is_open(&ended));
    assert!(is_open(&kept));

    site.apply(&[deny("networkAttributes: {clientAddresses: [127.0.0.0/8]}")]);
    assert_eq!([site.status(TCP, "a.test/", ""), site.status(EDGE, "a.test/", &from("192.0.2.1"))], [0, 200]);
}

#[test]
fn only_the_namespace_of_its_operator_restricts_an_ingress_class() {
    let of_class = |rule: &str| deny(rule).replace("kind: Gateway, name: edge", "kind: IngressClass, name: ours");
    let policy =
        of_class("httpAttributes: {paths: [{value: /admin}], notHeaders: [{name: X-Real-IP, value: 192.0.2.1}]}");
    let mut site = Site::start(105);
    site.apply(std::slice::from_ref(&policy));
    assert_eq!(site.status(CLASS, "a.test/admin", "x-real-ip: 192.0.2.1\r\n"), 403);
    assert_eq!(site.status(CLASS, "a.test/admin", &from("192.0.2.1")), 200);
    assert_eq!([site.status(CLASS, "a.test/", ""), site.status(EDGE, "a.test/admin", "")], [200, 200]);
    site.expect_finding("MG0375", "keeps GET /admin");

    let invalid = of_class("httpAttributes: {hosts: []}");
    site.apply(std::slice::from_ref(&invalid));
    assert_eq!([site.status(CLASS, "a.test/", ""), site.status(EDGE, "a.test/", "")], [403, 200]);

    let of_team = [policy, invalid].map(|it| it.replace("name: deny", "name: deny, namespace: team"));
    for policy in of_team.chunks(1).rev() {
        site.apply(policy);
        assert_eq!(site.status(CLASS, "a.test/admin", ""), 200);
    }
    site.expect_finding("MG0355", "move the policy to default");

    site.base[2] = site.base[2].replace("namespace: default", "namespace: team");
    site.apply(&[of_team[0].clone(), object("GatewayParameters", "ours, namespace: team", "")]);
    assert_eq!(site.status(CLASS, "a.test/admin", ""), 403);

    for (namespace, status) in [("team", 403), ("default", 200)] {
        let labelled = format!("ours, labels: {{meshgate.dev/policy-namespace: {namespace}}}");
        site.base[2] = object("IngressClass", &labelled, "controller: meshgate.dev/ingress-controller");
        site.apply(&of_team[..1]);
        assert_eq!(site.status(CLASS, "a.test/admin", ""), status);
    }
}

#[test]
fn what_does_less_than_it_seems_to_is_reported_and_closes_nothing() {
    let mut site = Site::start(111);
    site.apply(&[deny("httpAttributes: {paths: [{value: '/(admin|debug)'}]}")]);
    site.expect_finding("MG0018", "/admin, /debug");
    assert_eq!(site.status(EDGE, "a.test/", ""), 200);

    let rules = ["/a", "/b"].map(|path| format!("{{httpAttributes: {{notPaths: [{{value: {path}}}]}}}}")).join(", ");
    site.apply(&[object("AuthorizationPolicy", "allow", &format!("{GATEWAY}, rules: [{rules}]"))]);
    site.expect_finding("MG0363", "/a is allowed by spec.rules[1]");
    site.expect_finding("MG0362", "the listener tcp refuses every connection");

    site.apply(&[keys("exemptions: [{hosts: [a.test]}]")]);
    site.expect_finding("MG0362", "applies only to routes that name the host");
    assert!(site.explain("/").contains("the route does not name the exempt host"));
}

#[test]
fn a_rewrite_does_not_read_a_forged_identity_header() {
    let mut site = Site::start(112);
    let rewrite = "targetRefs: [{kind: HTTPRoute, name: app}], rewrite: {regex: '^/(.*)', to: '/of-${http_x_user}/$1'}";
    site.apply(&[keys(""), object("RoutePolicy", "rewrite", rewrite)]);
    let (status, response) = site.begin(EDGE, "a.test/files", &format!("{BOB}x-user: ann\r\n"));
    let response = std::io::read_to_string(response).unwrap();
    assert!(status == 200 && response.contains("get /of-/files "), "{status}{response}");
    site.expect_finding("MG0361", "reads x-user before authentication sets it");
}

#[test]
fn a_regex_that_rewrites_around_a_deny_is_reported() {
    let mut site = Site::start(117);
    let rewrite = r"targetRefs: [{kind: HTTPRoute, name: app}], rewrite: {regex: '^/v\d+/(.*)', to: '/$1'}";
    site.apply(&[deny("httpAttributes: {paths: [{value: /admin}]}"), object("RoutePolicy", "rewrite", rewrite)]);
    site.expect_finding("MG0375", "serves it as /v0/admin");
}

#[test]
fn a_route_that_sets_no_value_does_not_lift_a_ban() {
    let mut site = Site::start(118);
    let of_route =
        format!("targetRefs: [{{kind: HTTPRoute, name: app}}], {KEYS}, exemptions: [{{paths: [{{value: /docs}}]}}]");
    let ban = deny("httpAttributes: {headers: [{name: X-User, value: bob}]}");
    site.apply(&[keys(""), object("RoutePolicy", "route", &of_route), ban]);
    assert_eq!([ANN, BOB].map(|key| site.status(EDGE, "a.test/docs", key)), [200, 403]);
    site.expect_finding("MG0361", "give each policy a header of its own");
}

#[test]
fn a_rule_by_identity_that_gets_no_identity_is_reported() {
    let only_ann = |header: &str| deny(&format!("httpAttributes: {{notHeaders: [{{name: {header}, value: ann}}]}}"));
    let mut site = Site::start(115);
    site.apply(&[keys("").replace("X-User", "X-Caller"), only_ann("X-User")]);
    site.expect_finding("MG0361", "nothing sets x-user, so this rule reads a value that clients can forge");

    site.apply(&[keys(""), only_ann("X-Usr")]);
    site.expect_finding("MG0361", "HTTPRoute default/app sets x-user");

    site.apply(&[keys("addresses: {allow: [192.0.2.0/24]}, anyOf: [addresses, apiKeys]"), only_ann("X-User")]);
    assert_eq!(["192.0.2.1", "198.51.100.1"].map(|it| site.status(EDGE, "a.test/", &(from(it) + ANN))), [403, 200]);
    site.expect_finding("MG0361", "at an allowed address without setting x-user");
}

#[test]
fn conditions_that_undo_each_other_are_reported() {
    let mut site = Site::start(116);
    for (i, condition) in [
        "httpAttributes: {notHeaders: [{name: X-Ticket, value: a#}]}",
        "httpAttributes: {notHosts: ['*.a#.test']}",
        "httpAttributes: {notPaths: [{value: /a#}]}",
        "networkAttributes: {notClientAddresses: [10.#.0.0/16]}",
        "networkAttributes: {notPorts: [8#]}",
    ]
    .into_iter()
    .enumerate()
    {
        let rules = ["1", "2"].map(|number| format!("{{{}}}", condition.replace('#', number))).join(", ");
        for (action, code) in [("DENY", "MG0362"), ("ALLOW", "MG0363")] {
            let spec = format!("{GATEWAY}, action: {action}, rules: [{rules}]");
            site.apply(&[object("AuthorizationPolicy", &format!("case-{i}"), &spec)]);
            site.expect_finding(code, &format!("spec.rules[1] of AuthorizationPolicy default/case-{i}"));
        }
    }
    let overlapping =
        ["a", "b"].map(|host| format!("{{httpAttributes: {{notHosts: [c.test, {host}.test]}}}}")).join(", ");
    site.apply(&[object("AuthorizationPolicy", "allow", &format!("{GATEWAY}, rules: [{overlapping}]"))]);
    site.expect_finding("MG0363", "a.test is allowed by spec.rules[1]");
    site.apply(&[deny("httpAttributes: {headers: [{name: X-User, value: ann}, {name: x-user, value: bob}]}")]);
    site.expect_finding("MG0018", "write a rule for each value");
    site.apply(&[deny("httpAttributes: {paths: [{value: /api/admin}], notPaths: [{value: /api}]}")]);
    site.expect_finding("MG0018", "is covered by notPaths");
}

#[test]
fn a_ban_that_another_method_avoids_is_reported() {
    let ban = deny("httpAttributes: {headers: [{name: X-User, value: bob}]}");
    let mut site = Site::start(119);
    site.apply(&[keys("addresses: {allow: [192.0.2.0/24]}, anyOf: [addresses, apiKeys]"), ban]);
    assert_eq!(["192.0.2.1", "198.51.100.1"].map(|it| site.status(EDGE, "a.test/", &(from(it) + BOB))), [200, 403]);
    site.expect_finding("MG0361", "does not recognize a user who passes by addresses");
}

#[test]
fn a_snippet_that_leads_into_a_rule_by_identity_is_reported() {
    let only_ann = deny("httpAttributes: {paths: [{value: /admin}], notHeaders: [{name: X-User, value: ann}]}");
    let mut site = Site::start(129);
    site.base[0] = object("GatewayParameters", "ours", "defaultPolicy: {name: keys}");
    site.apply(&[
        object("RoutePolicy", "keys", KEYS),
        only_ann.replace("kind: Gateway, name: edge", "kind: IngressClass, name: ours"),
        ingress("old", "/old", "app", &["configuration-snippet: 'rewrite ^/old/(.*) /admin/$1 last;'"]),
    ]);
    assert_eq!(["a.test/admin/x", "a.test/old/x"].map(|url| site.status(CLASS, url, ANN)), [200, 403]);
    site.expect_finding("MG0361", "rewrites requests to a path of this rule");
}

#[test]
fn an_exception_that_a_wide_rule_undoes_is_reported_unless_it_is_denied() {
    let mut site = Site::start(177);
    let allow = |path: &str, others: &str| {
        let first = format!("{{httpAttributes: {{notPaths: [{{value: /denied/a}}, {{value: {path}}}]}}}}");
        object("AuthorizationPolicy", "allow", &format!("{GATEWAY}, rules: [{first}, {others}]"))
    };
    let denial = || deny("httpAttributes: {paths: [{value: /denied}]}");
    let narrow = "{httpAttributes: {methods: [HEAD]}}, {networkAttributes: {clientAddresses: [10.0.0.0/8]}}";
    for (path, wide) in [
        ("/a", "httpAttributes: {notMethods: [DELETE]}"),
        ("/b", "httpAttributes: {paths: [{value: /}]}"),
        ("/e", "networkAttributes: {clientAddresses: [0.0.0.0/0]}"),
        ("/c", "networkAttributes: {notClientAddresses: [10.0.0.0/8]}"),
    ] {
        site.apply(&[allow(path, &format!("{narrow}, {{{wide}}}")), denial()]);
        assert_eq!(site.status(EDGE, &format!("a.test{path}"), ""), 200);
        site.expect_finding("MG0363", &format!("{path} is allowed by spec.rules[3]"));
        assert!(!site.has_finding("MG0363", "/denied"));
    }
    let only_posts = deny("httpAttributes: {paths: [{value: /denied}], methods: [POST]}");
    site.apply(&[allow("/d", "{httpAttributes: {notMethods: [DELETE]}}"), only_posts]);
    site.expect_finding("MG0363", "/denied/a is allowed by spec.rules[1]");

    let of_class = "targetRefs: [{group: networking.k8s.io, kind: IngressClass, name: ours}], rules: [\
                    {httpAttributes: {methods: [GET], notPaths: [{value: /denied/b}]}}, {httpAttributes: {methods: [GET, PUT]}}]";
    site.apply(&[object("AuthorizationPolicy", "allow", of_class), denial()]);
    site.expect_finding("MG0363", "/denied/b is allowed by spec.rules[1]");
}
