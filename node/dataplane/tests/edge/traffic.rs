//! A Gateway's traffic settings: request IDs, blocklists, default headers, compression and the PROXY protocol by port.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{
    AppProtocol, Attachment, Blocklist, ClientLimits, Coding, CodingSettings, Compression, Filter, Forwarding,
    HostPattern, Key, Kind, Listener, PortSettings, Protocol, Resource, ResponseDefaults, Route, RouteHost,
    TrafficSettings, ValuePatterns,
};
use meshgate_core::template::Template;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::backend::Backend;
use crate::client::{Answer, Client, TIMEOUT};
use crate::http::one_with;
use crate::mesh::{Mesh, Options};
use crate::resources::{filtered, gateway_key, listener, prefix, route_key};
use crate::scripted::{read_head, response, scripted};
use crate::serving::serving;

/// Serves an Ingress with these settings. Loopback clients are trusted proxies, and `/limited` admits one request.
async fn serve(pod: SocketAddr, traffic: TrafficSettings) -> (Mesh, SocketAddr) {
    let limits = Filter::Limits(ClientLimits { per_minute: 1, burst: 1, ..ClientLimits::default() });
    let (mut mesh, address) =
        one_with(Options::default(), &[], vec![prefix("/", "a"), filtered("/limited", "a", limits)]).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod, None)]);
    let route = mesh.resources.all.remove(&route_key("shop")).unwrap();
    mesh.resources.put(Key::new(Kind::Ingress, "default", "shop"), (*route).clone());
    configure(&mut mesh, traffic).await;
    (mesh, address)
}

async fn configure(mesh: &mut Mesh, traffic: TrafficSettings) {
    let Resource::Gateway(mut gateway) = (*mesh.resources.all[&gateway_key()]).clone() else { panic!("a Gateway") };
    gateway.parameters.trusted_proxies = Some(["127.0.0.0/8".parse().unwrap()].into());
    gateway.parameters.traffic = Some(Arc::new(traffic));
    mesh.resources.put(gateway_key(), Resource::Gateway(gateway));
    mesh.apply().await;
}

fn with(filters: Vec<Filter>) -> TrafficSettings {
    TrafficSettings { filters, ..TrafficSettings::default() }
}

async fn ask(address: SocketAddr, path: &str, headers: &[(&str, &str)]) -> Answer {
    Client::h1(address).await.send(Method::GET, &format!("http://s{path}"), headers, Bytes::new()).await.unwrap()
}

/// A header that the echoing backend received.
fn received(answer: &Answer, name: &str) -> Option<String> {
    answer.text().lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
}

pub fn templates(headers: &[(&str, &str)]) -> Vec<(http::HeaderName, Template)> {
    headers.iter().map(|(name, value)| (name.parse().unwrap(), Template::parse(value).unwrap())).collect()
}

#[tokio::test]
async fn requests_get_an_id_and_the_default_headers() {
    let backend = Backend::start("a").await;
    let defaults = Filter::RequestDefaults(templates(&[("x-trace", "$req_id"), ("x-user", "")]));
    let (mut mesh, address) = serve(backend.address, with(vec![defaults])).await;
    let (first, second) = (ask(address, "/", &[("x-user", "root")]).await, ask(address, "/", &[]).await);
    let id = received(&first, "x-request-id").unwrap();
    assert!(id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit()), "{id}");
    assert_ne!(received(&second, "x-request-id").unwrap(), id);
    assert_eq!((received(&first, "x-trace"), received(&first, "x-user")), (Some(id), None));
    assert_eq!(received(&ask(address, "/", &[("x-request-id", "mine")]).await, "x-request-id").unwrap(), "mine");
    configure(&mut mesh, TrafficSettings { omit_request_id: true, ..TrafficSettings::default() }).await;
    assert_eq!(received(&ask(address, "/", &[]).await, "x-request-id"), None);
    mesh.stop().await;
}

