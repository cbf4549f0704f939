//! Access filters: the checks that a request must pass before it is forwarded.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use meshgate_core::session;
use meshgate_core::snapshot::{
    AppProtocol, BackendTarget, BasicAuth, Certificate, ClientLimits, ClientRanges, ExternalAuth, Filter, HostPattern,
    Key, Kind, Passwords, Resource, Rule,
};
use meshgate_dataplane::edge::EdgeConfig;
use meshgate_identity::{CaFiles, MeshCa, PASSWORDS, Seal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::backend::Backend;
use crate::client::{Client, TIMEOUT, get, raw, until};
use crate::http::{one, one_with};
use crate::mesh::Options;
use crate::policy;
use crate::resources::{filtered, prefix, route_key, service_key};

#[tokio::test]
async fn clients_are_told_by_their_address_as_trusted_hops_tell_it() {
    let backend = Backend::start("a").await;
    let ranges = |text: &str| vec![text.parse().unwrap()];
    let clients = ClientRanges { allow: ranges("10.0.0.0/8"), deny: ranges("10.1.0.0/16") };
    let rules = vec![filtered("/", "a", Filter::Clients(clients))];
    let config = EdgeConfig { threads: 1, trusted_proxies: ranges("127.0.0.0/8").into(), ..EdgeConfig::default() };
    let (mesh, address) = one_with(Options { config, ..Options::default() }, &[("a", &backend)], rules).await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        for (tells, status) in [("10.2.0.1", 200), ("10.1.0.1", 403), ("192.0.2.1", 403), ("10.2.0.1, 192.0.2.1", 403)]
        {
            let headers = [("x-forwarded-for", tells)];
            let answer = client.send(Method::GET, "http://s/x", &headers, Bytes::new()).await.unwrap();
            assert_eq!(answer.status, status, "{tells}: {}", answer.text());
        }
        assert!(client.get("http://s/x").await.text().starts_with("client_denied"), "it is 127.0.0.1 itself");
    }
    assert_eq!(backend.requests(), 2);
    mesh.stop().await;
}

#[tokio::test]
async fn another_spelling_of_a_path_does_not_go_around_its_guards() {
    let backend = Backend::start("a").await;
    let clients = ClientRanges { allow: vec!["10.0.0.0/8".parse().unwrap()], deny: Vec::new() };
    let rules = vec![filtered("/admin", "a", Filter::Clients(clients)), prefix("/", "a")];
    let (mesh, address) = one(&[("a", &backend)], rules).await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        for (path, status) in [("/admin", 403), ("//admin", 400), ("/admin%2fx", 400), ("//x", 200), ("/a%2Fb", 200)] {
            let answer = client.get(&format!("http://s{path}")).await;
            assert_eq!(answer.status, status, "{path}: {}", answer.text());
        }
    }
    assert_eq!(backend.requests(), 4);
    mesh.stop().await;
}

fn small(most: u64) -> Vec<Rule> {
    vec![filtered("/small", "a", Filter::BodySize(most)), prefix("/", "a")]
}

