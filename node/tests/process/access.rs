//! Whom a RoutePolicy admits: its exemptions, alternatives, selectors and authorization service.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::admin::{Administered, manifest, service};
use crate::peer::{HTTP, declare, redirect};
use crate::support::connect;

const PASSWORD: &str = "basicAuth: {secretRef: {name: users}, userHeader: X-User}";
const ANN: &str = "authorization: Basic YW5uOnBhc3N3b3Jk\r\n";
const ZOE: &str = "authorization: Basic em/DqzpwYXNzd29yZA==\r\n";
/// The digest of both users' password.
const DIGEST: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
const KEY: &str = "x-api-key: 0123456789abcdef0123\r\n";
const CHALLENGE: &str = "/.well-known/acme-challenge/token-1";

/// Starts a pod that gives `respond` each request head. The response to `/endless` never ends.
pub fn pod(respond: impl Fn(&str) -> String + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head: String = lines.map(|line| line.to_lowercase() + "\n").collect();
            let length = if head.contains("/endless") { 1 << 30 } else { head.len() };
            let status = respond(&head);
            let _ = write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{head}");
            open.extend((length > head.len()).then_some(stream));
        }
    });
    address
}

/// A Gateway whose route `app` leads to a pod that repeats each request head.
struct Site {
    admin: Administered,
    folder: tempfile::TempDir,
    base: Vec<String>,
    /// The requests that the Service `checker` has got.
    checks: Arc<AtomicUsize>,
    versions: AtomicUsize,
}

fn route(name: &str, rule: &str) -> String {
    let spec =
        format!("spec: {{parentRefs: [{{name: web}}], rules: [{{backendRefs: [{{name: app, port: 80}}], {rule}}}]}}");
    manifest("HTTPRoute", name, &spec)
}

fn policy(name: &str, spec: &str) -> String {
    manifest("RoutePolicy", name, &format!("spec: {{targetRefs: [{{kind: HTTPRoute, name: app}}], {spec}}}"))
}

/// Responds as the cookie `decision` says.
fn decide(head: &str) -> String {
    let url = head.lines().find_map(|line| line.strip_prefix("x-original-url: ")).unwrap_or_default();
    let uri = head.lines().find_map(|line| line.strip_prefix("x-forwarded-uri: ")).unwrap_or_default();
    match head.lines().find_map(|line| line.strip_prefix("cookie: decision=")) {
        _ if !head.starts_with("get /check?a=1 ") => "404 Not Found".to_owned(),
        Some("admit") => format!("204 No Content\r\nx-id-name: ann\r\nx-id-seen: {url} {uri}\r\nx-other: no"),
        Some("redirect") => "302 Found\r\nlocation: https://id.test/own".to_owned(),
        Some("fail") => "500 Error".to_owned(),
        _ => "401 Unauthorized".to_owned(),
    }
}