#[tokio::test]
async fn default_headers_are_on_responses_and_on_local_replies() {
    let (pod, _) = scripted(|_, _, _| response(200, "X-Powered-By: php\r\nX-Site: pod\r\n", "ok")).await;
    let set = templates(&[("x-site", "$host")]);
    let defaults =
        ResponseDefaults { hide: vec!["x-powered-by".parse().unwrap()], hsts: "max-age=1".parse().ok(), set };
    let user_agents = ValuePatterns::new(Vec::new(), vec!["bot".into()]).unwrap();
    let block = Filter::Block(Box::new(Blocklist { user_agents, ..Blocklist::default() }));
    let traffic = with(vec![block, Filter::ResponseDefaults(Box::new(defaults))]);
    let (mut mesh, address) =
        serve(pod.address, TrafficSettings { rate_limit_status: Some(429), ..traffic.clone() }).await;
    let answer = ask(address, "/", &[]).await;
    assert_eq!((answer.status.as_u16(), answer.header("x-site")), (200, "s"));
    assert!(!answer.headers.contains_key("x-powered-by") && !answer.headers.contains_key("strict-transport-security"));
    let blocked = ask(address, "/", &[("user-agent", "a robot")]).await;
    assert_eq!((blocked.status.as_u16(), blocked.header("x-site")), (403, "s"));
    let mut last = 0;
    for _ in 0..4 {
        last = ask(address, "/limited", &[]).await.status.as_u16();
    }
    assert_eq!(last, 429);
    configure(&mut mesh, traffic).await;
    assert_eq!(ask(address, "/limited", &[]).await.status, 503);
    mesh.stop().await;
}

#[tokio::test]
async fn requests_without_a_route_meet_the_blocklist_and_get_the_default_headers() {
    let backend = Backend::start("a").await;
    let defaults = ResponseDefaults { set: templates(&[("x-site", "$host")]), ..ResponseDefaults::default() };
    let user_agents = ValuePatterns::new(Vec::new(), vec!["bot".into()]).unwrap();
    let block = Filter::Block(Box::new(Blocklist { user_agents, ..Blocklist::default() }));
    let (mut mesh, address) =
        serve(backend.address, with(vec![block, Filter::ResponseDefaults(Box::new(defaults))])).await;
    mesh.resources.all.remove(&Key::new(Kind::Ingress, "default", "shop"));
    mesh.apply().await;
    let table = mesh.resources.table(1);
    for (agent, status) in [("a browser", 404), ("a robot", 403)] {
        let answer = ask(address, "/", &[("user-agent", agent)]).await;
        assert_eq!((answer.status.as_u16(), answer.header("x-site")), (status, "s"));
        let (parts, ()) = http::Request::get("http://s/").header("user-agent", agent).body(()).unwrap().into_parts();
        let explained = table.explain_from(&Default::default(), parts, |_| true).unwrap();
        assert_eq!(explained[0].forecast.reply.map(|(status, _)| status), Some(status));
    }
    mesh.stop().await;
}

#[tokio::test]
async fn the_client_s_address_can_come_from_another_header() {
    let backend = Backend::start("a").await;
    let forwarding = Forwarding { client_header: "x-client".parse().ok(), address_only: true, hide_chain: true };
    let block =
        Filter::Block(Box::new(Blocklist { clients: vec!["192.0.2.9".parse().unwrap()], ..Blocklist::default() }));
    let (mesh, address) =
        serve(backend.address, TrafficSettings { forwarding: Some(forwarding), ..with(vec![block]) }).await;
    let headers = [("x-client", "192.0.2.1"), ("x-forwarded-for", "192.0.2.9"), ("x-forwarded-proto", "https")];
    let answer = ask(address, "/", &headers).await;
    let seen = ["x-forwarded-for", "x-real-ip", "x-forwarded-proto"].map(|name| received(&answer, name).unwrap());
    assert_eq!(seen, ["192.0.2.1", "192.0.2.1", "http"]);
    assert_eq!(ask(address, "/", &[("x-client", "192.0.2.9")]).await.status, 403);
    mesh.stop().await;
}