#[tokio::test]
async fn a_body_whose_length_is_declared_is_refused_before_a_pod_sees_it() {
    let backend = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &backend)], small(1000)).await;
    for (mut client, served) in [(Client::h1(address).await, 2), (Client::h2(address).await, 4)] {
        for (path, length, status) in [("small", 1001, 413), ("small", 1000, 200), ("large", 1001, 200)] {
            let (url, body) = (format!("http://s/{path}"), Bytes::from(vec![b'x'; length]));
            let answer = client.send(Method::POST, &url, &[], body).await.unwrap();
            assert_eq!(answer.status, status, "{path} {length}: {}", answer.text());
        }
        assert_eq!(backend.requests(), served);
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_body_that_grows_too_large_is_answered_as_well() {
    let backend = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &backend)], small(10)).await;
    for (body, status) in
        [("5\r\nhello\r\n5\r\nworld\r\n0\r\n\r\n", "200"), ("5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n", "413")]
    {
        let head = "POST /small HTTP/1.1\r\nhost: s\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
        let answer = raw(address, format!("{head}{body}").as_bytes()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn signed_chunks_reach_no_limit_and_a_reason_names_each_limit_of_a_chunked_body() {
    let backend = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &backend)], vec![prefix("/", "a")]).await;
    let signed = |size: usize| format!("{size:x};chunk-signature={}\r\n{}\r\n", "a".repeat(64), "x".repeat(size));
    for (body, expected) in [
        (signed(100).repeat(300) + "0\r\n\r\n", "HTTP/1.1 200"),
        (signed(1).repeat(300) + "0\r\n\r\n", "chunk_extensions_too_large"),
        (format!("0\r\nx-sum: {}\r\n\r\n", "a".repeat(9_000)), "trailers_too_large"),
    ] {
        let head = "POST / HTTP/1.1\r\nhost: s\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
        let answer = raw(address, format!("{head}{body}").as_bytes()).await;
        assert!(answer.contains(expected), "{expected}: {answer}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn who_asks_for_too_much_waits() {
    let backend = Backend::start("a").await;
    let range = |text: &str| text.parse().unwrap();
    let rate = ClientLimits { per_minute: 1, burst: 2, exempt: vec![range("10.9.0.0/16")], ..ClientLimits::default() };
    let open = ClientLimits { concurrent: 1, burst: 5, ..ClientLimits::default() };
    let rules = vec![filtered("/rate", "a", Filter::Limits(rate)), filtered("/open", "a", Filter::Limits(open))];
    let config = EdgeConfig { threads: 2, trusted_proxies: [range("127.0.0.0/8")].into(), ..EdgeConfig::default() };
    let (mesh, address) = one_with(Options { config, ..Options::default() }, &[("a", &backend)], rules).await;
    for (client, served) in [("10.1.0.1", 3), ("10.1.0.2", 3), ("10.9.0.1", 8)] {
        // Each on a connection of its own: they are spread over the threads.
        let mut statuses = Vec::new();
        for _ in 0..8 {
            let headers = [("x-forwarded-for", client)];
            let answer = Client::h1(address).await.send(Method::GET, "http://s/rate", &headers, Bytes::new()).await;
            statuses.push(answer.unwrap().status.as_u16());
        }
        assert_eq!(statuses.iter().filter(|status| **status == 200).count(), served, "{client}: {statuses:?}");
        assert!(statuses.iter().all(|status| [200, 503].contains(status)));
    }
    let before = backend.requests();
    let hanging = tokio::spawn(async move { Client::h1(address).await.get("http://s/open/hang").await });
    until("it is asked", || backend.requests() > before).await;
    let refused = get(address, "http://s/open/x").await;
    assert!(refused.status == 503 && refused.text().starts_with("client_limited"), "{}", refused.text());
    hanging.abort();
    let _ = hanging.await;
    let began = std::time::Instant::now();
    while get(address, "http://s/open/x").await.status != 200 {
        assert!(began.elapsed() < TIMEOUT, "its place is never free again");
    }
    assert_eq!(mesh.context.metrics.totals().failed, 0, "no fault of the mesh");
    mesh.stop().await;
}

#[tokio::test]
async fn clients_say_who_they_are() {
    let backend = Backend::start("a").await;
    let files = CaFiles::generate().unwrap();
    let key = MeshCa::open(&files, &files.certificate, "test").unwrap().sealing_key();
    let seal = Seal::new(PASSWORDS, key.secret_der()).unwrap();
    // htpasswd -nbB ann secret; -nbs bob password
    let file =
        "ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\nbob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n";
    let users = Passwords::Sealed(seal.seal("", file.into()).unwrap());
    let auth = Filter::BasicAuth(BasicAuth { realm: "shop".into(), users, any_of: None });
    let (mut mesh, address) = one(&[("a", &backend)], vec![filtered("/", "a", auth.clone())]).await;
    let password = [("authorization", "Basic Ym9iOnBhc3N3b3Jk")];
    assert_eq!(
        crate::route_policies::send(address, "/x", &password).await.status,
        500,
        "nobody is let in without the key"
    );
    assert_eq!(get(address, "http://s/x").await.status, 401);
    let key_hash = mesh.keys.keep(&key).unwrap();
    let names = Certificate { chain: Vec::new(), key_hash, dns_names: Vec::new(), not_after: i64::MAX };
    mesh.resources.put(session::sealing_key(), Resource::Certificate(names));
    mesh.apply().await;
    let cases =
        [("ann:secret", 200), ("ann:password", 401), ("bob:password", 200), ("eve:password", 401), ("ann", 401)];
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        for (who, status) in cases.into_iter().chain(cases) {
            let value = format!("Basic {}", STANDARD.encode(who));
            let headers = [("authorization", value.as_str())];
            let answer = client.send(Method::GET, "http://s/x", &headers, Bytes::new()).await.unwrap();
            assert_eq!(answer.status, status, "{who}: {}", answer.text());
            let challenge = if status == 401 { "Basic realm=\"shop\"" } else { "" };
            assert_eq!(answer.header("www-authenticate"), challenge);
            assert!(!answer.text().contains("authorization: "), "a pod has no use for it: {}", answer.text());
        }
    }
    // The password also guards a path that another rule of the host asks for its consent.
    let Filter::ExternalAuth(external) = asks_auth() else { panic!() };
    let asks_root = filtered("/x", "a", Filter::ExternalAuth(ExternalAuth { target: None, ..external }));
    let rules = vec![asks_root, filtered("/", "a", auth.clone())];
    mesh.resources.route("own", &[("http", HostPattern::Exact("own".into()))], rules);
    mesh.apply().await;
    assert_eq!(get(address, "http://own/x").await.header("www-authenticate"), "Basic realm=\"shop\"");
    // With `any_of`, either the password or the authority's consent is enough.
    let (authority, task) = authority().await;
    let (Filter::BasicAuth(mut basic), Filter::ExternalAuth(mut external)) = (auth, asks_auth()) else { panic!() };
    (basic.any_of, external.options.any_of) = (Some(Vec::new()), Some(Vec::new()));
    let either = Rule { filters: vec![Filter::BasicAuth(basic), Filter::ExternalAuth(external)], ..prefix("/", "a") };
    mesh.resources.route("either", &[("http", HostPattern::Exact("either".into()))], vec![either]);
    mesh.resources.service("auth", AppProtocol::Http1, &[(authority, None)]);
    mesh.apply().await;
    for (who, cookie, status) in
        [("bob:password", "who=eve", 200), ("bob:x", "who=ann", 200), ("bob:x", "who=eve", 401)]
    {
        let value = format!("Basic {}", STANDARD.encode(who));
        let headers = [("authorization", value.as_str()), ("cookie", cookie)];
        let answer =
            Client::h1(address).await.send(Method::GET, "http://either/", &headers, Bytes::new()).await.unwrap();
        assert_eq!(answer.status, status, "{who} {cookie}");
        assert_eq!(answer.header("www-authenticate").is_empty(), status == 200);
    }
    task.abort();
    mesh.stop().await;
}