impl Site {
    fn start(number: u8, objects: &[String]) -> Site {
        let checks = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&checks);
        let checker = pod(move |head| {
            counter.fetch_add(1, Ordering::SeqCst);
            decide(head)
        });
        let mut base = vec![
            route("app", ""),
            manifest("Secret", "users", &format!(r#"stringData: {{.htpasswd: "ann:{DIGEST}\nzoë:{DIGEST}"}}"#)),
            manifest("Secret", "keys", "stringData: {till: 0123456789abcdef0123}"),
        ];
        for (name, pod) in [("app", pod(|_| "200 OK".to_owned())), ("checker", checker)] {
            base.extend(service(name, pod));
        }
        let folder = tempfile::tempdir().unwrap();
        declare(folder.path(), "", &[&base, objects].concat());
        Site {
            admin: Administered::start(folder.path(), number, ""),
            folder,
            base,
            checks,
            versions: AtomicUsize::new(0),
        }
    }

    /// Replaces the further objects, and waits until the peer serves them.
    #[track_caller]
    fn apply(&self, objects: &[String]) {
        assert_eq!(self.try_apply(objects), "live");
    }

    /// The same for objects that may close every route. Returns the result of the wait.
    fn try_apply(&self, objects: &[String]) -> String {
        // An object that is unchanged would be live at once.
        let marker = format!("version-{}", self.versions.fetch_add(1, Ordering::SeqCst));
        declare(self.folder.path(), "", &[&self.base, objects, &[redirect(&marker)]].concat());
        self.admin.wait(&format!("HTTPRoute/{marker}")).result
    }

    /// `request` is `METHOD host/path`.
    fn begin(&self, request: &str, headers: &str) -> TcpStream {
        let (method, url) = request.split_once(' ').unwrap();
        let (host, path) = url.split_at(url.find('/').unwrap());
        let mut stream = connect(&self.admin.peer.at(HTTP)).unwrap();
        write!(stream, "{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n").unwrap();
        stream
    }

    /// The response in lower case.
    fn send(&self, request: &str, headers: &str) -> String {
        let mut response = String::new();
        self.begin(request, headers).read_to_string(&mut response).unwrap();
        response.to_lowercase()
    }

    #[track_caller]
    fn expect(&self, request: &str, headers: &str, status: u16) -> String {
        let response = self.send(request, headers);
        assert!(response.starts_with(&format!("http/1.1 {status}")), "{request} {headers}: {response}");
        response
    }

    /// A response that has begun and does not end.
    fn stream(&self, path: &str, headers: &str) -> TcpStream {
        let stream = self.begin(&format!("GET a.test{path}/endless"), headers);
        let mut status = [0; 12];
        (&stream).read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        stream
    }
}

pub fn is_open(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    stream.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

#[test]
fn an_exemption_needs_all_its_conditions_and_every_reading_of_the_path() {
    let exemptions = "exemptions: [{hosts: ['*.shop.test'], methods: [GET], paths: [{value: /public}, {type: Exact, value: /up}]}, \
                      {methods: [OPTIONS]}]";
    let exempting = policy("staff", &format!("{PASSWORD}, {exemptions}"));
    let site = Site::start(20, std::slice::from_ref(&exempting));
    for request in ["GET www.shop.test/public/logo", "GET www.shop.test/up", "OPTIONS a.test/admin"] {
        assert!(!site.expect(request, "x-user: admin\r\n", 200).contains("x-user"));
    }
    for request in
        ["POST www.shop.test/public", "GET shop.test/public", "GET www.shop.test/publicity", "GET www.shop.test/up/a"]
    {
        site.expect(request, "", 401);
    }
    for path in [
        "/public/../admin",
        "/public/..%2Fadmin",
        "/public/..;/admin",
        "/public/%2e%2e/admin",
        "/public/%252e%252e/admin",
        "/public/..\\admin",
    ] {
        let response = site.send(&format!("GET www.shop.test{path}"), "");
        assert!(response.starts_with("http/1.1 40"), "{path}: {response}");
    }
    assert!(site.expect("GET a.test/", &format!("{ANN}x-user: admin\r\n"), 200).contains("x-user: ann\n"));

    let rewrite = "matches: [{path: {value: /public}}], \
                   filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]";
    let of_gateway = format!("spec: {{targetRefs: [{{kind: Gateway, name: web}}], {PASSWORD}, {exemptions}}}");
    site.apply(&[manifest("RoutePolicy", "operator", &of_gateway), route("rewriting", rewrite)]);
    site.expect("GET www.shop.test/public/admin", "", 401);
    site.expect("GET www.shop.test/public/up", "", 200);

    let of_gateway = format!("spec: {{targetRefs: [{{kind: Gateway, name: web}}], {PASSWORD}}}");
    site.apply(&[exempting, manifest("RoutePolicy", "operator", &of_gateway)]);
    site.expect("OPTIONS a.test/admin", "", 401);
}

#[test]
fn an_acme_challenge_passes_only_to_the_rule_that_declares_it() {
    let matches = format!("matches: [{{path: {{type: Exact, value: {CHALLENGE}}}}}]");
    let rewrite = "filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /admin}}}]";
    let of_gateway = format!("spec: {{targetRefs: [{{kind: Gateway, name: web}}], {PASSWORD}}}");
    let site = Site::start(21, &[]);
    site.apply(&[
        manifest("RoutePolicy", "operator", &of_gateway),
        route("solver", &matches),
        route("rewriting", &format!("{}, {rewrite}", matches.replace("token-1", "token-2"))),
    ]);
    assert!(!site.expect(&format!("GET a.test{CHALLENGE}"), "x-original-url: /admin\r\n", 200).contains("/admin"));
    for request in
        ["POST a.test{}", "GET a.test{}?page=admin", "GET a.test{}0", "GET a.test/.well-known/acme-challenge/token-2"]
    {
        site.expect(&request.replace("{}", CHALLENGE), "", 401);
    }
}

#[test]
fn any_one_method_admits_and_a_wrong_credential_is_refused() {
    let methods = format!("{PASSWORD}, apiKeys: {{secretRefs: [{{name: keys}}]}}");
    let site = Site::start(22, &[policy("staff", &format!("anyOf: [basicAuth, apiKeys], {methods}"))]);
    assert!(site.expect("GET a.test/", ANN, 200).contains("x-user: ann\n"));
    assert!(site.expect("GET a.test/", ZOE, 200).contains("x-user: zoë\n"), "a name need not be ASCII");
    assert!(!site.expect("GET a.test/", &format!("{KEY}x-user: admin\r\n"), 200).contains("x-user"));
    assert_eq!(site.expect("GET a.test/", "", 401).matches("www-authenticate").count(), 2);
    site.expect("GET a.test/", &format!("{ANN}x-api-key: wrong\r\n"), 401);

    for (addresses, without, with) in [
        ("allow: [127.0.0.0/8]", 200, 200),
        ("allow: [10.0.0.0/8]", 401, 200),
        ("allow: [10.0.0.0/8], deny: [127.0.0.0/8]", 403, 403),
    ] {
        site.apply(&[policy(
            "staff",
            &format!("anyOf: [addresses, basicAuth], addresses: {{{addresses}}}, {PASSWORD}"),
        )]);
        site.expect("GET a.test/", "", without);
        site.expect("GET a.test/", ANN, with);
    }
}

#[test]
fn a_selector_follows_the_labels_of_routes() {
    let spec = format!("spec: {{targetSelectors: [{{kind: HTTPRoute, matchLabels: {{access: staff}}}}], {PASSWORD}}}");
    let site = Site::start(23, &[]);
    for (label, status) in [("staff", 401), ("public", 200), ("staff", 401)] {
        let admin = route(&format!("admin, labels: {{access: {label}}}"), "matches: [{path: {value: /admin}}]");
        site.apply(&[manifest("RoutePolicy", "staff", &spec), admin]);
        site.expect("GET a.test/admin", "", status);
        site.expect("GET a.test/", "", 200);
    }
    let invalid = spec.replace("matchLabels: {access: staff}", "matchExpressions: [{key: access, operator: In}]");
    assert_eq!(site.try_apply(&[manifest("RoutePolicy", "staff", &invalid)]), "rejected");
    site.admin.peer.eventually("every route is closed", || site.send("GET a.test/", "").starts_with("http/1.1 500"));
}

#[test]
fn a_forward_auth_service_decides_and_its_consent_is_cached() {
    let auth = "externalAuth: {backendRef: {name: checker, port: 80}, path: '/check?a=1', responseHeaders: [x-id-*], \
                signInURL: 'https://id.test/start?rd=$escaped_request_uri', cache: {ttl: 1h}}";
    let site = Site::start(24, &[policy("staff", auth)]);
    for _ in 0..2 {
        let response = site.expect(
            "POST a.test/cart?b=2",
            "cookie: decision=admit\r\nx-id-role: admin\r\nx-id-name: eve\r\n",
            200,
        );
        assert!(
            response.contains("x-id-name: ann\n") && response.contains("x-id-seen: http://a.test/cart?b=2 /cart?b=2\n"),
            "{response}"
        );
        assert!(["x-id-role", "eve", "x-other"].iter().all(|text| !response.contains(text)), "{response}");
    }
    assert_eq!(site.checks.load(Ordering::SeqCst), 1);
    assert!(
        site.expect("POST a.test/cart?b=2", "", 302).contains("location: https://id.test/start?rd=%2fcart%3fb%3d2")
    );
    assert!(site.expect("GET a.test/", "cookie: decision=redirect\r\n", 302).contains("location: https://id.test/own"));
    site.expect("GET a.test/", "cookie: decision=fail\r\n", 500);
}

#[test]
fn the_client_is_a_number_of_hops_from_the_end() {
    let gateway =
        format!("spec: {{gatewayClassName: hops, listeners: [{{name: http, port: {HTTP}, protocol: HTTP}}]}}");
    let class = "spec: {controllerName: meshgate.dev/gateway-controller, \
                 parametersRef: {group: meshgate.dev, kind: GatewayParameters, name: hops, namespace: default}}";
    let site = Site::start(25, &[]);
    let objects = [
        manifest("GatewayClass", "hops", class),
        manifest("Gateway", "web", &gateway),
        manifest("GatewayParameters", "hops", "spec: {trustedProxies: [127.0.0.0/8], trustedHops: 2}"),
        policy("office", "addresses: {allow: [192.0.2.7, 127.0.0.0/8]}"),
    ];
    meshgate_testkit::manifests::write(
        site.folder.path(),
        "all",
        &meshgate_testkit::manifests::join(&[&site.base[..], &objects].concat()),
    );
    assert_eq!(site.admin.wait("HTTPRoute/app").result, "live");
    site.expect("GET a.test/", "x-forwarded-for: 198.51.100.1, 192.0.2.7, 203.0.113.5\r\n", 200);
    site.expect("GET a.test/", "x-forwarded-for: 192.0.2.7, 198.51.100.1, 203.0.113.5\r\n", 403);
    site.expect("GET a.test/", "x-forwarded-for: unknown, 203.0.113.5\r\n", 403);
    site.expect("GET a.test/", "x-forwarded-for: 198.51.100.1\r\nx-forwarded-for: 192.0.2.7\r\n", 403);
}

#[test]
fn a_new_restriction_ends_only_the_responses_that_it_would_have_refused() {
    let site = Site::start(26, &[]);
    let [exempt, refused] = ["/public", "/admin"].map(|path| site.stream(path, ""));
    let password = format!("{PASSWORD}, exemptions: [{{paths: [{{value: /public}}]}}]");
    site.apply(&[policy("staff", &password)]);
    site.admin.peer.eventually("the response without a password ends", || !is_open(&refused));

    let admitted = site.stream("/admin", ANN);
    site.apply(&[policy("staff", &format!("{password}, addresses: {{allow: [127.0.0.0/8]}}"))]);
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert!(is_open(&exempt) && is_open(&admitted));

    site.apply(&[policy("staff", &format!("{password}, addresses: {{allow: [10.0.0.0/8]}}"))]);
    site.admin.peer.eventually("the response to a denied address ends", || !is_open(&admitted));
    assert!(is_open(&exempt));
}

#[test]
fn a_new_exemption_does_not_cover_an_open_response_to_a_rewritten_path() {
    let rewrite = "matches: [{path: {value: /public}}], \
                   filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]";
    let rewriting = route("rewriting", rewrite);
    let site = Site::start(27, std::slice::from_ref(&rewriting));
    let [exempt, refused] = ["/public/public", "/public/admin"].map(|path| site.stream(path, ""));
    let spec = format!(
        "spec: {{targetRefs: [{{kind: Gateway, name: web}}], {PASSWORD}, exemptions: [{{paths: [{{value: /public}}]}}]}}"
    );
    site.apply(&[rewriting, manifest("RoutePolicy", "operator", &spec)]);
    site.admin.peer.eventually("the response for /admin ends", || !is_open(&refused));
    assert!(is_open(&exempt));
}

#[test]
fn removing_a_user_or_key_ends_only_its_own_responses() {
    const HASH: &str = "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
    const BOB: &str = "authorization: Basic Ym9iOnBhc3N3b3Jk\r\n";
    let methods =
        "anyOf: [basicAuth, apiKeys], basicAuth: {secretRef: {name: staff}}, apiKeys: {secretRefs: [{name: tills}]}";
    let objects = |users: &[&str], tills: &[&str]| {
        let users: String = users.iter().map(|name| format!("{name}:{HASH}\\n")).collect();
        let keys: String = tills.iter().map(|name| format!("{name}: {name}-0123456789abcdef, ")).collect();
        let staff = manifest("Secret", "staff", &format!("stringData: {{auth: \"{users}\"}}"));
        [policy("staff", methods), staff, manifest("Secret", "tills", &format!("stringData: {{{keys}}}"))]
    };
    let site = Site::start(28, &objects(&["ann", "bob"], &["one", "two"]));
    let [ann, bob] = [ANN, BOB].map(|headers| site.stream("", headers));
    let [one, two] = ["one", "two"].map(|name| site.stream("", &format!("x-api-key: {name}-0123456789abcdef\r\n")));

    site.apply(&objects(&["bob", "eve"], &["one", "two"]));
    site.admin.peer.eventually("the removed user's response ends", || !is_open(&ann));
    site.apply(&objects(&["bob", "eve"], &["two"]));
    site.admin.peer.eventually("the removed key's response ends", || !is_open(&one));
    assert!(is_open(&bob) && is_open(&two));

    site.apply(&objects(&["bob"], &[])[..2]);
    site.admin.peer.eventually("the response ends with the key's Secret", || !is_open(&two));

    let other = route("other", "matches: [{path: {value: /other}}]");
    let protecting = policy("other", PASSWORD).replace("name: app", "name: other");
    site.apply(&[other.clone(), protecting.clone()]);
    let protected = site.stream("/other", ANN);
    // A response is checked once when it is a second old. The later removal must cause another check.
    std::thread::sleep(std::time::Duration::from_millis(1500));
    assert!(is_open(&protected));
    site.apply(&[]);
    site.admin.peer.eventually("the response ends although a public route has its path", || !is_open(&protected));

    site.apply(&[other, protecting]);
    let [public, protected] = [("", ""), ("/other", ANN)].map(|(path, headers)| site.stream(path, headers));
    declare(site.folder.path(), "", &site.base[1..]);
    site.admin.peer.eventually("a user's response ends with its route", || !is_open(&protected));
    assert!(is_open(&public));
}

#[test]
fn a_public_rule_that_takes_the_path_does_not_keep_a_users_response_open() {
    let other = |path: &str| route("other", &format!("matches: [{{path: {{value: {path}}}}}]"));
    let protecting = policy("other", "basicAuth: {secretRef: {name: staff}}").replace("name: app", "name: other");
    let staff = |user: &str| {
        manifest("Secret", "staff", &format!("stringData: {{auth: '{user}:{{SHA}}W6ph5Mm5Pz8GgiULbPgzG37mj9g='}}"))
    };
    let site = Site::start(108, &[]);
    let open = || {
        site.apply(&[other("/other"), protecting.clone(), staff("ann")]);
        let stream = site.stream("/other/inner", ANN);
        // A response is checked once when it is a second old. The later edit must cause another check.
        std::thread::sleep(std::time::Duration::from_millis(1500));
        assert!(is_open(&stream));
        stream
    };

    let stream = open();
    let public = route("public", "matches: [{path: {value: /other/inner}}]");
    site.apply(&[other("/other"), protecting.clone(), staff("eve"), public]);
    site.admin.peer.eventually("the response ends with its user", || !is_open(&stream));

    let stream = open();
    site.apply(&[other("/moved")]);
    site.admin.peer.eventually("the response ends with its rule", || !is_open(&stream));

    let stream = open();
    site.apply(&[other("/other").replace("name: app", "name: checker")]);
    site.admin.peer.eventually("the response ends, because only another backend is public", || !is_open(&stream));

    let stream = open();
    site.apply(&[other("/other")]);
    std::thread::sleep(std::time::Duration::from_millis(1500));
    assert!(is_open(&stream), "a rule that became public has ended a response");
}

#[test]
fn a_public_sibling_does_not_keep_the_response_of_a_deleted_rule_open() {
    let rule = |name: &str, tier: &str, filters: &str| {
        let matches = format!("[{{path: {{value: /other}}, headers: [{{name: x-tier, value: {tier}}}]}}]");
        format!("{{name: {name}, matches: {matches}, filters: [{filters}], backendRefs: [{{name: app, port: 80}}]}}")
    };
    let other = |rules: &str| {
        manifest("HTTPRoute", "other", &format!("spec: {{parentRefs: [{{name: web}}], rules: [{rules}]}}"))
    };
    let protecting = policy("other", PASSWORD).replace("name: app", "name: other, sectionName: staff");
    let rewrite = "{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /free}}}";
    let site = Site::start(109, &[]);
    for sibling in [rule("free", "free", ""), rule("free", "staff", rewrite)] {
        site.apply(&[other(&format!("{}, {sibling}", rule("staff", "staff", ""))), protecting.clone()]);
        site.expect("GET a.test/other", "x-tier: staff\r\n", 401);
        let stream = site.stream("/other", &format!("{ANN}x-tier: staff\r\n"));
        assert!(is_open(&stream));
        site.apply(&[other(&sibling)]);
        site.admin.peer.eventually(&format!("the response ends beside {sibling}"), || !is_open(&stream));
    }
}

#[test]
fn an_exemption_lifts_neither_a_closed_policy_nor_an_unknown_set_of_headers() {
    let exemptions = "exemptions: [{paths: [{value: /public}]}]";
    let site = Site::start(29, &[]);
    let unlisted = "externalAuth: {protocol: GRPC, backendRef: {name: checker, port: 80}}";
    for method in ["basicAuth: {secretRef: {name: missing}}", unlisted] {
        site.apply(&[]);
        site.expect("GET a.test/public", "", 200);
        site.apply(&[policy("staff", &format!("{method}, {exemptions}"))]);
        let is_closed = || site.send("GET a.test/public", "x-user: admin\r\n").starts_with("http/1.1 500");
        site.admin.peer.eventually("the exempt path is closed", is_closed);
    }
}