#[tokio::test]
async fn responses_over_tls_get_hsts() {
    let backend = Backend::start("a").await;
    let (mut mesh, address, _) = crate::tls::two_hosts(Options::default(), &backend).await;
    let route = mesh.resources.all.remove(&route_key("a")).unwrap();
    mesh.resources.put(Key::new(Kind::Ingress, "default", "a"), (*route).clone());
    let defaults = ResponseDefaults { hsts: "max-age=1".parse().ok(), ..ResponseDefaults::default() };
    configure(&mut mesh, with(vec![Filter::ResponseDefaults(Box::new(defaults))])).await;
    let stream = crate::tls::connect(address, "a.example", &[], &rustls::version::TLS13).await.unwrap();
    let answer = Client::h1_over(stream).await.get("https://a.example/").await;
    assert_eq!((answer.status.as_u16(), answer.header("strict-transport-security")), (200, "max-age=1"));
    mesh.resources.all.remove(&Key::new(Kind::Ingress, "default", "a"));
    mesh.apply().await;
    let stream = crate::tls::connect(address, "a.example", &[], &rustls::version::TLS13).await.unwrap();
    let answer = Client::h1_over(stream).await.get("https://a.example/").await;
    assert_eq!((answer.status.as_u16(), answer.header("strict-transport-security")), (404, "max-age=1"));
    mesh.stop().await;
}

fn compression() -> TrafficSettings {
    let types = || vec!["text/html".to_owned(), "text/event-stream".to_owned()];
    let codings = [Coding::Brotli, Coding::Gzip].map(|coding| CodingSettings {
        coding,
        level: 4,
        min_length: 20,
        types: types(),
    });
    with(vec![Filter::Compress(Compression { codings: codings.into() })])
}

/// Compresses every text of an HTTP/2 pod.
pub async fn compress_h2c(pod: SocketAddr) -> (Mesh, SocketAddr) {
    let gzip = CodingSettings { coding: Coding::Gzip, level: 1, min_length: 1, types: vec!["text/plain".into()] };
    let (mut mesh, address) = serve(pod, with(vec![Filter::Compress(Compression { codings: vec![gzip] })])).await;
    mesh.resources.service("a", AppProtocol::H2c, &[(pod, None)]);
    mesh.apply().await;
    (mesh, address)
}

#[tokio::test]
async fn a_reset_after_the_declared_length_fails_a_compressed_response() {
    let resets = Arc::new(Notify::new());
    let told = Arc::clone(&resets);
    let pod = serving(move |socket| {
        let told = Arc::clone(&told);
        async move {
            let mut connection = h2::server::handshake(socket).await.unwrap();
            let (_, mut respond) = connection.accept().await.unwrap().unwrap();
            let head = http::Response::builder().header("content-length", 4).header("content-type", "text/plain");
            let mut stream = respond.send_response(head.body(()).unwrap(), false).unwrap();
            stream.send_data(Bytes::from_static(b"body"), false).unwrap();
            tokio::spawn(async move { while connection.accept().await.is_some() {} });
            told.notified().await;
            stream.send_reset(h2::Reason::INTERNAL_ERROR);
        }
    })
    .await;
    let (mesh, address) = compress_h2c(pod.address).await;
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: s\r\nAccept-Encoding: gzip\r\n\r\n").await.unwrap();
    let mut received = Vec::new();
    // A gzip stream begins with this byte, so the proxy has read the pod's four bytes once it arrives.
    while !received.contains(&0x1f) {
        assert_ne!(tokio::time::timeout(TIMEOUT, client.read_buf(&mut received)).await.unwrap().unwrap(), 0);
    }
    resets.notify_one();
    assert!(!crate::client::read_to_end(&mut client).await.ends_with("0\r\n\r\n"));
    assert!(mesh.metrics().contains("\"upstream_broken\""));
    mesh.stop().await;
}