/// Whoever asks `/auth` with a cookie is known; `/strange` is answered otherwise.
async fn authority() -> (std::net::SocketAddr, tokio::task::JoinHandle<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let answer = |request: Request<hyper::body::Incoming>| async move {
        let header = |name: &str| request.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        let status = match header("cookie").as_str() {
            "who=ann" => 202,
            "who=eve" => 403,
            "who=odd" => 301,
            _ => 401,
        };
        let told = ["host", "x-original-url", "x-original-method", "content-length"].map(header).join("|");
        let response = Response::builder().status(status).header("x-user", told).header("set-cookie", "seen=1");
        Ok::<_, std::convert::Infallible>(response.body(Full::new(Bytes::from_static(b"told"))).unwrap())
    };
    let task = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer));
            tokio::spawn(served);
        }
    });
    (address, task)
}

#[tokio::test]
async fn somebody_else_says_who_is_let_in() {
    let backend = Backend::start("a").await;
    let (authority, task) = authority().await;
    let auth = |target, sign_in: Option<&str>| {
        Filter::ExternalAuth(ExternalAuth {
            target,
            host: "auth.test".into(),
            path: "/auth?a".into(),
            method: None,
            headers: vec!["x-user".into(), "x-group".into()],
            sign_in: sign_in.map(str::to_owned),
            options: Box::default(),
        })
    };
    let service = |name| Some(BackendTarget::Service { service: service_key(name), port: 80 });
    let sign_in = "https://auth.test/in?rd=$scheme://$http_host$escaped_request_uri";
    let rules = vec![
        filtered("/plain", "a", auth(service("auth"), None)),
        filtered("/signs", "a", auth(service("auth"), Some(sign_in))),
        filtered("/own", "a", auth(None, None)),
        filtered("/gone", "a", auth(service("gone"), None)),
        prefix("/auth", "auth"),
    ];
    let (mut mesh, address) = one(&[("a", &backend)], rules).await;
    mesh.resources.service("auth", AppProtocol::Http1, &[(authority, None)]);
    mesh.apply().await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        let cases = [
            ("plain", "who=ann", 200),
            ("plain", "who=eve", 403),
            ("plain", "who=odd", 500),
            ("plain", "", 401),
            ("signs", "", 302),
            ("own", "who=ann", 200),
            ("own", "", 401),
            ("gone", "who=ann", 500),
        ];
        for (path, cookie, status) in cases {
            let headers = [("cookie", cookie), ("x-user", "root"), ("x-group", "root")];
            let url = format!("http://shop.test/{path}?b=1");
            let answer = client.send(Method::POST, &url, &headers, Bytes::from_static(b"body")).await.unwrap();
            assert_eq!(answer.status, status, "{path} {cookie}: {}", answer.text());
            if status == 302 {
                let location = "https://auth.test/in?rd=http://shop.test%2Fsigns%3Fb%3D1";
                assert_eq!(answer.header("location"), location);
            }
            if status == 200 {
                let told = format!("x-user: auth.test|http://shop.test/{path}?b=1|POST|\n");
                let text = format!("{}\n", answer.text());
                assert!(text.contains(&told) && !text.contains("root") && text.contains("body 4"), "{text}");
                assert_eq!(answer.header("set-cookie"), "seen=1");
            }
        }
    }
    mesh.stop().await;
    task.abort();
}