#[tokio::test]
async fn trailers_of_a_compressed_response_reach_a_client_of_1_1_and_are_counted_for_one_of_1_0() {
    let pod = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let (mesh, address) = compress_h2c(pod.address).await;
    for (version, dropped) in [("1.1", 0), ("1.0", 1)] {
        let fields = "Host: s\r\nAccept-Encoding: gzip\r\nConnection: close";
        let request = format!("GET /trailers?2 HTTP/{version}\r\n{fields}\r\n\r\n");
        let answer = crate::client::raw(address, request.as_bytes()).await;
        assert!(answer.contains("content-encoding: gzip\r\n"), "{answer}");
        assert_eq!(answer.contains("x-sum: 7"), dropped == 0, "{answer}");
        crate::h1::until_dropped(&mesh, "received", dropped).await;
    }
    mesh.stop().await;
}

fn page() -> String {
    (0..40_000).map(|line| format!("line {line}\n")).collect()
}

#[tokio::test]
async fn responses_are_compressed_as_the_client_prefers() {
    let (pod, _) =
        scripted(|_, _, _| response(200, "Content-Type: text/HTML; charset=utf-8\r\nETag: \"1\"\r\n", &page())).await;
    let (mesh, address) = serve(pod.address, compression()).await;
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        for (accepted, used) in [("gzip, br", "br"), ("br;q=0.5, GZIP", "gzip"), ("*, br;q=0", "gzip"), ("zstd", "")] {
            let answer =
                client.send(Method::GET, "http://s/", &[("accept-encoding", accepted)], Bytes::new()).await.unwrap();
            let mut text = String::new();
            match used {
                "br" => brotli::Decompressor::new(&answer.body[..], 4096).read_to_string(&mut text),
                "gzip" => flate2::read::GzDecoder::new(&answer.body[..]).read_to_string(&mut text),
                _ => Read::read_to_string(&mut &answer.body[..], &mut text),
            }
            .unwrap();
            assert!(text == page(), "{accepted}");
            assert_eq!(answer.headers.get("content-encoding").map_or("", |it| it.to_str().unwrap()), used);
            assert_eq!(answer.header("etag"), if used.is_empty() { "\"1\"" } else { "W/\"1\"" });
            assert_eq!(answer.header("vary"), "Accept-Encoding");
        }
    }
    mesh.stop().await;
}

#[tokio::test]
async fn some_responses_are_never_compressed() {
    let (pod, _) = scripted(|head, _, _| {
        let (html, body) = ("Content-Type: text/html\r\n", "long enough to be compressed");
        match head.split(' ').nth(1).unwrap() {
            "/short" => response(200, html, "short"),
            "/image" => response(200, "Content-Type: image/png\r\n", body),
            "/events" => response(200, "Content-Type: text/event-stream\r\n", body),
            "/range" => response(206, &format!("{html}Content-Range: bytes 0-27/99\r\n"), body),
            "/fixed" => response(200, &format!("{html}Cache-Control: public, no-transform\r\n"), body),
            "/encoded" => response(200, &format!("{html}Content-Encoding: zstd\r\n"), body),
            _ => response(200, html, body).replace(body, ""),
        }
    })
    .await;
    let (mesh, address) = serve(pod.address, compression()).await;
    for path in ["/short", "/image", "/events", "/range", "/fixed", "/encoded", "/head"] {
        let (method, url) = (if path == "/head" { Method::HEAD } else { Method::GET }, format!("http://s{path}"));
        let answer =
            Client::h1(address).await.send(method, &url, &[("accept-encoding", "gzip")], Bytes::new()).await.unwrap();
        assert!(answer.status.is_success() && answer.headers.contains_key("content-length"), "{path}: {answer:?}");
        assert!(answer.headers.get("content-encoding").is_none_or(|coding| coding == "zstd"), "{path}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_pod_s_pause_does_not_hold_back_compressed_data() {
    let resume = Arc::new(Notify::new());
    let resumed = Arc::clone(&resume);
    let pod = serving(move |mut stream| {
        let resumed = Arc::clone(&resumed);
        async move {
            read_head(&mut stream).await.unwrap();
            let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nTransfer-Encoding: chunked\r\n\r\n";
            stream.write_all(format!("{head}5\r\nfirst\r\n").as_bytes()).await.unwrap();
            resumed.notified().await;
            stream.write_all(b"4\r\nlast\r\n0\r\n\r\n").await.unwrap();
        }
    })
    .await;
    let (mesh, address) = serve(pod.address, compression()).await;
    let mut client = TcpStream::connect(address).await.unwrap();
    // HTTP/1.0, so that the body has no chunks.
    client.write_all(b"GET / HTTP/1.0\r\nHost: s\r\nAccept-Encoding: gzip\r\n\r\n").await.unwrap();
    assert!(read_head(&mut client).await.unwrap().contains("content-encoding: gzip"));
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    while let Ok(byte) = tokio::time::timeout(TIMEOUT, client.read_u8()).await.unwrap() {
        decoder.write_all(&[byte]).unwrap();
        decoder.flush().unwrap();
        if decoder.get_ref() == b"first" {
            resume.notify_one();
        }
    }
    assert_eq!(decoder.finish().unwrap(), b"firstlast");
    mesh.stop().await;
}

#[tokio::test]
async fn a_tcp_port_has_its_own_proxy_protocol() {
    let pod = serving(|mut stream| async move {
        let mut heard = Vec::new();
        stream.read_to_end(&mut heard).await.unwrap();
        stream.write_all(&heard).await.unwrap();
    })
    .await;
    let (mut mesh, address) = serve(pod.address, TrafficSettings::default()).await;
    let tcp = mesh.reserve();
    let listeners = vec![Listener { protocol: Protocol::Tcp, ..listener("tcp", tcp.port(), None, None) }];
    mesh.resources.gateway(vec![address.ip()], listeners);
    let hosts = vec![RouteHost::named(HostPattern::Any)];
    let attachments = vec![Attachment { gateway: gateway_key(), listener: "tcp".into(), hosts }];
    let route = Route {
        generation: 0,
        created: None,
        attachments,
        rules: vec![prefix("/", "a")],
        needs: Vec::new(),
        policies: Vec::new(),
    };
    mesh.resources.put(Key::new(Kind::TcpRoute, "default", "web/1"), Resource::Route(route));
    let ports = vec![PortSettings { port: tcp.port(), reads_proxy_header: true, sends_proxy_header: true }];
    configure(&mut mesh, TrafficSettings { ports, ..TrafficSettings::default() }).await;
    let mut client = TcpStream::connect((address.ip(), tcp.port())).await.unwrap();
    client.write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 1234 22\r\nhello").await.unwrap();
    client.shutdown().await.unwrap();
    let mut heard = Vec::new();
    tokio::time::timeout(TIMEOUT, client.read_to_end(&mut heard)).await.unwrap().unwrap();
    let (header, length) = proxy_header::ProxyHeader::parse(&heard, Default::default()).unwrap();
    assert_eq!(header.proxied_address().unwrap().source.to_string(), "192.0.2.1:1234");
    assert!(heard.starts_with(b"PROXY TCP4 192.0.2.1 "), "version 1, as from ingress-nginx");
    assert_eq!(&heard[length..], b"hello");
    mesh.stop().await;
}

#[tokio::test]
async fn a_class_sets_the_size_of_heads_and_the_pause_in_a_body() {
    let pod = crate::head_sizes::measuring().await;
    let (mesh, address) = serve(pod.address, TrafficSettings { head_size: 128 * 1024, ..with(Vec::new()) }).await;
    crate::head_sizes::expect(address, "http://s/", 100_000, 200).await;
    mesh.stop().await;
    let backend = Backend::start("a").await;
    let client_body_timeout = Some(std::time::Duration::from_millis(200));
    let (mesh, address) = serve(backend.address, TrafficSettings { client_body_timeout, ..with(Vec::new()) }).await;
    let stalled = crate::client::raw(address, b"POST / HTTP/1.1\r\nHost: s\r\nContent-Length: 9\r\n\r\nabc").await;
    assert!(stalled.starts_with("HTTP/1.1 408"), "{stalled}");
    mesh.stop().await;
}