#[tokio::test]
async fn nobody_else_answers_for_the_authority_of_a_host() {
    let backend = Backend::start("a").await;
    let (authority, task) = authority().await;
    let auth = Filter::ExternalAuth(ExternalAuth {
        target: None,
        host: String::new(),
        path: "/auth".into(),
        method: None,
        headers: Vec::new(),
        sign_in: None,
        options: Box::default(),
    });
    let (mut mesh, address) = one(&[("a", &backend)], Vec::new()).await;
    mesh.resources.service("auth", AppProtocol::Http1, &[(authority, None)]);
    let host = HostPattern::Exact("shop.test".into());
    mesh.resources.route("shop", &[("http", host)], vec![filtered("/x", "a", auth)]);
    mesh.resources.route("wide", &[("http", HostPattern::Any)], vec![prefix("/auth", "auth")]);
    let wide = mesh.resources.all.remove(&route_key("wide")).unwrap();
    // Whoever is of another namespace, and does not name the host, could say yes to everybody.
    for (namespace, status) in [("other", 500), ("default", 200)] {
        let key = Key::new(Kind::HttpRoute, namespace, "wide");
        mesh.resources.put(key.clone(), (*wide).clone());
        mesh.apply().await;
        let mut client = Client::h1(address).await;
        let headers = [("cookie", "who=ann")];
        let answer = client.send(Method::GET, "http://shop.test/x", &headers, Bytes::new()).await.unwrap();
        assert_eq!(answer.status, status, "{namespace}: {}", answer.text());
        mesh.resources.all.remove(&key);
    }
    mesh.stop().await;
    task.abort();
}

/// Asks the Service `auth` for each request.
fn asks_auth() -> Filter {
    Filter::ExternalAuth(ExternalAuth {
        target: Some(BackendTarget::Service { service: service_key("auth"), port: 80 }),
        host: "auth.test".into(),
        path: "/".into(),
        method: None,
        headers: Vec::new(),
        sign_in: None,
        options: Box::default(),
    })
}

#[tokio::test]
async fn an_authority_s_answer_need_not_end() {
    let backend = Backend::start("a").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 4096]).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await.unwrap();
            open.push(stream);
        }
    });
    let (mut mesh, address) = one(&[("a", &backend)], vec![filtered("/", "a", asks_auth())]).await;
    mesh.resources.service("auth", AppProtocol::Http1, &[(authority, None)]);
    mesh.apply().await;
    let answer = tokio::time::timeout(TIMEOUT, get(address, "http://s/x")).await.expect("it is not waited for");
    assert_eq!(answer.status, 200);
    mesh.stop().await;
    task.abort();
}

#[tokio::test]
async fn new_pods_of_an_authority_cost_no_request() {
    let backend = Backend::start("a").await;
    let (authority, task) = authority().await;
    let (mut mesh, address) = one(&[("a", &backend)], vec![filtered("/", "a", asks_auth())]).await;
    let new = (2..8).map(|last| (SocketAddr::from(([127, 0, 0, last], authority.port())), None));
    let pods: Vec<_> = new.chain([(authority, None)]).collect();
    mesh.resources.service("auth", AppProtocol::Http1, &pods);
    policy::agent(&mut mesh);
    policy::pod(&mut mesh);
    policy::allow(&mut mesh, "pods", policy::pods(), vec![policy::from_gateway("web")]);
    mesh.apply().await;
    let mut client = Client::h1(address).await;
    for _ in 0..20 {
        let answer = client.send(Method::GET, "http://s/x", &[("cookie", "who=ann")], Bytes::new()).await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    mesh.stop().await;
    task.abort();
}

#[tokio::test]
async fn an_authority_that_closes_idle_connections_costs_no_request() {
    let backend = Backend::start("a").await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
                // The second question comes just as it closes.
                let _ = stream.read(&mut [0; 4096]).await;
            });
        }
    });
    let (mut mesh, address) = one(&[("a", &backend)], vec![filtered("/", "a", asks_auth())]).await;
    mesh.resources.service("auth", AppProtocol::Http1, &[(authority, None)]);
    mesh.apply().await;
    let mut client = Client::h1(address).await;
    for _ in 0..5 {
        let answer = client.get("http://s/x").await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    mesh.stop().await;
    task.abort();
}
